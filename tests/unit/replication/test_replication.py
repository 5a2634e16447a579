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
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.topology import Address, NodeView, Observed, Unreachable
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.replication.replicas import (
    current_primary,
    monitoring_steps,
    replication_steps,
    sentinel_address_steps,
)


def setup_of(mode: str, **keys: Any) -> Setup:
    hosts = [{"name": f"h{i}", "private": f"10.0.0.{i}"} for i in range(1, 4)]
    return Setup.of(Spec.model_validate({"mode": mode, "hosts": hosts, "replicas": 2, **keys}))


STANDALONE, WITH_SENTINELS = setup_of("standalone"), setup_of("sentinel")
STANDALONE_UP, WITH_SENTINELS_UP = (
    apply_all(STANDALONE, bare(STANDALONE)),
    apply_all(WITH_SENTINELS, bare(WITH_SENTINELS)),
)
ONE, TWO, THREE = (n.name for n in STANDALONE.placement.servers)
AS_PRIMARY = {"role": "primary", "primary": None}
SENTINELS = [n.name for n in WITH_SENTINELS.placement.sentinels]


def view_of(observed: Observed, name: str) -> NodeView:
    view = observed.nodes[name]
    assert isinstance(view, NodeView)
    return view


def observation_with(setup: Setup, world: World, **changes: dict[str, Any]) -> Observed:
    """Returns an observation in which ``one``, ``two`` and ``three`` replace fields of these servers' views."""
    observed = observe(setup, world)
    names = {"one": ONE, "two": TWO, "three": THREE}
    changed = {names[k]: replace(view_of(observed, names[k]), **v) for k, v in changes.items()}
    return replace(observed, nodes={**observed.nodes, **changed})


def primary_name(setup: Setup, world: World, observed: Observed | None = None) -> str:
    return current_primary(desired_of(setup, world), observed or observe(setup, world)).name


@pytest.mark.parametrize("setup", [STANDALONE, WITH_SENTINELS], ids=["standalone", "sentinel"])
def test_current_primary_is_found(setup: Setup) -> None:
    deployed = apply_all(setup, bare(setup))
    assert primary_name(setup, bare(setup)) == ONE
    assert primary_name(setup, deployed) == ONE
    after_failover = fail_over(setup, deployed, ONE)
    successor = primary_name(setup, after_failover)
    assert successor != ONE
    assert primary_name(setup, stop(after_failover, successor)) == successor, (
        "the others still replicate from the stopped primary"
    )
    assert primary_name(setup, stop(after_failover, ONE)) == successor


def test_sentinels_decide_which_server_is_the_primary() -> None:
    """A former primary returns and reports itself as primary, but the Sentinels name another one."""
    world = fail_over(WITH_SENTINELS, WITH_SENTINELS_UP, ONE).with_server(ONE, primary=None)
    assert primary_name(WITH_SENTINELS, world) != ONE
    assert list(replication_steps(desired_of(WITH_SENTINELS, world), observe(WITH_SENTINELS, world))) == []


def test_two_primaries_with_data_are_refused() -> None:
    world = STANDALONE_UP.with_server(TWO, primary=None).with_server(THREE, primary=None)
    observed = observe(STANDALONE, STANDALONE_UP)
    split = replace(
        observed,
        nodes={
            name: replace(view_of(observed, name), role="primary", primary=None) for name in world.servers
        },
    )
    with pytest.raises(RefusedError, match="more than one") as raised:
        current_primary(desired_of(STANDALONE, STANDALONE_UP), split)
    assert set(raised.value.where.split(", ")) == {ONE, TWO, THREE}


def test_primary_with_replicas_wins_over_another_primary() -> None:
    observed = observation_with(STANDALONE, STANDALONE_UP, two={"role": "primary", "primary": None})
    assert primary_name(STANDALONE, STANDALONE_UP, observed) == ONE


def test_primary_with_data_wins_over_empty_primaries() -> None:
    as_primary = {"role": "primary", "primary": None}
    observed = observation_with(
        STANDALONE,
        STANDALONE_UP,
        one={"keys": 0},
        two={**as_primary, "keys": 5},
        three={**as_primary, "keys": 0},
    )
    assert primary_name(STANDALONE, STANDALONE_UP, observed) == TWO


@pytest.mark.parametrize(
    ("changes", "expected", "why"),
    [
        ({}, set(), ""),
        ({"role": "primary", "primary": None, "keys": 0}, {"replicate:{}:primary={}"}, "it has no primary"),
        ({"primary": Address("10.9.9.9", 6379)}, {"replicate:{}:primary={}"}, "10.9.9.9:6379"),
        (
            # its host was off during a switchover
            {"primary": Address("10.0.0.3", 6379)},
            {"replicate:{}:primary={}"},
            "which is not the primary",
        ),
    ],
)
def test_replica_with_no_or_an_unknown_primary_is_corrected(
    changes: dict[str, Any], expected: set[str], why: str
) -> None:
    steps = list(
        replication_steps(
            desired_of(STANDALONE, STANDALONE_UP), observation_with(STANDALONE, STANDALONE_UP, two=changes)
        )
    )
    assert {s.id for s in steps} == {e.format(TWO, ONE) for e in expected}
    assert all(why in s.why for s in steps)


@pytest.mark.parametrize("setup", [STANDALONE, WITH_SENTINELS], ids=["standalone", "sentinel"])
def test_role_that_a_restart_would_change_is_saved(setup: Setup) -> None:
    up = apply_all(setup, bare(setup))
    observed = observation_with(
        setup, up, one={"role": "replica", "primary": Address("10.0.0.2", 6379)}, two=AS_PRIMARY
    )
    assert f"save-role:{ONE}" in {s.id for s in replication_steps(desired_of(setup, up), observed)}


