"""A primary has lost its files. ``apply`` promotes a replica before it starts an empty server at that address."""

from __future__ import annotations

import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from redkeep.run.steps.processes import stop_supervised
from tests.live.health.test_health import deployed
from tests.live.servers import Binary, available, delete_data, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

FAST = "accept_risk: true\nfailover: fast\n"
KEYS = [f"key:{number}" for number in range(200)]
OLDEST, NEWEST = available()[0], available()[-1]


def fill(site: Site) -> Path:
    """Writes the keys, waits until the replicas have them, and returns the deployment's folder."""
    client = site.client()
    for key in KEYS:
        client.set(key, key)
    until(lambda: copies(site) == len(site.servers) // (3 if site.mode == "cluster" else 1))
    return Path(site.admin(site.port).config_get("dir")["dir"]).parents[1]


def copies(site: Site) -> float:
    return sum(site.admin(port).dbsize() for port in site.servers) / len(KEYS)


def stop(*folders: Path) -> None:
    stops = [subprocess.Popen(["bash", "-c", stop_supervised(str(f / "data"))]) for f in folders]
    assert {process.wait() for process in stops} == {0}


def crash(*folders: Path) -> None:
    """Kills the nodes and their supervisors at once, so that none hands its role over."""
    supervisors = [(folder / "data/supervisor.pid").read_text().split()[0] for folder in folders]
    listed = subprocess.run(
        ["pgrep", "-P", ",".join(supervisors)], capture_output=True, text=True, check=True
    )
    subprocess.run(
        ["kill", "-KILL", *supervisors, *listed.stdout.split()], check=False
    )  # a child can have ended


def assert_repaired(site: Site) -> None:
    site.apply()
    client = site.client()
    assert [client.get(key) for key in KEYS] == [key.encode() for key in KEYS]
    assert copies(site) == len(site.servers) // (3 if site.mode == "cluster" else 1)
    assert site.apply() == []


@pytest.mark.safety
@pytest.mark.parametrize(("engine", "replicas"), [(OLDEST, "stopped"), (NEWEST, "running")], ids=str)
def test_cluster_without_a_majority_of_primaries(tmp_path: Path, engine: Binary, replicas: str) -> None:
    with contextmanager(deployed)(tmp_path, engine, "cluster", 6, f"replicas: 1\n{FAST}") as site:
        base, roles = fill(site), site.roles()
        lost = [base / str(port) for port, role in roles.items() if role == "master"][:2]
        crash(*lost)
        if replicas == "stopped":
            stop(*(base / str(port) for port, role in roles.items() if role == "slave"))
        for folder in lost:
            delete_data(folder)
        assert_repaired(site)


@pytest.mark.parametrize(
    ("engine", "mode", "failed_over"), [(OLDEST, "cluster", False), (NEWEST, "sentinel", True)], ids=str
)
def test_one_primary_with_two_replicas(tmp_path: Path, engine: Binary, mode: str, failed_over: bool) -> None:
    count = 9 if mode == "cluster" else 3
    with contextmanager(deployed)(tmp_path, engine, mode, count, f"replicas: 2\n{FAST}") as site:
        lost, primaries = fill(site) / str(site.port), list(site.roles().values()).count("master")
        crash(lost)
        delete_data(lost)
        if failed_over:
            others = [site.admin(port) for port in site.servers[1:]]
            until(lambda: sum(o.info()["role"] == "master" for o in others) == primaries, seconds=90)
        assert_repaired(site)


@pytest.mark.safety
@pytest.mark.parametrize(
    ("engine", "mode", "also"),
    [
        (OLDEST, "standalone", "nothing"),
        (NEWEST, "standalone", "stopped replicas"),
        (NEWEST, "standalone", "node.conf is back"),
        (OLDEST, "sentinel", "nothing"),
        (NEWEST, "sentinel", "two lost Sentinels"),
    ],
    ids=str,
)
def test_replicas_keep_their_keys(tmp_path: Path, engine: Binary, mode: str, also: str) -> None:
    with contextmanager(deployed)(tmp_path, engine, mode, 3, f"replicas: 2\n{FAST}") as site:
        base = fill(site)
        lost = [base / str(site.port)]
        if also == "two lost Sentinels":
            lost += [base / f"sentinel-{port}" for port in site.sentinels[:2]]
        crash(*lost)
        if also == "stopped replicas":
            stop(*(base / str(port) for port in site.servers[1:]))
        for folder in lost:
            delete_data(folder)
        if also == "node.conf is back":  # as after an apply of an earlier release that was interrupted
            (lost[0] / "data").mkdir(parents=True, mode=0o700)
            (lost[0] / "data/node.conf").touch()
        assert_repaired(site)
