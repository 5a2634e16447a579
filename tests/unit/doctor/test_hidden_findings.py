"""The report shows only causes in full, so no finding may be lost behind its cause."""

from __future__ import annotations

from dataclasses import replace
from graphlib import TopologicalSorter

from tests.unit.doctor.test_rules import checkup, node, spec

from redkeep.cli.checkreport import checked_text
from redkeep.doctor.rulehelpers.causes import _EFFECTS, _GLOBAL_EFFECTS, with_causes
from redkeep.doctor.rules import CheckResult, run_rules
from redkeep.model.doctor.checkup import Visit
from redkeep.model.finding import Finding, Report
from redkeep.model.health import Condition, Health
from redkeep.model.topology import Unreachable


def report_of(*rules):
    findings = [Finding(rule, severity, "a:1", "seen", "why", "fix") for rule, severity in rules]
    return checked_text(CheckResult(Report("file", tuple(with_causes(checkup(), findings))), 1, 0))


def test_causes_form_no_cycle() -> None:
    order = list(TopologicalSorter(_EFFECTS).static_order())  # raises CycleError
    assert set(_EFFECTS) <= set(order)
    assert not _GLOBAL_EFFECTS & _EFFECTS.keys()


def test_an_error_is_not_hidden_behind_a_warning() -> None:
    text = report_of(("replication-auth", "error"), ("deployment-degraded", "warning"))
    assert "ERRORS\n  replication-auth" in text


def test_the_effect_of_an_effect_is_named() -> None:
    text = report_of(
        ("address-changed", "error"), ("deployment-degraded", "error"), ("replication-auth", "error")
    )
    assert "other findings: deployment-degraded, replication-auth" in text


def test_the_cause_of_an_outage_is_shown_in_full() -> None:
    assert "ERRORS\n  foreign-node" in report_of(("foreign-node", "error"), ("node-failing", "error"))


def test_a_suppressed_finding_does_not_hide_that_writes_fail() -> None:
    down = replace(node(6380), view=Unreachable("refused", refused=True))
    snapshot = checkup(node(6379), down, spec=spec("suppress: [{rule: host-down, because: a test}]\n"))
    health = Health(
        (Condition("writes", "every primary accepts a write", "no", "writes-refused", "it refuses writes"),)
    )
    result = run_rules(
        replace(snapshot, visits={**snapshot.visits, down.address: Visit("refused")}, health=health)
    )
    assert [f.rule for f, _ in result.suppressed] == ["host-down"]
    assert "it refuses writes" in checked_text(result)
    assert not any(f.cause.startswith("host-down") for f in result.report.findings)
