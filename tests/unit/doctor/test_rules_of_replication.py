"""Replication rules: authentication with and without ACL, and rates that ignore a single burst."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from redkeep.doctor.rulehelpers.logins import ReplicaLogin, why_login_refused
from redkeep.doctor.rules import run_rules
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.doctor.nodedetails import Details
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.topology import Address, NodeView, ReplicaLine
from redkeep.observe.replicationrate import write_rate

REDIS_5 = Engine("redis", Version(5, 0, 14))
MIB = 1024**2


def server(config: dict[str, str], **view_fields: object) -> Node:
    view = NodeView("primary", REDIS_5, "run", {}, config)
    return Node("a", Address("192.0.2.1", 6379), "192.0.2.1", replace(view, **view_fields))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("required", "password", "expected"),
    [
        ("", "", ""),
        ("secret", "secret", ""),
        ("secret", "", "it asks for a password"),
        ("secret", "other", "it expects a different password"),
        ("", "other", "AUTH is an error"),
    ],
)
def test_reason_for_a_refused_login_without_acl(required: str, password: str, expected: str) -> None:
    reason = why_login_refused(server({"requirepass": required}), ReplicaLogin("", password))
    assert expected in (reason.text if reason else "")
    assert bool(expected) == bool(reason)


def test_login_does_not_count_as_refused_if_the_settings_are_unknown() -> None:
    assert why_login_refused(server({}), ReplicaLogin("", "secret")) is None


@pytest.mark.parametrize(
    ("login", "expected"),
    [
        (ReplicaLogin("copy", "secret"), ""),
        (ReplicaLogin("copy", "other"), "it expects a different password (ACL LIST)"),
        (ReplicaLogin("nobody", "secret"), "it has no user nobody"),
        (ReplicaLogin("off", "secret"), "it has switched off the user off"),
        (ReplicaLogin("", "secret"), "its default user has no password"),
        (ReplicaLogin("", ""), ""),
        (ReplicaLogin("default", "secret"), ""),
    ],
)
def test_reason_for_a_refused_login_with_acl(login: ReplicaLogin, expected: str) -> None:
    digest = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b"
    acl = (
        "user default on nopass ~* &* +@all",
        f"user copy on #{digest} -@all +psync +replconf +ping",
        f"user off off #{digest} +@all",
    )
    reason = why_login_refused(server({}, acl=acl), login)
    assert expected in (reason.text if reason else "")
    assert bool(expected) == bool(reason)


def checkup_of_primary(
    later_offset: int, average_kbps: str, *, offset: int = MIB, acked: int = MIB, lag: int = 0
) -> Checkup:
    info = {
        "role": "master",
        "repl_backlog_size": str(MIB),
        "instantaneous_output_repl_kbps": average_kbps,
    }
    line = ReplicaLine(Address("192.0.2.2", 6379), "online", acked, lag)
    view = NodeView("primary", REDIS_5, "run", info, {}, offset=offset, replicas=(line,))
    details = Details(second_sample={"master_repl_offset": str(later_offset)}, sample_seconds=0.1)
    node = Node("a", Address("192.0.2.1", 6379), "192.0.2.1", view, details)
    return Checkup("test", datetime(2026, 1, 1, tzinfo=UTC), (node,))


def reported_rules(checkup: Checkup) -> set[str]:
    return {f.rule for f in run_rules(checkup).report.findings}


def test_write_rate_ignores_a_burst_between_two_samples() -> None:
    burst = checkup_of_primary(2 * MIB, "30.5")
    node = burst.nodes[0]
    assert node.live_view is not None
    assert write_rate(node, node.live_view) == 30.5 * 1024
    assert "backlog-too-small" in reported_rules(burst)
    assert "backlog-too-small" not in reported_rules(checkup_of_primary(2 * MIB, "0.01"))
    assert "backlog-too-small" not in reported_rules(checkup_of_primary(MIB, "30.5"))


def test_bytes_written_in_the_last_second_do_not_count_as_lag() -> None:
    assert "replication-lag" not in reported_rules(checkup_of_primary(MIB, "0", offset=9 * MIB, lag=1))
    assert "replication-lag" in reported_rules(checkup_of_primary(MIB, "0", offset=9 * MIB, lag=2))
    assert "replication-lag" in reported_rules(checkup_of_primary(MIB, "0", lag=11))


@pytest.mark.parametrize("invalid", ["", "x", "²", "9" * 5000, "-1"])
def test_invalid_numbers_are_ignored(invalid: str) -> None:
    info = {
        "master_link_down_since_seconds": invalid,
        "slave_priority": invalid,
        "latest_fork_usec": invalid,
    }
    info |= {"instantaneous_output_repl_kbps": invalid, "repl_backlog_size": invalid}
    view = NodeView("replica", REDIS_5, "r", info, {}, primary=Address("192.0.2.1", 6379), link_up=False)
    replica = Node("b", Address("192.0.2.2", 6379), "192.0.2.2", view)
    primary = checkup_of_primary(2 * MIB, invalid).nodes[0]
    assert "replication-broken" in reported_rules(
        Checkup("test", datetime(2026, 1, 1, tzinfo=UTC), (primary, replica))
    )
