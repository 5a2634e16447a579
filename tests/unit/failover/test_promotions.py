"""Which server becomes the primary in an outage, and which nodes may be emptied or removed.

A situation has one word for each server, the first being the primary's: a state, then changes such as ``,keys=0``.
"""

import asyncio
from contextlib import suppress
from dataclasses import replace
from functools import cache
from types import SimpleNamespace

import pytest
from tests.unit.planning.simulate import apply_all, bare, desired_of, observe, stop
from tests.unit.replication.test_replication import setup_of

from redkeep.errors import EngineError, RefusedError
from redkeep.model.topology import Address, ReplicaLine, SentinelPeer, Unreachable
from redkeep.planning.backup.refill import refills
from redkeep.planning.copies.bestcopy import best_replica
from redkeep.planning.failover.recovery import failed_primary, intact_copy, promotions
from redkeep.planning.failover.successor import successor_steps
from redkeep.planning.failover.switchover import replica_to_promote
from redkeep.planning.network.readdress import primary_by_roles
from redkeep.planning.placement.removal import check_leaving_nodes
from redkeep.planning.replication.differingkeys import differing_replicas
from redkeep.run.steps import removal
from redkeep.run.steps.failover.promote import require_silence
from redkeep.usecases import promote
from redkeep.usecases.promote import _require_best

NEVER_LINKED = {"master_link_down_since_seconds": "-1"}
#: State of a running server -> its role, its link, and fields of INFO.
RUNNING = {
    "primary": ("primary", True, {}),
    "linked": ("replica", True, {"master_last_io_seconds_ago": "0"}),
    "unheard": ("replica", True, {"master_last_io_seconds_ago": "8"}),
    "replica": ("replica", False, {}),
    "restarted": ("replica", False, NEVER_LINKED),
    "loading": ("replica", False, {"loading": "1"}),
}


@cache
def deployed(mode):
    setup = setup_of(mode, **({"shards": 3, "replicas": 1} if mode == "cluster" else {}))
    return setup, apply_all(setup, bare(setup))


def situation(mode, words):
    """The other states: ``down``, ``off`` (its host), ``lost`` (and given up), ``blank`` (its folder is gone)."""
    setup, world = deployed(mode)
    desired = desired_of(setup, world)
    servers = sorted(desired.servers, key=lambda n: (n.shard, n.initial_role != "primary"))
    states = {node: word.split(",") for node, word in zip(range(len(servers)), words.split(), strict=False)}
    for i, (state, *_) in states.items():
        world = world if state in RUNNING else stop(world, servers[i].name)
    observed = observe(setup, world)
    views, hosts = dict(observed.nodes), dict(observed.hosts)
    off = {servers[i].host for i, (state, *_) in states.items() if state in ("off", "lost")}
    for i, (state, *changes) in states.items():
        if state == "blank":
            paths, facts = servers[i].paths, hosts[servers[i].host]
            left = facts.existing_paths - {paths.data, paths.own_config, paths.nodes_conf}
            hosts[servers[i].host] = replace(facts, existing_paths=left)
        if state not in RUNNING:
            continue
        view, (role, link_up, info) = views[servers[i].name], RUNNING[state]
        fields = {"keys": 5, "offset": 10, "primary": None if role == "primary" else view.primary}
        fields |= {name: int(value) for name, value in (change.split("=") for change in changes)}
        if "follows" in fields:
            fields["primary"] = servers[fields.pop("follows")].announced
        info = {**view.info, "master_replid": "x", **info}
        views[servers[i].name] = replace(view, role=role, link_up=link_up, info=info, **fields)
    for node in desired.sentinels:
        others = (n for n in desired.sentinels if n != node)
        flags = {n.announced: frozenset(["s_down"] * (n.host in off)) for n in others}
        peers = tuple(SentinelPeer(address, "", each, {}) for address, each in flags.items())
        entry = replace(views[node.name].monitored[0], sentinel_details=peers)
        views[node.name] = replace(views[node.name], monitored=(entry,))
    views |= {node.name: Unreachable("off") for node in desired.nodes if node.host in off}
    hosts |= dict.fromkeys(off, Unreachable("off"))
    lost = frozenset(servers[i].host for i, (state, *_) in states.items() if state == "lost")
    return replace(desired, lost_hosts=lost), replace(observed, nodes=views, hosts=hosts), servers


