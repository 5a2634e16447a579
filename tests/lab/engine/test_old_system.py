"""The units and commands for CentOS 7, on a look-alike: the gate and the scripts for stops and crashes really run."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from redkeep import hostscripts
from tests.lab.backup.test_backup_lab import BACKUP, CREDENTIALS, s3_server, write_and_store
from tests.lab.conftest import LabFactory
from tests.lab.machines import oldsystem
from tests.lab.site import Site, eventually, unit
from tests.live.writer import Writer
from tests.rescue.databases import install_from_conda

pytestmark = pytest.mark.timeout(900)

COMMON = "engine: {source: bundled}\naccept_risk: true\nclients: public\ntls: false\n"
COMMON += "failover: patient\ncrash_failover: true\n"


def old_site(fresh_lab: LabFactory, folder: Path, hosts: tuple[str, ...]) -> Site:
    lab = fresh_lab(hosts)
    for host in hosts:
        oldsystem.make_old(lab, host)
    return Site.at(lab, folder)


def deploy_stop_and_crash(site: Site, tags: list[str]) -> None:
    def service(node: dict[str, str]) -> str:
        return unit(int(node["name"].rpartition(":")[2]))

    def journal(node: dict[str, str]) -> str:
        return site.lab.exec(node["host"], "journalctl --no-pager -o cat").stdout

    assert site.run("apply", "--yes").ok().transcript.count("weaker sandbox") == 1
    with site.lab.inside("cli"), Writer(lambda: eventually(site.client), tags, interval=0.02) as writer:
        stopped = site.primaries()[0]
        writer.wait_for_writes(5)
        site.lab.exec(stopped["host"], f"systemctl stop {service(stopped)}")
        assert stopped["name"] not in {n["name"] for n in site.primaries()}
        assert "gate: " in journal(stopped)
        assert "crashed: " not in journal(stopped), "a stop is no crash"
        site.lab.exec(stopped["host"], f"systemctl start {service(stopped)}")
        site.wait_ok()
        writer.wait_for_writes(5)
    with site.lab.inside("cli"):
        assert writer.lost() == []

    # The script for crashes leaves a shard alone that has just had a failover, except during a drill.
    crashed = site.primaries()[-1]
    site.lab.exec(crashed["host"], "echo 9999999999 >/var/lib/redkeep/shop/drill-until")
    site.lab.exec(crashed["host"], f"systemctl kill --kill-who=main -s KILL {service(crashed)}")
    eventually(lambda: journal(crashed).index("crashed: "))
    assert "without a failover" not in journal(crashed)
    assert crashed["name"] not in {n["name"] for n in site.wait_ok()["nodes"] if n["role"] == "primary"}
    assert "was killed (SIGKILL)" in site.run("log").ok().text
    again = site.run("apply", "--yes", "--json").ok()
    assert again.json["steps"] == []
    assert "sandbox" not in again.stdout


def test_the_oldest_bash_of_conda_forge_parses_every_script() -> None:
    bash, folder = install_from_conda("bash", "4.4") / "bin/bash", Path(hostscripts.__file__).parent
    for file in folder.rglob("*.sh"):
        result = subprocess.run([bash, "-n", file], capture_output=True, text=True, check=False)
        assert (result.returncode, result.stderr) == (0, "")


def test_sentinels_with_backups_and_a_reboot(fresh_lab: LabFactory, tmp_path: Path) -> None:
    hosts = ("a11", "a12", "a13")
    site = old_site(fresh_lab, tmp_path, hosts)
    site.run.environment = {**site.run.environment, **CREDENTIALS}
    site.write(f"mode: sentinel\ndata_dir: /data\n{COMMON}{BACKUP}")
    with s3_server(site.lab, tmp_path):
        deploy_stop_and_crash(site, ["a"])
        site.run("backup", "now").ok()
        assert site.run("backup", "list", "--json").ok().json["backups"][0]["verified"]
        write_and_store(site, hosts)
        host = site.primaries()[0]["host"]
        site.lab.shut_down(host)
        site.lab.power_on(host)
        site.wait_ok()
        with site.lab.inside("cli"):
            assert eventually(lambda: site.client().get("last")) == "after the snapshot"
        site.run("restart", "--yes").ok()
        site.run("destroy", "--yes", "--delete-data").ok()
