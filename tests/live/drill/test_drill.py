"""Drills on this machine: what is measured, what is refused, and a failover that the crashed primary's host starts."""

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
from tests.live.servers import until
from tests.ports import free_block

pytestmark = pytest.mark.live

TEXT = "name: drilled-{port}\nmode: {mode}\nhosts: [local]\nport: {port}\nsentinel_port: {sentinel}\nfailover: {failover}\n"


class DrillSite:
    """A deployment on this machine."""

    def __init__(self, folder: Path, mode: str, *, failover: str, more: str = "") -> None:
        port = free_block(10)
        self.folder, self.port = folder, port
        self.text = TEXT.format(port=port, sentinel=port + 7, mode=mode, failover=failover) + more
        self.run = Redkeep(folder, environment={"HOME": str(folder)}, timeout=300.0)
        self.run.write(self.text + "drills: allowed\n")

    def drill(self, *words: str) -> dict[str, Any]:
        return dict(self.run("drill", *words, "--yes", "--json", "--rate", "200").ok().json)

    def status(self) -> list[dict[str, Any]]:
        return list(self.run("status", "--json").ok().json["nodes"])

    def admin(self, port: int) -> Any:
        password = self.run("url", "--user", "admin", "--reveal", "--json").ok().json["password"]
        return Redis(port=port, username="redkeep", password=password, decode_responses=True)


def drill_site(folder: Path, mode: str, **more: Any) -> Iterator[DrillSite]:
    found = DrillSite(folder, mode, **more)
    try:
        found.run("apply", "--yes").ok()
        yield found
    finally:
        found.run("destroy", "--yes", "--delete-data")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrillSite]:
    """Uses the engine's default timeout (15 s), so a shorter outage cannot have been ended by the timeout."""
    yield from drill_site(tmp_path_factory.mktemp("cluster"), "cluster", failover="patient")


@pytest.fixture(scope="module")
def sentinel(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrillSite]:
    yield from drill_site(tmp_path_factory.mktemp("sentinel"), "sentinel", failover="fast")


def test_killed_primary_is_replaced_before_the_node_timeout(cluster: DrillSite) -> None:
    found = cluster.drill("primary-kill", "--target", "shard 2")
    (run,) = found["runs"]
    assert run["voted_ms"] is not None, run
    assert run["voted_ms"] < 14_000, run
    assert run["lost"] == 0
    assert {s["shard"] for s in run["shards"]} == {"shard 1", "shard 2", "shard 3"}
    assert found["median_window_ms"] == run["window_ms"] > 0
    journal = Path(cluster.folder)
    assert Path(found["report"]).is_relative_to(journal)
    page = Path(found["report"]).read_text()
    assert page.count("<svg") == 3
    assert "http" not in page.replace("http-equiv", ""), "it opens offline"
    assert not list(cluster.admin(cluster.port).scan_iter("redkeep:drill:*")), "nothing of it stays"


def test_second_crash_within_ten_minutes_causes_no_failover(cluster: DrillSite) -> None:
    """The limit applies to each shard, outside of drills."""
    promoted = _kill_primary(cluster, shard_of="first")
    log = _log(promoted["folder"])
    until(lambda: "is the primary now" in _log(promoted["folder"]), seconds=10, what=log)
    until(lambda: _healthy(cluster), seconds=40)
    again = _kill_primary(cluster, shard_of=promoted["replica"])
    until(lambda: "less than ten minutes ago" in _log(again["folder"]), seconds=10)
    until(lambda: _healthy(cluster), seconds=60)


def _kill_primary(here: DrillSite, *, shard_of: str) -> dict[str, Any]:
    """Kills the first primary, or the named node. Returns its folder and its replica."""
    nodes = here.status()
    primary = next(n for n in nodes if n["role"] == "primary" and shard_of in ("first", n["name"]))
    replica = next(n for n in nodes if n["primary"] == primary["name"])
    port = int(primary["name"].rpartition(":")[2])
    info = here.admin(port).info("server")
    os.kill(info["process_id"], signal.SIGKILL)
    return {"folder": Path(info["config_file"]).parent, "replica": replica["name"]}


