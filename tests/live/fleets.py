"""Real servers on loopback for tests of ``redkeep check``: a Cluster with a replica, and three Sentinels.

Only hosts and zones are simulated, by ``findings_on_hosts``.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from itertools import permutations
from pathlib import Path
from typing import Any

from redkeep.doctor.rules import run_rules
from redkeep.model.deploymentfile.load import load
from redkeep.model.doctor.checkup import Checkup, HostView
from redkeep.model.finding import Finding
from redkeep.model.slots import even_shares
from redkeep.model.topology import Address, Unreachable
from redkeep.observe.discovery import explore
from redkeep.observe.passwordpolicy import PasswordPolicy
from redkeep.observe.routes import Visitors
from redkeep.observe.visits import Visitor
from tests.live.servers import Binary, Server, running, until


@dataclass(frozen=True)
class Fleet:
    """A Cluster whose first primary has a replica. All nodes have the configuration ``config``."""

    primaries: tuple[Server, ...]
    replica: Server
    config: str = ""

    @property
    def all(self) -> tuple[Server, ...]:
        return (*self.primaries, self.replica)

    def send_to_all(self, *words: Any) -> None:
        for server in self.all:
            server.client().execute_command(*words)

    def wait_until_settled(self) -> None:
        """Waits until every node reports the Cluster as ok, lists all nodes as healthy, and agrees on their roles."""

        def agreed() -> bool:
            primaries_by_id = [{line[0]: line[3] for line in cluster_nodes(s)} for s in self.all]
            return all(view == primaries_by_id[0] for view in primaries_by_id)

        until(
            lambda: all(_sees_healthy_cluster(s, len(self.all)) for s in self.all) and agreed(),
            seconds=40,
            what="the Cluster",
        )


def _sees_healthy_cluster(server: Server, node_count: int) -> bool:
    lines = cluster_nodes(server)
    flags = {flag for line in lines for flag in line[2].split(",")}
    return (
        str(server.client().cluster("INFO")["cluster_state"]) == "ok"
        and len(lines) == node_count
        and not flags & {"fail", "fail?", "handshake"}
    )


def cluster_nodes(server: Server) -> list[list[str]]:
    """The lines of CLUSTER NODES, as words."""
    return [line.split() for line in str(server.client().execute_command("CLUSTER", "NODES")).splitlines()]


def my_id(server: Server) -> str:
    return str(server.client().execute_command("CLUSTER", "MYID"))


@contextmanager
def fleet(binary: Binary, folder: Path, *, timeout: int = 1000, extra: str = "") -> Iterator[Fleet]:
    """Three primaries, and one replica of the first."""
    text = f"cluster-enabled yes\ncluster-node-timeout {timeout}\nrepl-diskless-sync-delay 0\n{extra}"
    with ExitStack() as stack:
        nodes = [stack.enter_context(running(binary, folder / name, text)) for name in ("a", "b", "c", "r")]
        *primaries, replica = nodes
        for epoch, (server, share) in enumerate(zip(primaries, even_shares(3), strict=True), start=1):
            server.client().execute_command("CLUSTER", "SET-CONFIG-EPOCH", epoch)
            server.client().execute_command("CLUSTER", "ADDSLOTSRANGE", share.first, share.last)
        for node, other in permutations(nodes, 2):
            node.client().execute_command("CLUSTER", "MEET", "127.0.0.1", other.port)
        until(lambda: my_id(primaries[0]) in str(replica.client().execute_command("CLUSTER", "NODES")))
        until(lambda: replica.client().execute_command("CLUSTER", "REPLICATE", my_id(primaries[0])))
        cluster = Fleet(tuple(primaries), replica, text)
        cluster.wait_until_settled()
        until(lambda: replica.client().info("replication")["master_link_status"] == "up", what="the link")
        yield cluster


@contextmanager
def three_sentinels(
    binary: Binary, folder: Path, primary: Server, *, count: int = 3, down_after: int = 5000, extra: str = ""
) -> Iterator[tuple[Server, ...]]:
    """Yields Sentinels that monitor ``primary`` as ``shop`` and have discovered each other."""
    text = (
        f"sentinel monitor shop 127.0.0.1 {primary.port} 2\n"
        f"sentinel down-after-milliseconds shop {down_after}\n{extra}"
    )
    with ExitStack() as stack:
        sentinels = tuple(
            stack.enter_context(running(binary, folder / f"sentinel-{i}", text, sentinel=True))
            for i in range(count)
        )
        wait_for_discovery(sentinels)
        yield sentinels


def wait_for_discovery(sentinels: Sequence[Server]) -> None:
    """Waits until each Sentinel has discovered all others."""

    def discovered() -> bool:
        return all(len(s.client().sentinel_sentinels("shop")) == len(sentinels) - 1 for s in sentinels)

    until(discovered, seconds=30, what="all Sentinels")


def findings_on_hosts(targets: Sequence[Server], placement: Mapping[int, tuple[str, str]]) -> list[Finding]:
    """Returns the doctor's findings for simulated hosts. ``placement`` maps ports to (host, zone)."""
    checkup = _checkup(targets)
    no_facts = Unreachable("the host is simulated")
    nodes = tuple(replace(n, host=placement[n.address.port][0]) for n in checkup.nodes)
    hosts = {host: HostView(no_facts, zone) for host, zone in placement.values()}
    return list(run_rules(replace(checkup, nodes=nodes, hosts=hosts)).report.findings)


def findings_with_file(targets: Sequence[Server]) -> list[Finding]:
    """Returns the doctor's findings as if a deployment file listed exactly these servers."""
    checkup = _checkup(targets)
    ports = {t.port for t in targets}
    nodes = tuple(n for n in checkup.nodes if n.address.port in ports)
    spec = load("mode: cluster\nhosts: [local]\n")
    return list(run_rules(replace(checkup, nodes=nodes, spec=spec)).report.findings)


def _checkup(targets: Sequence[Server]) -> Checkup:
    seeds = [Address("127.0.0.1", t.port) for t in targets]
    return asyncio.run(explore("test", seeds, Visitors(Visitor(PasswordPolicy(frozenset({"127.0.0.1"}))))))
