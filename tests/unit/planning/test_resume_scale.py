"""Resuming plans that add or remove nodes, shards and hosts (see ``test_resume``)."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from tests.unit.planning.simulate import (
    Setup,
    World,
    apply_all,
    bare,
    fail_over,
    plan_of,
    run_step,
    state_of,
    stop,
    with_new_nodes,
)
from tests.unit.planning.test_resume import ENGINES, check_resume, fewer_examples, hosts

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.slots import SLOTS, even_shares
from redkeep.planning.failover.survival import after_loss, placement_risk

pytestmark = pytest.mark.hosts

MODES = ("standalone", "sentinel", "cluster")


@st.composite
def sizes(draw: st.DrawFn, mode: str, *, local: bool) -> dict[str, Any]:
    """Draws a subset of eight hosts, and the node counts."""
    picked = draw(st.lists(st.sampled_from(range(8)), min_size=3, max_size=6, unique=True), label="hosts")
    entries: Any = ("local",) if local else tuple(hosts(8)[i] for i in sorted(picked))
    values: dict[str, Any] = {"hosts": entries, "replicas": draw(st.integers(int(mode == "sentinel"), 2))}
    if mode == "cluster":
        values["shards"] = draw(st.integers(3, 6))
    if mode == "sentinel":
        values["sentinels"] = draw(st.integers(1, 3))
    return values


@st.composite
def scalings(draw: st.DrawFn) -> tuple[Setup, Setup]:
    """Draws a setup before and after a change of size."""
    mode, engine = draw(st.sampled_from(MODES)), draw(st.sampled_from(ENGINES))
    local = draw(st.booleans()) and draw(st.booleans())
    common = {"mode": mode, "accept_risk": True, "engine": {"flavor": engine.flavor, "source": "package"}}
    before, after = (
        Setup.of(Spec.model_validate(common | draw(sizes(mode, local=local))), engine) for _ in range(2)
    )
    shared = {h.name for h in before.spec.hosts} & {h.name for h in after.spec.hosts}
    if not shared:  # keep one host, or no host would have the deployment's record
        kept = (*after.spec.hosts, before.spec.hosts[0])
        after = Setup.of(Spec.model_validate(after.spec.model_dump() | {"hosts": kept}), engine)
    # A file that takes a deployment from one network into two needs TLS, and apply refuses to turn that on at once.
    modes = {state_of(setup, bare(setup)).addresses.address_mode for setup in (before, after)}
    assume(len(modes) == 1)
    return before, after


def shares_a_host(before: Setup, after: Setup) -> bool:
    """Returns whether a host in the new deployment file already runs nodes."""
    return bool({n.host for n in before.placement.nodes} & {h.name for h in after.spec.hosts})


@fewer_examples
@given(scalings(), st.data())
def test_change_of_size_resumes_after_any_interruption(
    pair: tuple[Setup, Setup], data: st.DataObject
) -> None:
    before, after = pair
    if not shares_a_host(before, after):
        return
    world = with_new_nodes(after, apply_all(before, bare(before)))
    world = check_resume(after, world, data)
    assert_scaled(after, world)


def assert_scaled(setup: Setup, world: World) -> None:
    """Asserts that node counts match the file, all nodes run, and no node lists a removed one."""
    membership = state_of(setup, world).outline.membership
    assert not membership.leaving
    assert not membership.joining
    wanted = {n.name for n in membership.placement.nodes}
    assert {n for n, s in world.servers.items() if s.runs} == wanted
    assert len(membership.placement.servers) == setup.spec.nodes_total
    assert len(membership.placement.sentinels) == setup.spec.sentinels
    ids = {world.servers[n].id for n in wanted}
    if setup.spec.mode == "cluster":
        assert all(world.servers[n].known_ids <= ids for n in wanted)
        owned = [sum(r.size for r in s.slots) for s in world.servers.values() if s.slots]
        assert sum(owned) == SLOTS
        assert len(owned) == setup.spec.shards
        for primary in (s for s in world.servers.values() if s.slots):
            replicas = [s for s in world.servers.values() if s.follows == primary.id]
            assert len(replicas) == setup.spec.replicas
    else:
        assert sum(world.servers[n.name].primary is None for n in membership.placement.servers) == 1
    for record in (json.loads(m.identity) for m in world.machines.values() if m.identity):
        assert (record["leaving"], record["joining"]) == ({}, [])
    assert {n for n, m in world.machines.items() if m.identity} == {
        n.host for n in membership.placement.nodes
    }


@fewer_examples
@given(scalings(), st.data())
def test_old_primary_can_be_removed_after_a_failover(pair: tuple[Setup, Setup], data: st.DataObject) -> None:
    before, after = pair
    if not shares_a_host(before, after):
        return
    world = apply_all(before, bare(before))
    if before.spec.replicas:
        primaries = [n.name for n in before.placement.servers if n.initial_role == "primary"]
        world = fail_over(before, world, data.draw(st.sampled_from(primaries), label="failed over"))
    world = check_resume(after, with_new_nodes(after, world), data)
    assert_scaled(after, world)


@pytest.mark.long
@fewer_examples
@given(scalings(), st.integers(0, 40))
def test_interrupted_change_of_size_can_be_reverted(pair: tuple[Setup, Setup], steps: int) -> None:
    """Applying the old file after an interruption restores the old size, possibly on other ports."""
    before, after = pair
    if not shares_a_host(before, after):
        return
    world = with_new_nodes(after, apply_all(before, bare(before)))
    for _ in range(steps):
        if not (plan := plan_of(after, world)):
            break
        world = run_step(after, world, plan.stages[0].steps[0])
    if not any(world.machines[h.name].identity for h in before.spec.hosts):
        return
    # If the old file's hosts have no record of a new host, its empty folder is never removed.
    used = {name.partition(":")[0] for name, server in world.servers.items() if server.files or server.runs}
    unused_hosts = {n for n, m in world.machines.items() if m.identity and n not in used}
    world = apply_all(before, with_new_nodes(before, world))
    for name in unused_hosts - {h.name for h in before.spec.hosts}:
        world = world.with_machine(name, identity="")
    assert_scaled(before, world)


def cluster(numbers: str, **values: Any) -> Setup:
    """Returns a Cluster on some of the hosts h1 to h8: ``"124"`` means h1, h2 and h4."""
    by_name = {h["name"]: h for h in hosts(8)}
    host_entries = tuple(by_name[f"h{n}"] for n in numbers)
    return Setup.of(
        Spec.model_validate({"mode": "cluster", "hosts": host_entries, "accept_risk": True, **values})
    )


def test_slots_are_spread_evenly_after_a_shard_is_added() -> None:
    before, after = cluster("1234"), cluster("1234", shards=4)
    world = with_new_nodes(after, apply_all(before, bare(before)))
    moves = [s for s in plan_of(after, world) if s.action == "move-slots"]
    assert len(moves) == 3
    world = apply_all(after, world)
    sizes = sorted(sum(r.size for r in s.slots) for s in world.servers.values() if s.slots)
    assert sizes == [share.size for share in even_shares(4)]


def test_replacing_a_host_moves_no_slots() -> None:
    """New nodes replicate from the old ones, which are removed after a switchover."""
    before, after = cluster("123"), cluster("124")
    world = with_new_nodes(after, apply_all(before, bare(before)))
    plan = plan_of(after, world)
    assert not [s for s in plan if s.action in ("move-slots", "assign-slots")]
    leaving = [n.name for n in before.placement.servers if n.host == "h3"]
    assert {s.node for s in plan if s.action == "remove-node"} == set(leaving)
    assert {s.node for s in plan if s.action == "switchover"} == {
        n.name for n in before.placement.servers if n.host == "h3" and n.initial_role == "primary"
    }
    assert [s.host for s in plan if s.action == "clean-host"] == ["h3"]
    assert {s.destructive for s in plan if s.action == "remove-node"} == {True}
    assert_scaled(after, apply_all(after, world))


def test_dead_host_is_replaced_without_contacting_it() -> None:
    before, after = cluster("123"), cluster("124")
    world = apply_all(before, bare(before))
    for node in before.placement.on("h3"):
        if world.servers[node.name].slots:
            world = fail_over(before, world, node.name)
        world = stop(world, node.name)
    world = with_new_nodes(after, world.with_machine("h3", dead=True))
    plan = plan_of(after, world)
    assert not [s for s in plan if s.host == "h3"]
    assert [s for s in plan if s.action == "forget"]
    world = apply_all(after, world)
    known = frozenset().union(*(s.known_ids for n, s in world.servers.items() if s.runs))
    assert known == {s.id for s in world.servers.values() if s.runs}


@pytest.mark.long
@pytest.mark.parametrize("failed", ["h1:6379", "h2:6380", "h5:6379"])
def test_replica_that_moved_to_another_shard_changes_no_files(failed: str) -> None:
    """The engine can move replicas between shards. The order of peers in the hosts' files must not depend on that."""
    before, after = cluster("125", shards=6), cluster("146", shards=3, replicas=2)
    world = fail_over(before, apply_all(before, bare(before)), failed)
    world = with_new_nodes(after, world)
    plan = plan_of(after, world)
    while plan:
        stage = plan.stages[0]
        for step in stage.steps:
            world = run_step(after, world, step)
        rest = plan_of(after, world)
        assert rest.ids == plan.ids - {s.id for s in stage.steps}, f"after {stage.name}"
        plan = rest
    assert_scaled(after, world)


