"""``data_dir``: the data is on the data disk, servers wait for that disk, and a change of the key loses nothing."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab import Lab
from tests.lab.backup.test_backup_lab import BACKUP, CREDENTIALS, s3_server, write_and_store
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually, unit
from tests.live.writer import Writer

pytestmark = pytest.mark.timeout(900)

BASE = "/var/lib/redkeep/shop"
COMMON = "engine: {flavor: redis, source: package}\nclients: public\ntls: false\naccept_risk: true\n"
STANDALONE = f"mode: standalone\n{COMMON}"


def site_with_disks(fresh_lab: LabFactory, folder: Path, *hosts: str) -> Site:
    """Each host has a disk for /data in /etc/fstab. It keeps its files across reboots, and is not mounted yet."""
    lab = fresh_lab(hosts, layers=["redis"])
    for host in hosts:
        lab.exec(
            host,
            "systemctl disable -q --now redis-server redis-sentinel; mkdir /data /srv/disk; "
            "echo '/srv/disk /data none bind,nofail 0 0' >>/etc/fstab",
        )
    return Site.at(lab, folder)


def value(site: Site) -> str:
    with site.lab.inside("cli"):
        return str(eventually(lambda: site.client().get("key")))


def files_in(lab: Lab, host: str, folder: str) -> list[str]:
    return lab.exec(host, f"find {folder} -type f", check=False).stdout.split()


@pytest.mark.safety
def test_a_server_waits_for_its_disk(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = site_with_disks(fresh_lab, tmp_path, "a11")
    lab = site.lab
    site.write(f"{STANDALONE}persistence: rdb\ndata_dir: /data/redis/")
    site.run("apply", "--yes").error(4, "not mounted", "mount /data")
    lab.exec("a11", "mount /data")
    site.apply()
    with lab.inside("cli"):
        site.client().set("key", "kept")
    checked = site.run("check", "--json").stdout
    assert '"findings"' in checked
    assert "config-drift" not in checked

    # The disk fails at the next boot. Below its mount point is an old copy, which the server must not use.
    lab.exec(
        "a11",
        f"systemctl stop {unit(6379)}; umount /data; cp -a /srv/disk/. /data; sed -i /disk/d /etc/fstab",
    )
    assert "/srv/disk/redis/shop/6379/data/dump.rdb" in files_in(lab, "a11", "/srv/disk")
    lab.exec("a11", f"systemctl daemon-reload; systemctl start {unit(6379)}", check=False)
    assert "the data disk is not mounted" in eventually(
        lambda: lab.exec("a11", f"journalctl -u {unit(6379)} | grep 'data disk'").stdout
    )
    lab.exec("a11", f"systemctl stop {unit(6379)}; rm -r /data/redis")
    assert "its data disk is not mounted at /data" in site.run("status").text
    site.run("apply", "--yes").error(4, "is not mounted", "mount /data")
    site.run("destroy", "--yes", "--delete-data").error(4, "not mounted")
    assert lab.exec("a11", "ls -A /data").stdout == ""

    lab.exec("a11", "mount --bind /srv/disk /data")
    site.apply()
    assert value(site) == "kept"
    assert "/data/redis/shop.destroyed-" in site.run("destroy", "--yes").ok().transcript
    assert lab.exec(
        "a11", f"ls /data/redis/shop.destroyed-*/6379/data/dump.rdb {BASE}.destroyed-*/6379/data/dump.rdb"
    )


def test_moves_that_cannot_work_leave_the_server_and_its_keys(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = site_with_disks(fresh_lab, tmp_path, "a11")
    lab = site.lab
    # A link that the operator made is no difference from the file.
    lab.exec("a11", f"mkdir -p /srv/by-hand /var/lib/redkeep; ln -s /srv/by-hand {BASE}")
    text = f"{STANDALONE}persistence: none\n"
    site.write(text)
    site.apply()
    assert site.apply()["steps"] == []
    with lab.inside("cli"):
        site.client().set("key", "kept")

    lab.exec("a11", "mkdir -p /small /closed /open /old/shop/6379/data; chmod 700 /closed; chmod 777 /open")
    lab.exec("a11", "touch /old/shop/6379/data/dump.rdb; mount -t tmpfs -o size=64k small /small")
    for folder, reason in {
        "/closed/redis": "chmod o+x /closed",
        "/open": "chmod +t /open",
        "/old": "files of an earlier server",
        "/etc2/../x": "not the full path",
        "/usr/bin/env/x": "not a folder",
        "/small": "MB free",
    }.items():
        site.write(f"{text}data_dir: {folder}")
        result = site.run("apply", "--yes", "--applications-ready")
        assert result.status in (2, 4), result.transcript
        assert reason in " ".join(result.transcript.split())

    lab.exec("a11", "mount /data")
    for key, folder in (
        ("data_dir: /home/redis", "/home/redis/shop"),
        ("data_dir: /data", "/data/shop"),
        ("", BASE),
    ):
        site.write(text + key)
        site.apply("--applications-ready")
        assert value(site) == "kept"
        copies = [f for f in files_in(lab, "a11", f"/home /data {BASE}/") if f.endswith("node.conf")]
        assert copies == [f"{folder}/6379/data/node.conf"]
        assert site.apply()["steps"] == []
    site.run("destroy", "--yes", "--delete-data").ok()
    assert files_in(lab, "a11", "/srv /data /home/redis") == []


def test_a_running_deployment_moves_with_its_backups(fresh_lab: LabFactory, tmp_path: Path) -> None:
    hosts = ("a11", "a12", "a13")
    site = site_with_disks(fresh_lab, tmp_path, *hosts)
    lab, text = site.lab, f"mode: sentinel\n{COMMON}{BACKUP}"
    site.run.environment = {**site.run.environment, **CREDENTIALS}
    with s3_server(lab, tmp_path):
        site.write(text)
        site.apply()
        write_and_store(site, hosts)
        for host in hosts:
            lab.exec(host, "mount /data")
        site.write(f"{text}data_dir: /data/redis")
        site.run.write(site.run.file.read_text().replace("name: a13,", "name: a13, data_dir: /data/other,"))
        with lab.inside("cli"), Writer(lambda: eventually(site.client), ["a"], interval=0.02) as writer:
            writer.wait_for_writes(5)
            assert "/data/other/shop/6379/data" in site.run("plan").ok().text
            site.apply("--applications-ready")
            writer.wait_for_writes(5)
        with lab.inside("cli"):
            assert writer.lost() == []
        for host in hosts:
            assert not [f for f in files_in(lab, host, BASE) if "/appendonlydir/" in f]
        assert any(
            f.startswith("/data/other/shop/6379/data/appendonlydir/") for f in files_in(lab, "a13", "/data")
        )

        site.run("backup", "now").ok()
        for host in hosts:
            lab.exec(host, "systemctl start redkeep-shop-backup-writes.service", check=False)
        write_and_store(site, hosts)
        assert any(
            "/chain-6379/" in f and f.endswith(".rdb") for h in hosts for f in files_in(lab, h, "/data")
        )
        lab.shut_down("a13")
        lab.power_on("a13")
        assert site.wait_ok()["kept"] == []
        assert "started" in site.run("log").ok().text
        assert lab.exec("a13", "find /data/other/shop/6379/data -user root").stdout == "", (
            "no script ran as root there"
        )

        site.write(f"{text}data_dir: /data/redis\nreplicas: 1")
        site.apply("--applications-ready")
        assert any("/shop.removed-" in f for host in hosts for f in files_in(lab, host, "/data"))
