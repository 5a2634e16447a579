"""Taking over existing servers: the order of the steps, and what is refused before anything changes."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from tests.unit.failover.test_switchover import (
    ONE,
    STANDALONE,
    TWO,
    UP,
    WITH_SENTINELS,
    observation,
    setup_of,
)
from tests.unit.planning.simulate import desired_of

from redkeep.errors import RefusedError
from redkeep.model.deploymentfile.application import Application
from redkeep.model.engine.process import ProcessFacts, Starters
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.topology import Observed, Unreachable
from redkeep.planning.desired import Desired
from redkeep.planning.planner import plan
from redkeep.planning.takeover.plan import application_notes, bus_problem, check_takeover, outdated_replicas

SERVICE = ProcessFacts(1, supervisor="redis-server.service")


def before_takeover(
    *names: str, mode: str = "sentinel", **changes: dict[str, Any]
) -> tuple[Desired, Observed]:
    """Returns a deployment in which these nodes (default: all) are not taken over yet."""
    setup = WITH_SENTINELS if mode == "sentinel" else STANDALONE
    observed = observation(setup, None, **changes)
    desired = desired_of(setup, UP[setup.spec.mode])
    return desired, replace(observed, adopted=dict.fromkeys(names or observed.nodes, SERVICE))


def test_takeover_order_is_sentinels_replicas_primary_and_switchover_back() -> None:
    desired, observed = before_takeover()
    check_takeover(desired, observed)
    steps = [s for s in plan(desired, observed) if s.action in ("take-over", "switchover")]
    assert [s.node for s in steps[:3]] == [n.name for n in desired.sentinels]
    assert {steps[3].node, steps[4].node} == {n.name for n in desired.servers} - {ONE}
    assert [(s.action, s.node) for s in steps[5:7]] == [("switchover", ONE), ("take-over", ONE)]
    assert steps[7].args == {"from": steps[5].args["to"], "to": ONE}


def test_interrupted_takeover_plans_only_the_rest() -> None:
    assert [s.node for s in plan(*before_takeover(TWO)) if s.action == "take-over"] == [TWO]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"engine": Engine("redis", Version(4, 0, 14))}, "too old"),
        ({"acl": ()}, "not allowed to run ACL and CONFIG"),
        ({"acl": ("user default on nopass ~* &* +@all",)}, "applications send no password"),
        ({"acl": ("user default on #12 ~* +@all", "user gate on #34 +@all")}, "it has a user gate"),
        ({"info": {"db20": "keys=1,expires=0"}}, "write settings: {databases: 21}"),
        ({"modules": (LoadedModule("search", 1),)}, "it has modules"),
        ({"info": {"rdb_last_bgsave_status": "err"}}, "cannot write its data"),
    ],
)
def test_unsuitable_server_is_refused_with_the_reason(change: dict[str, Any], reason: str) -> None:
    desired, observed = before_takeover(one=change)
    with pytest.raises(RefusedError, match="nothing was changed") as raised:
        check_takeover(desired, observed)
    assert reason in raised.value.what


def test_user_without_a_password_does_not_block_a_takeover() -> None:
    reader = "user reader on nopass ~q:* resetchannels -@all +get"
    desired, observed = before_takeover(
        mode="standalone", one={"acl": ("user default on #12 ~* +@all", reader)}
    )
    nodes = tuple(replace(node, acl=(*node.acl, reader)) for node in desired.nodes)
    check_takeover(replace(desired, nodes=nodes), observed)


def test_servers_in_containers_and_without_the_right_password_are_refused() -> None:
    desired, observed = before_takeover(mode="standalone")
    container = replace(observed, adopted={ONE: ProcessFacts(1, supervisor="container")})
    with pytest.raises(RefusedError, match=r"(?s)runs in a container.*redkeep migrate redis://"):
        check_takeover(desired, container)
    locked = replace(observed, nodes={**observed.nodes, ONE: Unreachable("WRONGPASS invalid username")})
    with pytest.raises(RefusedError, match="cannot authenticate: WRONGPASS") as raised:
        check_takeover(desired, locked)
    assert "REDKEEP_PASSWORD" in raised.value.next


def test_service_that_is_bound_to_the_old_one_is_refused() -> None:
    desired, observed = before_takeover(mode="standalone")
    process = replace(SERVICE, starters=Starters(bound_by=("shop.service",)))
    with pytest.raises(RefusedError, match=r"shop\.service would not run") as raised:
        check_takeover(desired, replace(observed, adopted={ONE: process}))
    assert "systemctl edit --full shop.service" in raised.value.next


def old_cluster(version: Version) -> tuple[Desired, Observed]:
    setup = setup_of("cluster", hosts=6, shards=3, replicas=1)
    observed = observation(setup, UP["cluster"])
    nodes = {name: replace(view, engine=Engine("redis", version)) for name, view in observed.views.items()}
    return desired_of(setup, UP["cluster"]), replace(
        observed, nodes=nodes, adopted=dict.fromkeys(nodes, SERVICE)
    )


def test_all_replicas_of_a_cluster_are_replaced_before_the_first_switchover() -> None:
    desired, observed = old_cluster(Version(6, 0, 16))
    check_takeover(desired, observed)
    steps = [s for s in plan(desired, observed) if s.stage == "restart"]
    assert [s.action for s in steps] == ["take-over"] * 3 + ["switchover", "take-over"] * 3
    assert {observed.views[s.node].role for s in steps[:3]} == {"replica"}
    assert "no way back to Redis 6.0.16" in " ".join(application_notes(desired, observed))


def test_data_of_an_old_replica_is_not_used_once_its_primary_is_newer() -> None:
    desired, observed = old_cluster(Version(6, 0, 16))
    assert outdated_replicas(desired, observed) == set()
    primary = next(n for n in desired.servers if observed.views[n.name].role == "primary")
    upgraded = replace(observed.views[primary.name], engine=Engine("redis", Version(6, 2, 14)))
    observed = replace(observed, nodes={**observed.nodes, primary.name: upgraded})
    shard = {n.name for n in desired.servers if n.shard == primary.shard}
    assert outdated_replicas(desired, observed) == shard - {primary.name}


@pytest.mark.parametrize(
    ("new", "works"), [("7.0.15", True), ("7.2.4", False), ("7.2.11", True), ("7.4.0", False)]
)
def test_versions_whose_bus_old_nodes_do_not_understand(new: str, works: bool) -> None:
    assert (not bus_problem(Engine("redis", Version(6, 0, 16)), Engine("redis", Version.parse(new)))) is works


def test_every_differing_setting_is_listed_with_the_line_that_keeps_it() -> None:
    config = {
        "dir": "/var/lib/redis",
        "port": "6379",
        "unixsocket": "/run/redis/redis.sock",
        "maxmemory-policy": "allkeys-lru",
        "lazyfree-lazy-expire": "yes",
        "slave-read-only": "no",
        "replica-read-only": "no",
        "cluster-migration-barrier": "2",
        "tcp-keepalive": "300",
        "requirepass": "secret",
    }
    notes = list(application_notes(*before_takeover(ONE, one={"config": config})))
    for words in (
        'settings: {unixsocket: "/run/redis/redis.sock", unixsocketperm: 700}',
        "write eviction: allkeys-lru",
        'settings: {lazyfree-lazy-expire: "yes"}',
        "read-only changes from no to yes",
        "cluster-migration-barrier changes from 2 to 1. It cannot be kept",
        "tcp-keepalive 300 -> 60",
        "NOSCRIPT",
    ):
        assert sum(words in note for note in notes) == 1, (words, notes)
    assert "secret" not in " ".join(notes)


def test_renamed_commands_must_be_allowed_or_denied_in_the_deployment_file() -> None:
    desired, observed = before_takeover()
    hidden = replace(SERVICE, settings={"rename-command": ("FLUSHALL ", "KEYS KEYS_admin", "DEBUG ")})
    observed = replace(observed, adopted=dict.fromkeys(observed.nodes, hidden))
    with pytest.raises(RefusedError, match="hides FLUSHALL, KEYS,") as raised:
        check_takeover(desired, observed)
    assert "{deny: [flushall, keys]}" in raised.value.next
    for rights in ({"deny": ("flushall", "keys")}, {"allow": ("flushall", "keys")}):
        spec = desired.spec.model_copy(update={"application": Application(**rights)})
        check_takeover(replace(desired, spec=spec), observed)
    assert any(
        "hides FLUSHALL, KEYS" in line for line in application_notes(replace(desired, spec=spec), observed)
    )


def test_notes_name_refused_commands_and_the_old_data_folder() -> None:
    used = {
        "info": {"cmdstat_bgsave": "calls=11", "cmdstat_slowlog|get": "calls=5"},
        "config": {"dir": "/var/lib/redis"},
    }
    text = " ".join(application_notes(*before_takeover(two=used)))
    assert "will be refused: bgsave to allow" in text
    assert "{allow: [bgsave]}" in text
    assert "/var/lib/redis keeps an old copy" in text