def number(servers, node):
    return [n.name for n in servers].index(getattr(node, "name", node)) if node else None


@pytest.mark.parametrize(
    ("words", "best"),
    [
        ("off replica replica,offset=11", 2),
        ("off replica,offset=11 replica,keys=9", 1),
        ("off restarted,offset=0 restarted,offset=0,keys=9", 2),
        ("off restarted,offset=0 replica,keys=0", 1),
        ("off replica loading,offset=11", 1),
        ("off replica replica,offset=11,syncing=1", 1),
        ("off restarted,keys=0 down", None),
        ("off replica,keys=0 down", 1),
        ("primary,offset=11 replica down", 1),
    ],
)
def test_the_replica_with_the_newest_data(words, best):
    desired, observed, servers = situation("standalone", words)
    assert number(servers, best_replica(desired, observed, servers[0])) == best


@pytest.mark.parametrize(
    ("mode", "words", "refusal"),
    [
        ("standalone", "off replica replica", ""),
        ("standalone", "down replica replica", ""),
        ("standalone", "primary replica replica", "answers"),
        ("standalone", "off replica primary", "the primary h3:6379 answers"),
        ("standalone", "off loading replica", "still loading"),
        ("standalone", "off down replica", "does not answer"),
        ("standalone", "off replica,follows=2 replica", "follows h3:6379, which answers"),
        ("standalone", "off replica replica,offset=11", "has newer data"),
        ("standalone", "off restarted,keys=0,offset=99 replica", "has newer data"),
        ("sentinel", "off replica replica", "only the Sentinels"),
        ("sentinel", "off replica off", ""),
        ("sentinel", "down replica off", "only the Sentinels"),
        ("cluster", "down replica", ""),
        ("cluster", "down replica down", "more than half must vote"),
        ("cluster", "off replica down", ""),
    ],
)
def test_promote_takes_the_second_server(mode, words, refusal):
    desired, observed, servers = situation(mode, words)
    try:
        assert failed_primary(desired, observed, servers[1]) == servers[0]
        _require_best(desired, observed, servers[1])
    except RefusedError as error:
        assert refusal
        assert refusal in error.what
    else:
        assert not refusal


@pytest.mark.parametrize(
    ("words", "is_advised"),
    [
        ("off replica replica", True),
        ("off unheard down", True),
        ("off linked down", False),
        ("down unheard down", False),
    ],
)
def test_promote_is_not_advised_while_the_primary_runs(words, is_advised):
    desired, observed, _ = situation("standalone", words)
    assert bool([*promotions(desired, observed)]) == is_advised


@pytest.mark.parametrize(
    ("link", "silent", "is_refused"),
    [("down", 0, False), ("up", 99, False), ("up", 0, True), ("up", 3, True)],
)
def test_a_primary_that_still_feeds_its_replica_is_not_replaced(link, silent, is_refused, monkeypatch):
    desired, observed, servers = situation("standalone", "off linked down")
    clock = iter(range(0, 1000, 10))
    monkeypatch.setattr(
        "redkeep.run.steps.failover.promote.time", SimpleNamespace(monotonic=lambda: next(clock))
    )

    async def call(*_):
        return f"master_link_status:{link}\r\nmaster_last_io_seconds_ago:{silent}\r\n".encode()

    context = SimpleNamespace(desired=desired, observed=observed, fleet=SimpleNamespace(call=call))
    if is_refused:
        with pytest.raises(RefusedError, match="still runs"):
            asyncio.run(require_silence(context, *servers[:2]))
    else:
        assert asyncio.run(require_silence(context, *servers[:2])) is None


@pytest.mark.parametrize(
    ("mode", "words", "chosen"),
    [
        ("standalone", "lost replica replica,offset=11", 2),
        ("standalone", "off replica replica", None),
        ("standalone", "down replica replica", None),
        ("standalone", "lost primary replica", None),
        ("standalone", "replica,follows=1,offset=11 replica replica", 0),
        ("sentinel", "replica,follows=1 off replica,offset=11", 0),
    ],
)
def test_apply_promotes_only_if_no_primary_can_exist(mode, words, chosen):
    desired, observed, servers = situation(mode, words)
    assert number(servers, replica_to_promote(desired, observed)) == chosen


