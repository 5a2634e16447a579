"""An incident is blamed on the watch's own network only if no host answered for its whole length."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from redkeep.errors import HostError, ReplyError, WireError
from redkeep.watch import clock
from redkeep.watch.alerts.incidents import Incident, Outage
from redkeep.watch.deployments import WatchedDeployment
from redkeep.watch.history import store as history
from redkeep.watch.history.report import history_text
from redkeep.watch.monitor import Watch
from redkeep.watch.probes.connections import Changes, DeploymentInfo
from redkeep.watch.probes.probe import Probe


class Server:
    """A connection that accepts writes, unless ``errors`` has an error for its node."""

    closed = False

    def __init__(self, name: str, errors: dict[str, Exception]) -> None:
        self._name, self._errors = name, errors

    async def call(self, *command):
        if error := self._errors.get(self._name):
            raise error
        return b"role:master\r\n"

    def close(self) -> None:
        pass


async def test_promoted_server_that_closes_the_connection_is_no_failure_of_the_network(
    tmp_path: Path,
) -> None:
    file = tmp_path / "redkeep.yaml"
    watch = Watch(WatchedDeployment("shop", file), print)
    watch._examiner.due = lambda deployment: iter(())
    replica = ReplyError("READONLY You can't write against a read only replica.")
    errors: dict[str, Exception] = {"b:1": replica, "c:1": replica}

    async def connect(name: str) -> Server:
        return Server(name, errors)

    async def unchanged() -> Changes:
        return Changes()

    async def until(condition) -> None:
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.05)

    probe = watch._probes[0] = Probe(0)
    probe.nodes, probe.connect = ("a:1", "b:1", "c:1"), connect
    loop = watch._until_changed(DeploymentInfo("Valkey 9", "sentinel", unchanged))
    tasks = [asyncio.create_task(probe.run()), asyncio.create_task(loop)]
    try:
        async with asyncio.timeout(60):
            await until(lambda: probe.state_known)
            errors |= dict.fromkeys(("a:1", "b:1"), HostError("no route"))
            await until(lambda: (incident := watch._incidents.current) and incident.announced)
            errors["c:1"] = WireError("connection failed", kind="connection-failed")
            await until(lambda: "c:1" in probe.silent_servers)
            await asyncio.sleep(0.5)  # more than one round of the loop
            del errors["c:1"]
            await until(lambda: not probe.down)
    finally:
        for task in tasks:
            task.cancel()
    watch._record_alive()
    watch._history.close()
    text = history_text("shop", *history.read(file, "shop", 0), days=1)
    assert "c:1 took over from a:1" in text
    assert " in total." in text
    assert "could be reached" not in text


@pytest.mark.parametrize(
    ("answered", "ended", "now", "expected"),
    [
        (None, None, 1, False),
        (None, None, 20, True),
        (0.1, None, 20, False),
        (20, None, 21, True),
        (20, 21, 60, True),
        (20, None, 30, False),
        (20, 30, 60, False),
    ],
    ids=["too early", "silent", "silent later", "coming back", "back", "writes still fail", "writes failed"],
)
def test_hosts_may_answer_only_in_the_last_moments(answered, ended, now, expected) -> None:
    began = clock.now()
    outage = Outage(1, began, "a:1", ended and began + ended)
    outage.answered = answered and began + answered
    assert Incident(began, outages=[outage]).reached_no_host([1], began + now) == expected
    assert not Incident(began, outages=[outage]).reached_no_host([1, 2], began + now)
    assert not Incident(began, outages=[outage], without_replica=[1]).reached_no_host([1], began + now)
