"""One case of each event. The README says how to run the others."""

from __future__ import annotations

import pytest

from tests.lab import why_unavailable

from .cases import EVENTS, Case
from .runner import ALLOWED, attempt

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(1800)]

FIXED = [
    (Case("standalone", "replaced", (0, 1, 2)), "valkey"),
    (Case("sentinel", "reinstalled", (0, 1), store=True), "redis"),
    (Case("cluster", "lost", (0, 1), "new-hosts", store=True), "redis"),
    (Case("standalone", "off", (0, 1), replicas=2), "redis"),
    (Case("sentinel", "rolled-back", (0,), replicas=2), "valkey"),
    (Case("cluster", "copied", (0,)), "redis"),
    (Case("cluster", "public", (0, 2), "while-on"), "valkey"),
    (Case("sentinel", "private", (0, 1), "while-off", replicas=2), "redis"),
]


def test_every_event_has_a_fixed_case() -> None:
    assert {case.event for case, _ in FIXED} == EVENTS.keys()


@pytest.mark.safety
@pytest.mark.parametrize(("case", "engine"), FIXED, ids=[case.event for case, _ in FIXED])
def test_surviving_data_comes_back(case: Case, engine: str) -> None:
    if reason := why_unavailable():
        pytest.skip(reason)
    outcome, detail = attempt(case, engine, "", print)
    assert outcome in ALLOWED, detail
