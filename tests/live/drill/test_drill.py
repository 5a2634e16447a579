"""Drills (deliberate faults) on this machine: measurements, refusals, and the quick failover after a crash."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from tests.cli import Redkeep
from tests.lab.machines import cgroups
from tests.live.servers import until
from tests.ports import free_block

pytestmark = pytest.mark.live

DEPLOYMENT_FILE = (
    "name: drilled-{port}\nmode: {mode}\nhosts: [local]\nport: {port}\n"
    "sentinel_port: {sentinel}\nfailover: {failover}\n"
)


class DrillSite:
    def __init__(self, folder: Path, mode: str, *, failover: str, more: str = "") -> None:
        port = free_block(10)
        self.folder, self.port = folder, port
        self.text = DEPLOYMENT_FILE.format(port=port, sentinel=port + 7, mode=mode, failover=failover) + more
        self.run = Redkeep(folder, environment={"HOME": str(folder)}, timeout=300.0)
        self.run.write(self.text + "drills: allowed\n")

    def drill(self, *arguments: str) -> dict[str, Any]:
        return dict(self.run("drill", *arguments, "--yes", "--json", "--rate", "200").ok().json)

    def status(self) -> list[dict[str, Any]]:
        return list(self.run("status", "--json").ok().json["nodes"])

    def admin(self, port: int) -> Any:
        password = self.run("url", "--user", "admin", "--reveal", "--json").ok().json["password"]
        return Redis(port=port, username="redkeep", password=password, decode_responses=True)


def drill_site(folder: Path, mode: str, **more: Any) -> Iterator[DrillSite]:
    site = DrillSite(folder, mode, **more)
    try:
        site.run("apply", "--yes").ok()
        yield site
    finally:
        site.run("destroy", "--yes", "--delete-data")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrillSite]:
    """Uses the engine's default timeout (15 s), so a shorter outage cannot have been ended by the timeout."""
    yield from drill_site(tmp_path_factory.mktemp("cluster"), "cluster", failover="patient")


@pytest.fixture(scope="module")
def sentinel(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrillSite]:
    yield from drill_site(tmp_path_factory.mktemp("sentinel"), "sentinel", failover="fast")


def test_killed_primary_is_replaced_before_the_node_timeout(cluster: DrillSite) -> None:
    result = cluster.drill("primary-kill", "--target", "shard 2")
    (run,) = result["runs"]
    assert run["voted_ms"] is not None, run
    assert run["voted_ms"] < 14_000, run
    assert run["lost"] == 0
    assert {s["shard"] for s in run["shards"]} == {"shard 1", "shard 2", "shard 3"}
    assert result["median_window_ms"] == run["window_ms"] > 0
    folder = Path(cluster.folder)
    assert Path(result["report"]).is_relative_to(folder)
    page = Path(result["report"]).read_text()
    assert page.count("<svg") == 3
    assert "http" not in page.replace("http-equiv", ""), "the report must work offline"
    assert not list(cluster.admin(cluster.port).scan_iter("redkeep:drill:*")), "the drill left keys behind"
    assert not _past_faults(cluster)


def _past_faults(site: DrillSite) -> list[str]:
    findings = site.run("check", "--json").json["findings"]
    return [f["evidence"] for f in findings if f["rule"] in ("server-crashed", "failover-happened")]


def test_second_crash_within_ten_minutes_causes_no_quick_failover(cluster: DrillSite) -> None:
    """The ten-minute limit applies to each shard separately. Drills are exempt."""
    first_crash = _kill_primary(cluster, name="first")
    log = _supervisor_log(first_crash["folder"])
    until(lambda: "is the primary now" in _supervisor_log(first_crash["folder"]), seconds=10, what=log)
    until(lambda: _is_healthy(cluster), seconds=40)
    second_crash = _kill_primary(cluster, name=first_crash["replica"])
    until(lambda: "less than ten minutes ago" in _supervisor_log(second_crash["folder"]), seconds=10)
    until(lambda: _is_healthy(cluster), seconds=60)
    assert any(f"A failover to {first_crash['replica']} followed" in text for text in _past_faults(cluster))


