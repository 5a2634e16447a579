"""Two of three hosts are gone, so the engine has no majority. One command brings back what the third host has."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually
from tests.live.servers import until

pytestmark = [pytest.mark.lab, pytest.mark.live]

OLD = ["a11", "a12", "a13"]
KEYS = [f"key:{number}" for number in range(100)]
#: Every host has a copy of every shard.
FILES = {
    mode: f"mode: {mode}\nreplicas: 2\nfailover: fast\nengine: {{source: package}}\n"
    for mode in ("sentinel", "cluster")
}


def write(site: Site, host: str, value: str) -> None:
    def attempt() -> None:
        client = site.client()
        for key in KEYS:
            client.set(key, value)

    with site.lab.inside(host):
        eventually(attempt, 60)


def values(site: Site, host: str) -> set[str]:
    def attempt() -> set[str]:
        client = site.client()
        return {client.get(key) for key in KEYS}

    with site.lab.inside(host):
        return eventually(attempt, 60)


def lose_majority(site: Site, mode: str) -> tuple[str, list[str]]:
    """Deploys, writes, and cuts the power of two hosts, one of them with the first primary. Returns the third, and those."""
    site.write(FILES[mode], only=OLD)
    site.apply()
    write(site, "a11", "before")
    until(lambda: not any(n["lag_bytes"] for n in site.status()["nodes"]), seconds=60, what="the replicas")
    survivor = next(host for host in reversed(OLD) if host != site.primaries()[0]["host"])
    gone = [host for host in OLD if host != survivor]
    for host in gone:
        site.lab.power_cut(host)
    return survivor, gone


def test_apply_promotes_the_copies_of_lost_hosts_first(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(OLD), tmp_path)
    survivor, gone = lose_majority(site, "cluster")
    site.write(FILES["cluster"] + "accept_risk: [one-host]", only=[survivor])
    steps = site.apply("--lost", gone[0], "--lost", gone[1], "--applications-ready")["steps"]
    assert (steps[0]["action"], steps[0]["host"]) == ("replace-primary", survivor)
    site.trust_keys()
    assert values(site, survivor) == {"before"}
    assert site.status()["state"] == "ok"

    write(site, survivor, "after")
    for host in gone:
        site.lab.power_on(host)
    eventually(lambda: next(p for p in site.status()["problems"] if "old servers" in p), 90)
    site.apply()
    site.wait_ok()
    assert values(site, survivor) == {"after"}


@pytest.mark.safety
@pytest.mark.parametrize("mode", FILES)
def test_promote_needs_no_majority_and_returning_hosts_follow(
    fresh_lab: LabFactory, tmp_path: Path, mode: str
) -> None:
    site = Site.at(fresh_lab(OLD), tmp_path)
    survivor, gone = lose_majority(site, mode)

    def advice() -> list[str]:
        commands = [problem.get("next_argv", ["", ""])[1:] for problem in site.status()["health"]["problems"]]
        return next(command for command in commands if command[0] == "promote")

    promote = eventually(advice, 90)
    site.run(*promote, "--yes").error(4, "second primary", "lost-writes")
    site.write(FILES[mode] + "accept_risk: [lost-writes]", only=OLD)
    site.run(*promote, "--yes").ok()
    assert values(site, survivor) == {"before"}
    write(site, survivor, "after")

    for host in gone:
        site.lab.power_on(host)
    site.wait_ok()
    assert {node["host"] for node in site.primaries()} == {survivor}
    assert values(site, survivor) == {"after"}


@pytest.mark.parametrize("half", ["server", "sentinel"])
def test_promote_finishes_a_promotion_that_is_half_done(
    fresh_lab: LabFactory, tmp_path: Path, half: str
) -> None:
    site = Site.at(fresh_lab(OLD), tmp_path)
    survivor, gone = lose_majority(site, "sentinel")
    site.write(FILES["sentinel"] + "accept_risk: [lost-writes]", only=OLD)
    node, old = f"{survivor}:6379", site.lab[gone[0]].private
    until(lambda: "redkeep promote" in str(site.status()["problems"]), seconds=90, what="the advice")
    if half == "server":
        site.run("cli", node, "REPLICAOF", "NO", "ONE").ok()
    else:  # as if the command had ended after it had told the Sentinel
        site.run("promote", node, "--yes").ok()
        site.run("cli", node, "REPLICAOF", old, "6379").ok()
    assert site.run("promote", node, "--yes", "--json").ok().json["replaced"]
    write(site, survivor, "after")
    for host in gone:
        site.lab.power_on(host)
    site.wait_ok()
    assert values(site, survivor) == {"after"}


@pytest.mark.safety
def test_a_new_server_that_never_got_the_keys_is_no_surviving_copy(fresh_lab, tmp_path):
    site = Site.at(fresh_lab([*OLD, "a14"], shared="/srv/backups"), tmp_path)
    text = "mode: cluster\nfailover: fast\nengine: {source: package}\nbackup: {to: /srv/backups}\n"
    site.write(text, only=OLD)
    site.apply()
    write(site, "a11", "before")
    site.run("backup", "now").ok()
    site.lab.power_cut("a12")
    until(lambda: len(site.primaries()) == 3, seconds=90, what="the failover")
    site.write(text, only=["a11", "a13", "a14"])
    lost = ("--lost", "a12", "--applications-ready")
    options = {"cwd": tmp_path, "env": site.run.variables(), "stderr": subprocess.PIPE, "text": True}
    with site.lab.popen(site.run.argv("apply", *lost, "--yes"), **options) as process:
        next(line for line in process.stderr if line.startswith("connect the nodes"))
        process.kill()
    until(lambda: "a14" in {node["host"] for node in site.primaries()}, seconds=60, what="the new servers")
    site.lab.reinstall("a13")
    site.trust_keys()
    actions = {step["action"] for step in site.apply(*lost)["steps"]}
    assert {"clear-node", "refill"} <= actions
    assert values(site, "a11") == {"before"}
