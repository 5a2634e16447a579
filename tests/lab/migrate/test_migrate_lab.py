"""``redkeep migrate`` from an old server that the new hosts can reach, but the operator's computer cannot."""

from __future__ import annotations

import shlex
import shutil
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE

import pytest
from redis import ReadOnlyError, Redis

from tests.lab.conftest import LabFactory
from tests.lab.site import Site
from tests.live.migrate.test_migrate import FUNCTION
from tests.live.servers import until

pytestmark = pytest.mark.timeout(500)

STANDALONE = "mode: standalone\nengine: {flavor: redis, source: package}\naccept_risk: true\n"
CLUSTER = "mode: cluster\nengine: {flavor: redis, source: package}\nreplicas: 0\naccept_risk: true\n"


def test_valkey_8_server_is_migrated_into_a_cluster(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """Debian 13 has Valkey 8, which ``tests/live/migrate/test_migrate_versions.py`` cannot download."""
    lab = fresh_lab({"a11": "trixie", "a12": "bookworm"})
    site = Site.at(lab, tmp_path)
    site.write(CLUSTER.replace("redis, source: package", "valkey, source: bundled"), only=["a12"])
    assert site.apply()["verified"]["ok"]
    private = lab["a11"].private
    lab.exec("a11", "apt-get -qq update && apt-get -qq install -y valkey-server", timeout=120)
    lab.exec(
        "a11", f"cd /tmp && valkey-server --port 7000 --bind {private} --requirepass old --daemonize yes"
    )
    client = f"valkey-cli -h {private} -p 7000 -a old --no-auth-warning"
    lab.exec("a11", f"until {client} PING; do sleep 0.1; done")
    assert "valkey_version:8." in lab.exec("a11", f"{client} INFO server").stdout
    for command in (
        "XADD events 1 number 1",
        "XGROUP CREATE events workers 0",
        "XREADGROUP GROUP workers me STREAMS events '>'",
        f"FUNCTION LOAD {shlex.quote(FUNCTION)}",
        "SET greeting hello EX 10000",
    ):
        lab.exec("a11", f"{client} {command}")
    options = ("--yes", "--applications-ready", "--json")
    for argument in (f"redis://:old@{private}:7000", "--cut-over", "--back", "--cut-over", "--finish"):
        assert not site.run("migrate", argument, *options).ok().json["copied"]
    site.apply()
    site.run("reshard", "--rebalance", "--yes").ok()
    assert "hello" in site.run("cli", "FCALL", "read", "1", "greeting").ok().stdout
    assert "me" in site.run("cli", "XPENDING", "events", "workers").ok().stdout.split()


@pytest.mark.parametrize("mode", ["sentinel"])
def test_cut_over_resumes_after_the_new_primary_loses_power(
    fresh_lab: LabFactory, tmp_path: Path, mode: str
) -> None:
    """After the reboot, the check before the primary's start finds replicas with newer data. No Sentinel promotes one."""
    lab = fresh_lab(["a11", "a12", "a13", "a14"])
    site = Site.at(lab, tmp_path)
    site.write(STANDALONE.replace("standalone", mode) + "replicas: 2\n", only=["a11", "a12", "a13"])
    site.apply()
    private = lab["a14"].private
    lab.exec("a14", "apt-get -qq update && apt-get -qq install -y redis-server", timeout=120)
    lab.exec("a14", f"cd /tmp && redis-server --port 7000 --bind {private} --requirepass old --daemonize yes")
    options = ("--yes", "--applications-ready")
    site.run("migrate", f"redis://:old@{private}:7000", *options).ok()
    written = 0
    command = site.run.argv("migrate", "--cut-over", *options)
    with (
        lab.popen(command, cwd=site.run.folder, env=site.run.variables()) as process,
        lab.inside("a14"),
        Redis(private, 7000, password="old") as old,
    ):
        with suppress(ReadOnlyError):
            while process.poll() is None:
                written = old.incr("written")
        while old.info("replication")["master_port"] == 1:  # until the new server is promoted
            pass
        lab.power_cut("a11")
        process.kill()
    lab.power_on("a11")
    site.run("migrate", "--cut-over", *options).ok()
    site.run("migrate", "--finish", *options).ok()
    site.wait_ok()
    assert str(written) in site.run("cli", "GET", "written").ok().stdout


def test_keys_are_copied_by_a_host_while_the_operator_is_gone(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """The old server has TLS, and the job's Python has no library for certificates."""
    lab = fresh_lab(["a11", "a12"])
    site = Site.at(lab, tmp_path)
    site.write(CLUSTER, only=["a12"])
    site.apply()
    private = lab["a11"].private
    lab.exec("a11", "apt-get -qq update && apt-get -qq install -y redis-server openssl", timeout=240)
    new_key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /tmp/old.key"
    lab.exec(
        "a11",
        f"openssl req -x509 {new_key} -out /tmp/old.crt -subj /CN=old -addext subjectAltName=IP:{private}",
    )
    (tmp_path / "old.crt").write_text(lab.exec("a11", "cat /tmp/old.crt").stdout)
    tls = "--tls-port 7001 --tls-cert-file old.crt --tls-key-file old.key --tls-auth-clients no"
    lab.exec(
        "a11", f"cd /tmp && redis-server --port 7000 {tls} --bind {private} --requirepass old --daemonize yes"
    )
    client = f"redis-cli -h {private} -p 7000 -a old --no-auth-warning"
    lab.exec("a11", f"until {client} PING; do sleep 0.1; done")
    lab.exec("a11", f"{client} EVAL \"for i = 1, 20000 do redis.call('SET', 'key:' .. i, i) end\" 0")
    options = ("--yes", "--applications-ready")
    source = (f"rediss://:old@{private}:7001", "--ca", str(tmp_path / "old.crt"))
    command = site.run.argv("migrate", *source, "--copy", *options)
    with lab.popen(command, cwd=site.run.folder, env=site.run.variables(), stderr=PIPE, text=True) as process:
        started = any("may go offline" in line for line in process.stderr)
        process.kill()
    assert started
    until(lambda: "20,000 keys were copied and compared" in site.run("status").text, seconds=60)
    lab.exec("a11", f"{client} SET key:1 later")
    result = site.run("migrate", "--cut-over", *options, "--json").ok().json
    assert (result["keys"], result["follows_changes"], result["blocked"]) == (20_000, True, "all")
    site.run("migrate", "--finish", *options).ok()
    assert "later" in site.run("cli", "GET", "key:1").ok().stdout


@pytest.mark.parametrize(
    ("mode", "steps", "lost", "way_out"),
    [
        ("cluster", ["", "--cut-over"], "a13", "migrate --finish"),
        ("sentinel", [""], "a11", "destroy"),
    ],
    ids=["finish", "destroy"],
)
def test_a_lost_host_and_a_lost_folder_are_no_dead_end(
    fresh_lab: LabFactory, tmp_path: Path, mode: str, steps: list[str], lost: str, way_out: str
) -> None:
    hosts = ["a11", "a12", "a13"]
    lab = fresh_lab([*hosts, "a14"], layers=["redis"])
    site, text = (
        Site.at(lab, tmp_path),
        STANDALONE.replace("standalone", mode) + "port: 7000\nfailover: fast\n",
    )
    text += "sentinel_port: 27000\n" * (mode == "sentinel")
    site.write(text, only=hosts)
    site.apply()
    private, options = lab["a14"].private, ("--yes", "--applications-ready")
    source, client = (
        f"redis://:old@{private}:7777",
        f"redis-cli -h {private} -p 7777 -a old --no-auth-warning",
    )
    lab.exec("a14", f"cd /tmp && redis-server --port 7777 --bind {private} --requirepass old --daemonize yes")
    lab.exec("a14", f"until {client} SET greeting hello; do sleep 0.1; done")
    for step in steps:
        site.run("migrate", *[source] * (step != "--cut-over"), *step.split(), *options).ok()
        shutil.rmtree(tmp_path / ".redkeep")
        assert site.status()["state"] == "migrating"
    lab.power_cut(lost)
    until(lambda: f"redkeep {way_out}" in site.run("migrate", "--cut-over", *options).stderr, seconds=60)
    if way_out == "destroy":
        assert f"{lost}: not reached" in site.run("destroy", "--yes").text
    else:
        site.run(*way_out.split(), *options).ok()
    site.write(text, only=[*(host for host in hosts if host != lost), "a14"])
    site.run("apply", *("--lost", lost) * (way_out != "destroy"), *options).ok()
    if way_out != "migrate --finish":
        for step in (source, "--cut-over"):
            site.run("migrate", step, *options).ok()
    assert "hello" in site.run("cli", "GET", "greeting").ok().stdout


def test_the_old_server_is_used_again_while_the_only_new_host_is_dead(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab(["a11", "a12"], layers=["redis"])
    site, options = Site.at(lab, tmp_path), ("--yes", "--applications-ready")
    site.write(STANDALONE + "port: 7000\n", only=["a11"])
    site.apply()
    client = "redis-cli -p 7007 -a old --no-auth-warning"
    lab.exec("a12", "cd /tmp && redis-server --port 7007 --requirepass old --daemonize yes")
    lab.exec("a12", f"until {client} SET orders 1; do sleep 0.1; done")
    site.run("migrate", f"redis://:old@{lab['a12'].public}:7007", "--allow-clear-text", *options).ok()
    site.run("migrate", "--cut-over", *options).ok()
    site.run("cli", "INCR", "orders").ok()
    lab.power_cut("a11")
    site.run("migrate", "--back", *options).error(1, "redkeep migrate --abandon")
    assert "Given up" in site.run("migrate", "--abandon", *options).ok().transcript
    assert lab.exec("a12", f"{client} INCR orders").stdout.strip() == "3"
    lab.power_on("a11")
    assert "redkeep migrate --abandon" in site.run("status").text
    site.run("migrate", "--cut-over", *options).error(4, "redkeep migrate --abandon")
    for step in ("--abandon", "--cancel"):
        site.run("migrate", step, *options).ok()
    assert site.apply()["changed"] is False
    assert lab.exec("a12", f"{client} INCR orders").stdout.strip() == "4"
