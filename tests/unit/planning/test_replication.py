"""Finding the primary, and planning the steps for replicas and Sentinels."""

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
    observe,
    plan_of,
    stop,
)

from redkeep.errors import RefusedError
from redkeep.model.spec import Spec
from redkeep.model.topology import Address, NodeView, Observed, Unreachable
from redkeep.planning.replication import current_primary, monitoring_steps, replication_steps
from redkeep.planning.switchover import NOWHERE


def setup_of(mode: str, **keys: Any) -> Setup:
    hosts = [{"name": f"h{i}", "private": f"10.0.0.{i}"} for i in range(1, 4)]
    return Setup.of(Spec.model_validate({"mode": mode, "hosts": hosts, "replicas": 2, **keys}))


PLAIN, WATCHED = setup_of("standalone"), setup_of("sentinel")
PLAIN_UP, WATCHED_UP = apply_all(PLAIN, bare(PLAIN)), apply_all(WATCHED, bare(WATCHED))
ONE, TWO, THREE = (n.name for n in PLAIN.placement.servers)
LEADS = {"role": "primary", "primary": None}
SENTINELS = [n.name for n in WATCHED.placement.sentinels]


def view_of(observed: Observed, name: str) -> NodeView:
    view = observed.nodes[name]
    assert isinstance(view, NodeView)
    return view


def observation(setup: Setup, world: World, **changes: dict[str, Any]) -> Observed:
    """Returns an observation with some views changed."""
    observed = observe(setup, world)
    names = {"one": ONE, "two": TWO, "three": THREE}
    changed = {names[k]: replace(view_of(observed, names[k]), **v) for k, v in changes.items()}
    return replace(observed, nodes={**observed.nodes, **changed})


def primary(setup: Setup, world: World, observed: Observed | None = None) -> str:
    return current_primary(desired_of(setup, world), observed or observe(setup, world)).name


@pytest.mark.parametrize("setup", [PLAIN, WATCHED], ids=["standalone", "sentinel"])
def test_present_primary_is_found(setup: Setup) -> None:
    up = apply_all(setup, bare(setup))
    assert primary(setup, bare(setup)) == ONE
    assert primary(setup, up) == ONE
    after = fail_over(setup, up, ONE)
    successor = primary(setup, after)
    assert successor != ONE
    assert primary(setup, stop(after, successor)) == successor, "it is away, and all others follow it"
    assert primary(setup, stop(after, ONE)) == successor


def test_the_sentinels_decide() -> None:
    """A former primary returns and reports itself as primary, but the Sentinels name another one."""
    world = fail_over(WATCHED, WATCHED_UP, ONE).with_server(ONE, primary=None)
    assert primary(WATCHED, world) != ONE
    assert list(replication_steps(desired_of(WATCHED, world), observe(WATCHED, world))) == []


def test_two_primaries_with_data_are_refused() -> None:
    world = PLAIN_UP.with_server(TWO, primary=None).with_server(THREE, primary=None)
    observed = observe(PLAIN, PLAIN_UP)
    split = replace(
        observed,
        nodes={
            name: replace(view_of(observed, name), role="primary", primary=None) for name in world.servers
        },
    )
    with pytest.raises(RefusedError, match="more than one") as raised:
        current_primary(desired_of(PLAIN, PLAIN_UP), split)
    assert set(raised.value.where.split(", ")) == {ONE, TWO, THREE}


def test_of_two_primaries_the_one_that_is_followed_counts() -> None:
    observed = observation(PLAIN, PLAIN_UP, two={"role": "primary", "primary": None})
    assert primary(PLAIN, PLAIN_UP, observed) == ONE


def test_of_two_primaries_the_one_with_data_counts() -> None:
    lonely = {"role": "primary", "primary": None}
    observed = observation(
        PLAIN, PLAIN_UP, one={"keys": 0}, two={**lonely, "keys": 5}, three={**lonely, "keys": 0}
    )
    assert primary(PLAIN, PLAIN_UP, observed) == TWO


@pytest.mark.parametrize(
    ("changes", "expected", "why"),
    [
        ({}, set(), ""),
        ({"role": "primary", "primary": None, "keys": 0}, {"replicate:{}:primary={}"}, "it has no primary"),
        ({"primary": Address("10.9.9.9", 6379)}, {"replicate:{}:primary={}"}, "10.9.9.9:6379"),
        (
            # chained replication within the deployment is deliberate, and is kept
            {"primary": Address("10.0.0.3", 6379)},
            {"save-role:{}"},
            "after a restart it would be a replica of 10.0.0.1:6379",
        ),
    ],
)
def test_replica_that_follows_no_server_or_an_unknown_one(
    changes: dict[str, Any], expected: set[str], why: str
) -> None:
    steps = list(replication_steps(desired_of(PLAIN, PLAIN_UP), observation(PLAIN, PLAIN_UP, two=changes)))
    assert {s.id for s in steps} == {e.format(TWO, ONE) for e in expected}
    assert all(why in s.why for s in steps)