def _log(folder: Path) -> str:
    return (folder / "supervisor.log").read_text()


def _healthy(here: DrillSite) -> bool:
    told = here.run("status", "--json")
    return told.status == 0 and told.json["state"] == "ok"


def test_hang_drill_then_replica_drill(sentinel: DrillSite) -> None:
    found = sentinel.drill("primary-hang", "sentinel-kill", "--hold", "4")
    hung, killed = found["runs"]
    assert found["fault"] == "sequence"
    assert hung["window_ms"] > 500
    assert hung["voted_ms"] is not None
    assert killed["subject"].rpartition(":")[2] in {str(sentinel.port + 7 + i) for i in range(3)}
    assert any("+switch-master" in e["what"] for e in hung["events"])
    history = sentinel.run("drill", "--history", "--json").ok().json["drills"]
    assert [d["fault"] for d in history] == ["sequence"]
    assert "sequence" in sentinel.run("drill", "--history").ok().stdout


def test_the_timer_undoes_a_hang_when_the_tool_was_killed(sentinel: DrillSite) -> None:
    with _hanging(sentinel) as (process, pid):
        process.kill()
    assert _state(pid) == "T"
    until(lambda: _state(pid) != "T", seconds=40)
    until(lambda: _healthy(sentinel), seconds=60)


def test_control_c_undoes_a_hang_and_removes_the_keys(sentinel: DrillSite) -> None:
    before = _drill_keys(sentinel)  # left by a killed drill
    with _hanging(sentinel) as (process, pid):
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 130
    assert _state(pid) != "T"
    until(lambda: _healthy(sentinel), seconds=60)
    assert _drill_keys(sentinel) <= before


def test_interrupted_drill_keeps_its_results(sentinel: DrillSite) -> None:
    before = len(_history(sentinel))
    process = _start_drill(sentinel, "replica-kill", "--runs", "2")
    with process:
        told = ""
        for line in process.stderr or ():
            told += line
            if line.startswith("run 2 of 2"):
                process.send_signal(signal.SIGINT)
        assert process.wait(60) == 130, told
    assert "the results of 1 of the runs are in" in told
    assert len(_history(sentinel)) == before + 1
    until(lambda: _healthy(sentinel), seconds=60)


def _history(here: DrillSite) -> list[dict[str, Any]]:
    return list(here.run("drill", "--history", "--json").ok().json["drills"])


def _drill_keys(here: DrillSite) -> set[str]:
    primary = next(n["name"] for n in here.status() if n["role"] == "primary")
    return set(here.admin(int(primary.rpartition(":")[2])).scan_iter("redkeep:drill:*", count=1000))


def _start_drill(here: DrillSite, *words: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        here.run.argv("drill", *words, "--yes"),
        cwd=here.folder,
        env=here.run.variables(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    )


@contextlib.contextmanager
def _hanging(here: DrillSite) -> Iterator[tuple[subprocess.Popen[str], int]]:
    """Yields a drill that has just stopped a primary, and the primary's PID."""
    process = _start_drill(here, "primary-hang", "--hold", "5")
    with process:
        line = ""
        for line in process.stderr or ():
            if line.startswith("primary-hang: "):
                break
        pid = int(_server_pid(here, line.strip().rpartition(":")[2]))
        until(lambda: _state(pid) == "T", seconds=10)
        yield process, pid


def _server_pid(here: DrillSite, port: str) -> str:
    pid = next(Path("/").glob(f"{_base(here).lstrip('/')}/{port}/data/server.pid"))
    return pid.read_text()


def _base(here: DrillSite) -> str:
    root = "/var/lib/redkeep" if os.geteuid() == 0 else f"{here.folder}/.local/share/redkeep"
    return f"{root}/drilled-{here.port}"


def _state(pid: int) -> str:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]


