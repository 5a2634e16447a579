"""A backup to S3 at 2 Mbit/s, over SSH."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.site import Site, eventually
from tests.live.servers import until

from .test_backup_lab import BACKUP, COMMON_SETTINGS, CREDENTIALS, s3_server

pytestmark = pytest.mark.timeout(900)


def test_the_progress_is_what_has_left_the_host_and_a_restore_stops_the_backup(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"])
    site = Site.at(lab, tmp_path)
    site.run.environment = {**site.run.environment, **CREDENTIALS}
    with ThreadPoolExecutor() as pool, s3_server(lab, tmp_path):
        site.write(f"mode: standalone\n{COMMON_SETTINGS}" + BACKUP.replace("  every: 1h\n", ""))
        site.apply()
        with lab.inside("cli"):
            client = eventually(site.client)
            client.set("order", 1)
        site.run("backup", "now").ok()
        client.mset({"order": 2, "large": os.urandom(40 << 20)})
        lab.network.limit(2)
        before = lab.network.sent("a11").outside
        backup = pool.submit(site.run, "backup", "now", timeout=600)

        def uploaded():
            running = site.run("status", "--json").json["running_backups"]
            return sum(each["transfer"]["done"] for each in running if each["transfer"])

        until(lambda: lab.network.sent("a11").outside - before > 6 << 20, seconds=200)
        assert (
            1 << 20 < uploaded() < lab.network.sent("a11").outside - before + (8 << 20)
        )  # the sockets' buffers
        site.run("restore", "--keys", "order", "--yes", timeout=400).ok()
        assert client.get("order") == "1"
        backup.result().error(1, "because a restore has begun")
        assert not uploaded()
        assert len(list(tmp_path.glob("store/**/*.rdb.gz.bin"))) == 1