@pytest.mark.parametrize("setup", [PLAIN, WATCHED], ids=["standalone", "sentinel"])
def test_nothing_to_do_means_that_a_restart_changes_no_role(setup: Setup) -> None:
    up = apply_all(setup, bare(setup))
    observed = observation(
        setup, up, one={"role": "replica", "primary": Address("10.0.0.2", 6379)}, two=LEADS
    )
    assert f"save-role:{ONE}" in {s.id for s in replication_steps(desired_of(setup, up), observed)}


@pytest.mark.parametrize(
    ("followed", "expected"),
    [
        (Address("10.0.0.2", 6379), {f"promote:{TWO}"}),  # a cycle; the second has more data
        (NOWHERE, {f"promote:{TWO}"}),  # where an interrupted switchover leaves the old primary
        (Address("10.9.9.9", 6379), set()),  # deliberate replication from outside
    ],
)
def test_replica_is_promoted_if_there_is_no_primary(followed: Address, expected: set[str]) -> None:
    observed = observation(PLAIN, PLAIN_UP, one={"role": "replica", "primary": followed}, two={"offset": 9})
    steps = replication_steps(desired_of(PLAIN, PLAIN_UP), observed)
    assert {s.id for s in steps if s.action == "promote"} == expected


@pytest.mark.parametrize(
    ("setup", "follows", "expected"),
    [
        (WATCHED, None, "start-anyway"),  # a former primary, at its start gate
        (WATCHED, ("10.0.0.1", 6379), "start"),
        (PLAIN, ("10.0.0.1", 6379), "start"),
    ],
)
def test_an_empty_server_does_not_replace_one_that_may_have_data(
    setup: Setup, follows: tuple[str, int] | None, expected: str
) -> None:
    world = apply_all(setup, bare(setup)).with_server(TWO, primary=follows)
    world = stop(world, ONE).with_machine("h1", dead=True)
    desired = replace(desired_of(setup, world), lost_hosts=frozenset({"h1"}))
    observed = observation(setup, world, three={"keys": 0})
    observed = replace(observed, nodes={**observed.nodes, TWO: Unreachable("connection refused")})
    assert [s.id for s in replication_steps(desired, observed)] == [f"{expected}:{TWO}"]


def test_primary_on_a_removed_host_still_counts() -> None:
    hosts = [{"name": f"h{i}", "private": f"10.0.0.{i}"} for i in (2, 3)]
    smaller = Setup.of(Spec.model_validate({"mode": "standalone", "hosts": hosts, "replicas": 1}))
    found = plan_of(smaller, PLAIN_UP).ids
    assert found
    assert not [step for step in found if step.startswith("promote")]


def test_unreachable_primary_is_not_replaced() -> None:
    world = stop(PLAIN_UP, ONE)
    assert list(replication_steps(desired_of(PLAIN, world), observe(PLAIN, world))) == []


def test_sentinels_that_watch_nothing() -> None:
    world = WATCHED_UP.with_server(SENTINELS[0], watched=None, watch_settings={})
    assert plan_of(WATCHED, world).ids == {f"monitor:{SENTINELS[0]}:primary={ONE}"}
    assert plan_of(WATCHED, apply_all(WATCHED, world)).ids == set()


def test_sentinels_with_other_settings() -> None:
    told = {**WATCHED_UP.servers[SENTINELS[0]].watch_settings, "quorum": "1", "failover-timeout": "180000"}
    world = WATCHED_UP.with_server(SENTINELS[0], watch_settings=told)
    (step,) = monitoring_steps(desired_of(WATCHED, world), observe(WATCHED, world))
    assert step.id == f"set-sentinel:{SENTINELS[0]}:settings=failover-timeout quorum"
    assert "quorum 1 -> 2" in step.why


def test_new_sentinel_is_seeded_with_the_current_primary() -> None:
    world = fail_over(WATCHED, WATCHED_UP, ONE)
    successor = desired_of(WATCHED, world).node(primary(WATCHED, world))
    seed = desired_of(WATCHED, world).node(SENTINELS[0]).initial_config.content.decode()
    assert f"sentinel monitor main {successor.announced[0]} {successor.port} 2\n" in seed
