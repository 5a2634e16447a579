"""The Cluster steps that are planned for each observed state."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from tests.unit.planning.simulate import (
    Setup,
    World,
    apply_all,
    bare,
    desired_of,
    fail_over,
    lose_disk,
    observe,
    plan_of,
    run_step,
    stop,
)

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.slots import SLOTS, SlotRange, in_ranges
from redkeep.model.topology import Address, Observed, Unreachable
from redkeep.planning.cluster import (
    FULL_MESH_MAX_NODES,
    cluster_steps,
    forget_rejoined,
    in_creation,
    meet_pairs,
)


def setup_of(**keys: Any) -> Setup:
    hosts = [{"name": f"h{i}", "private": f"10.0.0.{i}"} for i in range(1, 7)]
    return Setup.of(Spec.model_validate({"mode": "cluster", "hosts": hosts, **keys}))


SETUP = setup_of()
UP = apply_all(SETUP, bare(SETUP))  # the complete, running Cluster
PRIMARIES = [n.name for n in SETUP.placement.servers if n.initial_role == "primary"]
REPLICAS = {n.shard: n.name for n in SETUP.placement.servers if n.initial_role == "replica"}


def step_ids(world: World, observed: Observed | None = None) -> set[str]:
    desired = desired_of(SETUP, world)
    return {s.id for s in cluster_steps(desired, observed or observe(SETUP, world))}


def replica_of(name: str) -> str:
    shard = next(n.shard for n in SETUP.placement.servers if n.name == name)
    return REPLICAS[shard]


def test_new_cluster_assigns_slots_meets_and_replicates() -> None:
    planned = step_ids(bare(SETUP))
    assert {i for i in planned if i.startswith("assign-slots")} == {
        f"assign-slots:{PRIMARIES[0]}:epoch=1,slots=0-5460",
        f"assign-slots:{PRIMARIES[1]}:epoch=2,slots=5461-10922",
        f"assign-slots:{PRIMARIES[2]}:epoch=3,slots=10923-16383",
    }
    assert {i for i in planned if i.startswith("replicate")} == {
        f"replicate:{replica_of(p)}:primary={p}" for p in PRIMARIES
    }
    assert "meet" in planned
    assert len(planned) == 7


def test_nothing_to_do_for_a_complete_cluster() -> None:
    assert step_ids(UP) == set()
    assert not in_creation(desired_of(SETUP, UP), observe(SETUP, UP))


def test_nothing_to_do_after_a_failover() -> None:
    assert step_ids(fail_over(SETUP, UP, PRIMARIES[0])) == set()


def test_moved_slots_are_not_moved_back() -> None:
    first, second = PRIMARIES[:2]
    moved = UP.with_server(first, slots=(SlotRange(0, 99),)).with_server(
        second, slots=(SlotRange(100, 10922),)
    )
    assert step_ids(moved) == set()
    emptied = UP.with_server(first, slots=()).with_server(second, slots=(SlotRange(0, 10922),))
    assert step_ids(emptied) == set()


def test_slots_without_an_owner_go_to_a_primary_without_slots() -> None:
    first = PRIMARIES[0]
    assert step_ids(UP.with_server(first, slots=())) == {f"assign-slots:{first}:epoch=1,slots=0-5460"}
    overlap = UP.with_server(first, slots=()).with_server(PRIMARIES[1], slots=(SlotRange(5000, 10922),))
    assert step_ids(overlap) == {f"assign-slots:{first}:epoch=1,slots=0-4999"}


def test_nothing_to_do_while_one_node_is_stopped() -> None:
    """The node rejoins by itself, so no Cluster steps or short timeouts are planned."""
    for name in (PRIMARIES[0], replica_of(PRIMARIES[0])):
        world = stop(UP, name)
        assert step_ids(world) == set()
        assert not in_creation(desired_of(SETUP, world), observe(SETUP, world))


def test_nothing_to_do_while_all_nodes_are_stopped() -> None:
    world = UP
    for name in UP.servers:
        world = stop(world, name)
    assert step_ids(world) == set()


def test_no_slots_are_assigned_while_their_owners_might_come_back() -> None:
    world = UP
    for name in UP.servers:
        world = stop(world, name)
    world = lose_disk(SETUP, world, PRIMARIES[0])
    assert not any(i.startswith("assign-slots") for i in step_ids(world))


def test_node_that_does_not_answer_is_not_replaced() -> None:
    observed = observe(SETUP, UP)
    silent = replace(observed, nodes={**observed.nodes, PRIMARIES[0]: Unreachable("no answer in time")})
    assert step_ids(UP, silent) == set()


def test_replica_with_an_empty_disk_joins_again() -> None:
    """The plan is meet, replicate, and forget the old ID, both before and after the node starts."""
    primary = PRIMARIES[0]
    lost = replica_of(primary)
    old_id = UP.servers[lost].id
    world = lose_disk(SETUP, stop(UP, lost), lost)
    wanted = {"meet", f"replicate:{lost}:primary={primary}", f"forget:id={old_id}"}
    assert step_ids(world) == wanted
    for action in ("prepare-host", "write-files", "start"):
        step = next(s for s in plan_of(SETUP, world) if s.action == action)
        world = run_step(SETUP, world, step)
        assert step_ids(world) == wanted, action
    assert world.servers[lost].id != old_id
    assert not in_creation(desired_of(SETUP, world), observe(SETUP, world)), (
        "a running Cluster keeps its timeouts"
    )
    assert plan_of(SETUP, apply_all(SETUP, world)).ids == set()


def test_former_primary_with_an_empty_disk_follows_its_successor() -> None:
    lost, successor = PRIMARIES[0], replica_of(PRIMARIES[0])
    world = lose_disk(SETUP, stop(fail_over(SETUP, UP, lost), lost), lost)
    assert f"replicate:{lost}:primary={successor}" in step_ids(world)
    world = apply_all(SETUP, world)
    assert world.servers[lost].follows == world.servers[successor].id
    # The step is also planned while the successor is down, because the other nodes still list it.
    world = lose_disk(SETUP, stop(fail_over(SETUP, UP, lost), lost), lost)
    assert f"replicate:{lost}:primary={successor}" in step_ids(stop(world, successor))


def test_stale_node_that_still_owns_slots_is_not_forgotten() -> None:
    """The old node ID still owns the slots. The operator must decide whether to reassign them."""
    lost = PRIMARIES[0]
    observed = observe(SETUP, UP)
    view = observed.nodes[PRIMARIES[1]]
    assert not isinstance(view, Unreachable)
    assert view.cluster is not None
    old_id = UP.servers[lost].id
    stale = replace(view.cluster.by_id(old_id), id="f" * 40)  # type: ignore[type-var]
    assert stale is not None
    cluster_view = replace(view.cluster, nodes=(*view.cluster.nodes, stale))
    changed = {**observed.nodes, PRIMARIES[1]: replace(view, cluster=cluster_view)}
    assert step_ids(UP, replace(observed, nodes=changed)) == set()


@pytest.mark.parametrize(
    ("flags", "address", "forgotten"),
    [
        ({"slave", "fail"}, "own", True),
        ({"slave", "fail", "noaddr"}, "none", True),
        ({"master", "noaddr"}, "none", True),
        ({"handshake"}, "own", False),
        ({"handshake", "noaddr"}, "none", False),
        ({"slave"}, "foreign", False),
        ({"slave", "fail"}, "foreign", False),
    ],
)
def test_only_stale_entries_are_forgotten(flags: set[str], address: str, forgotten: bool) -> None:
    """A foreign node with its own address is not a stale entry."""
    observed = observe(SETUP, UP)
    view = observed.nodes[PRIMARIES[0]]
    assert not isinstance(view, Unreachable)
    assert view.cluster is not None
    listed_address = {
        "own": Address(*desired_of(SETUP, UP).node(PRIMARIES[1]).announced),
        "none": Address("", 0),
        "foreign": Address("10.9.9.9", 6379),
    }[address]
    stale_entry = replace(
        view.cluster.nodes[1], id="f" * 40, flags=frozenset(flags), address=listed_address, slots=()
    )
    cluster_view = replace(view.cluster, nodes=(*view.cluster.nodes, stale_entry))
    nodes = {**observed.nodes, PRIMARIES[0]: replace(view, cluster=cluster_view)}
    assert step_ids(UP, replace(observed, nodes=nodes)) == ({f"forget:id={'f' * 40}"} if forgotten else set())


def test_a_removed_host_that_joined_again_is_forgotten() -> None:
    observed = observe(SETUP, UP)
    view = observed.nodes[PRIMARIES[0]]
    assert not isinstance(view, Unreachable)
    assert view.cluster is not None
    rejoined = replace(view.cluster.nodes[1], id="f" * 40, address=Address("10.9.9.9", 6379), slots=())
    cluster_view = replace(view.cluster, nodes=(*view.cluster.nodes, rejoined))
    observed = replace(observed, nodes={**observed.nodes, PRIMARIES[0]: replace(view, cluster=cluster_view)})
    desired = desired_of(SETUP, UP)
    assert [s.args["id"] for s in forget_rejoined(desired, observed, {"10.9.9.9"})] == [rejoined.id]
    members = {n.announced[0] for n in desired.servers}
    assert list(forget_rejoined(desired, observed, members)) == []


def test_node_without_an_address_is_not_forgotten_while_another_node_is_down() -> None:
    observed = observe(SETUP, stop(UP, PRIMARIES[1]))
    view = observed.nodes[PRIMARIES[0]]
    assert not isinstance(view, Unreachable)
    assert view.cluster is not None
    stale_entry = replace(
        view.cluster.nodes[1], id="f" * 40, flags=frozenset({"noaddr"}), address=Address("", 0), slots=()
    )
    cluster_view = replace(view.cluster, nodes=(*view.cluster.nodes, stale_entry))
    nodes = {**observed.nodes, PRIMARIES[0]: replace(view, cluster=cluster_view)}
    assert not any(i.startswith("forget") for i in step_ids(UP, replace(observed, nodes=nodes)))


@pytest.mark.parametrize("count", [1, 2, 6, FULL_MESH_MAX_NODES, FULL_MESH_MAX_NODES + 1, 100, 1000])
def test_meet_pairs_connect_all_nodes(count: int) -> None:
    """Nodes discover the other nodes by gossip, so the CLUSTER MEET pairs only have to form a connected graph."""
    pairs = meet_pairs(count)
    assert all(a != b for a, b in pairs)
    reached, frontier = {0}, {0}
    while frontier:
        frontier = {b for a, b in pairs if a in frontier} | {a for a, b in pairs if b in frontier}
        frontier -= reached
        reached |= frontier
    assert reached == set(range(count))
    assert len(pairs) == len(set(pairs))
    if count > FULL_MESH_MAX_NODES:
        assert len(pairs) <= count * 6


def test_every_slot_is_assigned_exactly_once() -> None:
    for shards in (3, 4, 7, 16):
        setup = setup_of(shards=shards, replicas=0, accept_risk=True)
        assigned: list[int] = []
        for step in cluster_steps(desired_of(setup, bare(setup)), observe(setup, bare(setup))):
            if step.action == "assign-slots":
                assigned += in_ranges(step.args["slots"])
        assert sorted(assigned) == list(range(SLOTS))
