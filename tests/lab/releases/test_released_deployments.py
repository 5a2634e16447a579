"""A released commit deploys over SSH. Today's code, installed, then operates that deployment while an application writes."""

from __future__ import annotations

import re
import shutil
import sqlite3
import time
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from redkeep.model.slots import hash_tag
from tests.cli import Redkeep
from tests.lab.alerts.alerted import BASE, alerted
from tests.lab.backup.test_backup_lab import BACKUP, CREDENTIALS, s3_server
from tests.lab.conftest import LabFactory
from tests.lab.modules.test_modules_backup import MANUAL, NOTES, SHARED, SINGLE, back_up, read, restore, write
from tests.lab.site import NAME, Site, eventually, unit
from tests.lab.window import windows
from tests.live.writer import Writer
from tests.modules import JSON, install
from tests.pairing import paired
from tests.releases.installed import Installed
from tests.releases.released import FORMAT_0, LAST_RELEASE, WITH_MODULES, WITH_WINDOW, Released, start

pytestmark = [pytest.mark.timeout(1200)]

HOSTS = ("a11", "a12", "a13")
MODES = {"standalone": "replicas: 2", "sentinel": "replicas: 2", "cluster": "shards: 3\nreplicas: 1"}
COMMON = "engine: {flavor: redis, source: package}\nclients: public\ntls: true\naccept_risk: true\n"
KEYS = {f"key:{i}": f"value {i}" for i in range(200)}


def application(site: Site) -> Any:
    """Connects with the password and the CA file that the release handed out."""
    access = site.access()
    if access["mode"] != "standalone":
        return site.client()
    for host in HOSTS:
        client = Redis(host=site.lab[host].public, **access["common"])
        if client.info("replication")["role"] == "master":
            return client
        client.close()
    raise ConnectionError("no primary")


def watch_for_a_moment(run: Redkeep) -> float:
    """Runs ``redkeep watch`` until its history has this run. Returns the start of the history's first run."""
    began, history = time.time(), run.folder / ".redkeep" / NAME / "history.sqlite"

    def first_run() -> float:
        assert history.exists()
        with closing(sqlite3.connect(history)) as database:
            first, last = database.execute("select min(began), max(ended) from watched").fetchone()
        assert last > began
        return float(first)

    with start(run, "watch") as watch:
        try:
            return float(eventually(first_run, 90))
        finally:
            watch.terminate()
            print(*watch.communicate())


def scheduled_backup(site: Site) -> dict[str, Any]:
    for host in HOSTS:
        assert f"redkeep-{NAME}-backup.timer" in site.lab.exec(host, "systemctl list-timers").stdout
        site.lab.exec(host, f"systemctl start redkeep-{NAME}-backup.service", timeout=120)
    newest = site.run("backup", "list", "--json").ok().json["backups"][0]
    assert newest["verified"]
    return dict(newest)


