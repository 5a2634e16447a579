"""Rolling restarts: their order, their switchovers, and refused engine versions."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from tests.unit.planning.simulate import Setup, World, apply_all, bare, desired_of, observe, plan_of

from redkeep.errors import RefusedError
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, EngineRequest, Installed, Version
from redkeep.planning.engine.upgrade import check_upgrade, retained_engines, suggested_restarts
from redkeep.planning.growth.allowed import check_identity
from redkeep.planning.restarts.rolling import rolling_restart

HOSTS = [{"name": f"h{i}", "private": f"10.0.0.{i}", "zone": f"c/{'ab'[i % 2]}"} for i in range(1, 5)]
REDIS_62, REDIS_7 = Engine("redis", Version(6, 2, 14)), Engine("redis", Version(7, 0, 15))
REDIS_74 = Engine("redis", Version(7, 4, 1))
VALKEY_8, VALKEY_9 = Engine("valkey", Version(8, 1, 1)), Engine("valkey", Version(9, 1, 2))


def setup_of(engine: Engine = REDIS_7, **keys: Any) -> Setup:
    source = {
        "flavor": engine.flavor,
        "source": "binary",
        "path": f"/opt/{engine.flavor}/bin/{engine.server}",
    }
    return Setup.of(
        Spec.model_validate({"hosts": HOSTS, "engine": source, "accept_risk": True, **keys}), engine
    )


def restart_order(setup: Setup, world: World) -> list[str]:
    """Returns the steps of a rolling restart, as ``ACTION NODE``."""
    desired = desired_of(setup, world)
    reasons = {n.name: "because" for n in desired.nodes}
    return [f"{s.action} {s.node}" for s in rolling_restart(desired, observe(setup, world), reasons)]


@pytest.mark.parametrize(("hosts", "replicas"), [(3, 1), (3, 2), (4, 2), (4, 3)])
def test_a_restart_leaves_no_two_primaries_on_one_host(hosts: int, replicas: int) -> None:
    setup = setup_of(
        mode="cluster", shards=hosts, replicas=replicas, hosts=[h | {"zone": "c/a"} for h in HOSTS[:hosts]]
    )
    world = apply_all(setup, bare(setup))
    desired = desired_of(setup, world)
    steps = rolling_restart(desired, observe(setup, world), {n.name: "because" for n in desired.nodes})
    assert len({desired.node(s.args["to"]).host for s in steps if s.action == "switchover"}) == hosts


def test_cluster_restarts_one_shard_at_a_time() -> None:
    setup = setup_of(mode="cluster", shards=3, replicas=1)
    world = apply_all(setup, bare(setup))
    steps = restart_order(setup, world)
    assert len(steps) == 9
    servers = {n.name: n for n in setup.placement.servers}
    for start in (0, 3, 6):
        replica, switchover, primary = (step.split() for step in steps[start : start + 3])
        assert (replica[0], switchover[0], primary[0]) == ("restart", "switchover", "restart")
        assert switchover[1] == primary[1]
        assert servers[replica[1]].shard == servers[primary[1]].shard


def test_sentinels_restart_after_the_servers() -> None:
    setup = setup_of(mode="sentinel", replicas=2, sentinels=3)
    world = apply_all(setup, bare(setup))
    steps = restart_order(setup, world)
    assert [s.split()[0] for s in steps] == ["restart", "restart", "switchover", *["restart"] * 4]
    assert {s.split()[1] for s in steps[-3:]} == {n.name for n in setup.placement.sentinels}


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"mode": "standalone"}, "it has no replica"),
        ({"mode": "standalone", "replicas": 1}, "applications use its address"),
        ({"mode": "cluster", "shards": 3, "replicas": 0}, "it has no replica"),
    ],
)
def test_primary_restarts_in_place_if_no_switchover_is_possible(keys: dict[str, Any], reason: str) -> None:
    setup = setup_of(**keys)
    world = apply_all(setup, bare(setup))
    desired = desired_of(setup, world)
    steps = list(
        rolling_restart(desired, observe(setup, world), {n.name: "because" for n in desired.servers})
    )
    assert {s.action for s in steps} == {"restart"}
    assert reason in steps[-1].why


def test_requested_restart_is_not_repeated_after_the_run_id_changed() -> None:
    setup = setup_of(mode="sentinel", replicas=1, sentinels=3)
    world = apply_all(setup, bare(setup))
    desired = desired_of(setup, world)
    observed = observe(setup, world)
    name = setup.placement.servers[1].name
    from redkeep.planning.edits.reconfigure import reconfigure_steps

    def steps(run_id: str) -> list[str]:
        return [s.id for s in reconfigure_steps(replace(desired, to_restart={name: run_id}), observed)]

    assert steps(world.servers[name].id) == [f"restart:{name}"]
    assert steps("another") == []


@pytest.mark.parametrize(
    ("running", "wanted", "refused"),
    [
        (REDIS_62, REDIS_7, ""),
        (REDIS_7, Engine("valkey", Version(9, 1, 3)), ""),
        (REDIS_7, VALKEY_9, "crashes on a value of 16,378 bytes"),
        (REDIS_62, VALKEY_8, ""),
        (VALKEY_8, Engine("valkey", Version(9, 0, 3)), ""),
        (VALKEY_9, REDIS_7, "up to RDB version 10, but the data has version 80"),
        (Engine("valkey", Version(20)), VALKEY_9, "does not know the data format"),
        (VALKEY_9, VALKEY_8, "up to RDB version 11, but the data has version 80"),
        (REDIS_7, REDIS_62, "up to RDB version 9, but the data has version 10"),
        (REDIS_74, VALKEY_9, "up to RDB version 11, but the data has version 12"),
        (REDIS_7, REDIS_74, ""),
    ],
)
def test_version_that_cannot_load_the_data_is_refused(running: Engine, wanted: Engine, refused: str) -> None:
    before = setup_of(running, mode="sentinel", replicas=1, sentinels=3)
    world = apply_all(before, bare(before))
    for host in world.machines:
        world = world.with_machine(host, engine=wanted)
    after = setup_of(wanted, mode="sentinel", replicas=1, sentinels=3)
    desired, observed = desired_of(after, world), observe(after, world)
    if refused:
        with pytest.raises(RefusedError, match=refused):
            check_upgrade(desired, observed)
        return
    check_upgrade(desired, observed)
    assert [s.action for s in plan_of(after, world) if s.stage == "restart"].count("restart") == 5
    world = apply_all(after, world)
    assert {s.engine for s in world.servers.values()} == {wanted}


def test_switchover_to_a_newer_rdb_version_is_marked_one_way() -> None:
    before = setup_of(REDIS_7, mode="sentinel", replicas=1, sentinels=3)
    world = apply_all(before, bare(before))
    for host in world.machines:
        world = world.with_machine(host, engine=VALKEY_9)
    after = setup_of(VALKEY_9, mode="sentinel", replicas=1, sentinels=3)
    (step,) = [s for s in plan_of(after, world) if s.action == "switchover"]
    assert step.args["one_way"] is True


def test_restart_is_suggested_after_a_package_upgrade() -> None:
    request = EngineRequest("redis", "package")
    setup = Setup.of(Spec.model_validate({"hosts": HOSTS[:1], "mode": "standalone"}), REDIS_7)
    world = apply_all(setup, bare(setup))
    observed = observe(setup, world)
    newer = Installed("/usr/bin/redis-server", None, REDIS_74)
    retained = retained_engines(request, {"h1": newer}, observed)
    assert retained == {"h1:6379": REDIS_7}
    assert retained_engines(replace(request, version="7.4.1"), {"h1": newer}, observed) == {}
    assert (
        retained_engines(replace(request, flavor="valkey"), {"h1": Installed("x", None, VALKEY_9)}, observed)
        == {}
    )
    desired = desired_of(setup, world)
    facts = replace(observed.facts["h1"], replaced_files={"6379": ("redis-server",)})
    (suggestion,) = suggested_restarts(desired, replace(observed, hosts={"h1": facts}))
    assert "redis-server was replaced after the start of h1:6379" in suggestion
    assert list(suggested_restarts(desired, observed)) == []


def test_engine_flavor_may_change() -> None:
    before = setup_of(REDIS_7, mode="sentinel", replicas=1, sentinels=3)
    world = apply_all(before, bare(before))
    after = setup_of(VALKEY_9, mode="sentinel", replicas=1, sentinels=3)
    from redkeep.planning.identity import Identity
    from redkeep.planning.placement.membership import Membership

    wanted = Identity.of(after.spec, Membership(after.placement), "d-1")
    check_identity(desired_of(after, world), observe(after, world), wanted)
