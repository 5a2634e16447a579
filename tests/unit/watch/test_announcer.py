"""The order and the truth of messages, when a service refuses them, is slow, or the watch restarts."""

from __future__ import annotations

import asyncio
import re
import time
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from redkeep.model.copies.kept import KeptCopy
from redkeep.model.health import (
    Advice,
    Condition,
    Health,
)
from redkeep.planning.copies.awaiting import Deadline
from redkeep.sending import notify, outbox
from redkeep.sending.alertsettings import Alerts
from redkeep.sending.replies import Failure
from redkeep.watch import clock
from redkeep.watch.alerts import announcer
from redkeep.watch.alerts.announcer import Announcer
from redkeep.watch.alerts.incidents import Incident, Outage
from redkeep.watch.health.checkups import HealthReport, Problem
from redkeep.watch.history import store as history
from redkeep.watch.probes.probe import Probe

GOOD = HealthReport("ok", answers={"failover": "yes"})
NO_FAILOVER = HealthReport("degraded", [Problem("failover", "a Sentinel cannot log in")], {"failover": "no"})


class Scene:
    """One shard, and two recipients whose service is a list. tests/live/watch has the real delivery."""

    def __init__(self, folder: Path) -> None:
        self.file, self.probe = folder / "redkeep.yaml", Probe(0)
        self.probe.primary_started = clock.now() - 3600
        self.got = {"a://": [], "b://": []}
        self.attempts = []
        self.refuse = lambda url, message: None

    async def send(self, url, title, text, kind):
        await asyncio.sleep(0)
        self.attempts.append((url, time.monotonic()))
        if not (failure := self.refuse(url, f"{title}\n{text}")):
            self.got[url].append(f"{title}\n{text}")
        return failure

    @asynccontextmanager
    async def watching(self, language="en"):
        stored, self.printed = history.History(self.file, "shop"), []
        stored.save_alive(clock.now())
        alerts = Alerts(["A", "B"], language=language)
        self.announcer = Announcer("shop", alerts, stored, {0: self.probe}, self.printed.append)
        self.announcer.health = GOOD
        self.announcer.resume(history.read_raw(self.file, "shop", 0)[0])
        tasks = [asyncio.create_task(box.run()) for box in self.announcer.outboxes.values()]
        try:
            async with asyncio.timeout(30):
                yield self.announcer
        finally:
            await self.announcer.finish_sending()
            for task in tasks:
                task.cancel()
            stored.close()

    def fail(self) -> Incident:
        outage = self.probe._outage = Outage(0, clock.now(), "x:1", errors={"x:1": "OOM"})
        incident = Incident(outage.began, outages=[outage])
        self.announcer.announce(incident, "no writes")
        return incident

    def recover(self, incident: Incident, primary="x:1", *, complete=True):
        outage, self.probe._outage = self.probe._outage, None
        incident.ended = outage.ended = clock.now()
        outage.primary_after = primary
        return self.announcer.announce(incident, "recovered", complete=complete)

    async def delivered(self, *recipients: str) -> None:
        while any(self.announcer.outboxes[name].waiting for name in recipients or "AB"):  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    def titles(self, url="a://") -> list[str]:
        return [
            message.partition("\n")[0].removeprefix("shop: ").partition(".")[0] for message in self.got[url]
        ]


