"""Progress and final output of apply and restart."""

from __future__ import annotations

from dataclasses import replace

from tests.unit.planning.simulate import desired_of, observe
from tests.unit.replication.test_replication import WITH_SENTINELS, WITH_SENTINELS_UP

from redkeep.cli.commands.apply import _text
from redkeep.cli.terminal import event_line
from redkeep.errors import ReplyError
from redkeep.model.events import StageStarted, StepDone
from redkeep.model.health import Health
from redkeep.model.plan import Step
from redkeep.model.topology import Address
from redkeep.planning.health.limits import limit_conditions
from redkeep.planning.health.writes import write_conditions
from redkeep.run import progress
from redkeep.usecases.apply.command import ApplyResult
from redkeep.usecases.url import Endpoint


def test_apply_reports_a_full_disk_like_status() -> None:
    healthy = observe(WITH_SENTINELS, WITH_SENTINELS_UP)
    full = replace(
        healthy, hosts={name: replace(facts, disk_free=-1) for name, facts in healthy.facts.items()}
    )
    assert list(limit_conditions(healthy)) == []
    health = Health(tuple(limit_conditions(full)))
    endpoint = Endpoint("h1:6379", "server", Address("10.0.0.1", 6379))
    output = _text(ApplyResult(False, 1.0, (), (), (endpoint,), health=health), "shop")
    assert "has problems:" in output
    assert "of free disk space" in output


def test_a_server_that_answers_oom_below_its_limit_is_reported_once() -> None:
    observed = observe(WITH_SENTINELS, WITH_SENTINELS_UP)
    name, view = next((name, view) for name, view in observed.views.items() if view.role == "primary")
    view = replace(view, info={**view.info, "maxmemory": "1000", "used_memory": "999"})
    observed = replace(observed, nodes={**observed.nodes, name: view})
    assert "will soon refuse" in next(limit_conditions(observed)).text
    writes = list(
        write_conditions(
            desired_of(WITH_SENTINELS, WITH_SENTINELS_UP),
            observed,
            {name: ReplyError("OOM command not allowed")},
        )
    )
    (text,) = Health((*writes, *limit_conditions(observed, writes))).texts
    assert f"{name} refuses writes: its memory is full" in text
    assert "Raise `maxmemory`" in text


def test_restart_of_a_former_primary_is_listed_once() -> None:
    steps = [Step("restart", action, "h1", "h1:6379") for action in ("switchover", "restart")]
    lines = [event_line(StageStarted("restart", (step,)), verbose=False) for step in steps]
    assert lines == ["switch over a primary: h1:6379", "restart servers: h1:6379"]


def test_a_step_that_ctrl_c_has_ended_is_not_called_failed():
    step = Step("engine", "install", "h1")
    assert "failed" in event_line(StepDone(step, 1.0, "failed"), verbose=False)
    assert event_line(StepDone(step, 1.0, "failed", is_cancelled=True), verbose=False) is None


def test_a_small_download_has_its_own_unit_and_ends_only_once(monkeypatch):
    monkeypatch.setattr(progress, "_INTERVAL", 0)
    events = []
    meter = progress.ProgressMeter("downloading", 3000, events.append)
    meter.add(2999)
    meter.add(1)
    meter.end()
    assert [event.done == event.total for event in events[-3:]] == [False, False, True]
    assert (events[-1].total, events[-1].unit) == (2.9, "KiB")
