"""Observing real servers: standalone, in a Cluster, as a Sentinel, with few permissions, and while loading."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from redkeep.errors import NodeUnreachable, ReplyError
from redkeep.model.slots import SLOTS
from redkeep.model.topology import NodeView
from redkeep.wire.client import Client, Login, direct
from redkeep.wire.nodeview import observe
from tests.live.servers import Binary, Server, available, running, until

pytestmark = pytest.mark.live


@pytest.fixture(params=available(), ids=str, scope="module")
def binary(request: pytest.FixtureRequest) -> Binary:
    assert isinstance(request.param, Binary)
    return request.param


@pytest.fixture(scope="module")
def server(binary: Binary, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with running(binary, tmp_path_factory.mktemp("alone"), "maxmemory 100mb\n") as started:
        yield started


async def view_of(server: Server, login: Login | None = None) -> NodeView:
    async with await Client.open(direct("127.0.0.1", server.port), where="here", login=login) as client:
        return await observe(client)


async def test_view_of_a_standalone_server(server: Server) -> None:
    with server.client() as client:
        client.set("a", "1")
        client.set("b", "1")
    view = await view_of(server)
    assert (view.role, view.engine.flavor, view.engine.version) == (
        "primary",
        server.binary.engine.flavor,
        server.binary.engine.version,
    )
    assert (view.keys, view.primary, view.cluster, view.monitored, view.replicas) == (2, None, None, (), ())
    assert view.config["maxmemory"] == str(100 * 1024**2)
    assert view.config["port"] == str(server.port)
    assert len(view.run_id) == 40
    assert view.memory > 0
    assert [line.split()[1] for line in view.acl] == ["default"]


async def test_view_of_a_user_with_few_permissions(server: Server) -> None:
    """Fields that the user may not read stay empty. Without INFO, there is no view at all."""
    with server.client() as client:
        client.execute_command("ACL", "SETUSER", "watcher", "on", ">pw", "+info", "+ping")
        client.execute_command("ACL", "SETUSER", "nobody", "on", ">pw", "+ping")
    view = await view_of(server, Login("watcher", "pw"))
    assert (view.role, view.engine.version) == ("primary", server.binary.engine.version)
    assert (view.config, view.acl, view.cluster, view.monitored) == ({}, (), None, ())
    with pytest.raises(ReplyError) as raised:
        await view_of(server, Login("nobody", "pw"))
    assert raised.value.code == "NOPERM"
    with pytest.raises(ReplyError) as raised:
        await view_of(server, Login("watcher", "wrong"))
    assert raised.value.code in ("WRONGPASS", "ERR")


async def test_views_of_a_primary_and_its_replica(binary: Binary, tmp_path: Path) -> None:
    with (
        running(binary, tmp_path / "one", "repl-diskless-sync-delay 0\n") as primary_server,
        running(
            binary,
            tmp_path / "two",
            f"replicaof 127.0.0.1 {primary_server.port}\nreplica-announce-ip 127.0.0.2\n",
        ) as replica_server,
    ):
        with replica_server.client() as client:
            await asyncio.to_thread(until, lambda: client.info("replication")["master_link_status"] == "up")
        with primary_server.client() as client:
            await asyncio.to_thread(
                until, lambda: client.info("replication").get("slave0", {}).get("state") == "online"
            )
        primary, replica = await view_of(primary_server), await view_of(replica_server)
        assert (replica.role, str(replica.primary), replica.link_up) == (
            "replica",
            f"127.0.0.1:{primary_server.port}",
            True,
        )
        assert [str(line.address) for line in primary.replicas] == [f"127.0.0.2:{replica_server.port}"]
        assert primary.replicas[0].state == "online"


async def test_view_of_a_cluster_node(binary: Binary, tmp_path: Path) -> None:
    config = "cluster-enabled yes\ncluster-node-timeout 1000\n"
    with (
        running(binary, tmp_path / "one", config) as first_server,
        running(binary, tmp_path / "two", config) as second_server,
    ):
        with first_server.client() as first, second_server.client() as second:
            first.execute_command("CLUSTER", "ADDSLOTS", *range(8000))
            second.execute_command("CLUSTER", "ADDSLOTS", *range(8000, SLOTS))
            second.execute_command("CLUSTER", "SET-CONFIG-EPOCH", 7)
            before_meet = await view_of(first_server)
            assert before_meet.cluster is not None
            assert (before_meet.cluster.slots_assigned, len(before_meet.cluster.nodes)) == (8000, 1)
            first.execute_command("CLUSTER", "MEET", "127.0.0.1", second_server.port)
            await asyncio.to_thread(until, lambda: _cluster_serves_all_slots(first))
            target_id = second.execute_command("CLUSTER", "MYID")
            first.execute_command("CLUSTER", "SETSLOT", 7, "MIGRATING", target_id)
        view = (await view_of(first_server)).cluster
        assert view is not None
        assert (view.state_ok, view.slots_assigned, view.current_epoch) == (True, SLOTS, 7)
        assert [str(r) for r in view.me.slots] == ["0-7999"]
        assert view.me.migrating == {7: target_id}
        other = view.by_id(target_id)
        assert other is not None
        assert (other.address.port, other.bus_port, other.config_epoch) == (
            second_server.port,
            second_server.port + 10000,
            7,
        )
        assert other.is_primary
        assert other.link_up


def _cluster_serves_all_slots(client: Any) -> bool:
    info = client.execute_command("CLUSTER", "INFO")
    state = (
        info if isinstance(info, dict) else dict(line.split(":", 1) for line in info.split() if ":" in line)
    )
    return bool(state["cluster_state"] == "ok" and int(state["cluster_slots_assigned"]) == SLOTS)


async def test_view_of_a_sentinel(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path / "one") as primary:
        config = (
            f"sentinel monitor shop 127.0.0.1 {primary.port} 2\nsentinel down-after-milliseconds shop 1234\n"
        )
        with running(binary, tmp_path / "watcher", config, sentinel=True) as sentinel:
            view = await view_of(sentinel)
    assert view.role == "sentinel"
    assert view.engine.version == binary.engine.version
    assert view.cluster is None
    (entry,) = view.monitored
    assert (entry.name, str(entry.address), entry.quorum) == ("shop", f"127.0.0.1:{primary.port}", 2)
    assert entry.settings["down-after-milliseconds"] == "1234"
    assert "master" in entry.flags
    assert (entry.replicas, entry.sentinels) == ((), ())


async def test_loading_server_gives_no_partial_view(binary: Binary, tmp_path: Path) -> None:
    """A view that is built from INFO alone would wrongly say that the server is not in a Cluster."""
    cluster_config = "cluster-enabled yes\n"
    with running(binary, tmp_path, cluster_config) as first, first.client() as client:
        client.execute_command("CLUSTER", "ADDSLOTS", *range(SLOTS))
        await asyncio.to_thread(until, lambda: _cluster_serves_all_slots(client))
        pipeline = client.pipeline(transaction=False)
        for number in range(3000):
            pipeline.set(f"key:{number}", "x" * 2000)
        pipeline.execute()
        client.save()
    # The delay is in microseconds per key. The server handles clients every few hundred bytes.
    slow_loading = f"{cluster_config}key-load-delay 20000\nloading-process-events-interval-bytes 1024\n"
    with running(binary, tmp_path, slow_loading, port=first.port) as restarted:
        try:
            view = await view_of(restarted)
        except ReplyError as error:
            assert error.code == "LOADING"
            return
        # Valkey 9 answers all commands of an observation while loading.
        assert view.info["loading"] == "1"
        assert view.cluster is not None
        assert view.cluster.me.slot_count == SLOTS


async def test_refused_connection_raises_node_unreachable(server: Server) -> None:
    with pytest.raises(NodeUnreachable) as raised:
        await Client.open(direct("127.0.0.1", 1), where="here")
    assert raised.value.refused
