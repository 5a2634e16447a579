"""Outages that do not end by themselves: ``status`` and ``check`` name one command, and that command ends the outage."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import RedisError

from tests.live.servers import Binary, available, until
from tests.live.site import Site
from tests.pairing import paired

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

AOF = "persistence: rdb+aof\nappendfsync: always\n"
Deploy = Callable[..., Site]


@pytest.fixture
def deploy(tmp_path: Path) -> Iterator[Deploy]:
    sites: list[Site] = []

    def start(mode: str, count: int, text: str, engine: Binary | None = None) -> Site:
        sites.append(Site(tmp_path, mode, count, engine=engine))
        sites[0].write(text)
        sites[0].apply()
        return sites[0]

    yield start
    for site in sites:
        site.destroy()


class Power:
    """Switches a server and its supervisor off and on, as a power cut of its host would."""

    def __init__(self, site: Site, port: int) -> None:
        server = site.admin(port).info("server")
        self.folder = Path(f"/proc/{server['process_id']}/cwd").resolve()
        self.pids = [int((self.folder / "supervisor.pid").read_text()), server["process_id"]]
        self.command = Path(f"/proc/{self.pids[0]}/cmdline").read_text().split("\0")[:-1]

    def off(self) -> None:
        for pid in self.pids:
            os.kill(pid, signal.SIGKILL)

    def on(self) -> None:
        until(lambda: subprocess.run(self.command, check=False).returncode == 0, what="the supervisor")


def info(site: Site, port: int) -> dict[str, Any]:
    try:
        return dict(site.admin(port).info())
    except RedisError:
        return {}


def advised(site: Site, command: str) -> str:
    """Waits until ``status`` advises the command, and returns that advice. ``check`` must advise the same command."""

    def advice() -> str:
        return next((p for p in site.run("status", "--json").json["problems"] if p.endswith(command)), "")

    until(advice, what=command)
    findings = [f for f in site.run("check", "--json").json["findings"] if not f["cause"]]
    assert any(f"  {command}" in f["fix"].split("\n") for f in findings), findings
    assert not re.search("redis-cli|TAKEOVER|never completed", str(findings))
    return advice()


def fill(site: Site, count: int = 200) -> None:
    client = site.client()
    for i in range(count):
        client.set(f"key:{i}", i)
    client.close()


def test_restarted_replica_of_a_cluster_is_promoted_by_one_command(deploy: Deploy) -> None:
    site = deploy("cluster", 6, f"shards: 3\nreplicas: 1\nfailover: fast\n{AOF}")
    fill(site)
    old, new = site.port, int(info(site, site.port)["slave0"]["port"])
    keys = site.admin(old).dbsize()
    until(lambda: site.admin(new).dbsize() == keys, what="the replica")
    until(lambda: not info(site, new)["aof_rewrite_in_progress"], what="its append-only file")
    site.run("promote", f"local:{new}", "--yes").error(4, "redkeep switchover --to")
    switches = [Power(site, old), Power(site, new)]
    for switch in switches:
        switch.off()
    switches[1].on()

    advice = advised(site, f"redkeep promote local:{new}")
    assert f"has {keys} keys" in advice
    assert f"Writes that only local:{old} has are then missing" in advice
    site.run("promote", f"local:{new}").error(
        4, "confirmation needed", f"has {keys} keys", "run it with --yes"
    )
    assert site.run("promote", f"local:{new}", "--yes", "--json").ok().json["replaced"] == f"local:{old}"
    assert site.admin(new).dbsize() == keys
    assert "nothing to do" in site.run("promote", f"local:{new}", "--yes").ok().stdout
    switches[0].on()
    until(lambda: info(site, old).get("master_link_status") == "up", what="the old primary as a replica")
    assert site.admin(old).dbsize() == keys


def test_standalone_primary_is_replaced_by_one_command(deploy: Deploy) -> None:
    site = deploy("standalone", 3, f"replicas: 2\n{AOF}")
    fill(site)
    site.wait_for_replicas()
    switch = Power(site, site.port)
    switch.off()
    new = int(
        until(lambda: re.search(r"redkeep promote local:(\d+)", site.run("status", "--json").stdout))[1]
    )
    advised(site, f"redkeep promote local:{new}")
    assert "applications must write to" in site.run("promote", f"local:{new}", "--yes").ok().stdout
    assert site.app(site.password(), new).set("after", 1)
    switch.on()
    until(lambda: info(site, new)["connected_slaves"] == 2, what="both other servers as replicas")
    until(
        lambda: site.run("status", "--json").json["nodes"][0]["link"] == "up", what="the old primary's link"
    )
    assert site.admin(site.port).dbsize() == 201


def append_garbage(folder: Path) -> None:
    with max(folder.glob("appendonlydir/*.incr.aof")).open("ab") as file:
        file.write(b"garbage\r\n")


def spoil(pattern: str) -> Callable[[Path], None]:
    def overwrite(folder: Path) -> None:
        (file,) = folder.glob(pattern)
        file.write_bytes(file.read_bytes()[:40])

    return overwrite


def delete_commands(folder: Path) -> None:
    for file in folder.glob("**/*.incr.aof"):
        file.unlink()


def leave_only_the_base(folder: Path) -> None:
    """As after a rewrite, the base has the keys of the snapshot."""
    (base,) = folder.glob("appendonlydir/*.base.rdb")
    base.write_bytes((folder / "dump.rdb").read_bytes())
    for file in folder.glob("**/dump.rdb"):
        file.unlink()
    delete_commands(folder)


#: Damage -> the deployment's persistence, what causes it, the server's words, and the number of keys that remain.
DAMAGES = {
    "garbage": (AOF, append_garbage, "Bad file format reading the append only file", 201),
    "missing": (AOF, delete_commands, "Unable to obtain the AOF file", 200),
    "only base": (AOF, leave_only_the_base, "Unable to obtain the AOF file", 200),
    "base": (AOF, spoil("appendonlydir/*.base.rdb"), "Short read or OOM loading DB", 200),
    "snapshot": ("persistence: rdb\n", spoil("dump.rdb"), "Short read or OOM loading DB", 0),
}


@pytest.mark.parametrize(("damage", "engine"), paired(DAMAGES, available()), ids=str)
def test_damaged_files_are_quoted_kept_and_salvaged(deploy: Deploy, damage: str, engine: Binary) -> None:
    persistence, cause, error, keys = DAMAGES[damage]
    site = deploy("standalone", 1, f"replicas: 0\n{persistence}", engine)
    node = f"local:{site.port}"
    fill(site)
    site.admin(site.port).save()
    site.admin(site.port).set("after the snapshot", 1)
    site.run("salvage", node, "--yes").error(4, "no damaged file")
    switch = Power(site, site.port)
    switch.off()
    cause(switch.folder)
    damaged = {p.name: p.read_bytes() for p in switch.folder.glob("**/*") if p.suffix in (".rdb", ".aof")}
    switch.on()

    assert error in advised(site, f"redkeep salvage {node}")
    assert error in site.run("check", "--json").json["findings"][0]["evidence"]
    site.run("apply", "--yes").error(1, error, f"redkeep salvage {node}")
    site.run("salvage", node).error(4)  # not confirmed
    result = site.run("salvage", node, "--yes", "--json").ok().json
    assert result["keys"] == keys
    assert ("redkeep kept list" in result["loss"]) == (keys == 0)
    assert {p.name: p.read_bytes() for p in Path(result["kept"]).glob("**/*") if p.name in damaged} == damaged
    assert site.client().set("after", 1)
    assert "start-failed" not in {f["rule"] for f in site.run("check", "--json").json["findings"]}


def test_a_salvage_after_a_power_cut_has_one_record_and_hides_no_later_one(deploy: Deploy) -> None:
    site = deploy("standalone", 1, "replicas: 0\npersistence: rdb+aof\n")

    def power_cut(damage: Callable[[Path], None]) -> None:
        fill(site)
        switch = Power(site, site.port)
        switch.off()
        boot = switch.folder / "gate.boot"
        began = boot.stat().st_mtime_ns
        boot.write_text("earlier-" + boot.read_text())
        os.utime(boot, ns=(began, began))
        damage(switch.folder)
        switch.on()

    def reasons() -> list[str]:
        return sorted(copy["reason"] for copy in site.run("status", "--json").json["kept"])

    power_cut(append_garbage)
    until(lambda: "redkeep salvage" in site.run("status", "--json").stdout)
    site.run("salvage", f"local:{site.port}", "--yes").ok()
    assert reasons() == ["damaged"]
    power_cut(lambda folder: None)
    until(lambda: info(site, site.port))
    assert reasons() == ["damaged", "rollback"]


@pytest.mark.safety
@pytest.mark.parametrize("replica", ["loads slowly", "starts late"])
def test_apply_waits_for_a_primary_that_copies_newer_writes(deploy: Deploy, replica: str) -> None:
    site = deploy("standalone", 2, "replicas: 1\n")
    fill(site)
    for port in (site.port, site.port + 1):
        until(lambda p=port: site.admin(p).dbsize() == 200)
        site.admin(port).save()
    switches = [Power(site, port) for port in (site.port, site.port + 1)]
    for switch in switches:
        switch.off()
    snapshot = switches[0].folder / "dump.rdb"
    snapshot.write_bytes(snapshot.read_bytes()[:600])
    folder = switches[1].folder
    if replica == "loads slowly":
        with (folder / "node.conf").open("a") as config:
            config.write("key-load-delay 50000\nloading-process-events-interval-bytes 1024\n")
    # The gate waits for this lock.
    with subprocess.Popen(
        ["flock", folder.parent / "moving", "sleep", "12" if replica == "starts late" else "0"]
    ):
        applied = site.run("apply", "--yes").ok()
    assert f"@127.0.0.1:{site.port}" in applied.stdout
    assert site.admin(site.port).dbsize() == 200
    assert site.run("status", "--json").json["state"] == "ok"


def test_an_earlier_error_that_the_gate_quoted_fails_no_start(deploy: Deploy) -> None:
    site = deploy("standalone", 1, "")
    fill(site)
    site.admin(site.port).save()
    switch = Power(site, site.port)
    switch.off()
    with (switch.folder / "supervisor.log").open("a") as log:
        log.write("gate: waiting: this node's files are damaged (Unrecoverable error, aborting now.)\n")
    with (switch.folder / "node.conf").open("a") as config:  # so that apply reads the log meanwhile
        config.write("key-load-delay 15000\nloading-process-events-interval-bytes 1024\n")
    site.run("apply", "--yes").ok()
    assert site.admin(site.port).dbsize() == 200


@pytest.mark.safety
@pytest.mark.parametrize("persistence", ["", AOF], ids=["rdb", "aof"])
def test_apply_starts_the_sentinels_that_must_replace_a_damaged_primary(
    deploy: Deploy, persistence: str
) -> None:
    site = deploy("sentinel", 3, f"failover: fast\n{persistence}")
    fill(site)
    for port in site.servers:
        until(lambda p=port: site.admin(p).dbsize() == 200)
        until(
            lambda p=port: (
                not any(info(site, p)[f"aof_rewrite_{now}"] for now in ("scheduled", "in_progress"))
            )
        )
        site.admin(port).save()
    primary = next(port for port in site.servers if info(site, port)["role"] == "master")
    switches = {port: Power(site, port) for port in (*site.sentinels, *site.servers)}
    for switch in switches.values():
        switch.off()
    file = max(switches[primary].folder.glob("appendonlydir/*.incr.aof" if persistence else "dump.rdb"))
    data = file.read_bytes()
    file.write_bytes(data[: data.index(b"key:100") + 1 | 1])
    site.run("apply", "--yes").ok()
    assert [site.admin(port).dbsize() for port in site.servers] == [200] * 3


def test_a_fence_that_cannot_be_stored_is_reported_and_does_not_stop_the_promotion(deploy: Deploy) -> None:
    site = deploy("standalone", 2, f"replicas: 1\n{AOF}")
    new = site.port + 1
    (Power(site, new).folder / "gate.fences").mkdir()
    Power(site, site.port).off()
    promoted = site.run("promote", f"local:{new}", "--yes").ok()
    assert "might lose this change in a power cut" in " ".join(promoted.transcript.split())
    assert site.app(site.password(), new).set("after", 1)
