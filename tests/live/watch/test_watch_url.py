"""``redkeep watch URL`` on deployments that Redkeep did not create, with a user that has minimal permissions."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.live.deployments import clustered, one_sentinel, replicated
from tests.live.receiver import Receiver
from tests.live.servers import Binary, available, until

pytestmark = [pytest.mark.live, pytest.mark.timeout(180)]

#: The permissions that docs/watch.md recommends.
PERMISSIONS = "~redkeep:probe* +ping +info +setrange +cluster|nodes +cluster|info"
PASSWORD = "a4f09c1be77d4c55b12f8e02d9c3a6e1"


@pytest.fixture
def binary() -> Binary:
    return available()[0]


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    receiver = Receiver()
    yield receiver
    receiver.close()


@pytest.mark.quick
def test_sentinel_failover_is_reported(binary: Binary, receiver: Receiver, tmp_path: Path) -> None:
    user = f"user watch on >{PASSWORD} {PERMISSIONS}\n"
    environment = {"HOME": str(tmp_path), "REDKEEP_PASSWORD": PASSWORD, "REDKEEP_ALERTS": receiver.url}
    run = Redkeep(tmp_path, environment=environment)
    with (
        replicated(binary, tmp_path, primary=user, replicas=(user, user)) as (primary, *_),
        one_sentinel(binary, tmp_path / "sentinel", primary) as sentinel,
    ):
        url = f"sentinel://127.0.0.1:{sentinel.port}/shop"
        until(lambda: len(sentinel.client().sentinel_slaves("shop")) == 2, what="both replicas")
        assert run("watch", url, "--user", "watch", "--once").ok().stdout == "Writes work.\n"
        log = tmp_path / "watch.log"
        with log.open("w") as output:
            process = subprocess.Popen(
                run.argv("watch", url, "--user", "watch"),
                cwd=tmp_path,
                env=run.variables(),
                stdout=output,
                stderr=output,
            )
        try:
            until(lambda: "Writes work." in log.read_text(), seconds=30, what="the first observation")
            os.kill(primary.process.pid, signal.SIGKILL)
            until(lambda: receiver.titles, seconds=60, what="the message")
            assert receiver.titles[0].startswith("shop: ")
            took_over = f"took over from 127.0.0.1:{primary.port}"
            until(
                lambda: took_over in run("history", url, "--json").ok().json["events"][0]["text"],
                what="the failover in the history",
            )
        finally:
            process.send_signal(signal.SIGINT)
            assert process.wait(30) == 0, log.read_text()


def test_next_watch_sends_undelivered_messages(binary: Binary, receiver: Receiver, tmp_path: Path) -> None:
    run, log = Redkeep(tmp_path, environment={"HOME": str(tmp_path)}), tmp_path / "watch.log"

    def watch_until(condition: Callable[[], object], alert_url: str) -> None:
        argv, variables = (
            run.argv("watch", f"127.0.0.1:{primary.port}"),
            run.variables({"REDKEEP_ALERTS": alert_url}),
        )
        with (
            log.open("w") as output,
            subprocess.Popen(argv, cwd=tmp_path, env=variables, stdout=output) as watch,
        ):
            try:
                until(condition, seconds=80, what="the message")
            finally:
                watch.terminate()

    def delivered_count() -> int:
        (incident,) = run("history", f"127.0.0.1:{primary.port}", "--json").ok().json["events"]
        return sum(incident["messages"].values())

    with replicated(binary, tmp_path) as (primary, *_):
        for count, maxmemory in enumerate("10", 1):
            primary.client().config_set("maxmemory", maxmemory)
            watch_until(lambda: "not delivered" in log.read_text(), "json://127.0.0.1:1")
            watch_until(lambda: delivered_count() == count, receiver.url)  # noqa: B023
    first, second = receiver.titles
    assert "takes no writes" in first
    assert "recovered" in second


def test_probe_key_of_another_type_does_not_change_the_result(binary: Binary, tmp_path: Path) -> None:
    run = Redkeep(tmp_path, environment={"HOME": str(tmp_path)})
    with replicated(binary, tmp_path) as (primary, *_):
        primary.client().lpush("redkeep:probe", "x")
        run("watch", f"127.0.0.1:{primary.port}", "--once").ok()
        primary.client().config_set("maxmemory", "1")
        assert run("watch", f"127.0.0.1:{primary.port}", "--once").status == 3


@pytest.mark.parametrize("binary", available(), ids=str)
def test_cluster_shard_with_full_memory_is_reported(binary: Binary, tmp_path: Path) -> None:
    run = Redkeep(tmp_path, environment={"HOME": str(tmp_path)})
    with clustered(binary, tmp_path) as (first, second):
        assert run("watch", f"127.0.0.1:{first.port}", "--once").ok().stdout == "All 2 shards take writes.\n"
        assert first.client().dbsize() == first.client().info()["rdb_changes_since_last_save"] == 0
        second.client().config_set("maxmemory", "1")
        result = run("watch", f"127.0.0.1:{first.port}", "--once", "--json")
        (finding,) = result.json["findings"]
        assert (result.status, finding["subject"]) == (3, "shard 2")
        assert "is full" in finding["text"]
        assert finding["next"] == f"What to do: redkeep check redis://127.0.0.1:{first.port}"
