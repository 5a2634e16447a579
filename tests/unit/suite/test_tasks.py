"""A result that was read ahead must never stand in for a later or another read."""

import asyncio

from redkeep.tasks import Ahead


async def test_a_result_is_used_once_and_only_for_the_same_call():
    ahead, files = Ahead(), {"a": "old", "b": "old", "c": "old"}

    async def read(name):
        return files[name]

    ahead.begin(read, "a")
    ahead.begin(read, "c")
    await asyncio.sleep(0)
    files.update(dict.fromkeys(files, "new"))
    assert [await ahead.take(read, name) for name in "baa"] == ["new", "old", "new"]
    ahead.drop()
    assert await ahead.take(read, "c") == "new"
