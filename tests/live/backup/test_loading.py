"""A host loads a snapshot with its own server program, so every version must count and revive expired keys."""

import asyncio
from pathlib import Path

import pytest

from redkeep.backup.download import load_snapshot
from redkeep.backup.expired import FOREVER, KeyCounts, append_script, take_counts
from redkeep.backup.restore.places.hosts import _Header
from redkeep.install import condaforge
from redkeep.keys.tempserver import LoadOptions, binary_at, run_temporary_server
from redkeep.model.events import ignore

pytestmark = [pytest.mark.live]

SERVERS = [p for p in condaforge.pinned("x86_64") if p.name.endswith("-server")]


@pytest.mark.parametrize("program", SERVERS, ids=str)
async def test_a_version_loads_its_own_snapshot(program: condaforge.Program, tmp_path: Path) -> None:
    binary = await binary_at(await condaforge.fetch(program, print) / "bin" / program.name, ignore)
    writing, loading = tmp_path / "writing", tmp_path / "loading"
    writing.mkdir()
    loading.mkdir()
    async with run_temporary_server(writing, binary, LoadOptions(), ignore) as server:
        client = await server.client()
        await client.all([("SET", "lasting", 1), ("SELECT", 3), ("SET", "brief", 1, "PX", 1500), ("SAVE",)])
    (writing / "dump.rdb").rename(loading / "dump.rdb")
    header = _Header.parse((loading / "dump.rdb").read_bytes()[:512])
    assert program.version.startswith(f"{header.writer.version.major}.{header.writer.version.minor}.")
    assert header.writer.flavor == binary.engine.flavor
    assert 100_000 < header.memory < 100_000_000
    await asyncio.sleep(1.5)  # the key expires
    append_script(loading, "*", FOREVER)
    async with load_snapshot(loading, binary, ignore) as source:
        assert await take_counts(source) == KeyCounts(stored=2, expired=1)
        assert source.databases == {0: 1, 3: 1}