@pytest.fixture
def scene(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Scene:
    scene = Scene(tmp_path)
    monkeypatch.setenv("A", "a://")
    monkeypatch.setenv("B", "b://")
    monkeypatch.setattr(notify, "send", scene.send)
    monkeypatch.setattr(outbox, "_RETRY_DELAYS_S", (0.02,))
    monkeypatch.setattr(outbox, "_POLL_INTERVAL_S", 0.01)
    monkeypatch.setattr(outbox, "_WINDOW_S", 0.5)
    return scene


def kept(node="x", until=None) -> dict:
    until = int(until or clock.now())
    return KeptCopy(
        node, 1, "/kept/20260301-021500", "former-primary", until - 9, until, files={"dump.rdb": 9}
    ).as_json()


DOWN = "the primary takes no writes"


async def test_recovery_that_waits_for_the_logs_does_not_follow_the_next_alert(scene: Scene) -> None:
    async with scene.watching() as watch:
        first = scene.fail()
        await scene.delivered()
        recovery = scene.recover(first, complete=False)
        scene.fail()
        watch.release(recovery)
        await scene.delivered()
        watch.tick()
    assert scene.titles() == [DOWN, DOWN]
    assert "The primary took no writes for" in scene.got["a://"][-1]
    assert scene.printed[-1].startswith(f"shop: {DOWN}")


async def test_each_recipient_keeps_its_own_order_over_a_restart(scene: Scene) -> None:
    scene.refuse = lambda url, _: Failure("busy") if url == "b://" else None
    async with scene.watching() as watch:
        watch.warn("disk", "the disk is nearly full", "Make room")
        for _ in range(2):
            incident = scene.fail()
            await scene.delivered("A")
            scene.recover(incident)
            await scene.delivered("A")
    scene.refuse = lambda *_: None
    async with scene.watching() as watch:
        watch.warn("disk", "the disk is nearly full", "Make room")
        await scene.delivered()
    assert scene.titles("a://") == ["the disk is nearly full", DOWN, "recovered", DOWN, "recovered"]
    assert scene.titles("b://") == ["the disk is nearly full", "recovered"]
    assert "not delivered (1)" in scene.got["b://"][-1]


async def test_recovery_is_held_back_while_writes_fail_again(scene: Scene) -> None:
    async with scene.watching() as watch:
        scene.recover(scene.fail())
        scene.probe._outage = Outage(0, clock.now(), "x:1")
        watch.warn("other", "another warning", "text")
        while not scene.got["a://"]:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        assert scene.titles() == ["another warning"]
        scene.probe._outage = None
        await scene.delivered()
    assert scene.titles()[-1] == "recovered"


async def test_message_that_is_refused_for_its_content_blocks_no_other(scene: Scene) -> None:
    scene.refuse = lambda _, message: Failure("unsuitable", lasting=True) if "bad word" in message else None
    async with scene.watching() as watch:
        watch.warn("other", "bad word", "text")
        scene.fail()
        await scene.delivered()
    assert scene.titles() == [DOWN]


async def test_burst_stays_within_the_limits_and_ends_with_the_newest_state(scene: Scene) -> None:
    async with scene.watching() as watch:
        for number in range(60):
            watch.warn(f"disk {number}", f"disk {number} is nearly full", "Make room")
            scene.recover(scene.fail())
            await asyncio.sleep(0.005)
        scene.fail()
        await scene.delivered()
    times = [at for url, at in scene.attempts if url == "a://"]
    assert all(later - earlier >= 0.5 for earlier, later in zip(times, times[20:], strict=False))
    assert all(len(message.encode()) <= 2048 for message in scene.got["a://"][:-1])
    assert all(
        "".join(scene.got["a://"]).count(f"disk {number} is nearly full\nMake room") == 1
        for number in range(60)
    )
    assert scene.titles()[-1] == DOWN


@pytest.mark.parametrize(
    ("health", "primary", "started_ago", "words"),
    [
        (GOOD, "x:1", 3600, "Nothing to do."),
        (None, "x:1", 3600, "not known yet"),
        (HealthReport.unknown("redkeep status failed"), "x:1", 3600, "redkeep status failed"),
        (NO_FAILOVER, "x:1", 3600, "A Sentinel cannot log in"),
        (GOOD, "x:1", 0, "may be missing"),
        (GOOD, "x:1", None, "may be missing"),
        (GOOD, "y:1", 3600, "may be missing"),
        (HealthReport("degraded", silent_nodes=["x:1"]), "y:1", 3600, "not known until x:1 is back"),
    ],
)
async def test_nothing_to_do_is_said_only_if_it_is_known(
    scene: Scene, health, primary, started_ago, words
) -> None:
    async with scene.watching() as watch:
        watch.health = health
        scene.probe.primary_started = None if started_ago is None else clock.now() - started_ago
        scene.recover(scene.fail(), primary)
        await scene.delivered()
    assert words in scene.got["a://"][-1]
    assert ("Nothing to do" in scene.got["a://"][-1]) == (words == "Nothing to do.")


@pytest.mark.parametrize(
    ("language", "words"), [("en", "x:1: writes between "), ("zh", "之间的写入可能已丢失")]
)
async def test_kept_copy_that_appears_later_gets_one_message(scene: Scene, language: str, words: str) -> None:
    for _ in range(2):
        async with scene.watching(language) as watch:
            watch.health = HealthReport("ok", kept=[kept()])
            watch.report_health(explained=False)
            watch.report_health(explained=False)
            await scene.delivered()
    (message,) = scene.got["a://"]
    assert words in message
    assert message.endswith("redkeep kept show x:1/20260301-021500")


async def test_kept_copy_that_is_known_at_the_recovery_is_named_once(scene: Scene) -> None:
    async with scene.watching() as watch:
        recovery = scene.recover(scene.fail(), "y:1", complete=False)
        watch.health = HealthReport("ok", kept=[kept()])
        watch.report_health(explained=False)
        watch.release(recovery)
        await scene.delivered()
    (message,) = scene.got["a://"]
    assert message.startswith("shop: recovered")
    assert message.count("may be missing") == 1
    assert "redkeep kept show" in message


async def test_lasting_problem_of_status_and_its_end_are_announced_once(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with scene.watching() as watch:
        for watch.health in (NO_FAILOVER, GOOD):  # too short
            watch.report_health(explained=False)
    monkeypatch.setitem(announcer._CONFIRM_S, "no", 0)
    for health in (NO_FAILOVER, NO_FAILOVER, GOOD, GOOD):
        async with scene.watching() as watch:
            watch.health = health
            watch.report_health(explained=False)
            await scene.delivered()
    assert scene.titles() == ["a failover would not work", "a failover would work again"]


async def test_an_application_host_that_cannot_be_reached_is_announced(scene: Scene, monkeypatch) -> None:
    def report(*conditions: Condition) -> HealthReport:
        health = Health((Condition("writes", "writes work", "yes", "no-writes"), *conditions))
        document = {"state": health.state, "health": health.as_json(), "kept": [], "nodes": []}
        return HealthReport.of_status(document | {"proxies": [{"host": "web-1"}]})

    monkeypatch.setitem(announcer._CONFIRM_S, "unknown", 0)
    async with scene.watching() as watch:
        for health in (
            report(Condition("deployment", "proxies", "unknown", "proxy-unchecked", "web-1: no answer")),
            report(),
        ):
            watch.health = health
            watch.report_health(explained=False)
            await scene.delivered()
    assert scene.titles() == [
        "an application host of the endpoint cannot be reached",
        "all proxies of the endpoint are in order again",
    ]
    assert "web-1: no answer" in scene.got["a://"][0]


HOSTS_OFF = HealthReport(
    "down",
    [
        Problem(
            "nodes",
            "x:1: the host cannot be reached",
            "unknown",
            advice=(Advice("If it is lost", "redkeep apply --lost x"),),
        ),
        Problem(
            "writes",
            "y:1 has the data",
            "no",
            "redkeep promote y:1",
            True,
            (Advice("To promote it", "redkeep promote y:1"),),
        ),
    ],
    {"writes": "no"},
    next="redkeep promote y:1",
)


@pytest.mark.parametrize("known_at_once", [False, True])
async def test_alert_advises_status_until_that_gives_the_step(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, known_at_once: bool
) -> None:
    async with scene.watching() as watch:
        watch.health = HOSTS_OFF if known_at_once else None
        scene.fail()
        await scene.delivered()
        watch.health = HOSTS_OFF
        watch.send_next_step()
        assert not watch.outboxes["A"].waiting, "most outages end sooner"
        monkeypatch.setattr(announcer, "NEW_OUTAGE_S", 0)
        for _ in range(2):
            watch.send_next_step()
            await scene.delivered()
    commands = [re.findall("redkeep .*", message) for message in scene.got["a://"]]
    assert commands == [["redkeep status"]] * (not known_at_once) + [["redkeep promote y:1"]]
    assert "the host cannot be reached" in scene.got["a://"][-1]


async def test_a_wait_is_announced_once_with_its_host_and_its_end(scene):
    wait = Deadline(1, ("a",), 1_772_331_540, "b:6379", 1_772_331_240).as_json()
    async with scene.watching() as watch:
        for _ in range(2):
            watch.health = HealthReport("down", answers={"writes": "no"}, waits=[wait])
            watch.report_health(explained=True)
        watch.tick()
    (message,) = scene.printed
    assert re.match(r"shop: start a by \S+ \d\d:19:00 .*Otherwise b:6379 \(last write", message)
