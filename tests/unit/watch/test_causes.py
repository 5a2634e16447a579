"""The cause and the advice that a message gives for an outage."""

from __future__ import annotations

from redkeep.watch.incidents import Outage
from redkeep.watch.texts import ENGLISH

STOPPED = "no server listens there"


def said(primary, **errors):
    return ENGLISH.cause_and_advice([Outage(0, 0.0, primary, errors=errors)])


def test_no_stopped_server_is_singled_out_unless_it_is_known_to_be_the_primary() -> None:
    assert said("", a=STOPPED, b=STOPPED, c=STOPPED)[0] == "the servers a, b, c are not running"
    assert said("c", a=STOPPED, b=STOPPED, c=STOPPED)[0] == "the server c is not running"


def test_a_stopped_replica_does_not_hide_the_refusal_of_the_primary() -> None:
    assert "the memory of c is full" in said("", a=STOPPED, c="OOM command not allowed")[0]


def test_replicas_are_to_be_started_only_if_some_are_missing() -> None:
    cause, advice = said("a", a="NOREPLICAS Not enough (2 of 2 replicas are in sync)")
    assert "more replicas than the 2" in cause
    assert "lower it" in advice
    assert "Start stopped replicas" in said("a", a="NOREPLICAS Not enough (1 of 2 replicas are in sync)")[1]
