"""The kernel kills a server's saving child, as it does when memory runs out."""

import os
import re
import signal

import pytest

from tests.live.kept.test_kept_descent import DEBIAN, data_folder, replicated
from tests.live.servers import until

pytestmark = [pytest.mark.live, pytest.mark.hosts, pytest.mark.timeout(300)]


def kill_snapshot(site, port):
    with site.admin(port) as server:
        until(lambda: server.dbsize() and not server.info()["aof_rewrite_in_progress"])
        server.config_set("rdb-key-save-delay", 60_000_000)
        server.bgsave()
        server.config_set("rdb-key-save-delay", 0)
        log = (data_folder(site, port) / "server.log").read_text()
        os.kill(int(re.findall(r"saving started by pid (\d+)", log)[-1]), signal.SIGKILL)
        until(lambda: server.info()["rdb_last_bgsave_status"] == "err")


@pytest.mark.parametrize(("persistence", "victims"), [("rdb+aof", (0, 1)), ("rdb", (1,))])
def test_writes_go_on_and_status_tells(persistence, victims, tmp_path):
    with replicated(tmp_path, DEBIAN, "standalone", persistence) as site:
        primary, replica = site.admin(site.port), site.admin(site.port + 1)
        primary.set("key", 1)
        process = replica.info()["run_id"]
        for index in victims:
            kill_snapshot(site, site.port + index)
        primary.set("key", 2)
        assert primary.wait(1, 30_000) == 1
        assert replica.info()["run_id"] == process
        assert "the last save to the disk has failed" in site.run("status").text
        findings = site.run("check", "--json").json["findings"]
        failing = next(each for each in findings if each["rule"] == "persistence-failing")
        assert ("only in memory" in failing["why"]) == (persistence == "rdb")
