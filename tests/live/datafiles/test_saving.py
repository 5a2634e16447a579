"""Keys that Redkeep writes reach the disks, and its own FLUSHALL does not count as a loss of data."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from redkeep.keys.flushing import flush_all
from redkeep.keys.primaries import primaries_at_url
from redkeep.keys.saving import save_snapshots
from redkeep.model.typed.targets import Access
from tests.live.deployments import replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.servers import running
from tests.rescue.redisruns import url, valkey

pytestmark = pytest.mark.live

SNAPSHOTS = "save 3600 1\n"


def save(server):
    notes = []

    async def run():
        async with primaries_at_url(url(server), Access(), write=True) as target:
            await save_snapshots(target, notes.append)

    asyncio.run(run())
    return [note.text for note in notes]


def snapshot(server):
    return Path(server.client().config_get("dir")["dir"]) / "dump.rdb"


def test_servers_with_snapshots_save_and_others_do_not(tmp_path):
    with replicated(valkey(), tmp_path, primary=SNAPSHOTS, replicas=(SNAPSHOTS, 'save ""\n')) as servers:
        servers[0].client().set("restored", "v")
        assert save(servers[0]) == []
        files = [snapshot(server) for server in servers]
        assert [file.exists() and b"restored" in file.read_bytes() for file in files] == [True, True, False]


def test_failed_snapshot_is_a_warning(tmp_path):
    with running(valkey(), tmp_path, SNAPSHOTS) as server:
        snapshot(server).mkdir()
        (warning,) = save(server)
        snapshot(server).rmdir()
        assert "has not saved the new keys to disk: the snapshot failed" in warning


def test_only_the_flush_of_another_client_is_reported(tmp_path):
    async def flush(server):
        async with primaries_at_url(url(server), Access(), write=True) as target:
            await flush_all(target.nodes[0].client, "ASYNC")

    with running(valkey(), tmp_path) as server:
        client = server.client()
        settings = client.config_get("slowlog-*")
        client.set("k", "v")
        asyncio.run(flush(server))
        assert (client.dbsize(), client.config_get("slowlog-*")) == (0, settings)
        assert not doctor(server).of("data-flushed")
        client.flushall()
        assert doctor(server).of("data-flushed")