@pytest.mark.parametrize(
    ("mode", "words", "is_promoted"),
    [
        ("standalone", "replica replica replica", True),
        ("standalone", "linked replica replica", False),
        ("standalone", "replica replica down", False),
        ("sentinel", "replica replica replica", False),
    ],
)
def test_a_primary_outside_the_deployment_might_still_run(mode, words, is_promoted):
    desired, observed, servers = situation(mode, words)
    view = replace(observed.views[servers[0].name], primary=Address("192.0.2.9", 6379))
    observed = replace(observed, nodes={**observed.nodes, servers[0].name: view})
    assert bool(replica_to_promote(desired, observed)) == is_promoted


@pytest.mark.parametrize(
    ("mode", "words", "expected"),
    [
        ("standalone", "primary linked linked", []),
        ("standalone", "primary blank linked", []),
        ("standalone", "blank replica replica,offset=11", [("replace-primary", 2)]),
        ("standalone", "blank restarted,offset=0,keys=9 restarted,offset=0", [("replace-primary", 1)]),
        ("standalone", "blank replica replica,keys=0,offset=11", [("replace-primary", 1)]),
        ("standalone", "blank primary replica,offset=11", [("replace-primary", 1)]),
        ("standalone", "blank replica,keys=0 replica,keys=0", []),
        ("standalone", "blank replica off", "refused"),
        ("sentinel", "blank replica,offset=11 replica", [("replace-primary", 1)]),
        ("cluster", "blank replica", [("replace-primary", 1)]),
        ("cluster", "blank loading", [("start-survivor", 1), ("replace-primary", 1)]),
        ("cluster", "blank down", [("start-survivor", 1)]),
        ("cluster", "blank off", "refused"),
        ("cluster", "down replica", []),
    ],
)
def test_a_replica_replaces_a_primary_that_has_lost_its_files(mode, words, expected):
    desired, observed, servers = situation(mode, words)
    try:
        steps = [(step.action, number(servers, step.node)) for step in successor_steps(desired, observed)]
    except RefusedError:
        steps = "refused"
    assert steps == expected


@pytest.mark.parametrize(
    ("mode", "words", "is_refilled"),
    [
        ("sentinel", "blank blank blank", True),
        ("sentinel", "blank blank restarted,keys=0", True),
        ("sentinel", "blank blank restarted", False),
        ("sentinel", "blank blank replica,keys=0", False),
        ("sentinel", "blank blank loading,keys=0", False),
        ("sentinel", "blank blank down", False),
        ("sentinel", "blank blank off", False),
        ("sentinel", "blank blank lost", True),
        ("sentinel", "restarted,keys=0,follows=1 restarted,keys=0 restarted,keys=0", False),
        ("cluster", "blank blank", True),
        ("cluster", "blank replica", False),
        ("cluster", "blank down", False),
    ],
)
def test_only_a_shard_without_any_copy_is_filled_from_the_store(mode, words, is_refilled):
    desired, observed, servers = situation(mode, words)
    assert [each.node for each in refills(desired, observed)] == servers[:is_refilled]


@pytest.mark.parametrize(
    ("words", "copy"),
    [
        ("down primary replica,offset=11", 1),
        ("down replica replica,offset=11", 2),
        ("down replica,keys=0 down", None),
    ],
)
def test_salvage_prefers_an_intact_copy(words, copy):
    desired, observed, servers = situation("standalone", words)
    assert number(servers, intact_copy(desired, observed, servers[0])) == copy


@pytest.mark.parametrize(
    ("words", "primary"),
    [
        ("primary linked linked", 0),
        ("primary primary linked,follows=1", 1),
        ("off replica replica", 0),
        ("lost replica replica,offset=11", 2),
        ("lost replica replica,offset=11,keys=0", 1),
    ],
)
def test_the_primary_after_a_change_of_addresses(words, primary):
    desired, observed, servers = situation("standalone", words)
    assert number(servers, primary_by_roles(desired, observed)) == primary


@pytest.mark.parametrize(
    ("words", "differs"),
    [
        ("primary linked linked", False),
        ("primary linked,keys=4 linked", True),
        ("primary linked,keys=6 linked", True),
        ("primary linked,keys=4,offset=4 linked", False),
        ("primary linked,keys=4,offset=5 linked", True),
        ("primary replica,keys=4 linked", False),
    ],
)
def test_only_a_replica_with_other_keys_is_filled_again(words, differs):
    desired, observed, servers = situation("standalone", words)
    assert [*differing_replicas(desired, observed)] == [servers[1].name] * differs


