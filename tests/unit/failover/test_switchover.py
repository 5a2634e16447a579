"""Choosing the replica to promote, refusing a switchover, and suggesting switchovers that rebalance primaries."""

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
    observe,
    stop,
    switch_over,
)

from redkeep.errors import RefusedError
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.failover.switchover import (
    MAX_LAG_BYTES,
    PrimaryChange,
    check_roles_known,
    choose_candidate,
    is_primary,
    primary_hints,
    primary_of_shard,
    promotion_obstacles,
    replicas_of,
    restoring_switchovers,
    switchover_step,
)


def setup_of(mode: str, hosts: int = 3, **keys: Any) -> Setup:
    host_entries = [{"name": f"h{i}", "private": f"10.0.0.{i}"} for i in range(1, hosts + 1)]
    return Setup.of(Spec.model_validate({"mode": mode, "hosts": host_entries, **keys}))


STANDALONE = setup_of("standalone", replicas=2)
WITH_SENTINELS = setup_of("sentinel", replicas=2)
CLUSTER = setup_of("cluster", hosts=6, shards=3, replicas=1)
UP = {setup.spec.mode: apply_all(setup, bare(setup)) for setup in (STANDALONE, WITH_SENTINELS, CLUSTER)}
ONE, TWO, THREE = (n.name for n in STANDALONE.placement.servers)


def observation(setup: Setup, world: World | None = None, **changes: dict[str, Any]) -> Observed:
    """Returns an observation in which ``one=``, ``two=`` and ``three=`` override fields of these servers."""
    observed = observe(setup, world or UP[setup.spec.mode])
    nodes = dict(observed.nodes)
    for key, values in changes.items():
        view = nodes[{"one": ONE, "two": TWO, "three": THREE}[key]]
        assert isinstance(view, NodeView)
        values = {k: {**getattr(view, k), **v} if k in ("info", "config") else v for k, v in values.items()}
        nodes[{"one": ONE, "two": TWO, "three": THREE}[key]] = replace(view, **values)
    return replace(observed, nodes=nodes)


def chosen_replica(setup: Setup, observed: Observed, **options: Any) -> str:
    desired = desired_of(setup, UP[setup.spec.mode])
    primary = primary_of_shard(desired, observed, 0)
    assert primary is not None
    return choose_candidate(desired, observed, primary, **options).name


@pytest.mark.parametrize("setup", [STANDALONE, WITH_SENTINELS], ids=["standalone", "sentinel"])
def test_replica_with_the_most_data_is_chosen(setup: Setup) -> None:
    ahead = observation(setup, one={"offset": 9 << 20}, two={"offset": 5 << 20}, three={"offset": 9 << 20})
    assert chosen_replica(setup, ahead) == THREE
    assert chosen_replica(setup, ahead, to=TWO) == TWO
    assert chosen_replica(setup, observation(setup)) in (TWO, THREE)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"link_up": False}, "has no link to the primary"),
        ({"syncing": True, "link_up": False}, "is still copying"),
        ({"info": {"loading": "1"}}, "is still loading its data"),
        ({"config": {"replica-priority": "0"}}, "must not be promoted (replica-priority 0)"),
        ({"info": {"master_last_io_seconds_ago": "40"}}, "has received nothing from the primary for 40 s"),
        (
            {"engine": Engine("valkey", Version(9, 1))},
            "runs valkey 9.1.0, and redis 7.0.15 cannot load",
        ),
    ],
)
@pytest.mark.parametrize("setup", [STANDALONE, WITH_SENTINELS], ids=["standalone", "sentinel"])
def test_unfit_replica_is_skipped_and_the_reason_is_given(
    setup: Setup, change: dict[str, Any], reason: str
) -> None:
    assert chosen_replica(setup, observation(setup, two=change)) == THREE
    with pytest.raises(RefusedError) as raised:
        chosen_replica(setup, observation(setup, two=change, three=change))
    assert reason in raised.value.what
    assert TWO in raised.value.what
    assert THREE in raised.value.what


def test_replica_that_is_too_far_behind_is_refused() -> None:
    behind = observation(
        STANDALONE,
        one={"offset": MAX_LAG_BYTES * 3},
        two={"offset": MAX_LAG_BYTES},
        three={"offset": MAX_LAG_BYTES},
    )
    with pytest.raises(RefusedError, match="is 32 MiB behind"):
        chosen_replica(STANDALONE, behind)


def test_newer_replica_is_accepted_for_a_one_way_switchover() -> None:
    newer = observation(STANDALONE, two={"engine": Engine("valkey", Version(9, 1))})
    assert chosen_replica(STANDALONE, newer, to=TWO, one_way=True) == TWO


def test_requested_replica_with_priority_0_is_accepted_only_without_sentinels() -> None:
    priority_0 = {"config": {"replica-priority": "0"}}
    assert chosen_replica(STANDALONE, observation(STANDALONE, two=priority_0), to=TWO) == TWO
    with pytest.raises(RefusedError, match="replica-priority 0"):
        chosen_replica(WITH_SENTINELS, observation(WITH_SENTINELS, two=priority_0), to=TWO)


