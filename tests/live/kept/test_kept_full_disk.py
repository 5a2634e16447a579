"""A former primary copies the new primary's data, and then its host has no room for the record."""

import fcntl
import os
import subprocess
from pathlib import Path

import pytest

from tests.live.kept.test_kept import data_folder, deployed
from tests.live.kept.test_kept_descent import VALKEY
from tests.live.servers import until
from tests.live.site import Site
from tests.looks import look_here

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.mark.safety
@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a disk")
def test_a_full_disk_neither_hides_nor_deletes_a_lost_write(tmp_path):
    site, disk = Site(tmp_path, "standalone", 2, engine=VALKEY.binary), tmp_path / "disk"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2g,mode=755", "tmpfs", disk], check=True)
    try:
        with deployed(site, f"replicas: 1\npersistence: rdb+aof\naccept_risk: true\ndata_dir: {disk}\n"):
            ports = [site.port, site.port + 1]
            old, new = map(site.admin, ports)
            old.set("first", 1)
            until(lambda: new.exists("first"))
            base = Path("/var/lib/redkeep", site.name)
            look_here(base)
            lock = os.open(data_folder(site, ports[0]) / "kept/current", os.O_RDONLY)
            fcntl.flock(lock, fcntl.LOCK_EX)  # no look until the disk is full
            new.replicaof("NO", "ONE")
            old.set("lost", 1)
            old.replicaof("127.0.0.1", ports[1])
            until(lambda: old.info()["master_link_status"] == "up", seconds=120)
            until(lambda: old.info()["aof_rewrite_in_progress"] == old.info()["aof_rewrite_scheduled"] == 0)
            subprocess.run(["mount", "-o", "remount,size=40m", disk], check=True)
            subprocess.run(["cp", "/dev/zero", disk / "ballast"], check=False)
            os.close(lock)
            site.run("kept", "restore", "--all", "--yes", "--json").error(4, "last look has failed")
            assert [copy["waiting"] for copy in site.run("status", "--json").json["kept"]] == [True]
            os.truncate(
                disk / "ballast", (disk / "ballast").stat().st_size - (2 << 20)
            )  # still short of room
            for _ in range(2):
                look_here(base)
            site.run("kept", "restore", "--all", "--yes").ok()
            assert new.get("lost") == "1"
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)
