"""Power cuts confirm what ``plan`` says under "Survives", before and after a switchover.

Each loss happens twice: with no primary on the lost hosts, and with as many as can be there. An application that is
started after the cut judges whether it can write.
"""

from __future__ import annotations

import contextlib
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from redis import RedisError
from redis.exceptions import RedisClusterException

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually
from tests.lab.workloads.application import HOST, one_address

pytestmark = pytest.mark.timeout(1800)

FILE = "failover: 2000\nengine: {source: package}\naccept_risk: [lost-writes, one-host]\n"
#: A failover takes less than five seconds here. An outage that lasts this long needs the operator.
OUTAGE_SECONDS = 20
#: One key for each of three shards.
KEYS = ("a", "c", "b")


@dataclass(frozen=True)
class Case:
    hosts: str
    keys: str
    endpoint: bool
    line: str
    #: as ``plan --json`` names them
    losses: tuple[str, ...]


SENTINEL = "mode: sentinel"
CASES = {
    "two-endpoint": Case("a11 a12", SENTINEL, True, "the loss of host a11; not of host a12", ("host a12",)),
    "three-cluster": Case(
        "a11 a12 a13",
        "mode: cluster",
        False,
        "the loss of any host while the primaries are spread as planned; not of host a11 or a12 or a13 if 2 or more of "
        "the 3 primaries are there, as after a failover. To spread them again: redkeep switchover --restore",
        ("host a11",),
    ),
    "four-clouds": Case(
        "a11 a12 b13 b14",
        f"{SENTINEL}\nreplicas: 3",
        False,
        "the loss of any host, any zone, cloud a; not of cloud b if the primary is there",
        ("cloud b",),
    ),
}


def write_file(site: Site, case: Case) -> None:
    hosts = [site.lab[name] for name in case.hosts.split()]
    two_clouds = len({host.cloud for host in hosts}) > 1
    lines = [f"name: shop\n{FILE}{case.keys}", "hosts:"]
    for host in hosts:
        more = f", public: {host.public}, zone: {host.cloud}/{host.name}" if two_clouds else ""
        lines.append(f"  - {{name: {host.name}, ssh: {host.ssh}, private: {host.private}{more}}}")
    if case.endpoint:
        lines.append(f"endpoint: {{port: 6400, hosts: [{{name: {HOST}, ssh: {site.lab[HOST].ssh}}}]}}")
    site.run.write("\n".join(lines) + "\n")


def hosts_of(case: Case, loss: dict[str, Any]) -> list[str]:
    if loss["kind"] == "cloud":
        return [name for name in case.hosts.split() if name[0] == loss["name"]]
    return str(loss["name"]).rpartition("/")[2].split(" + ")


def move_primaries(site: Site, lost: list[str], *, onto: bool) -> None:
    """Puts each shard's primary on the lost hosts, or elsewhere, if it has a server there."""
    nodes = site.wait_ok()["nodes"]
    for primary in (n for n in nodes if n["role"] == "primary" and (n["host"] in lost) != onto):
        replicas = [n for n in nodes if n.get("primary") == primary["name"] and n["role"] == "replica"]
        if target := next((n["name"] for n in replicas if (n["host"] in lost) == onto), None):
            site.run("switchover", "--to", target, "--yes", "--applications-ready").ok()
            site.wait_ok()


def write(site: Site, case: Case) -> None:
    password = site.access()["common"]["password"]
    with site.lab.inside(HOST):
        client = one_address(password) if case.endpoint else site.client()
        if case.endpoint:
            client.connection_pool.connection_kwargs["socket_timeout"] = 2
        with client:
            for key in KEYS:
                client.incr(key)


def writes_after_cut(site: Site, case: Case, lost: list[str], *, promised: bool) -> bool:
    """Cuts the power, and returns whether writes work once the servers and proxies have noticed that."""
    eventually(lambda: write(site, case), 60)
    for host in lost:
        site.lab.power_cut(host)
    time.sleep(6)  # three times the file's `failover`; until then, a doomed primary still accepts writes
    deadline = time.monotonic() + (120 if promised else OUTAGE_SECONDS)
    works = False
    while not works and time.monotonic() < deadline:
        with contextlib.suppress(RedisError, RedisClusterException):
            write(site, case)
            works = True
        time.sleep(0.2)
    for host in lost:
        site.lab.power_on(host)
    return works


def promise(site: Site, loss: str) -> dict[str, Any]:
    return dict(next(s for s in site.run("plan", "--json").json["survives"] if s["loss"] == loss))


@pytest.mark.parametrize("name", CASES)
def test_a_power_cut_confirms_the_line(name: str, fresh_lab: LabFactory, tmp_path: Path) -> None:
    case = CASES[name]
    site = Site.at(fresh_lab([*case.hosts.split(), HOST]), tmp_path)
    write_file(site, case)
    first_plan = " ".join(site.run("plan").ok().stdout.split())
    line = first_plan.partition("Survives: ")[2].partition(" Engine:")[0].partition(" Traffic:")[0]
    assert line == case.line
    promised = {loss: promise(site, loss) for loss in case.losses}
    site.apply()
    site.access()
    for loss, first in promised.items():
        lost, results = hosts_of(case, first), []
        for onto in (False, True) if first["data"] else (True,):
            move_primaries(site, lost, onto=onto)
            now = promise(site, loss)
            assert (now["writes"], now["stops_if"]) == (first["writes"], first["stops_if"])
            results.append(writes_after_cut(site, case, lost, promised=now["writes_now"]))
            assert results[-1] == now["writes_now"], now
        assert first["writes"] == all(results), first
        assert bool(first["stops_if"]) == (len(set(results)) == 2), first
    site.wait_ok()