@pytest.mark.parametrize(("commit", "mode"), paired((FORMAT_0, LAST_RELEASE), MODES), ids=str)
def test_todays_code_operates_a_released_deployment(
    commit: str, mode: str, fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab(dict.fromkeys(HOSTS, "bookworm"), layers=["redis"])
    for host in HOSTS:
        lab.exec(host, "systemctl disable --now redis-server redis-sentinel", check=False)
    site = Site.at(lab, tmp_path)
    site.run.environment = {**site.run.environment, **CREDENTIALS}
    site.run = Installed.of(site.run, "git" if mode == "sentinel" else "wheel", tmp_path / "installed")
    old, run = Site(lab, Released.like(site.run, commit)), site.run
    text = f"mode: {mode}\n{MODES[mode]}\n{COMMON}"
    with s3_server(lab, tmp_path):
        site.write(text + (BACKUP if commit != FORMAT_0 else ""))  # format 0 has neither backups nor a watch
        assert old.apply()["verified"]["ok"]
        common = old.access()["common"]
        common["ssl_ca_certs"] = str(shutil.copy(common["ssl_ca_certs"], tmp_path / "application-ca.crt"))
        with lab.inside("cli"), closing(eventually(lambda: application(old))) as client:
            for key, value in KEYS.items():
                client.set(key, value)
        if commit != FORMAT_0:
            scheduled_backup(
                old
            )  # on a slow machine, the timer has taken this one before the keys were written
            old_backup, first_watch = (
                old.run("backup", "now", "--json").ok().json,
                watch_for_a_moment(old.run),
            )
        if (commit, mode) == (LAST_RELEASE, "cluster"):  # as from another computer
            shutil.rmtree(tmp_path / ".redkeep")
            first_watch = 0.0

        tags = [hash_tag(slot) for slot in ((0, 8000, 16000) if mode == "cluster" else (0,))]
        with lab.inside("cli"), Writer(lambda: application(old), tags, interval=0.02) as writer:
            status = site.status()
            assert [n["name"] for n in status["nodes"] if n["role"] == "primary"], status
            assert status["health"]["writes"] == "yes", status
            assert run("url", "--reveal", "--json").ok().json["password"] == common["password"]
            run("plan").ok()
            site.write(text + BACKUP)
            assert site.apply()["verified"]["ok"]
            assert site.apply()["steps"] == []
            replica = next(n["name"] for n in site.status()["nodes"] if n["role"] == "replica")
            run("switchover", "--to", replica, "--yes").ok()
            run("restart", "--yes", "--applications-ready").ok()
            run("rotate", "all" if mode == "sentinel" else "replication", "--yes").ok()
            watched_since = watch_for_a_moment(run)
            writer.wait_for_writes(20)
        with lab.inside("cli"):
            assert writer.lost() == []
        print(f"{writer.count()} acknowledged writes, none lost; longest gap {writer.longest_gap():.1f} s")
        assert site.status()["kept"] == [], "planned changes raise no alarm"
        run("check").ok()
        run("history").ok()
        run("log").ok()

        if commit != FORMAT_0:
            assert not first_watch or watched_since == first_watch
        backup = old_backup if commit != FORMAT_0 else scheduled_backup(site)
        with lab.inside("cli"), closing(application(old)) as client:
            client.delete("key:1")
        run("restore", backup["id"], "--yes").ok()
        if mode == "sentinel":  # the new passwords and the new CA
            run("rotate", "--finish", "--applications-ready", "--yes").ok()
        with lab.inside("cli"), closing(eventually(lambda: application(site))) as client:
            assert {key: client.get(key) for key in KEYS} == KEYS

        run("destroy", "--yes", "--delete-data").ok()
        for host in HOSTS:
            left = lab.exec(host, "ls -d /var/lib/redkeep/* /etc/systemd/system/redkeep-*", check=False)
            assert left.stdout == ""


def test_todays_code_restores_a_released_backup_with_modules(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(["a11"], layers=["redis"], shared=SHARED), tmp_path)
    site.lab.exec("a11", "systemctl disable --now redis-server redis-sentinel", check=False)
    install(site.lab, JSON)
    old = Site(site.lab, Released.like(site.run, WITH_MODULES))
    site.write(SINGLE + NOTES + MANUAL)
    old.apply()
    write(site, "released")
    backup = back_up(old)
    assert site.apply()["verified"]["ok"]
    assert site.apply()["steps"] == []
    write(site, "today")
    restore(site, backup["id"])
    assert read(site) == {"released"}


def test_todays_code_restores_a_second_that_the_last_release_stored(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"])
    site = Site.at(lab, tmp_path)
    site.run.environment = {**site.run.environment, **CREDENTIALS}
    run = Installed.of(site.run, "wheel", tmp_path / "installed")
    old = Released.like(site.run, LAST_RELEASE)
    with s3_server(lab, tmp_path):
        site.write(f"mode: standalone\nreplicas: 0\npersistence: rdb+aof\n{COMMON}{BACKUP}")
        old("apply", "--yes").ok()
        upload = f"systemctl start redkeep-{NAME}-backup-writes.service"
        eventually(lambda: lab.exec("a11", f"{upload} && cat /var/lib/redkeep/{NAME}/backup/chain-*/id"))
        old("cli", "set", "key", "before").ok()
        time.sleep(2)
        second = datetime.now(UTC).isoformat(timespec="seconds")
        time.sleep(2)
        old("cli", "set", "key", "after").ok()
        time.sleep(4)
        lab.exec("a11", f"{upload} && {upload}")
        run("restore", "--at", second, "--yes").ok()
        assert run("cli", "get", "key").ok().stdout == "before\n"


def test_apply_moves_running_timers_to_utc_and_a_restore_asks_each_hosts_sentinel(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS, layers=["redis"], shared=SHARED)
    for host in HOSTS:
        lab.exec(host, "systemctl disable --now redis-server redis-sentinel", check=False)
    site = Site.at(lab, tmp_path)
    site.write(f"mode: sentinel\npersistence: rdb\n{COMMON}backup: {{to: {SHARED}, every: 7d}}\n")
    Released.like(site.run, WITH_WINDOW)("apply", "--yes", timeout=600).ok()
    site.run.timeout = 600
    site.apply()
    for host in HOSTS:
        loaded = lab.exec(host, f"systemctl show -p TimersCalendar 'redkeep-{NAME}-*.timer'").stdout
        assert re.findall(r"OnCalendar=.*? (\S+) ;", loaded) == ["UTC"] * 3, loaded
    site.run("cli", "setrange", "ballast", "101000000", "x").ok()  # so much is loaded as a file
    backup, (primary,) = site.run("backup", "now", "--json").ok().json["id"], site.primaries()
    site.run("cli", "del", "ballast").ok()
    assert site.run("restore", backup, "--yes", "--json").ok().json["loaded_files"]
    assert [node["name"] for node in site.primaries()] == [primary["name"]]
    assert site.run("cli", "strlen", "ballast").ok().stdout == "101000001\n"


def test_the_hosts_of_0_5_0_alert_and_update_before_during_and_after_apply(fresh_lab, tmp_path):
    with alerted(fresh_lab(HOSTS), tmp_path) as hosts:
        site, lab = hosts.site, hosts.site.lab
        site.write(windows.SENTINEL + "tls: false\n" + windows.FILE + windows.window())
        Released.like(site.run, WITH_WINDOW)("apply", "--yes", env=hosts.urls, timeout=900).ok()
        old = lab.exec("a11", f"cat {BASE}/alerts/python").stdout

        def alerts_and_updates():
            hosts.news()
            lab.exec("a13", windows.REPLACE_LIBRARY)
            windows.await_message(hosts, "the window has updated a13")
            site.run("watch", "--test").ok()
            lab.exec("a12", f"systemctl stop {unit(26379, sentinel=True)}")
            windows.await_message(hosts, "a12:26379 is not running")
            lab.exec("a12", f"systemctl start {unit(26379, sentinel=True)}")
            windows.await_message(hosts, "recovered")

        alerts_and_updates()
        assert site.status()["window"]["last_round"] is None
        # As after an apply that was interrupted before its last step.
        hosts.on_all(f"cp {BASE}/alerts/python /root/python; cp -a /opt/redkeep /root/redkeep")
        site.apply()
        hosts.on_all(f"cp /root/python {BASE}/alerts/python; cp -an /root/redkeep /opt")
        alerts_and_updates()
        site.apply()
        assert lab.exec("a11", f"cat {BASE}/alerts/python").stdout != old
        alerts_and_updates()
        assert site.status()["window"]["last_round"]["result"] == "updated"
