"""A switchover that takes longer than the Sentinels' detection time must not look like a failure to them."""

from __future__ import annotations

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.live.failover.test_switchover import YES, Deployment
from tests.live.servers import until

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


def test_slow_promotion_starts_no_second_failover(tmp_path):
    deployment = Deployment(tmp_path, "sentinel", "redis", "failover: fast\n")
    try:
        old = deployment.admin(deployment.primary())
        base = Path(old.config_get("dir")["dir"]).parents[1]
        *others, leader = (deployment.admin(n["name"]) for n in deployment.nodes("sentinel"))
        # At the usual period of 2 s, only some pauses hold the messages of a quorum. The leader keeps that period:
        # after three silent periods it would close its links to the replicas, and find none to promote.
        for sentinel in others:
            sentinel.execute_command("SENTINEL", "DEBUG", "PUBLISH-PERIOD", 400)  # three outlast a pause
            sentinel.execute_command("SENTINEL", "DEBUG", "PING-PERIOD", 100)  # detection starts at a ping
        pid = leader.info("server")["process_id"]
        logs = {log: log.stat().st_size for log in base.glob("sentinel-*/data/supervisor.log")}
        with deployment.writer() as writer, ThreadPoolExecutor() as pool:
            writer.wait_for_writes()
            running = pool.submit(deployment.run, "switchover", *YES, "--json")
            while not running.done() and not leader.sentinel_master(deployment.name)["flags"].count(
                "failover"
            ):
                time.sleep(0.005)
            os.kill(pid, signal.SIGSTOP)
            try:
                time.sleep(1.6)  # less than the 2 s after which a Sentinel enters TILT mode
            finally:
                os.kill(pid, signal.SIGCONT)
            result = running.result()
            until(
                lambda: all("+switch-master" in log.read_text()[start:] for log, start in logs.items()),
                seconds=60,
            )
            writer.wait_for_writes()
        events = "".join(log.read_text()[start:] for log, start in logs.items())
        assert "+odown" not in events, events
        assert deployment.primary() == result.ok().json["to"]
        assert writer.lost() == []
    finally:
        deployment.close()