@pytest.mark.parametrize(
    ("followed", "expected"),
    [
        (
            Address("10.0.0.2", 6379),
            {f"promote:{TWO}"},
        ),  # a replication cycle; the second server has more data
        (NOWHERE, {f"promote:{TWO}"}),  # where an interrupted switchover leaves the old primary
        (Address("10.9.9.9", 6379), set()),  # deliberate replication from outside
    ],
)
def test_replica_is_promoted_if_there_is_no_primary(followed: Address, expected: set[str]) -> None:
    observed = observation_with(
        STANDALONE, STANDALONE_UP, one={"role": "replica", "primary": followed}, two={"offset": 9}
    )
    steps = replication_steps(desired_of(STANDALONE, STANDALONE_UP), observed)
    assert {s.id for s in steps if s.action == "promote"} == expected


@pytest.mark.parametrize(
    ("setup", "follows", "expected"),
    [
        (WITH_SENTINELS, None, "start-anyway"),  # a former primary, whose start waits for the lost host
        (WITH_SENTINELS, ("10.0.0.1", 6379), "start"),
        (STANDALONE, ("10.0.0.1", 6379), "start"),
    ],
)
def test_stopped_server_that_might_have_data_is_started_before_any_promotion(
    setup: Setup, follows: tuple[str, int] | None, expected: str
) -> None:
    world = apply_all(setup, bare(setup)).with_server(TWO, primary=follows)
    world = stop(world, ONE).with_machine("h1", dead=True)
    desired = replace(desired_of(setup, world), lost_hosts=frozenset({"h1"}))
    observed = observation_with(setup, world, three={"keys": 0})
    observed = replace(observed, nodes={**observed.nodes, TWO: Unreachable("connection refused")})
    assert [s.id for s in replication_steps(desired, observed)] == [f"{expected}:{TWO}"]


def test_no_replica_is_promoted_while_the_primary_runs_on_a_removed_host() -> None:
    hosts = [{"name": f"h{i}", "private": f"10.0.0.{i}"} for i in (2, 3)]
    smaller = Setup.of(Spec.model_validate({"mode": "standalone", "hosts": hosts, "replicas": 1}))
    step_ids = plan_of(smaller, STANDALONE_UP).ids
    assert step_ids
    assert not [step for step in step_ids if step.startswith("promote")]


def test_unreachable_primary_is_not_replaced() -> None:
    world = stop(STANDALONE_UP, ONE)
    assert list(replication_steps(desired_of(STANDALONE, world), observe(STANDALONE, world))) == []


def test_sentinel_that_monitors_nothing_gets_a_monitor_step() -> None:
    world = WITH_SENTINELS_UP.with_server(SENTINELS[0], watched=None, watch_settings={})
    assert plan_of(WITH_SENTINELS, world).ids == {f"monitor:{SENTINELS[0]}:primary={ONE}"}
    assert plan_of(WITH_SENTINELS, apply_all(WITH_SENTINELS, world)).ids == set()


def test_differing_sentinel_settings_are_set() -> None:
    settings = {
        **WITH_SENTINELS_UP.servers[SENTINELS[0]].watch_settings,
        "quorum": "1",
        "failover-timeout": "180000",
    }
    world = WITH_SENTINELS_UP.with_server(SENTINELS[0], watch_settings=settings)
    (step,) = monitoring_steps(desired_of(WITH_SENTINELS, world), observe(WITH_SENTINELS, world))
    assert step.id == f"set-sentinel:{SENTINELS[0]}:settings=failover-timeout quorum"
    assert "quorum 1 -> 2" in step.why


def test_new_sentinel_monitors_the_current_primary() -> None:
    world = fail_over(WITH_SENTINELS, WITH_SENTINELS_UP, ONE)
    successor = desired_of(WITH_SENTINELS, world).node(primary_name(WITH_SENTINELS, world))
    config = desired_of(WITH_SENTINELS, world).node(SENTINELS[0]).initial_config.content.decode()
    assert f"sentinel monitor main {successor.announced[0]} {successor.port} 2\n" in config


@pytest.mark.parametrize(
    ("epoch", "knows_it", "is_told"), [(100, True, True), (101, False, True), (101, True, False)]
)
def test_a_sentinel_with_an_old_address_neither_names_the_primary_nor_stays_behind(epoch, knows_it, is_told):
    desired, observed = (
        desired_of(WITH_SENTINELS, WITH_SENTINELS_UP),
        observe(WITH_SENTINELS, WITH_SENTINELS_UP),
    )
    primary, replica = desired.node(ONE), desired.node(TWO)

    def with_entry(name, **changes):
        view = view_of(observed, name)
        return replace(view, monitored=(replace(view.monitored[0], **changes),))

    views = {name: with_entry(name, config_epoch=epoch) for name in SENTINELS}
    views[SENTINELS[0]] = with_entry(
        SENTINELS[0], address=replica.announced, replicas=(primary.announced,) * knows_it
    )
    observed = replace(observed, nodes={**observed.nodes, **views})
    assert current_primary(desired, observed) == primary
    steps = [(s.action, s.node, dict(s.args)) for s in sentinel_address_steps(desired, observed)]
    assert steps == [("watch-again", SENTINELS[0], {"primary": ONE, "epoch": epoch})] * is_told
