"""Which settings change on a running server, and which need a restart."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest
from tests.unit.planning.simulate import Setup, World, apply_all, bare, desired_of, observe

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.plan import Step
from redkeep.planning.edits.reconfigure import reconfigure_steps

HOSTS = [{"name": f"h{i}", "private": f"10.0.0.{i}", "public": f"203.0.113.{i}"} for i in range(1, 4)]


def setup_of(engine: Engine, mode: str = "standalone", **keys: Any) -> Setup:
    source = {"flavor": engine.flavor, "source": "package"}
    return Setup.of(Spec.model_validate({"mode": mode, "hosts": HOSTS, "engine": source, **keys}), engine)


REDIS_6 = Engine("redis", Version(6, 2, 14))
REDIS_7 = Engine("redis", Version(7, 0, 15))
VALKEY_9 = Engine("valkey", Version(9, 1, 2))
ENGINES = {"6": REDIS_6, "7": REDIS_7, "9": VALKEY_9}
NAME = "h1:6379"


def steps(setup: Setup, world: World) -> list[Step]:
    return list(reconfigure_steps(desired_of(setup, world), observe(setup, world)))


def running(setup: Setup, config: Mapping[str, str]) -> World:
    """Returns a deployment whose first server runs with different settings."""
    world = apply_all(setup, bare(setup))
    return world.with_server(NAME, config={**world.servers[NAME].config, **config})


@pytest.mark.parametrize(
    ("engine", "config", "expected"),
    [
        ("7", {}, []),
        ("7", {"maxmemory": "1"}, ["set:h1:6379:settings=maxmemory"]),
        (
            "7",
            {"maxmemory-policy": "x", "appendonly": "no"},
            ["set:h1:6379:settings=appendonly maxmemory-policy"],
        ),
        ("7", {"save": "900 1"}, ["set:h1:6379:settings=save"]),
        ("7", {"bind": "127.0.0.1  10.0.0.1"}, ["set:h1:6379:settings=bind"]),
        ("7", {"port": "7000"}, ["set:h1:6379:settings=port"]),
        ("6", {"port": "7000"}, ["restart:h1:6379"]),
        ("6", {"bind": "127.0.0.1"}, ["restart:h1:6379"]),
        ("7", {"dir": "/tmp"}, ["restart:h1:6379"]),
        ("7", {"aclfile": ""}, ["restart:h1:6379"]),
        ("9", {"aclfile": "", "maxmemory": "1"}, ["set:h1:6379:settings=maxmemory", "restart:h1:6379"]),
        ("9", {"hz": "100", "unknown": "x"}, ["set:h1:6379:settings=hz"]),
        ("7", {"tcp-backlog": "32"}, ["restart:h1:6379"]),
    ],
)
def test_differing_setting_is_set_or_needs_a_restart(
    engine: str, config: dict[str, str], expected: list[str]
) -> None:
    setup = setup_of(ENGINES[engine])
    assert [s.id for s in steps(setup, running(setup, config))] == expected


def test_a_setting_that_the_server_does_not_show_is_left_alone() -> None:
    setup = setup_of(REDIS_7)
    world = apply_all(setup, bare(setup))
    config = {k: v for k, v in world.servers[NAME].config.items() if k != "maxmemory"}
    assert steps(setup, world.with_server(NAME, config=config)) == []


def test_passwords_are_not_shown() -> None:
    setup = setup_of(REDIS_7)
    (step,) = steps(setup, running(setup, {"masterauth": "old-secret", "maxmemory": "5"}))
    assert "masterauth" in step.why
    assert "old-secret" not in step.why
    assert "replication-pw" not in step.why
    assert "maxmemory 5 -> 0" in step.why


def test_changed_user_is_set_and_an_unmanaged_user_is_kept() -> None:
    setup = setup_of(REDIS_7)
    world = apply_all(setup, bare(setup))
    first, *others = world.servers[NAME].acl
    changed = (f"{first} +bgsave", *others)
    assert [s.id for s in steps(setup, world.with_server(NAME, acl=changed))] == [f"set-users:{NAME}"]
    more = (first, *others, "user exporter on nopass +info")
    assert steps(setup, world.with_server(NAME, acl=more)) == []


def test_replicas_are_restarted_first_and_the_primary_last() -> None:
    setup = setup_of(REDIS_7, replicas=2)
    world = apply_all(setup, bare(setup))
    for name, server in world.servers.items():
        world = world.with_server(name, config={**server.config, "dir": "/tmp"})
    order = [s.node for s in steps(setup, world)]
    assert len(order) == 3
    assert order[-1] == NAME


def test_renewed_certificate_reloads_servers_and_restarts_sentinels() -> None:
    """A server reloads its certificate on command. A Sentinel has no such command, and is restarted."""
    setup = setup_of(REDIS_7, "sentinel", clients="public", replicas=1)
    world = apply_all(setup, bare(setup))
    renewed = replace(setup, certificate=2)
    step_ids = {s.id for s in steps(renewed, world)}
    servers = [n.name for n in setup.placement.servers]
    sentinels = [n.name for n in setup.placement.sentinels]
    assert step_ids == {f"reload-tls:{n}" for n in servers} | {f"restart:{n}" for n in sentinels}


@pytest.mark.parametrize(
    ("pin", "restarts"),
    [
        ("8.0.2", True),
        ("7.0", False),
        ("7.0.15", False),
        ("7.0.1", True),
        ("5:7.0.15-1~deb12u1", True),
        (None, False),
    ],
)
def test_pinning_another_version_plans_a_restart(pin: str | None, restarts: bool) -> None:
    """The pinned version is enough for the first plan to show the restarts."""
    setup = setup_of(REDIS_7)
    world = apply_all(setup, bare(setup))
    source = {"flavor": "redis", "source": "package", "version": pin}
    pinned = replace(setup, spec=Spec.model_validate(setup.spec.model_dump() | {"engine": source}))
    gone = world.with_machine("h1", engine=None)
    assert [s.id for s in steps(pinned, gone)] == ([f"restart:{NAME}"] if restarts else [])


def test_new_settings_wait_for_the_upgraded_server() -> None:
    setup = setup_of(REDIS_7)
    world = running(setup, {"maxmemory": "5"}).with_machine("h1", engine=Engine("redis", Version(7, 2, 5)))
    assert [step.action for step in steps(setup, world)] == ["set"]  # the file asks for no upgrade
    engine = setup.spec.engine.model_copy(update={"version": "7.2.5"})
    (step,) = steps(replace(setup, spec=setup.spec.model_copy(update={"engine": engine})), world)
    assert step.id == f"restart:{NAME}"
    assert step.why.startswith("it runs redis 7.0.15, and redis 7.2.5 is wanted; it has no replica")


def test_normal_timeouts_are_restored_after_a_creation() -> None:
    setup = setup_of(REDIS_7, "cluster", replicas=0, accept_risk=True)
    fresh = bare(setup)
    planned = {s.id for s in steps(setup, fresh)}
    names = [n.name for n in setup.placement.servers]
    assert planned == {f"set:{n}:settings=cluster-node-timeout" for n in names}
    world = apply_all(setup, fresh)
    for name, server in world.servers.items():
        world = world.with_server(
            name, known_ids=frozenset({server.id}), config={**server.config, "maxmemory": "5"}
        )
    assert {s.id for s in steps(setup, world)} == {
        f"set:{n}:settings=cluster-node-timeout maxmemory" for n in names
    }