def _kill_primary(site: DrillSite, *, name: str) -> dict[str, Any]:
    """Kills the first primary, or the named node. Returns its configuration folder and its replica's name."""
    nodes = site.status()
    primary = next(n for n in nodes if n["role"] == "primary" and name in ("first", n["name"]))
    replica = next(n for n in nodes if n["primary"] == primary["name"])
    port = int(primary["name"].rpartition(":")[2])
    info = site.admin(port).info("server")
    os.kill(info["process_id"], signal.SIGKILL)
    return {"folder": Path(info["config_file"]).parent, "replica": replica["name"]}


def _supervisor_log(folder: Path) -> str:
    return (folder / "supervisor.log").read_text()


def _is_healthy(site: DrillSite) -> bool:
    result = site.run("status", "--json")
    return result.status == 0 and result.json["state"] == "ok"


def test_sequence_of_two_faults_is_measured_and_recorded(sentinel: DrillSite) -> None:
    result = sentinel.drill("primary-hang", "sentinel-kill", "--hold", "4")
    hung, killed = result["runs"]
    assert result["fault"] == "sequence"
    assert hung["window_ms"] > 500
    assert hung["voted_ms"] is not None
    assert killed["subject"].rpartition(":")[2] in {str(sentinel.port + 7 + i) for i in range(3)}
    assert any("+switch-master" in e["what"] for e in hung["events"])
    history = sentinel.run("drill", "--history", "--json").ok().json["drills"]
    assert [d["fault"] for d in history] == ["sequence"]
    assert "sequence" in sentinel.run("drill", "--history").ok().stdout
    assert not _past_faults(sentinel)


def test_timer_undoes_a_hang_if_redkeep_is_killed(sentinel: DrillSite) -> None:
    with _hanging_primary(sentinel) as (process, pid):
        process.kill()
    assert _process_state(pid) == "T"
    until(lambda: _process_state(pid) != "T", seconds=40)
    until(lambda: _is_healthy(sentinel), seconds=60)


def test_ctrl_c_undoes_a_hang_and_removes_the_drill_keys(sentinel: DrillSite) -> None:
    before = _drill_keys(sentinel)  # left by a killed drill
    with _hanging_primary(sentinel) as (process, pid):
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 130
    assert _process_state(pid) != "T"
    until(lambda: _is_healthy(sentinel), seconds=60)
    assert _drill_keys(sentinel) <= before


def test_interrupted_drill_keeps_its_results(sentinel: DrillSite) -> None:
    before = len(_history(sentinel))
    process = _start_drill(sentinel, "replica-kill", "--runs", "2")
    with process:
        stderr = ""
        for line in process.stderr or ():
            stderr += line
            if line.startswith("run 2 of 2"):
                process.send_signal(signal.SIGINT)
        assert process.wait(60) == 130, stderr
    assert "the results of 1 finished run(s) are in" in stderr
    assert len(_history(sentinel)) == before + 1
    until(lambda: _is_healthy(sentinel), seconds=60)


def _history(site: DrillSite) -> list[dict[str, Any]]:
    return list(site.run("drill", "--history", "--json").ok().json["drills"])


def _drill_keys(site: DrillSite) -> set[str]:
    primary = next(n["name"] for n in site.status() if n["role"] == "primary")
    return set(site.admin(int(primary.rpartition(":")[2])).scan_iter("redkeep:drill:*", count=1000))


