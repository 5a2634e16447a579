"""Small hand-configured deployments of real servers on loopback, for tests of the doctor."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from tests.live.servers import Binary, Server, running, until

#: Settings that appear to accept remote clients. The server listens only on loopback, because the second address
#: does not exist, and the minus sign makes it optional.
REMOTE_ACCESS = "bind 127.0.0.1 -203.0.113.99\nprotected-mode no\n"

#: Start a full sync without waiting for more replicas.
_NO_SYNC_DELAY = "repl-diskless-sync-delay 0\n"


def linked(replica: Server, password: str | None = None) -> bool:
    return bool(replica.client(password=password).info("replication")["master_link_status"] == "up")


def has_replicas(primary: Server, count: int, password: str | None = None) -> bool:
    """A primary counts a replica as online a moment after the replica reports its link as up."""
    info = primary.client(password=password).info("replication")
    return [info[f"slave{i}"]["state"] for i in range(info["connected_slaves"])] == ["online"] * count


def cluster_ok(node: Server) -> bool:
    return bool(node.client().cluster("INFO")["cluster_state"] == "ok")


@contextmanager
def replicated(
    binary: Binary,
    folder: Path,
    *,
    primary: str = "",
    replicas: tuple[str, ...] = ("",),
    password: str | None = None,
) -> Iterator[tuple[Server, ...]]:
    """Yields a primary and its replicas, with the links up. ``primary`` and ``replicas`` are their extra
    configuration.
    """
    with ExitStack() as stack:
        primary_server = stack.enter_context(
            running(binary, folder / "primary", f"{_NO_SYNC_DELAY}{primary}")
        )
        replicaof = f"replicaof 127.0.0.1 {primary_server.port}\n"
        replica_servers = [
            stack.enter_context(running(binary, folder / f"replica-{i}", replicaof + text))
            for i, text in enumerate(replicas)
        ]
        for server in replica_servers:
            until(partial(linked, server, password), what="the link")
        until(partial(has_replicas, primary_server, len(replicas), password), what="all replicas")
        yield primary_server, *replica_servers


@contextmanager
def clustered(binary: Binary, folder: Path, *, extra: str = "") -> Iterator[tuple[Server, Server]]:
    """Yields a Cluster of two primaries."""
    with ExitStack() as stack:
        config = f"cluster-enabled yes\ncluster-node-timeout 3000\n{extra}"
        a, b = (stack.enter_context(running(binary, folder / name, config)) for name in "ab")
        for server, first, last in ((a, 0, 8191), (b, 8192, 16383)):
            server.client().execute_command("CLUSTER", "ADDSLOTS", *range(first, last + 1))
        a.client().execute_command("CLUSTER", "MEET", "127.0.0.1", b.port)
        for server in (a, b):
            until(partial(cluster_ok, server), seconds=30, what="the Cluster")
        yield a, b


@contextmanager
def one_sentinel(
    binary: Binary, folder: Path, primary: Server, *, name: str = "shop", extra: str = ""
) -> Iterator[Server]:
    """Yields a Sentinel with quorum 1. With a timeout below 2 s, a stall of a busy machine would start a failover."""
    config = (
        f"sentinel monitor {name} 127.0.0.1 {primary.port} 1\n"
        f"sentinel down-after-milliseconds {name} 2000\n{extra}"
    )
    with running(binary, folder, config, sentinel=True) as sentinel:
        yield sentinel
