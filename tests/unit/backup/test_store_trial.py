"""Each host proves the store with the same file. rclone deletes a file that another host replaces during its upload."""

import asyncio
from types import SimpleNamespace

import pytest

from redkeep.backup import setup
from redkeep.errors import RedkeepError


@pytest.mark.parametrize("to", ["s3:https://example.com/bucket", "/mnt/backups"])
async def test_hosts_write_in_turn_and_none_waits_for_one_that_hangs(monkeypatch, to):
    events, others_are_done = [], asyncio.Event()

    async def announce(host):
        if host == "d":
            await others_are_done.wait()
            raise RedkeepError("dial tcp: i/o timeout")
        events.append(host)
        await asyncio.sleep(0)
        events.append(host)

    async def read():
        others_are_done.set()
        raise RedkeepError("no list")

    monkeypatch.setattr(setup, "_TURN_S", 0.1)
    monkeypatch.setattr(setup, "server_hosts", lambda _: list("abcd"))
    monkeypatch.setattr(setup, "applied_settings", lambda _: SimpleNamespace(to=to))
    monkeypatch.setattr(setup, "as_timer", lambda _, host: SimpleNamespace(run=lambda _: announce(host)))
    assert list(await setup._try_store(None, None, read(), None, print)) == ["a", "d"]
    assert events == list("ccbb")
