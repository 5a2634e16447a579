"""One server gets Sentinels in place, and gives them up again."""

import os
import signal
from pathlib import Path

import pytest
from redis import Redis

from tests.live.endpoint.test_endpoint import NO_RETRY, READY, deployed
from tests.live.servers import available, until
from tests.live.site import Site
from tests.live.writer import Writer

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


def hook_mode(server):
    settings = next(Path(server.config_get("dir")["dir"]).parent.rglob("gate.env"))
    return settings.read_text().splitlines()[0]


def test_no_server_restarts_and_no_write_fails(tmp_path):
    site = Site(tmp_path, "standalone", 2, engine=available()[0], failover="fast")
    site.write()
    try:
        site.apply()
        login = {"password": site.password(), "decode_responses": True, "retry": NO_RETRY}
        first, second = map(site.admin, site.servers)
        process = first.info()["process_id"]
        with Writer(lambda: Redis(port=site.port, **login), interval=0.02) as writer:
            site.mode = "sentinel"
            site.write("replicas: 1\n")
            assert "application with one address" in site.run("plan").ok().text
            site.apply()
        assert (writer.errors, writer.lost(), first.info()["process_id"]) == ([], [], process)
        assert (site.apply(), hook_mode(first)) == ([], "MODE='sentinel'")

        os.kill(process, signal.SIGKILL)
        until(lambda: second.info()["role"] == "master" and second.info()["connected_slaves"], seconds=90)
        process = second.info()["process_id"]
        with Writer(lambda: Redis(port=site.servers[1], **login), interval=0.02) as writer:
            site.mode = "standalone"
            site.write()
            site.run("apply", "--yes").error(4, f"must use 127.0.0.1:{site.servers[1]}")
            site.run("apply", *READY).ok()
        assert (writer.errors, writer.lost(), second.info()["process_id"]) == ([], [], process)
        assert (site.apply(), hook_mode(second)) == ([], "MODE='standalone'")
        assert len(site.run("status", "--json").ok().json["nodes"]) == 1
    finally:
        site.destroy()


def test_the_endpoint_leads_to_the_primary_throughout(tmp_path):
    with deployed(tmp_path, "standalone", 2) as site:
        with Writer(site.application, interval=0.02) as writer:
            for site.mode in ("sentinel", "standalone"):
                site.write()
                site.run("apply", *READY).ok()
                site.run("switchover", *READY).ok()
                writer.wait_for_writes(5)
                assert site.apply() == []
        assert writer.lost() == []
