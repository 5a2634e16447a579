"""Each host proves the store with the same file. rclone deletes a file that another host replaces during its upload."""

import asyncio
from functools import partial
from types import SimpleNamespace

from redkeep.backup import setup
from redkeep.errors import RedkeepError


async def failures(monkeypatch, run):
    async def read():
        raise RedkeepError("no list")

    monkeypatch.setattr(setup, "_READ_AFTER_S", 0.01)
    monkeypatch.setattr(setup, "server_hosts", lambda _: list("abcd"))
    monkeypatch.setattr(setup, "applied_settings", lambda _: None)
    monkeypatch.setattr(setup, "as_timer", lambda _, host: SimpleNamespace(run=partial(run, host)))
    async with asyncio.timeout(60):
        return list(await setup._try_store(None, None, read(), None, print))


async def test_a_slow_host_keeps_its_turn(monkeypatch):
    writes, readers = [], asyncio.Barrier(3)

    async def run(host, command):
        if command == "owners":
            await readers.wait()
            return
        writes.append(host)
        if host == "d":
            await readers.wait()
        await asyncio.sleep(0.05)
        writes.append(host)

    assert await failures(monkeypatch, run) == ["a"]
    assert writes == list("ddccbb")


async def test_hosts_find_an_unreachable_store_at_the_same_time(monkeypatch):
    waiting = asyncio.Barrier(3)

    async def run(host, command):
        await waiting.wait()
        raise RedkeepError("dial tcp: i/o timeout")

    assert await failures(monkeypatch, run) == list("abcd")