def _start_drill(site: DrillSite, *arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        site.run.argv("drill", *arguments, "--yes"),
        cwd=site.folder,
        env=site.run.variables(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    )


@contextlib.contextmanager
def _hanging_primary(site: DrillSite) -> Iterator[tuple[subprocess.Popen[str], int]]:
    """Yields a drill that has just paused a primary (SIGSTOP), and the primary's PID."""
    process = _start_drill(site, "primary-hang", "--hold", "5")
    with process:
        line = ""
        for line in process.stderr or ():
            if line.startswith("primary-hang: "):
                break
        pid = int(_server_pid(site, line.strip().rpartition(":")[2]))
        until(lambda: _process_state(pid) == "T", seconds=10)
        yield process, pid


def _server_pid(site: DrillSite, port: str) -> str:
    pid_file = next(Path("/").glob(f"{_deployment_folder(site).lstrip('/')}/{port}/data/server.pid"))
    return pid_file.read_text()


def _deployment_folder(site: DrillSite) -> str:
    root = "/var/lib/redkeep" if os.geteuid() == 0 else f"{site.folder}/.local/share/redkeep"
    return f"{root}/drilled-{site.port}"


def _process_state(pid: int) -> str:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]


def test_forbidden_unsafe_or_invalid_drills_are_refused(sentinel: DrillSite, cluster: DrillSite) -> None:
    sentinel.run.write(sentinel.text)
    try:
        sentinel.run("drill", "primary-kill", "--yes").error(4, "drills are refused", "drills: allowed")
    finally:
        sentinel.run.write(sentinel.text + "drills: allowed\n")
    sentinel.run("drill", "host-loss", "--yes").error(
        4, "would not survive host-loss of local", "this one host"
    )
    sentinel.run("drill", "full-disk", "--yes").error(4, "the system disk of this computer")
    cluster.run("drill", "sentinel-kill", "--yes").error(2, "this deployment has no sentinel")
    sequence = cluster.run("drill", "replica-kill", "sentinel-kill", "--yes")
    sequence.error(2, "this deployment has no sentinel")
    assert "run 1" not in sequence.stderr, "a sequence with an impossible fault must not start"
    cluster.run("drill", "primary-kil", "--yes").error(2, "no such fault: primary-kil", "primary-kill")
    cluster.run("drill", "--yes").error(2, "give either a fault or --history")
    cluster.run("drill", "partition", "--groups", "local/b", "--yes").error(2, "no such host: b")
    cluster.run("drill", "replica-kill", "--groups", "local", "--yes").error(
        2, "--groups is for a partition only"
    )
    cluster.run("drill", "primary-kill", "--target", "shard 9", "--yes").error(2, "no such primary: shard 9")
    cluster.run("drill", "primary-kill").error(
        4, "not an interactive terminal: break", "kill -9 of a primary"
    )


def test_a_nearly_full_or_broken_deployment_is_not_drilled(sentinel: DrillSite) -> None:
    port = int(next(n for n in sentinel.status() if n["role"] == "primary")["name"].rpartition(":")[2])
    admin = sentinel.admin(port)
    admin.config_set("maxmemory", admin.info("memory")["used_memory"] + 1000)
    try:
        sentinel.run("drill", "replica-kill", "--yes").error(4, "too little memory", "of maxmemory is in use")
    finally:
        admin.config_set("maxmemory", 0)
    replica = next(n for n in sentinel.status() if n["role"] == "replica")["name"].rpartition(":")[2]
    pid = int(_server_pid(sentinel, replica))
    os.kill(pid, signal.SIGSTOP)
    try:
        sentinel.run("drill", "replica-kill", "--yes").error(4, "already has problems", f"local:{replica}")
    finally:
        os.kill(pid, signal.SIGCONT)
    until(lambda: _is_healthy(sentinel), seconds=30)


