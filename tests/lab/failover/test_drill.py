"""``redkeep drill`` injects each fault on real hosts over SSH. An independent client verifies the reports."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.lab.apply.test_deploy import REDIS, SIX, hosts_with
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually, unit


@pytest.fixture(scope="module")
def cluster(lab_factory: LabFactory, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """A Cluster on six hosts, for clients on the internet. Each host has a data disk of 400 MB."""
    lab = lab_factory(hosts_with("bookworm", SIX))
    for name in SIX:
        lab.exec(name, "mkdir -p /var/lib/redkeep")
        lab.disk.shrink(name, "/var/lib/redkeep", "400M")
    site = Site.at(lab, tmp_path_factory.mktemp("drill"))
    site.write(f"mode: cluster\n{REDIS}\nclients: public\nfailover: fast\ndrills: allowed\n")
    assert site.apply()["verified"]["ok"]
    with lab.inside("cli"):
        yield site


def count_lost_writes(client: Any, run: dict[str, Any]) -> int:
    """Uses redis-py to count the acknowledged writes that are missing."""
    missing = 0
    for shard in run["shards"]:
        unacknowledged = set(shard["unacknowledged"])
        keys = [f"{shard['keys']}{n}" for n in range(shard["sent"]) if n not in unacknowledged]
        assert len(keys) == shard["acknowledged"]
        for start in range(0, len(keys), 500):
            missing += sum(v is None for v in client.mget(keys[start : start + 500]))
    return missing


def run_drill(site: Site, *arguments: str) -> dict[str, Any]:
    result = site.run("drill", *arguments, "--yes", "--json", "--keep", "--rate", "200").ok().json
    assert len(result["runs"]) == 1
    run = dict(result["runs"][0])
    assert run["acknowledged"] > 0
    assert count_lost_writes(eventually(site.client), run) == run["lost"]
    site.wait_ok()
    assert Path(result["report"]).read_text().startswith("<!doctype html>")
    return run


def test_a_host_loss_loses_no_writes(cluster: Site) -> None:
    run = run_drill(cluster, "host-loss", "--hold", "6")
    assert run["lost"] == 0
    assert run["voted_ms"] is not None, run["events"]
    assert cluster.run("apply", "--yes", "--json").ok().json["steps"] == []


def test_partition_into_groups_runs_only_if_one_group_survives(cluster: Site) -> None:
    """Isolates a primary and another shard's replica. Then tries a partition that neither side would survive."""
    nodes = cluster.status()["nodes"]
    primaries = [n for n in nodes if n["role"] == "primary"]
    other_replica = next(n for n in nodes if n["role"] == "replica" and n["primary"] != primaries[0]["name"])
    isolated = [primaries[0]["host"], other_replica["host"]]
    remaining = [h for h in SIX if h not in isolated]
    run = run_drill(
        cluster, "partition", "--groups", f"{','.join(isolated)}/{','.join(remaining)}", "--hold", "8"
    )
    assert run["subject"] == "+".join(isolated)
    assert run["lost"] > 0
    assert [s["shard"] for s in run["shards"] if s["lost"]] == ["shard 1"], run
    for host in isolated:
        # Only the deployment's own filter is left.
        assert cluster.lab.exec(host, "nft list tables").stdout == "table inet redkeep_shop\n"
    successor = next(n["host"] for n in nodes if n["primary"] == primaries[0]["name"])
    first_half = [primaries[0]["host"], primaries[1]["host"], successor]
    second_half = [h for h in SIX if h not in first_half]
    cluster.run(
        "drill", "partition", "--groups", f"{','.join(first_half)}/{','.join(second_half)}", "--yes"
    ).error(4, "would not survive partition", "neither side can continue alone")


def test_disk_that_cannot_be_slowed_is_reported(cluster: Site) -> None:
    """The lab's disks are in memory."""
    cluster.run("drill", "slow-disk", "--yes").error(4, "the data is on tmpfs", "run this drill on hosts")
    assert "redkeep-drill" not in cluster.lab.exec(SIX[0], "systemctl list-timers --all --no-legend").stdout


def test_a_full_disk_stops_writes_until_there_is_room(cluster: Site) -> None:
    run = run_drill(cluster, "full-disk", "--hold", "4")
    assert run["errors"] > 0, "a snapshot that fails stops writes"
    assert run["lost"] == 0
    assert run["window_ms"] > 1000
    files = cluster.lab.exec(run["subject"], "ls /var/lib/redkeep/*/*/data").stdout
    assert "fill" not in files


def test_a_hang_is_undone_by_the_host_when_redkeep_was_killed(cluster: Site) -> None:
    process = cluster.lab.popen(
        cluster.run.argv("drill", "primary-hang", "--yes", "--hold", "5"),
        cwd=cluster.run.folder,
        env=cluster.run.variables(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    )
    with process:
        for line in process.stderr or ():
            if line.startswith("primary-hang: "):
                break
        node = line.split()[1]
        host, _, port = node.partition(":")
        eventually(lambda: _assert_process_state(cluster, host, port, "T"))
        process.send_signal(signal.SIGKILL)
    eventually(lambda: _assert_process_state(cluster, host, port, "S"))
    cluster.wait_ok()
    assert "redkeep-drill" not in cluster.lab.exec(host, "systemctl list-timers --all --no-legend").stdout


def _assert_process_state(site: Site, host: str, port: str, letter: str) -> None:
    state = site.lab.exec(
        host, f"ps -o stat= -p $(systemctl show -p MainPID --value {unit(int(port))})"
    ).stdout
    assert state.startswith(letter), state
