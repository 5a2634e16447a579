"""A disk with little room does not keep ``apply`` from starting a server that exists already."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.live.servers import until
from tests.live.site import Site

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(os.geteuid() != 0, reason="mounts a disk"),
]


def test_stopped_replica_starts_but_a_new_one_is_refused(tmp_path):
    site = Site(tmp_path, "standalone", 3)
    disk = Path("/var/lib/redkeep", site.name)
    disk.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g,mode=755", "tmpfs", disk], check=True)
    try:
        site.write("replicas: 1\nmaxmemory: 64MiB\n")
        site.apply()
        subprocess.run(["mount", "-o", "remount,size=200m", disk], check=True)
        supervisor = int((disk / f"{site.port + 1}/data/supervisor.pid").read_text())
        os.kill(supervisor, signal.SIGTERM)
        until(lambda: '"start"' in site.run("plan", "--json").stdout, seconds=60, what="the stop")
        site.apply()
        assert site.admin(site.port + 1).info("replication")["master_link_status"] == "up"
        site.write("replicas: 2\nmaxmemory: 64MiB\n")
        site.run("apply", "--yes", "--json").error(1, "disk space")
        site.write("replicas: 1\nmaxmemory: 64MiB\n")
        with (disk / "ballast").open("wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage(disk).free)
        status = site.run("status", "--json").json
        (disk / "ballast").unlink()
        assert status["state"] != "ok"
        assert "free disk space" in str(status["problems"])
    finally:
        site.run("destroy", "--yes", "--delete-data")  # fails at the end, because the folder is a mount point
        subprocess.run(["umount", "--lazy", disk], check=True)
        disk.rmdir()
