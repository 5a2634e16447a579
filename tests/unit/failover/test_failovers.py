"""How a failover is told, from the logs after a power cut of two of three Sentinel hosts."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.unit.logs.test_serverlog import log, run

from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.failover.pastfailovers import _of_shard
from redkeep.model.logs.serverlog import server_events
from redkeep.model.topology import Address, NodeView, Unreachable

SWITCH = "+switch-master shop 10.0.0.1 6379 10.0.0.3 6379"
STOP = "User requested shutdown..."


@pytest.mark.parametrize(
    ("sentinel", "expected"),
    [
        ([f"9:X 20:09 {SWITCH}"], "manual failover to c"),
        (["9:X 20:08 +odown master shop 10.0.0.1 6379", f"9:X 20:11 {SWITCH}"], "failover to c"),
        ([f"9:X 20:08 {STOP}"], "manual failover to c"),
        ([f"9:X 19:39 {STOP}", f"9:X 20:11 {SWITCH}"], "failover to c"),
        ([f"9:X 20:11 {SWITCH}", f"9:X 20:12 {STOP}"], "failover to c"),
        (["9:X 20:07 +odown master shop 10.0.0.1 6379", f"9:X 20:08 {STOP}"], "failover to c"),
    ],
)
def test_failover_after_a_power_cut_names_the_old_primary_and_no_ended_process(sentinel, expected) -> None:
    logs = {
        "a": log(*run(1, 10), *run(2, 30), f"9:X 30:02 {SWITCH}"),
        "b": log(*run(1, 10), "1:S 10:05 MASTER <-> REPLICA sync: Finished with success", *run(2, 31)),
        "c": log(*run(1, 10), "1:M 20:10 MASTER MODE enabled"),
    }
    nodes = tuple(
        Node(
            name, Address(name, 6379), name, Unreachable(""), events=tuple(server_events(name, text, "+0000"))
        )
        for name, text in logs.items()
    )
    address, events = Address("c", 26379), tuple(server_events("s", log(*sentinel), "+0000"))
    view = NodeView("sentinel", Engine("redis", Version(7, 0, 15)), "run", {}, {})
    checkup = Checkup("shop", datetime.now(UTC), (*nodes, Node("s", address, "c", view, events=events)))
    (failover,) = _of_shard(checkup, nodes, {"shop"})
    assert failover.event.subject == "a"
    assert failover.event.text == f"{expected}, after a was killed or its host failed"
