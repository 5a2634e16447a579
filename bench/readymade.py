"""Starts a Cluster of real servers from prepared nodes.conf files.

With CLUSTER MEET, the gossip of 200 nodes saturates two cores, and the nodes had not all discovered each other after
120 s. The node timeout is one minute, so that gossip does not disturb measurements: each node pings every other node
within half of that time.
"""

from __future__ import annotations

import contextlib
import hashlib
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from redis import Redis, RedisError
from tests.live.servers import downloaded

from redkeep.hosts.ports import free_block
from redkeep.model.slots import even_shares

NODE_TIMEOUT_MS = 60_000
#: Seconds until all nodes must report ok, with all replication links up.
READY_TIMEOUT_SECONDS = 180.0


@contextlib.contextmanager
def readymade(nodes: int, folder: Path) -> Iterator[list[int]]:
    """Starts the nodes, half of them replicas, and yields their ports, primaries first. They die with this process."""
    first = free_block(nodes)
    ports = list(range(first, first + nodes))
    kill_on_exit = ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []
    processes = []
    try:
        for port in ports:
            node_dir = folder / str(port)
            node_dir.mkdir(parents=True)
            (node_dir / "nodes.conf").write_text(_nodes_conf(ports, port))
            (node_dir / "server.conf").write_text(_settings(port, node_dir))
            processes.append(
                subprocess.Popen(
                    [*kill_on_exit, downloaded("valkey"), str(node_dir / "server.conf")],
                    stdin=subprocess.DEVNULL,
                )
            )
        _wait_healthy(ports)
        yield ports
    finally:
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()


def _settings(port: int, node_dir: Path) -> str:
    return (
        f"port {port}\nbind 127.0.0.1\ndir {node_dir}\nlogfile {node_dir}/log\nsave ''\n"
        f"cluster-enabled yes\ncluster-config-file nodes.conf\ncluster-node-timeout {NODE_TIMEOUT_MS}\n"
        "repl-diskless-sync-delay 0\n"
    )


def _nodes_conf(ports: Sequence[int], own_port: int) -> str:
    """Returns a nodes.conf with lines of ``ID address flags primary ping pong epoch link slots``."""
    primaries = ports[: len(ports) // 2]
    shares = even_shares(len(primaries))
    lines = []
    for index, port in enumerate(ports):
        primary = primaries[index % len(primaries)]
        flags = ("myself," if port == own_port else "") + ("master" if port == primary else "slave")
        primary_id, slots = ("-", f" {shares[index]}") if port == primary else (_node_id(primary), "")
        aux = f",,tls-port=0,shard-id={_node_id(primary)[::-1]}"
        epoch = index % len(primaries) + 1
        lines.append(
            f"{_node_id(port)} 127.0.0.1:{port}@{port + 10_000}{aux} {flags} {primary_id} 0 0 {epoch} connected{slots}"
        )
    return "\n".join([*lines, f"vars currentEpoch {len(primaries)} lastVoteEpoch 0", ""])


def _node_id(port: int) -> str:
    return hashlib.sha1(str(port).encode(), usedforsecurity=False).hexdigest()


def _wait_healthy(ports: Sequence[int]) -> None:
    deadline = time.monotonic() + READY_TIMEOUT_SECONDS
    clients = [Redis(port=port, socket_timeout=30) for port in ports]
    for client in clients:
        client.set_response_callback("CLUSTER NODES", bytes)  # parsing 200 x 200 lines would be slow
        while not _is_healthy(client):
            if time.monotonic() > deadline:
                raise SystemExit(f"{len(ports)} nodes are not ready after {READY_TIMEOUT_SECONDS:g} s")
            time.sleep(0.2)
        client.close()


def _is_healthy(client: Redis) -> bool:
    """Returns whether the node reports ok, is connected to all nodes and, if it is a replica, is in sync."""
    try:
        linked = client.info("replication").get("master_link_status", "up") == "up"
        state, lines = repr(client.cluster("INFO")), repr(client.cluster("NODES"))
    except RedisError, OSError:
        return False
    return linked and "'cluster_state': 'ok'" in state and "disconnected" not in lines
