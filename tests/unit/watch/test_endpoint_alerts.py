"""The probes bypass the proxies, so only ``redkeep status`` can tell that applications can write."""

from __future__ import annotations

import pytest
from tests.unit.watch.test_announcer import DOWN, Scene
from tests.unit.watch.test_announcer import scene as scene

from redkeep.model.health import Condition, Health
from redkeep.watch import clock
from redkeep.watch.health.checkups import HealthReport


def report(*problems: Condition) -> HealthReport:
    health = Health((Condition("writes", "a primary", "yes", "no-writes"), *problems)).as_json()
    health["problems"] = [problem.as_json() for problem in problems]
    proxies = [{"primary": None if problems else "x:1"}]
    return HealthReport.of_status(
        {"state": "degraded", "health": health, "kept": [], "nodes": [], "proxies": proxies}
    )


@pytest.mark.parametrize(
    ("problem", "words"),
    [
        (Condition("writes", "proxies", "no", "proxy-no-writes", "web: no primary"), "endpoint fail"),
        (
            Condition("deployment", "proxies", "unknown", "proxy-unchecked", "web: not checked"),
            "not confirmed",
        ),
    ],
)
async def test_writes_work_again_only_through_the_proxies(
    scene: Scene, problem: Condition, words: str
) -> None:
    async with scene.watching() as watch:
        watch.has_endpoint = True
        incident = scene.fail()
        await scene.delivered()
        incident.outages[0].ended = scene.probe.no_replica_since = clock.now()
        scene.probe._outage = watch.health = None
        watch.announce(incident, "writes again")
        watch.health = report(problem)
        await scene.delivered()
        watch.report_health(explained=True)
        await scene.delivered()
        first, second = scene.titles()
        assert first == DOWN
        assert words in second
        assert words in watch.texts.status([scene.probe], health=watch.health)
        watch.health = report()
        watch.report_health(explained=True)
        await scene.delivered()
        assert scene.titles()[-1] == "all writes work again"
