"""Progress and final output of apply and restart."""

from __future__ import annotations

from dataclasses import replace

from tests.unit.planning.simulate import observe
from tests.unit.planning.test_replication import WITH_SENTINELS, WITH_SENTINELS_UP

from redkeep.cli.commands.apply import _text
from redkeep.cli.terminal import event_line
from redkeep.model.events import StageStarted
from redkeep.model.health import Health
from redkeep.model.plan import Step
from redkeep.model.topology import Address
from redkeep.planning.health.writes import limit_conditions
from redkeep.planning.writewarnings import write_warnings
from redkeep.usecases.apply import ApplyResult
from redkeep.usecases.url import Endpoint


def test_apply_reports_a_full_disk_like_status() -> None:
    healthy = observe(WITH_SENTINELS, WITH_SENTINELS_UP)
    full = replace(
        healthy, hosts={name: replace(facts, disk_free=-1) for name, facts in healthy.facts.items()}
    )
    assert list(limit_conditions(healthy)) == []
    health = Health(tuple(limit_conditions(full)))
    assert health.texts == tuple(p.text for p in write_warnings(full)) != ()
    endpoint = Endpoint("h1:6379", "server", Address("10.0.0.1", 6379))
    output = _text(ApplyResult(False, 1.0, (), (), (endpoint,), health=health), "shop")
    assert "has problems:" in output
    assert "of free disk space" in output


def test_restart_of_a_former_primary_is_listed_once() -> None:
    steps = [Step("restart", action, "h1", "h1:6379") for action in ("switchover", "restart")]
    lines = [event_line(StageStarted("restart", (step,)), verbose=False) for step in steps]
    assert lines == ["switch over a primary: h1:6379", "restart servers: h1:6379"]
