"""Recognizing a node that other nodes list under a different address."""

from __future__ import annotations

from dataclasses import replace

from tests.unit.doctor.test_repairs import checkup, node

from redkeep.model.checkup import Checkup
from redkeep.model.topology import Address, ReplicaLine, SentinelEntry, SentinelPeer, Unreachable
from redkeep.planning.analysis.aliases import listed_address, merge_aliases

PRIVATE = Address("10.0.0.2", 6379)
OTHER = Address("203.0.113.3", 6379)


def shop(*more: Address, sentinel_knows: str = "") -> Checkup:
    """A primary and a replica asked at public addresses; the primary lists the replica by its private one."""
    lines = tuple(ReplicaLine(a, "online", 0, 0) for a in (PRIVATE, *more))
    same = {"master_replid": "f" * 40}
    primary = node("203.0.113.1", replicas=lines, info=same)
    replica = node("203.0.113.2", role="replica", primary=Address("10.0.0.1", 6379), link_up=True, info=same)
    unseen = [replace(node(a.host, a.port), view=Unreachable("no route")) for a in (PRIVATE, *more)]
    nodes = [primary, replica, *unseen, replace(node("10.0.0.1"), view=Unreachable("no route"))]
    if sentinel_knows:
        watched = SentinelPeer(PRIVATE, sentinel_knows, frozenset({"slave"}), {})
        entry = SentinelEntry("shop", primary.address, frozenset(), 2, 0, (), (), {}, (watched,))
        nodes.append(node("203.0.113.9", 26379, role="sentinel", monitored=(entry,)))
    return checkup(*nodes)


def names(found: Checkup) -> set[str]:
    return {n.name for n in found.nodes}


def test_replica_line_with_the_same_port_is_recognised() -> None:
    found = merge_aliases(shop(), ())
    assert names(found) == {"203.0.113.1:6379", "203.0.113.2:6379"}
    assert found.at(PRIVATE) is found.nodes[1]
    assert found.primary_of(found.nodes[1]) is found.nodes[0]


def test_two_replica_lines_with_the_same_port_are_ambiguous() -> None:
    found = merge_aliases(shop(OTHER), ())
    assert str(PRIVATE) in names(found)
    assert listed_address(found, found.nodes[0], found.nodes[1]) is None


def test_replica_line_is_recognised_by_its_run_id() -> None:
    found = merge_aliases(shop(OTHER, sentinel_knows="run-203.0.113.2-6379"), ())
    assert names(found) == {"203.0.113.1:6379", "203.0.113.2:6379", str(OTHER), "203.0.113.9:26379"}


def test_replica_line_with_another_run_id_is_another_server() -> None:
    found = merge_aliases(shop(sentinel_knows="somebody-else"), ())
    assert str(PRIVATE) in names(found)


def test_named_address_is_always_shown() -> None:
    assert str(PRIVATE) in names(merge_aliases(shop(), {PRIVATE}))
