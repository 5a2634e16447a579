"""Warnings before a plan that would lock applications out."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from tests.unit.planning.simulate import Setup, World, apply_all, bare, desired_of, observe, plan_of

from redkeep.model.deploymentfile.spec import Spec
from redkeep.planning.accounts.applicationchanges import application_changes
from redkeep.planning.hostfiles.acl import digest

HOSTS = [{"name": f"h{i}", "private": f"10.0.0.{i}", "public": f"203.0.113.{i}"} for i in range(1, 7)]


def setup_of(mode: str = "standalone", hosts: str = "123", **keys: Any) -> Setup:
    host_entries = [HOSTS[int(number) - 1] for number in hosts]
    return Setup.of(Spec.model_validate({"mode": mode, "hosts": host_entries, "tls": False, **keys}))


def warnings_for(
    before: Setup, after: Setup, change: Callable[[World], World] = lambda w: w
) -> tuple[str, ...]:
    """Deploys ``before``, applies a manual change, and returns the warnings for planning ``after``."""
    world = apply_all(before, bare(before))
    new = bare(after)
    world = change(
        replace(world, machines={**new.machines, **world.machines}, servers={**new.servers, **world.servers})
    )
    return application_changes(desired_of(after, world), observe(after, world), plan_of(after, world))


def manual_change(
    config: dict[str, str] | None = None, acl: tuple[str, str] = ("", "")
) -> Callable[[World], World]:
    def change(world: World) -> World:
        server = world.servers["h1:6379"]
        lines = tuple(line.replace(*acl) if "user default " in line else line for line in server.acl)
        return world.with_server("h1:6379", config={**server.config, **(config or {})}, acl=lines)

    return change


STANDALONE = setup_of()
CLUSTER: Any = {"mode": "cluster", "replicas": 0}


@pytest.mark.parametrize(
    ("before", "after", "change"),
    [
        pytest.param(
            STANDALONE, STANDALONE, manual_change({"maxmemory": "5", "timeout": "60"}), id="other settings"
        ),
        pytest.param(
            STANDALONE,
            STANDALONE,
            manual_change({"replica-announce-ip": "10.9.9.9"}),
            id="address set by hand",
        ),
        pytest.param(
            STANDALONE, STANDALONE, manual_change(acl=("+info", "-info")), id="more rights than before"
        ),
        pytest.param(STANDALONE, setup_of(replicas=2), manual_change(), id="another replica"),
        pytest.param(
            setup_of(**CLUSTER, hosts="1234"), setup_of(**CLUSTER), manual_change(), id="fewer hosts"
        ),
    ],
)
def test_harmless_changes_give_no_warning(before: Setup, after: Setup, change: Any) -> None:
    assert warnings_for(before, after, change) == ()


@pytest.mark.parametrize(
    ("before", "after", "change", "expected"),
    [
        pytest.param(
            setup_of(**CLUSTER),
            setup_of(**CLUSTER, clients="public"),
            manual_change(),
            "h1:6379 is now at 203.0.113.1:6379, no longer at 10.0.0.1:6379",
            id="address",
        ),
        pytest.param(
            setup_of("sentinel"),
            setup_of("sentinel", clients="public"),
            manual_change(),
            "h1:26379 is now at 203.0.113.1:26379, no longer at 10.0.0.1:26379",
            id="address of a Sentinel",
        ),
        pytest.param(
            setup_of(replicas=1),
            setup_of(replicas=1, hosts="23"),
            manual_change(),
            "applications must write to 10.0.0.2:6379 (h2:6379), not to h1:6379",
            id="another primary",
        ),
        pytest.param(
            setup_of("sentinel", hosts="1234", replicas=3),
            setup_of("sentinel", hosts="156"),
            manual_change(),
            "every Sentinel that applications connect to is removed. New addresses: "
            "10.0.0.5:26379, 10.0.0.6:26379, 10.0.0.1:26379",
            id="all Sentinels",
        ),
        pytest.param(
            STANDALONE,
            STANDALONE,
            manual_change(acl=("#", "nopass #")),
            "applications must send the password: redkeep url --reveal",
            id="password",
        ),
        pytest.param(
            STANDALONE,
            STANDALONE,
            manual_change(acl=("reset on #", f"reset on #{digest('theirs')} #")),
            "a current password will be refused. Show the valid password: redkeep url --reveal",
            id="another password",
        ),
        pytest.param(
            STANDALONE,
            STANDALONE,
            manual_change(acl=(" -@dangerous", "")),
            "the user default loses rights",
            id="rights",
        ),
        pytest.param(
            STANDALONE, STANDALONE, manual_change({"port": "7777"}), "h1:6379 closes port 7777", id="port"
        ),
        pytest.param(
            STANDALONE,
            STANDALONE,
            manual_change({"notify-keyspace-events": "Ex"}),
            "h1:6379 sends fewer keyspace events (notify-keyspace-events Ex -> (empty))",
            id="events",
        ),
    ],
)
def test_changes_that_affect_applications_give_a_warning(
    before: Setup, after: Setup, change: Any, expected: str
) -> None:
    assert expected in " | ".join(warnings_for(before, after, change))


def test_no_warning_for_the_old_password_during_a_rotation() -> None:
    world = apply_all(STANDALONE, bare(STANDALONE))
    world = manual_change(acl=("reset on #", f"reset on #{digest('former')} #"))(world)
    plan = plan_of(STANDALONE, world)
    desired, observed = desired_of(STANDALONE, world), observe(STANDALONE, world)
    assert application_changes(desired, observed, plan)
    assert not application_changes(desired, observed, plan, rotating={"app"})


def test_all_channels_are_no_loss_of_some_channels() -> None:
    notes = warnings_for(setup_of("sentinel"), setup_of(replicas=2))
    assert notes
    assert not [note for note in notes if "loses rights" in note]
