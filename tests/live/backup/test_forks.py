"""A stored second stays as it is when the live history forks."""

import contextlib
import shlex
import shutil
import time

import pytest
import redis

from tests.live.backup.test_restore_files import deployed
from tests.live.backup.test_restore_undo import repeating
from tests.live.everykind.engines import DEBIAN, VALKEY, this_second, upload_writes
from tests.live.failover.test_recovery import Power
from tests.live.servers import until

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


def balance_at(site, second):
    site.run("restore", "--at", second, "--keys", "balance", "--prefix", "old:", "--replace", "--yes").ok()
    return site.client().get("old:balance")


@pytest.mark.safety
@pytest.mark.parametrize(("build", "fork"), [(DEBIAN, "salvage"), (VALKEY, "old disk")], ids=str)
def test_a_shortened_file_does_not_replace_stored_writes(build, fork, tmp_path):
    with deployed(tmp_path, build, "standalone", 1, "persistence: rdb+aof\n") as site:
        client, power = site.client(), Power(site, site.port)
        client.set("balance", 1)
        upload_writes(site)
        (file,) = power.folder.glob("appendonlydir/*.incr.aof")
        shutil.copy2(file, tmp_path / "earlier")
        client.incrby("balance", 99)
        second = this_second()
        assert balance_at(site, second) == b"100"
        power.off()
        if fork == "salvage":
            file.write_bytes(file.read_bytes().replace(b"*3\r\n$6\r\nINCRBY", b"??\r\n$6\r\nINCRBY"))
        else:
            shutil.copy2(tmp_path / "earlier", file)
        power.on()
        if fork == "salvage":
            until(lambda: "redkeep salvage" in site.run("status").text, seconds=120)
            salvaged = site.run("salvage", "local", "--yes", "--json").ok().json
        until(lambda: client.get("balance") == b"1", seconds=120)
        client.set("later", "x" * 1000)
        later = this_second()
        assert balance_at(site, later) == b"1"
        assert balance_at(site, second) == b"100"
        if fork == "salvage":
            assert "next_argv" not in salvaged, "the restore would replace the writes since the salvage"
            site.run(*shlex.split(salvaged["next"])[1:], "--yes").ok()
            assert client.get("balance") == b"100"


def test_planned_restarts_leave_no_gap(tmp_path):
    """The timer does not run between the two restarts, and each server then writes a new file."""
    with deployed(tmp_path, VALKEY, "sentinel", 2, "replicas: 1\npersistence: rdb+aof\n") as site:
        client = site.client()

        def write():
            with contextlib.suppress(redis.RedisError):
                client.incr("counter")

        with repeating(write):
            upload_writes(site)
            for port in reversed(site.servers):
                time.sleep(5)  # a chain counts only seconds that are certainly in the file
                site.run("restart", f"local:{port}", "--yes").ok()
            time.sleep(5)
            upload_writes(site)
        assert len(site.run("backup", "list", "--json").ok().json["at"]) == 1
