"""The cause that a message gives for an outage, before ``redkeep status`` has answered."""

from __future__ import annotations

from redkeep.watch.alerts.incidents import Outage
from redkeep.watch.alerts.texts import ENGLISH, Texts

STOPPED = "no server listens there"


def said(primary, texts=ENGLISH, **errors):
    return texts.cause([Outage(0, 0.0, primary, errors=errors)])


def test_no_stopped_server_is_singled_out_unless_it_is_known_to_be_the_primary() -> None:
    assert said("", a=STOPPED, b=STOPPED, c=STOPPED) == "the servers a, b, c are not running"
    assert said("c", a=STOPPED, b=STOPPED, c=STOPPED) == "the server c is not running"
    assert "running" not in said("c", Texts("zh"), c=STOPPED)


def test_a_stopped_replica_does_not_hide_the_refusal_of_the_primary() -> None:
    assert "the memory of c is full" in said("", a=STOPPED, c="OOM command not allowed")


def test_too_few_replicas_are_counted() -> None:
    assert "more replicas than the 2" in said("a", a="NOREPLICAS Not enough (2 of 2 replicas are in sync)")
