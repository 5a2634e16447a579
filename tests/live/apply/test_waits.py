"""Waits for real servers last as long as data moves, and end with the cause otherwise."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from redkeep.run.replication.replicas import wait_for_replica
from redkeep.run.snapshots import save_snapshot
from redkeep.wire import replies
from redkeep.wire.client import Client, direct
from tests.live.servers import Binary, Server, available, free_port, running

pytestmark = [pytest.mark.live, pytest.mark.parametrize("binary", available(), ids=str)]


async def connect(server: Server) -> Client:
    return await Client.open(direct("127.0.0.1", server.port), where="server", timeout=60)


def sync(replica: Server, primary: Server, stalled_after: float):
    async def info(server: Server) -> dict[str, str]:
        async with await connect(server) as client:
            return replies.info(await client.call("INFO"))

    wait = wait_for_replica(
        "b", lambda: info(replica), ask_primary=lambda: info(primary), stalled_after=stalled_after, poll=0.2
    )
    return asyncio.run(wait)


def test_a_slow_sync_outlasts_the_limit(binary: Binary, tmp_path: Path) -> None:
    """Saving and loading each take eight seconds."""
    slow = "repl-diskless-sync no\nrdb-key-save-delay 80000\nkey-load-delay 80000\nrdbcompression no\n"
    slow += "loading-process-events-interval-bytes 1024\n"
    with running(binary, tmp_path / "a", slow) as a, running(binary, tmp_path / "b", slow) as b:
        a.client().mset({f"key{n}": "x" * 2000 for n in range(100)})
        b.client().execute_command("REPLICAOF", "127.0.0.1", a.port)
        assert sync(b, a, 5) is True
        assert b.client().dbsize() == 100


def test_a_replica_without_a_link_is_given_up(binary: Binary, tmp_path: Path) -> None:
    port = free_port()
    with running(binary, tmp_path, f"replicaof 127.0.0.1 {port}\n") as replica:
        assert f"127.0.0.1:{port}" in sync(replica, replica, 1.5).cause


@pytest.mark.parametrize("command", ["BGSAVE", "BGREWRITEAOF"])
def test_a_snapshot_has_the_writes_since_the_running_one_began(
    binary: Binary, tmp_path: Path, command: str
) -> None:
    async def save() -> bool:
        async with await connect(server) as client:
            await client.all([("SET", "early", "1"), (command,), ("SET", "late", "1")])
            return await save_snapshot("server", client.call)

    with running(binary, tmp_path, "rdb-key-save-delay 300000\n") as server:
        assert asyncio.run(save())
        assert b"late" in next(tmp_path.rglob("dump.rdb")).read_bytes()