@pytest.mark.parametrize(
    ("mode", "words", "leaves", "is_refused"),
    [
        ("standalone", "primary linked linked", 0, False),
        ("standalone", "down replica replica", 0, True),
        ("standalone", "off replica replica", 0, True),
        ("standalone", "lost replica replica", 0, False),
        ("standalone", "primary off linked", 1, False),
        ("cluster", "down replica", 0, True),
        ("cluster", "lost down", 0, True),
        ("cluster", "primary down", 1, False),
    ],
)
def test_a_primary_that_does_not_answer_is_not_removed(mode, words, leaves, is_refused):
    desired, observed, servers = situation(mode, words)
    node = servers[leaves]
    staying = tuple(
        replace(n, initial_role="primary") if n == servers[2] else n for n in desired.nodes if n != node
    )
    desired = replace(desired, nodes=staying, leaving=(node,))
    if is_refused:
        with pytest.raises(RefusedError, match="cannot remove"):
            check_leaving_nodes(desired, observed)
    else:
        assert check_leaving_nodes(desired, observed) is None


@pytest.mark.parametrize(
    ("step", "mode", "words", "now", "is_taken_down"),
    [
        ("remove_node", "standalone", "replica,follows=1", "", True),
        ("remove_node", "standalone", "primary", "has replicas", False),
        ("remove_node", "standalone", "replica,follows=1", "another syncs", False),
        ("remove_node", "cluster", "primary,keys=0", "", False),
        ("remove_node", "cluster", "primary,keys=0", "no slots", True),
        ("remove_node", "cluster", "primary", "no slots", False),
        ("remove_node", "cluster", "primary", "silent", False),
        ("clear_node", "standalone", "primary,keys=0", "", True),
        ("clear_node", "standalone", "primary", "", False),
        ("clear_node", "standalone", "primary,keys=0", "silent", False),
    ],
)
async def test_a_node_is_taken_down_only_without_data_of_its_own(
    step, mode, words, now, is_taken_down, monkeypatch
):
    desired, observed, servers = situation(mode, words)
    view, taken = observed.views[servers[0].name], []
    if now == "has replicas":
        view = replace(view, replicas=(ReplicaLine(servers[1].announced, "online", 0, 0),))
    elif now == "no slots":
        nodes = tuple(replace(node, slots=()) for node in view.cluster.nodes)
        view = replace(view, cluster=replace(view.cluster, nodes=nodes))
    elif now == "silent":
        view = Unreachable("timeout")

    async def answer(value):
        return value

    synced = removal.Pending() if now == "another syncs" else True
    monkeypatch.setattr(removal, "_take_down", lambda _, node: answer(taken.append(node)))
    monkeypatch.setattr(removal, "wait_for_node", lambda *_: answer(synced))
    monkeypatch.setattr(removal, "_KEY_DELETION_TIMEOUT_S", 0.01)
    context = SimpleNamespace(
        desired=desired, observed=observed, fleet=SimpleNamespace(view=lambda _: answer(view))
    )
    with suppress(EngineError):
        await getattr(removal, step)(context, servers[0].step("remove", step, ""))
    assert taken == servers[:is_taken_down]


def with_second_replica_starting(words):
    desired, observed, servers = situation("standalone", words)[:3]
    facts = observed.hosts[servers[2].host]
    facts = replace(facts, services={**facts.services, servers[2].paths.unit: "activating"})
    return desired, replace(observed, hosts={**observed.hosts, servers[2].host: facts}), servers


@pytest.mark.parametrize("words", ["off restarted down", "off restarted loading"])
def test_the_advice_names_a_replica_that_is_still_starting(words):
    desired, observed, servers = with_second_replica_starting(words)
    ((_, remedy),) = promotions(desired, observed)
    assert f"cannot tell whether {servers[2].name} has newer data" in str(remedy)


def test_promote_waits_for_a_replica_that_is_still_starting(monkeypatch):
    desired, before, servers = with_second_replica_starting("off restarted down")
    after = situation("standalone", "off restarted replica")[1]
    looks = [SimpleNamespace(desired=desired, observed=observed) for observed in (before, before, after)]

    async def look_again(*_):
        return looks.pop(0)

    monkeypatch.setattr(promote, "current_state", look_again)
    state = asyncio.run(promote._with_started_replicas(None, looks.pop(0), servers[1]))
    assert state.observed is after
