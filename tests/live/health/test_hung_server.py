"""A server that accepts connections but does not answer: the advice leads to a command that works."""

from __future__ import annotations

import os
import signal
from contextlib import suppress

import pytest

from tests.live.site import Site
from tests.terminal import at_terminal

pytestmark = pytest.mark.live


def test_the_advice_restarts_a_hung_primary(tmp_path):
    site = Site(tmp_path, "standalone", 1)
    site.write("replicas: 0\npersistence: rdb+aof\nappendfsync: always\n")
    site.apply()
    site.run.timeout = 100
    node, pid = f"local:{site.port}", site.admin(site.port).info()["process_id"]
    try:
        site.app(site.password()).set("before", 1)
        os.kill(pid, signal.SIGSTOP)
        advice = site.run("check").text
        assert f"redkeep restart {node}" in advice
        assert "--lost" not in advice
        with at_terminal(site.run, "apply", "--lost", "local") as screen:
            screen.expect("--lost does not remove it")
            screen.expect(f"redkeep restart {node}")
        assert site.run("restart", node).status == 4
        assert site.run("restart", node, "--yes", "--json").ok().json["nodes"] == [node]
        assert site.admin(site.port).info()["process_id"] != pid
        assert site.client().get("before") == b"1"
    finally:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)
        site.destroy()
