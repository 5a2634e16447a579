"""Which hosts a partition separates, and whether the deployment would survive it."""

from __future__ import annotations

import pytest
from tests.unit.failover.test_survival import sentinel, server, spec_of

from redkeep.drill.targeting import parse_groups
from redkeep.errors import UsageError
from redkeep.planning.failover.survival import after_loss
from redkeep.planning.placement.assignment import Placement

HOSTS = ("h0", "h1", "h2", "h3")


@pytest.mark.parametrize(
    ("text", "groups"),
    [
        ("h0,h1/h2", (("h0", "h1"), ("h2",))),
        (" h0 , h0 / h3 ", (("h0",), ("h3",))),
        ("h1", (("h1",), ("h0", "h2", "h3"))),
    ],
)
def test_groups_are_parsed(text: str, groups: tuple[tuple[str, ...], tuple[str, ...]]) -> None:
    assert parse_groups(text, HOSTS) == groups


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("h0/h9", "no such host: h9"),
        ("h0,h1/h1", "in both groups: h1"),
        ("h0/", "a group has no host"),
        ("/", "a group has no host"),
        ("h0,h1,h2,h3", "a group has no host"),
        ("h0/h1/h2", "more than two groups"),
    ],
)
def test_invalid_groups_are_refused(text: str, what: str) -> None:
    with pytest.raises(UsageError, match=what) as raised:
        parse_groups(text, HOSTS)
    assert "h0, h1, h2, h3" in raised.value.next


def test_writes_stop_if_most_sentinels_are_lost_together() -> None:
    placement = Placement(
        (
            server("h0", 6379, 0, "primary"),
            server("h1", 6379, 0, "replica"),
            server("h2", 6379, 0, "replica"),
            *(sentinel(host) for host in HOSTS[:3]),
        )
    )
    spec = spec_of("sentinel", 4, replicas=2)
    assert after_loss(spec, placement, ("h0", "h3")).writes
    without_majority = after_loss(spec, placement, ("h0", "h1"))
    assert not without_majority.writes
    assert "1 of 3 Sentinels" in without_majority.why
