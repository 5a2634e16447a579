"""Crashes, restarts and failovers in ``check`` and ``log``, for servers that Redkeep did not create."""

from __future__ import annotations

import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from tests.cli import Redkeep
from tests.live.deployments import linked, one_sentinel, replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.servers import Binary, running, until

#: Without the memory test, a crash report takes a few milliseconds.
QUICK_CRASH = "crash-memcheck-enabled no\n"
NO_LOG = "logfile /dev/null\n"


def log_of(server, folder):
    return " ".join(Redkeep(folder)("log", f"127.0.0.1:{server.port}").ok().stdout.split())


@pytest.mark.parametrize("config", ["", 'logfile ""\n'], ids=["log file", "standard output"])
def test_crashes_are_reported_and_planned_restarts_are_not(binary: Binary, tmp_path: Path, config) -> None:
    def start(port=0):
        return running(binary, tmp_path, QUICK_CRASH + config, port=port)

    def end(how):
        with start(port) as server:
            until(server.client().ping)
            server.process.send_signal(how)
            server.process.wait(60)

    with start() as first:
        port = first.port
        until(first.client().ping)
    with start(port) as server:
        until(server.client().ping)
        second = subprocess.run(
            [binary.path, tmp_path / "server.conf"], capture_output=True, check=False, timeout=60
        )
        assert second.returncode, "the port is in use"
        quiet = doctor(server)
        assert not quiet.of("server-crashed") + quiet.of("server-restarted"), quiet.summary
    end(signal.SIGKILL)
    with start(port) as server:
        until(server.client().ping)
        killed = doctor(server).only("server-crashed")
        assert (killed.severity, "was killed" in killed.evidence) == ("warning", True)
    end(signal.SIGSEGV)
    end(signal.SIGSEGV)
    with start(port) as server:
        until(server.client().ping)
        finding = doctor(server).findings[0]
        assert (finding.rule, finding.severity) == ("server-crashed", "error")
        assert "3 times" in finding.evidence
        assert "segmentation fault" in finding.evidence
        assert log_of(server, tmp_path).count("crashed with signal 11") >= 1


def test_start_without_a_log_is_a_remark(any_binary: Binary, tmp_path: Path) -> None:
    with running(any_binary, tmp_path, NO_LOG) as server:
        server.client().set("k", "v")
        server.client().flushall()
        diagnosis = doctor(server)
        assert diagnosis.only("server-restarted").severity == "info"
        assert not diagnosis.of("server-crashed")
        assert "its log was not read" in log_of(server, tmp_path)


# Not for CI: on a busy machine, a Sentinel can stall, or start a failover of its own.
@pytest.mark.parametrize("config", ["", NO_LOG], ids=["logs", "no logs"])
def test_failover_is_linked_to_the_command_that_caused_it(any_binary: Binary, tmp_path: Path, config) -> None:
    with (
        replicated(
            any_binary, tmp_path, primary=config + "enable-debug-command yes\n", replicas=(config,)
        ) as (old, new),
        one_sentinel(any_binary, tmp_path / "sentinel", old, extra=config) as sentinel,
    ):
        until(
            lambda: [r["master-link-status"] for r in sentinel.client().sentinel_slaves("shop")] == ["ok"],
            seconds=30,
        )
        assert not doctor(new).of("failover-happened")
        with suppress(redis.ConnectionError):
            old.client(client_name="nightly").execute_command("DEBUG", "SLEEP", 6)
        until(lambda: old.client().info()["role"] == "slave" and linked(old), seconds=30)
        finding = doctor(sentinel).only("failover-happened")
        assert (finding.subject, finding.severity) == (f"127.0.0.1:{old.port}", "warning")
        link = f"failover to 127.0.0.1:{new.port} during a DEBUG of 6"
        assert link in finding.evidence
        assert "(nightly)" in finding.evidence
        assert link in log_of(sentinel, tmp_path)


def test_requested_failover_is_not_reported(any_binary: Binary, tmp_path: Path) -> None:
    with (
        replicated(any_binary, tmp_path) as (old, _),
        one_sentinel(any_binary, tmp_path / "sentinel", old) as sentinel,
    ):
        until(lambda: sentinel.client().execute_command("SENTINEL", "FAILOVER", "shop"), seconds=30)
        until(lambda: old.client().info()["role"] == "slave" and linked(old), seconds=30)
        assert not doctor(sentinel).of("failover-happened")
        assert "became a primary" in log_of(sentinel, tmp_path)


def test_log_fails_if_it_can_read_nothing(any_binary: Binary, tmp_path: Path) -> None:
    with running(any_binary, tmp_path, "maxclients 1\n") as server:
        client = server.client()
        until(client.ping)
        result = Redkeep(tmp_path)("log", f"127.0.0.1:{server.port}")
        assert (result.status, "max number of clients" in result.transcript) == (1, True)