def test_slow_disk_drill_is_undone(tmp_path: Path) -> None:
    """Each write waits for the disk. If Redkeep is killed, the timer undoes the fault."""
    if reason := cgroups.why_missing("io"):
        pytest.skip(reason)
    if cgroups.version("io") == 2 and not Path("/run/systemd/system").is_dir():
        pytest.skip("with cgroup v2, the drill needs systemd")
    site = DrillSite(
        tmp_path, "standalone", failover="balanced", more="persistence: aof\nappendfsync: always\n"
    )
    try:
        site.run("apply", "--yes").ok()
        (run,) = site.drill("slow-disk", "--hold", "4")["runs"]
        (shard,) = run["shards"]
        assert shard["longest_gap_ms"] > 250, "the disk allows ten writes a second; an fsync needs several"
        assert run["lost"] == 0
        pid = int(_server_pid(site, str(site.port)))
        assert not cgroups.has_write_rate_limit(pid)
        process = subprocess.Popen(
            site.run.argv("drill", "slow-disk", "--yes", "--hold", "1"),
            cwd=site.folder,
            env=site.run.variables(),
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
        )
        with process:
            until(lambda: cgroups.has_write_rate_limit(pid), seconds=40)
            process.kill()
        assert cgroups.has_write_rate_limit(pid)
        until(lambda: not cgroups.has_write_rate_limit(pid), seconds=40)
    finally:
        site.run("destroy", "--yes", "--delete-data")


def test_drill_refuses_to_kill_a_single_server_without_aof(tmp_path: Path) -> None:
    site = DrillSite(tmp_path, "standalone", failover="balanced", more="persistence: rdb\n")
    try:
        site.run("apply", "--yes").ok()
        site.run("drill", "primary-kill", "--yes").error(4, "loses acknowledged writes", "persistence: rdb")
        site.run.write(site.text.replace("persistence: rdb", "persistence: aof") + "drills: allowed\n")
        site.run("apply", "--yes").ok()
        (run,) = site.drill("primary-kill")["runs"]
        assert run["lost"] == 0
        assert run["window_ms"] > 0
    finally:
        site.run("destroy", "--yes", "--delete-data")


def test_drill_with_the_client_option_measures_that_library(sentinel: DrillSite) -> None:
    """The test uses redis-py, which is always installed. Other libraries need their own runtimes."""
    before = _drill_keys(sentinel)  # left by a killed drill; they expire
    result = sentinel.drill("replica-kill", "--client", "redis-py")
    (run,) = result["runs"]
    client = run["client"]
    assert client["library"].startswith("redis-py ")
    assert client["window_ms"] is not None
    assert result["settings"]["client"] == "redis-py"
    page = Path(result["report"]).read_text()
    assert "<h2>Clients</h2>" in page
    assert client["library"] in page
    assert _drill_keys(sentinel) <= before, "the library's keys were not removed"


def test_drill_is_refused_if_its_client_library_cannot_run(sentinel: DrillSite) -> None:
    sentinel.run("drill", "replica-kill", "--client", "letuce", "--yes").error(2, "did you mean lettuce?")
    empty_path = {"PATH": str(sentinel.folder)}
    sentinel.run("drill", "replica-kill", "--client", "lettuce", "--yes", env=empty_path).error(
        4, "cannot run on this computer: not installed: java, mvn, javac", "nothing was broken"
    )


def test_a_notice_of_lost_writes_stays_only_if_applications_have_written(tmp_path: Path) -> None:
    for site in drill_site(tmp_path, "sentinel", failover="fast", more="persistence: rdb\n"):

        def notices(site: DrillSite = site) -> list[str]:
            return [copy["id"] for copy in site.run("status", "--json").json["kept"]]

        def primary(site: DrillSite = site) -> Any:
            return site.admin(
                next(int(n["name"].partition(":")[2]) for n in site.status() if n["role"] == "primary")
            )

        primary().set("unchanged", 1)
        primary().save()
        drill = site.drill("primary-kill")
        assert drill["kept"] == notices()
        dismissed = list(Path(primary().config_get("dir")["dir"]).parent.parent.glob("*/data/kept/*/seen"))
        assert drill["lost"] or (dismissed and not drill["kept"])
        primary().set("redkeep:drill:left", 1)
        primary().set("order", 1)
        primary().save()
        primary().delete("order", "redkeep:drill:left")
        (kept,) = set(site.drill("primary-kill")["kept"])
        assert kept in notices()
        (copy,) = site.run("kept", "show", kept, "--all-keys", "--json").json["copies"]
        assert [entry["key"] for entry in copy["only_in_copy"]] == ["order"]
