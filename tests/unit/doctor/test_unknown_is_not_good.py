"""What the doctor could not see never counts as healthy, or as safe to overwrite."""

from __future__ import annotations

from dataclasses import replace

from tests.unit.doctor.test_rules import checkup, node, spec

from redkeep.doctor.rulehelpers.dataloss import replicaof_risk
from redkeep.doctor.rulehelpers.logins import refused_sentinels
from redkeep.doctor.rules import run_rules
from redkeep.model.doctor.checkup import Visit
from redkeep.model.topology import SentinelEntry, Unreachable


def test_server_without_a_known_offset_is_not_overwritten() -> None:
    primary = node(
        6379, info={"master_replid": "b" * 40, "master_replid2": "a" * 40, "second_repl_offset": "9"}
    )
    assert replicaof_risk(node(6380, keys=5, info={"master_replid": "a" * 40}), primary)
    assert not replicaof_risk(
        node(6380, keys=5, info={"master_replid": "a" * 40, "master_repl_offset": "8"}), primary
    )


def test_server_that_is_still_loading_is_not_empty() -> None:
    assert replicaof_risk(node(6380, info={"loading": "1"}), node(6379))


def test_errors_of_a_server_that_was_not_queried_are_not_blamed_on_the_password() -> None:
    server = node(6379)
    replies = {"last-ok-ping-reply": "9000", "last-ping-reply": "10"}
    entry = SentinelEntry("shop", server.address, frozenset(), 2, 0, (), (), replies)
    sentinel, visit = node(26379, role="sentinel", monitored=(entry,)), Visit("open", ping="NOAUTH")
    assert list(refused_sentinels(checkup(server, sentinel, visit=visit)))
    unknown = replace(server, view=Unreachable("not started", refused=True))
    assert not list(refused_sentinels(checkup(unknown, sentinel, visit=visit)))


def test_plan_that_cannot_be_made_is_an_error() -> None:
    report = run_rules(replace(checkup(node(6379), spec=spec()), plan_error="two primaries")).report
    assert any(f.severity == "error" and "two primaries" in f.evidence for f in report.findings)


def test_writes_are_not_called_working_while_the_primary_cannot_save() -> None:
    primary = node(6379, info={"aof_last_write_status": "err"})
    down = replace(node(6380), view=Unreachable("refused", refused=True))
    snapshot = checkup(primary, down)
    snapshot = replace(snapshot, visits={**snapshot.visits, down.address: Visit("refused")})
    (finding,) = (f for f in run_rules(snapshot).report.findings if f.rule == "host-down")
    assert f"Writes: refused by {primary}" in finding.evidence
