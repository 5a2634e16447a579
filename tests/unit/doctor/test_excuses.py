"""A line of the deployment file accepts only the finding that it is about."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from tests.unit.doctor.test_rules import checkup, node
from tests.unit.failover.test_survival import spec_of

from redkeep.cli.checkreport import _verdict
from redkeep.doctor.rulehelpers.acceptedrisks import accepted_reason
from redkeep.doctor.rules import run_rules
from redkeep.model.doctor.checkup import Checkup, Origin, Vantage, Visit
from redkeep.model.finding import Report
from redkeep.model.topology import Address
from redkeep.usecases.release import ended_services

ONE_HOST = {"accept_risk": ["one-host"]}


@pytest.mark.parametrize(
    ("rule", "hosts", "keys", "is_accepted"),
    [
        ("host-majority", 3, ONE_HOST, False),  # a switchover mends it
        ("host-majority", 3, {"shards": 4, **ONE_HOST}, True),
        ("colocated-replica", 3, ONE_HOST, False),
        ("colocated-replica", 2, ONE_HOST, True),
        ("public-exposure", 3, {"allow_from": ["203.0.113.7"]}, True),
        ("public-exposure", 3, {"allow_from": ["0.0.0.0/0"]}, False),
        ("bus-exposed", 3, {"allow_from": ["203.0.113.7"], "tls": False}, False),
        ("failover-hair-trigger", 3, {"failover": "fast"}, False),  # the rule accepts only the time itself
    ],
)
def test_what_the_file_accepts(rule: str, hosts: int, keys: dict[str, Any], is_accepted: bool) -> None:
    assert bool(accepted_reason(rule, spec_of("cluster", hosts, **keys))) == is_accepted


@pytest.mark.parametrize(
    ("vantage", "is_member", "severities"),
    [("here", False, ["error"]), ("app", False, ["error"]), ("here", True, []), ("the hosts", False, [])],
)
def test_only_the_hosts_may_reach_the_bus(vantage: str, is_member: bool, severities: list[str]) -> None:
    bus = Address("203.0.113.11", 16379)
    tried = Vantage(buses={bus: Visit("open")}, origins={bus.host: Origin("192.0.2.1", is_member=is_member)})
    spec = spec_of("cluster", 3, allow_from=["192.0.2.1"], tls=False)
    seen: Checkup = replace(checkup(node(6379), spec=spec), by_vantage={vantage: tried})
    assert [f.severity for f in run_rules(seen).report.findings if f.rule == "bus-exposed"] == severities


def test_the_verdict_says_that_something_was_not_checked() -> None:
    result = run_rules(checkup(node(6379)))
    skipped = tuple(f for f in result.report.findings if f.rule == "not-checked")
    assert "in what could be checked" in _verdict(replace(result, report=Report("", skipped)))
    assert _verdict(replace(result, report=Report("", ()))) == "No errors, no warnings."


def test_release_names_the_timers_that_it_removes() -> None:
    assert ended_services(spec_of("sentinel", 3)) == ""
    with_backups = spec_of("sentinel", 3, backup={"to": "/mnt/backups", "every": "1h"})
    assert ended_services(with_backups) == "Also ended: scheduled backups"
