"""A key that both sides of a slot move have is deleted on one side only after both values are in a file."""

import json
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock

from tests.unit.calls import Calls
from tests.unit.gate.gateworld import table

from redkeep.errors import ReplyError
from redkeep.run.slots import duplicates

MOVED_ON, BUSY = ReplyError("ASK 1 b:1"), ReplyError("BUSY a script runs")


def node(name, *answers):
    replies = [reply for answer in answers for reply in (b"OK", answer)]
    client = Stub(pipeline=AsyncMock(return_value=replies))
    client.call = AsyncMock(return_value=b"lazyfree_pending_objects:0\r\n")
    return Stub(name=name, client=client)


@table(("kept", "given_up", "has_folder", "differ", "expected"), [
    ("two values", b"a", b"b", True, [True], ""),
    ("the same value", b"a", b"a", True, [False], ""),
    ("expired on the owner", None, b"b", True, [], ""),
    ("gone from the other", b"a", MOVED_ON, True, [], ""),
    ("a value cannot be read", b"a", BUSY, True, [], "ReplyError"),
    ("no folder", b"a", b"b", False, [], "EngineError"),
])  # fmt: skip
async def test_both_values_are_saved(kept, given_up, has_folder, differ, expected, monkeypatch, tmp_path):
    state = Stub(folder=tmp_path if has_folder else None, duplicates_file=None, duplicate_keys=0)
    for _ in range(2):
        work = duplicates.save(state, [b"key"], winner=node("a", kept, -1), loser=node("b", given_up, 5))
        await Calls(monkeypatch).check(work, expected)
    lines = [json.loads(line) for file in tmp_path.iterdir() for line in file.read_text().splitlines()]
    assert ([line["differ"] for line in lines], state.duplicate_keys) == (differ * 2, len(differ) * 2)
    assert all((line["kept"]["node"], line["given_up"]["ttl_ms"]) == ("a", 5) for line in lines)


async def test_only_keys_that_exist_are_duplicates():
    assert await duplicates.existing_keys(node("a", 0, 1, MOVED_ON), [b"x", b"y", b"z"]) == [b"y"]


@table(("wait",), [("at once", False), ("until the memory is free", True)])
async def test_only_the_named_keys_are_deleted(wait):
    loser = node("b", 1)
    await duplicates.drop(loser, [b"key"], wait=wait)
    assert loser.client.pipeline.call_args.args == ([("ASKING",), ("UNLINK", b"key")],)
    assert loser.client.call.called == wait