def test_drills_that_are_always_refused(sentinel: DrillSite, cluster: DrillSite) -> None:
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
    later = cluster.run("drill", "replica-kill", "sentinel-kill", "--yes")
    later.error(2, "this deployment has no sentinel")
    assert "run 1" not in later.stderr, "what cannot be done later is not begun"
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
    until(lambda: _healthy(sentinel), seconds=30)


@pytest.mark.skipif(
    os.geteuid() != 0 or not Path("/sys/fs/cgroup/blkio").is_dir(),
    reason="no blkio controller here, or not root",
)
def test_slow_disk_drill_is_undone(tmp_path: Path) -> None:
    """Each write waits for the disk. If Redkeep is killed, the timer undoes the fault."""
    here = DrillSite(tmp_path, "standalone", failover="fast", more="persistence: aof\nappendfsync: always\n")
    try:
        here.run("apply", "--yes").ok()
        (run,) = here.drill("slow-disk", "--hold", "4")["runs"]
        (shard,) = run["shards"]
        assert shard["longest_gap_ms"] > 250, "ten writes a second, and each fsync needs several"
        assert run["lost"] == 0
        pid = int(_server_pid(here, str(here.port)))
        assert "redkeep-drill-" not in Path(f"/proc/{pid}/cgroup").read_text()
        killed = subprocess.Popen(
            here.run.argv("drill", "slow-disk", "--yes", "--hold", "1"),
            cwd=here.folder,
            env=here.run.variables(),
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
        )
        with killed:
            until(lambda: "redkeep-drill-" in Path(f"/proc/{pid}/cgroup").read_text(), seconds=40)
            killed.kill()
        assert "redkeep-drill-" in Path(f"/proc/{pid}/cgroup").read_text()
        until(lambda: "redkeep-drill-" not in Path(f"/proc/{pid}/cgroup").read_text(), seconds=40)
    finally:
        here.run("destroy", "--yes", "--delete-data")


def test_single_server_with_an_outdated_snapshot_is_not_killed(tmp_path: Path) -> None:
    here = DrillSite(tmp_path, "standalone", failover="fast", more="persistence: rdb\n")
    try:
        here.run("apply", "--yes").ok()
        here.run("drill", "primary-kill", "--yes").error(4, "loses acknowledged writes", "persistence: rdb")
        here.run.write(here.text.replace("persistence: rdb", "persistence: aof") + "drills: allowed\n")
        here.run("apply", "--yes").ok()
        (run,) = here.drill("primary-kill")["runs"]
        assert run["lost"] == 0
        assert run["window_ms"] > 0
    finally:
        here.run("destroy", "--yes", "--delete-data")


def test_a_client_library_is_measured_too(sentinel: DrillSite) -> None:
    """redis-py is always here; the others need their runtimes."""
    before = drill_keys_on_primary(sentinel)  # left by a killed drill; they expire
    found = sentinel.drill("replica-kill", "--client", "redis-py")
    (run,) = found["runs"]
    client = run["client"]
    assert client["library"].startswith("redis-py ")
    assert client["window_ms"] is not None
    assert found["settings"]["client"] == "redis-py"
    page = Path(found["report"]).read_text()
    assert "<h2>Clients</h2>" in page
    assert client["library"] in page
    assert drill_keys_on_primary(sentinel) <= before, "what the library wrote is gone too"


def drill_keys_on_primary(here: DrillSite) -> set[str]:
    """Keys of drills on the primary."""
    primary = next(n for n in here.status() if n["role"] == "primary")
    return set(here.admin(int(primary["name"].rpartition(":")[2])).scan_iter("redkeep:drill:*"))


def test_a_library_that_cannot_run_here_breaks_nothing(sentinel: DrillSite) -> None:
    sentinel.run("drill", "replica-kill", "--client", "letuce", "--yes").error(2, "did you mean lettuce?")
    empty = {"PATH": str(sentinel.folder)}
    sentinel.run("drill", "replica-kill", "--client", "lettuce", "--yes", env=empty).error(
        4, "cannot run on this computer: not installed: java, mvn, javac", "nothing was broken"
    )