def test_switchover_is_refused_without_a_majority_of_sentinels() -> None:
    world = UP["sentinel"]
    for sentinel in WITH_SENTINELS.placement.sentinels[:2]:
        world = stop(world, sentinel.name)
    desired = desired_of(WITH_SENTINELS, world)
    observed = observe(WITH_SENTINELS, world)
    primary = primary_of_shard(desired, observed, 0)
    assert primary is not None
    with pytest.raises(RefusedError, match="1 of 3 Sentinels answer"):
        choose_candidate(desired, observed, primary)


def test_switchover_is_refused_if_the_engine_cannot_pause_only_writes() -> None:
    old = {"engine": Engine("redis", Version(6, 0, 20))}
    with pytest.raises(RefusedError, match="cannot pause only writes"):
        chosen_replica(STANDALONE, observation(STANDALONE, one=old, two=old, three=old))


def test_shard_with_a_stopped_primary_has_no_primary() -> None:
    world = stop(UP["standalone"], ONE)
    assert primary_of_shard(desired_of(STANDALONE, world), observe(STANDALONE, world), 0) is None


def test_switchover_is_refused_if_the_primary_does_not_answer() -> None:
    """A hung primary still counts as a primary, until another server has replaced it."""
    world = UP["cluster"]
    desired = desired_of(CLUSTER, world)
    primary = next(n for n in desired.servers if is_primary(observe(CLUSTER, world), n))
    check_roles_known(desired, observe(CLUSTER, world), [primary])
    silent = observe(CLUSTER, stop(world, primary.name))
    with pytest.raises(RefusedError, match=f"{primary.name} does not answer"):
        check_roles_known(desired, silent, [primary])
    taken_over = observe(CLUSTER, stop(switch_over(world, primary.name), primary.name))
    check_roles_known(desired, taken_over, [primary])


def test_switchover_is_refused_if_the_requested_replica_does_not_answer() -> None:
    with pytest.raises(RefusedError, match=f"{TWO} does not answer"):
        chosen_replica(STANDALONE, observe(STANDALONE, stop(UP["standalone"], TWO)), to=TWO)


def test_each_primary_of_a_cluster_has_its_own_replica() -> None:
    desired, observed = desired_of(CLUSTER, UP["cluster"]), observation(CLUSTER)
    for shard in range(3):
        primary = primary_of_shard(desired, observed, shard)
        assert primary is not None
        assert is_primary(observed, primary)
        (replica,) = replicas_of(desired, observed, primary)
        assert replica.shard == shard
        assert choose_candidate(desired, observed, primary) == replica
        other = primary_of_shard(desired, observed, (shard + 1) % 3)
        assert other is not None
        assert list(promotion_obstacles(desired, observed, other, replica)) == [
            f"does not follow {other.name}"
        ]
        with pytest.raises(RefusedError, match="is not its replica"):
            choose_candidate(desired, observed, other, to=replica.name)


def test_switchover_to_another_host_is_refused_without_a_replica_there() -> None:
    single = Setup.of(Spec.model_validate({"mode": "standalone", "hosts": ["local"], "replicas": 1}))
    world = apply_all(single, bare(single))
    desired, observed = desired_of(single, world), observe(single, world)
    primary = primary_of_shard(desired, observed, 0)
    assert primary is not None
    with pytest.raises(RefusedError, match="no replica on another host"):
        choose_candidate(desired, observed, primary, elsewhere=True)


def test_switchovers_that_restore_the_placement_are_suggested() -> None:
    spread = setup_of("cluster", hosts=3, shards=3, replicas=1)
    world = apply_all(spread, bare(spread))
    desired = desired_of(spread, world)
    assert primary_hints(desired, observe(spread, world)) == ()
    primaries = {n.shard: n for n in desired.servers if n.initial_role == "primary"}
    moved = next(n for n in desired.servers if n.initial_role == "replica")
    world = switch_over(world, primaries[moved.shard].name)
    observed = observe(spread, world)
    assert restoring_switchovers(desired, observed) == (
        PrimaryChange(moved.shard, moved.name, primaries[moved.shard].name),
    )
    (line,) = primary_hints(desired, observed)
    assert f"host {moved.host} has 2 of 3 primaries" in line
    assert "redkeep switchover --restore" in line


def test_interrupted_switchover_is_suggested_again() -> None:
    """Without Sentinels, applications still use the old primary's address, so apply does not change the primary."""
    desired, observed = desired_of(STANDALONE, UP["standalone"]), observation(STANDALONE)
    for replica, next_step in (
        (TWO, "before the primary changed; redkeep switchover starts it again"),
        (ONE, "redkeep apply continues it"),
    ):
        (line,) = primary_hints(desired, observed, [PrimaryChange(0, ONE, replica)])
        assert line.startswith("a switchover was interrupted (h")
        assert line.endswith(next_step)
    assert primary_hints(desired, observed, [PrimaryChange(0, ONE, "removed:6379")]) == ()


def test_switchover_step_names_both_nodes() -> None:
    step = switchover_step(desired_of(STANDALONE, UP["standalone"]), ONE, TWO, "asked for")
    assert (step.stage, step.action, step.node, dict(step.args)) == (
        "switchover",
        "switchover",
        ONE,
        {"from": ONE, "to": TWO},
    )