@pytest.mark.parametrize("mode", ["standalone", "sentinel"])
def test_leaving_primary_switches_over_first(mode: str) -> None:
    values: dict[str, Any] = {"mode": mode, "replicas": 1, "accept_risk": True}
    before = Setup.of(Spec.model_validate(values | {"hosts": hosts(3)}))
    world = apply_all(before, bare(before))
    primary_host = next(n.host for n in before.placement.servers if n.initial_role == "primary")
    rest = tuple(h for h in hosts(4) if h["name"] != primary_host)
    after = Setup.of(Spec.model_validate(values | {"hosts": rest}))
    world = with_new_nodes(after, world)
    stages = [s.name for s in plan_of(after, world).stages]
    assert stages.index("switchover") < stages.index("remove")
    assert_scaled(after, apply_all(after, world))


def test_new_maxmemory_adds_and_removes_no_nodes() -> None:
    before = cluster("123")
    world = apply_all(before, bare(before))
    after = replace(before, spec=Spec.model_validate(before.spec.model_dump() | {"maxmemory": "1gb"}))
    assert {s.action for s in plan_of(after, world)} == {"write-files", "set"}


@pytest.mark.long("*-counts[1-4]*")
@pytest.mark.parametrize("failover", [False, True])
@pytest.mark.parametrize("counts", [(1, 3), (1, 2, 3), (2, 3), (1, 6), (2, 4)])
@pytest.mark.parametrize(
    "keys",
    [
        {"mode": "cluster"},
        {"mode": "cluster", "replicas": 0},
        {"mode": "cluster", "replicas": 2},
        {"mode": "sentinel"},
    ],
    ids=str,
)
def test_added_hosts_spread_a_deployment_until_it_survives_any_host(
    keys: dict[str, Any], counts: tuple[int, ...], failover: bool
) -> None:
    setups = [Setup.of(Spec.model_validate(keys | {"hosts": hosts(n), "accept_risk": True})) for n in counts]
    world = apply_all(setups[0], bare(setups[0]))
    if failover and setups[0].spec.replicas:
        world = fail_over(
            setups[0], world, setups[0].placement.shards[len(counts) % setups[0].spec.shards][0].name
        )
    for setup in setups[1:]:
        world = with_new_nodes(setup, world)
        assert not [s for s in plan_of(setup, world) if s.action in ("move-slots", "assign-slots")]
        world = apply_all(setup, world)
        assert_scaled(setup, world)
    spec = setup.spec.model_copy(update={"accept_risk": False})
    placement = state_of(setup, world).outline.membership.placement
    assert placement_risk(spec, placement) is None
    if spec.mode == "cluster":  # applications have this address, whichever role it has
        assert f"{spec.hosts[0].name}:{spec.port}" in {node.name for node in placement.nodes}
    primaries = [n.host for n in placement.servers if world.servers[n.name].slots]
    assert len(primaries) == len(set(primaries))
    if spec.replicas:
        assert all(after_loss(spec, placement, (host.name,)).writes for host in spec.hosts)


def test_fewer_nodes_on_two_of_the_hosts_are_spread_by_the_first_plan() -> None:
    before, after = cluster("12345", shards=5, replicas=2), cluster("148", replicas=0)
    world = with_new_nodes(after, apply_all(before, bare(before)))
    assert "h8" in {step.host for step in plan_of(after, world) if step.action == "start"}
    assert_scaled(after, apply_all(after, world))
