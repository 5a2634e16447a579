"""The core guarantee: planning again after an interruption gives the rest of the plan.

For every prefix of every plan (with any subset of the interrupted stage), the new plan has the IDs of the remaining
steps. After the last step, the plan is empty.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from tests.unit.planning.simulate import (
    SECRETS,
    Setup,
    World,
    apply_all,
    bare,
    desired_of,
    fail_over,
    lose_disk,
    plan_of,
    run_step,
    stop,
)

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.plan import Plan
from redkeep.run.converge import ONE_BY_ONE

pytestmark = pytest.mark.hosts

ENGINES = (
    Engine("redis", Version(6, 2, 14)),
    Engine("redis", Version(7, 0, 15)),
    Engine("redis", Version(8, 0, 2)),
    Engine("valkey", Version(7, 2, 5)),
    Engine("valkey", Version(9, 1, 2)),
)

#: Each example simulates a whole deployment, so these tests get a tenth of the usual number of examples.
fewer_examples = settings(
    max_examples=settings().max_examples // 10,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)


def hosts(count: int) -> tuple[dict[str, Any], ...]:
    return tuple(
        {
            "name": f"h{i}",
            "private": f"10.{i % 2}.0.{i}",
            "public": f"203.0.113.{i}",
            "zone": f"cloud{i % 2}/z{i % 3}",
        }
        for i in range(1, count + 1)
    )


@st.composite
def specs(draw: st.DrawFn, flavor: str = "redis") -> Spec:
    mode = draw(st.sampled_from(("standalone", "sentinel", "cluster")))
    min_hosts = 2 if mode == "sentinel" else 1
    count = draw(st.integers(min_hosts, 8))
    local = draw(st.booleans()) and draw(st.booleans())
    host_entries: Any = ("local",) if local else hosts(count)
    max_replicas = 2 if local else min(2, count - 1)
    values: dict[str, Any] = {
        "name": draw(st.sampled_from(("main", "shop-1"))),
        "mode": mode,
        "hosts": host_entries,
        "engine": {"flavor": flavor, "source": "package"},
        "replicas": draw(st.integers(1 if mode == "sentinel" else 0, max_replicas)),
        "accept_risk": True,
        "clients": "private" if local else draw(st.sampled_from(("private", "public"))),
        **draw(setting_changes(mode, local)),
    }
    if mode == "cluster":
        values["shards"] = draw(st.integers(3, 5))
    if mode == "sentinel":
        values["sentinels"] = draw(st.integers(1, 3 if local else min(5, count)))
    if values["clients"] == "public":
        values["auth"] = "password"
    return Spec.model_validate(values)


def setting_changes(mode: str, local: bool) -> st.SearchStrategy[dict[str, Any]]:
    """Changes that are allowed at any time, also on a running deployment."""
    return st.fixed_dictionaries(
        {
            "maxmemory": st.sampled_from((None, "1GiB", "300mb")),
            "persistence": st.sampled_from(("none", "rdb", "aof", "rdb+aof")),
            "appendfsync": st.sampled_from(("everysec", "always")),
            "eviction": st.sampled_from(("noeviction", "allkeys-lru")),
            "failover": st.sampled_from(("fast", "balanced", "patient", 500, 700)),
            "auth": st.sampled_from(("password", "none")),
            "allow_from": st.just(("198.51.100.0/24",)),
            "settings": st.dictionaries(
                st.sampled_from(("hz", "databases", "repl-diskless-sync-delay", "tcp-backlog")),
                st.integers(1, 9),
                max_size=2,
            ),
        }
    )


def setups(flavor: str | None = None) -> st.SearchStrategy[Setup]:
    engines = st.sampled_from(ENGINES) if flavor is None else st.just(ENGINES[1])
    return engines.flatmap(lambda e: specs(e.flavor).map(lambda spec: Setup.of(spec, e)))


def check_resume(
    setup: Setup, world: World, data: st.DataObject, *, ignore_switchovers: bool = False
) -> World:
    """Checks every prefix of the plan, with a random subset of each stage. Returns the final world.

    ``ignore_switchovers``: needed during creation, because switchovers are planned only after a primary has a replica.
    """

    def ids_of(plan: Plan) -> set[str]:
        return {i for i in plan.ids if not (ignore_switchovers and i.startswith("switchover:"))}

    plan = plan_of(setup, world)
    while plan:
        stage = plan.stages[0]
        ids = [s.id for s in stage.steps]
        if stage.name in ONE_BY_ONE:
            finished = set(ids[: data.draw(st.integers(0, len(ids)), label=stage.name)])
        else:
            finished = data.draw(st.sets(st.sampled_from(ids)), label=stage.name)
        interrupted = world
        for step in stage.steps:
            if step.id in finished:
                interrupted = run_step(setup, interrupted, step)
            world = run_step(setup, world, step)
        assert ids_of(plan_of(setup, interrupted)) == ids_of(plan) - finished, (
            f"interrupted in {stage.name} after {sorted(finished)}"
        )
        rest = plan_of(setup, world)
        assert ids_of(rest) == ids_of(plan) - {s.id for s in stage.steps}, f"after {stage.name}"
        plan = rest
    return world


@fewer_examples
@given(setups(), st.data())
def test_creation_resumes_after_any_interruption(setup: Setup, data: st.DataObject) -> None:
    world = check_resume(setup, bare(setup), data)
    assert all(s.runs for s in world.servers.values())


def changed(setup: Setup, **values: Any) -> Setup:
    """Returns the setup with a changed deployment file."""
    return replace(setup, spec=Spec.model_validate(setup.spec.model_dump() | values))


def random_server(world: World, data: st.DataObject, label: str) -> str:
    return data.draw(st.sampled_from(sorted(world.servers)), label=label)


@fewer_examples
@given(setups(), st.data())
def test_change_of_settings_resumes_after_any_interruption(setup: Setup, data: st.DataObject) -> None:
    world = apply_all(setup, bare(setup))
    values = data.draw(setting_changes(setup.spec.mode, setup.spec.is_local), label="values")
    if setup.spec.clients == "public":
        values["auth"] = "password"
    check_resume(changed(setup, **values), world, data)


@fewer_examples
@given(setups(), st.data())
def test_creation_resumes_with_a_changed_deployment_file(setup: Setup, data: st.DataObject) -> None:
    world = bare(setup)
    for _ in range(data.draw(st.integers(1, 8), label="stages")):
        if not (plan := plan_of(setup, world)):
            break
        for step in data.draw(st.sets(st.sampled_from(range(len(plan.stages[0].steps)))), label="some"):
            world = run_step(setup, world, plan.stages[0].steps[step])
    values = data.draw(setting_changes(setup.spec.mode, setup.spec.is_local), label="values")
    if setup.spec.clients == "public":
        values["auth"] = "password"
    if setup.spec.mode == "sentinel":
        values["failover"] = setup.spec.failover  # a Sentinel's settings can only be observed once it runs
    check_resume(changed(setup, **values), world, data, ignore_switchovers=True)


@fewer_examples
@given(setups(), st.data())
def test_nothing_is_planned_after_a_failover(setup: Setup, data: st.DataObject) -> None:
    """The engine swaps roles and slot owners, and apply does not revert that."""
    world = apply_all(setup, bare(setup))
    primaries = [n.name for n in setup.placement.servers if n.initial_role == "primary"]
    name = data.draw(st.sampled_from(primaries), label="primary")
    if setup.spec.replicas:
        after = fail_over(setup, world, name)
        assert after != world, "the failover changed nothing"
        world = after
    assert plan_of(setup, world).ids == set()
    with_maxmemory = changed(setup, maxmemory="77mb")
    world = check_resume(with_maxmemory, world, data)
    assert plan_of(with_maxmemory, world).ids == set()


@fewer_examples
@given(setups(), st.data())
def test_plan_for_stopped_servers_has_only_start_steps(setup: Setup, data: st.DataObject) -> None:
    world = apply_all(setup, bare(setup))
    names = data.draw(st.sets(st.sampled_from(sorted(world.servers)), min_size=1), label="stopped")
    for name in names:
        world = stop(world, name)
    assert plan_of(setup, world).ids == {f"start:{name}" for name in names}
    check_resume(setup, world, data)


@fewer_examples
@given(setups(), st.data())
def test_server_that_lost_its_disk_is_set_up_again(setup: Setup, data: st.DataObject) -> None:
    """Only replicas are tested, because a primary would have failed over by then."""
    world = apply_all(setup, bare(setup))
    name = random_server(world, data, "lost")
    if name in {n.name for n in setup.placement.servers if n.initial_role == "primary"}:
        if not setup.spec.replicas:
            return  # the data is lost, and no plan can restore it
        world = fail_over(setup, world, name)
    before = world
    world = check_resume(setup, lose_disk(setup, stop(world, name), name), data)
    assert world.servers[name].runs
    assert not world.servers[name].slots
    assert bool(world.servers[name].follows or world.servers[name].primary) is bool(
        before.servers[name].follows or before.servers[name].primary
    )


@fewer_examples
@given(setups(), st.data())
def test_upgrade_restarts_replicas_first_and_resumes(setup: Setup, data: st.DataObject) -> None:
    """Installs the pinned version. Then, for each shard: restart replicas, switch over, restart the old primary."""
    world = apply_all(setup, bare(setup))
    newer = Engine(setup.engine.flavor, Version(9, 3, 2))
    source = {"flavor": newer.flavor, "source": "package", "version": str(newer.version)}
    wanted = replace(changed(setup, engine=source), engine=newer)
    plan = plan_of(wanted, world)
    assert {f"restart:{name}" for name in world.servers} <= plan.ids
    assert not any(s.action in ("write-files", "set", "set-users") for s in plan), (
        "the restart applies all changes"
    )
    restart_steps = [s for s in plan if s.stage == "restart"]
    handled_nodes: set[str] = set()
    for step in restart_steps:
        server = world.servers[step.node]
        if step.action == "switchover":
            replicas = {n for n, s in world.servers.items() if _follows(wanted, world, n, step.node)}
            assert replicas <= handled_nodes, "the replicas restart first"
            assert step.args["to"] in replicas
        elif server.slots or (not server.follows and not server.primary and not server.watched):
            has_no_replica = not any(_follows(wanted, world, n, step.node) for n in world.servers)
            in_place = has_no_replica or wanted.spec.mode == "standalone"
            assert in_place or restart_steps[restart_steps.index(step) - 1].action == "switchover"
        handled_nodes.add(step.node)
    world = check_resume(wanted, world, data)
    assert {s.engine for s in world.servers.values()} == {newer}


def _follows(setup: Setup, world: World, name: str, primary: str) -> bool:
    server, primary_server = world.servers[name], world.servers[primary]
    if setup.spec.mode == "cluster":
        return bool(server.follows) and server.follows == primary_server.id
    return server.primary == desired_of(setup, world).node(primary).announced


@fewer_examples
@given(setups(), st.data())
def test_change_of_passwords_and_certificates_resumes(setup: Setup, data: st.DataObject) -> None:
    world = apply_all(setup, bare(setup))
    rotated = replace(
        SECRETS,
        app="another",
        replication="r-2",
        sentinel="s-2",
        previous={"app": "app-pw", "replication": "r-1"},
    )
    wanted = replace(setup, secrets=rotated, certificate=2)
    world = check_resume(wanted, world, data)
    assert plan_of(setup, world), "going back to the old passwords is a change too"


@pytest.mark.parametrize("mode", ["sentinel", "cluster"])
def test_creation_goes_through_every_stage_of_its_mode(mode: str) -> None:
    setup = Setup.of(Spec.model_validate({"mode": mode, "hosts": hosts(4), "clients": "public"}))
    stages = [s.name for s in plan_of(setup, bare(setup)).stages]
    mode_stages = {"sentinel": ["monitor"], "cluster": ["slots", "meet", "replicate", "settings"]}[mode]
    assert stages == ["engine", "host", "files", "start", *mode_stages]
