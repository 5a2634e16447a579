"""Recognizing a node that other nodes list under a different address."""

from __future__ import annotations

from dataclasses import replace

from tests.unit.doctor.test_repairs import checkup, node

from redkeep.model.doctor.checkup import Checkup
from redkeep.model.topology import Address, ReplicaLine, SentinelEntry, SentinelPeer, Unreachable
from redkeep.observe.aliases import listed_address, merge_aliases

PRIVATE = Address("10.0.0.2", 6379)
OTHER = Address("203.0.113.3", 6379)


def aliased_checkup(*more: Address, listed_run_id: str = "") -> Checkup:
    """Returns a primary and a replica at public addresses. The primary lists the replica by its private address."""
    lines = tuple(ReplicaLine(a, "online", 0, 0) for a in (PRIVATE, *more))
    same_replid = {"master_replid": "f" * 40}
    primary = node("203.0.113.1", replicas=lines, info=same_replid)
    replica = node(
        "203.0.113.2", role="replica", primary=Address("10.0.0.1", 6379), link_up=True, info=same_replid
    )
    unreachable = [replace(node(a.host, a.port), view=Unreachable("no route")) for a in (PRIVATE, *more)]
    nodes = [primary, replica, *unreachable, replace(node("10.0.0.1"), view=Unreachable("no route"))]
    if listed_run_id:
        peer = SentinelPeer(PRIVATE, listed_run_id, frozenset({"slave"}), {})
        entry = SentinelEntry("shop", primary.address, frozenset(), 2, 0, (), (), {}, (peer,))
        nodes.append(node("203.0.113.9", 26379, role="sentinel", monitored=(entry,)))
    return checkup(*nodes)


def names(snapshot: Checkup) -> set[str]:
    return {n.name for n in snapshot.nodes}


def test_replica_line_with_the_same_port_is_recognised() -> None:
    merged = merge_aliases(aliased_checkup(), ())
    assert names(merged) == {"203.0.113.1:6379", "203.0.113.2:6379"}
    assert merged.at(PRIVATE) is merged.nodes[1]
    assert merged.primary_of(merged.nodes[1]) is merged.nodes[0]


def test_two_replica_lines_with_the_same_port_are_ambiguous() -> None:
    merged = merge_aliases(aliased_checkup(OTHER), ())
    assert str(PRIVATE) in names(merged)
    assert listed_address(merged, merged.nodes[0], merged.nodes[1]) is None


def test_replica_line_is_recognised_by_its_run_id() -> None:
    merged = merge_aliases(aliased_checkup(OTHER, listed_run_id="run-203.0.113.2-6379"), ())
    assert names(merged) == {"203.0.113.1:6379", "203.0.113.2:6379", str(OTHER), "203.0.113.9:26379"}


def test_replica_line_with_another_run_id_is_another_server() -> None:
    merged = merge_aliases(aliased_checkup(listed_run_id="somebody-else"), ())
    assert str(PRIVATE) in names(merged)


def test_named_address_is_always_shown() -> None:
    assert str(PRIVATE) in names(merge_aliases(aliased_checkup(), {PRIVATE}))
