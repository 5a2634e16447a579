"""The hosts restore a Cluster by themselves: without the operator's computer, and safely if one of them fails."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.lab.alerts.alerted import ALERTS, BASE, alerted
from tests.lab.conftest import LabFactory
from tests.lab.machines import oldsystem
from tests.lab.site import Site, eventually
from tests.live.servers import until

from .test_backup_lab import BACKUP, CREDENTIALS, s3_server

pytestmark = [pytest.mark.timeout(900)]

HOSTS = ("a11", "a12", "a13")
KEYS = {f"key:{i}": f"value {i}" for i in range(300)}
#: With this number of keys in one shard, the primaries load files.
FILLER = 100_000
COUNT = len(KEYS) + FILLER
SETTINGS = "engine: {flavor: redis, source: package}\nclients: public\naccept_risk: true\n"


def start_and_vanish(site: Site, *arguments: str) -> str:
    """Kills the command as soon as it says that the hosts have taken over."""
    command, run = site.run.argv("restore", *arguments, "--yes"), site.run
    with site.lab.popen(
        command, cwd=run.folder, env=run.variables(), stderr=subprocess.PIPE, text=True
    ) as process:
        said = ""
        while "--follow" not in said and (line := process.stderr.readline()):
            said += line
        process.kill()
    assert "the hosts restore the keys" in said, said
    return said


def test_a_restore_ends_without_the_operator(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab([*HOSTS, "a21"], layers=["redis"])
    oldsystem.make_old(lab, "a13")
    site, second, staging = (Site.at(lab, tmp_path / name) for name in ("first", "second", "staging"))
    site.run.environment = {**site.run.environment, **CREDENTIALS}
    for each in (site, second):
        each.write(f"mode: cluster\nreplicas: 0\nport: 7000\n{SETTINGS}{BACKUP}", only=HOSTS)
    with s3_server(lab, tmp_path):
        site.apply()
        with lab.inside("cli"):
            client = eventually(site.client)
            client.mset_nonatomic(KEYS)
            fill = "for i = ARGV[1], ARGV[2] do redis.call('SET', KEYS[1] .. i, i) end"
            for done in range(0, FILLER, 10_000):  # one script would outlast the client's timeout
                client.eval(fill, 1, "{filler}", done + 1, min(done + 10_000, FILLER))
        backup = site.run("backup", "now", "--json").ok().json["id"]
        with lab.inside("cli"):
            client.mset_nonatomic({"key:1": "mistake", "later": "v"})

        start_and_vanish(site, backup)
        eventually(lambda: second.run("status").text.index(f"restore has ended: {COUNT:,} keys"), 240)
        result = second.run("restore", "--follow", "--json").ok().json
        assert (result["id"], result["compared"], result["different"]) == (backup, COUNT, 0)
        assert result["loaded_files"]
        assert second.status()["health"]["deployment"] == "yes"
        assert "restore has" not in second.run("status").text
        with lab.inside("cli"):
            assert client.mget_nonatomic([*KEYS, "later"]) == [*KEYS.values(), None]

        # The safety backup has the replaced keys. The Cluster's hosts send them to another deployment.
        staging.write(f"mode: standalone\nport: 7000\n{SETTINGS}", only=["a21"])
        staging.apply()
        into = second.run("restore", result["kept"], "--into", str(staging.run.file), "--yes").ok()
        assert "this computer, because" not in " ".join(into.stderr.split())
        with lab.inside("cli"):
            other = staging.client()
            assert (other.dbsize(), other.get("key:1"), other.get("later")) == (COUNT + 1, "mistake", "v")
            assert "redkeep-restore" not in staging.admin("a21:7000").acl_users()

        # The job of one host is killed.
        start_and_vanish(site, result["kept"])
        lab.exec("a12", "kill -9 $(cat /var/lib/redkeep/shop/jobs/restore/pid)")
        second.run("restore", "--follow").error(1, "a host has stopped working", "a12")
        assert second.run("restore", result["kept"], "--yes", "--json").ok().json["compared"] == COUNT + 1
        with lab.inside("cli"):
            assert client.get("key:1") == "mistake"


def test_a_restore_that_the_hosts_give_up_reaches_the_owner(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab(HOSTS)
    with alerted(lab, tmp_path) as shop, s3_server(lab, tmp_path):
        site = shop.site
        site.run.environment = {**site.run.environment, **CREDENTIALS, **shop.urls}
        site.write(f"mode: sentinel\n{SETTINGS}{BACKUP}\n{ALERTS}")
        site.apply()
        with lab.inside("cli"):
            eventually(site.client).mset(KEYS)
        backup = site.run("backup", "now", "--json").ok().json["id"]
        shop.look()

        def given_up() -> list[str]:
            return [text for text in site.status()["problems"] if "the last restore has failed" in text]

        # The keys that this overwrites go to a file, so the hosts wait for a computer that has gone.
        assert "may go offline" not in start_and_vanish(site, backup, "--keys", "key:*")
        until(given_up, pause=5, seconds=240, what="the hosts to give up")
        assert site.status()["state"] == "degraded"
        (alert,) = shop.look()
        assert "the hosts have given up their work: restore did not finish" in alert
        assert "restore did not finish: no computer was connected" in " ".join(site.run("log").text.split())
        assert site.run("restore", "--follow").status == 4
        assert site.status()["state"] == "ok"
        (end,) = shop.look()
        assert "has ended" in end

        # The other hosts report it if the leader's host is off.
        start_and_vanish(site, backup, "--keys", "key:*")
        (leader,) = [
            h
            for h in HOSTS
            if lab.exec(h, f"test -e {BASE}/jobs/restore/unseen", check=False).returncode == 0
        ]
        lab.power_cut(leader)
        until(given_up, pause=5, seconds=300, what="the other hosts to give up")
        assert sum("given up their work" in text for text in shop.look()) == 1
        assert "restore did not finish" in " ".join(site.run("log").text.split())
        assert "given up the restore" in " ".join(site.run("restore", "--follow").stderr.split())
        assert not given_up()
