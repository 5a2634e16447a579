"""What a switchover or a promotion does when votes, replies or the new primary fail to come."""

import asyncio
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.world import World, clock, entries, gone, now, observed, reply, view

from redkeep.errors import NodeUnreachable, ReplyError
from redkeep.run.steps.failover import (
    abortedfailover,
    promote,
    replicapriority,
    successor,
    switchover,
    switchoverend,
)
from redkeep.run.steps.failover import sentinelswitchover as sentinels
from redkeep.run.steps.replication import roles

ROW = ("text", "changes", "expected")
OFF, THREE = NodeUnreachable("off"), "primary linked linked"


def entry(viewer, i, **fields):
    """Changes what a node of a Cluster reports about another."""

    def change(world):
        cluster, address = world.now[world.names[viewer]].cluster, world.node(i).announced
        id_ = cluster.my_id if viewer == i else next(n.id for n in cluster.nodes if n.address == address)
        nodes = tuple(replace(node, **fields) if node.id == id_ else node for node in cluster.nodes)
        world.set_now(viewer, cluster=replace(cluster, nodes=nodes))

    return change


def promoted(i):
    return now(i, role="primary", primary=None)


UNPAUSE = "0 CLIENT UNPAUSE"


@table(("primary", "gave_back", "changes", "expected"), [
    ("the candidate", 1, False, [], f"0 REPLICAOF @1; 0 CLIENT KILL; {UNPAUSE}"),
    ("another replica", 2, False, [], f"0 REPLICAOF @2; 0 CLIENT KILL; {UNPAUSE}; EngineError the Sentinels promoted"),
    ("the role was given back", 0, True, [], f"{UNPAUSE}; SwitchoverUndone"),
    ("the Sentinels chose the old primary", 0, False, [], ""),
    ("the connection breaks", 0, True, [reply(UNPAUSE, OFF)], f"{UNPAUSE}; {UNPAUSE}; SwitchoverUndone"),
    ("none", None, False, [], "EngineError no server accepts writes"),
])  # fmt: skip
async def test_the_old_primary_follows_the_server_that_was_promoted(
    primary, gave_back, changes, expected, monkeypatch
):
    world = World(monkeypatch, "sentinel replica,follows=1 replica replica", changes)
    if primary is not None:
        promoted(primary)(world)
    world.skip(
        sentinels,
        "_wait_until_promotable",
        "_align_with_info",
        "_pause_until_synced",
        "_demote_and_fail_over",
    )
    world.skip(
        sentinels, "forget_former_addresses", "closing_commands", result=["a former address"][:gave_back]
    )
    monkeypatch.setattr(sentinels, "prefer_replica", lambda *_: nullcontext())
    monkeypatch.setattr(sentinels, "AbortedFailover", lambda *_: Stub(watch=AsyncMock(), gave_back=gave_back))
    monkeypatch.setattr(sentinels, "asyncio", Stub(**vars(asyncio) | {"sleep": AsyncMock()}))

    async def first_matching(nodes, condition, _):
        return next(iter([node for node in nodes if await condition(node)]), None)

    monkeypatch.setattr(sentinels, "_first_matching", first_matching)
    await world.check(
        sentinels.sentinel_switchover(world.context, world.observed, world.node(0), world.node(1)), expected
    )


@table(
    ("nodes", "expected"),
    [("it matches", ["yes"], "yes"), ("it does not", ["no"], None), ("no nodes", [], None)],
)
async def test_only_a_node_that_meets_the_condition_is_found(nodes, expected, monkeypatch):
    World(monkeypatch, f"sentinel {THREE}")  # no wait takes time
    assert (
        await sentinels._first_matching(nodes, AsyncMock(side_effect=lambda node: node == "yes"), 9)
        == expected
    )


@table(("changes", "known"), [("all", [], True), ("one is alone", [entries("s1", sentinels=())], False)])
async def test_new_sentinels_must_have_found_each_other(changes, known, monkeypatch):
    world = World(monkeypatch, f"sentinel {THREE}", changes)
    world.desired = replace(world.desired, leaving=(world.node("s0"),))
    assert await sentinels._know_each_other(world.context) == known
    assert await sentinels._choose_sentinel(world.context, world.node(0))


SET = "CONFIG SET replica-priority"


@table(("changes", "expected"), [
    ("a rival fails twice", [reply(f"2 {SET}", OFF)], f"0 {SET} 100; 1 {SET} 1; 2 {SET}; 2 {SET}"),
    ("a rival hangs", [reply(f"2 {SET}", NodeUnreachable("slow", kind="timeout"))], f"0 {SET}; 1 {SET}; 2 {SET}"),
    ("the candidate fails", [reply(f"1 {SET}", OFF)], f"0 {SET}; 1 {SET}; 2 {SET}; NodeUnreachable"),
])  # fmt: skip
async def test_only_the_priority_of_the_candidate_must_be_set(changes, expected, monkeypatch):
    world = World(monkeypatch, f"sentinel {THREE}", changes)
    await world.check(replicapriority.set_priorities(world.context, world.node(1)), expected)


async def test_a_single_replica_needs_no_priority(monkeypatch):
    context = Stub(desired=Stub(all_servers=["primary", "replica"]))
    async with replicapriority.prefer_replica(context, "replica") as inside:
        assert inside is None


ENDED = "wait_for_sentinels; repoint_replicas"


@table(("text", "changes", "answers", "expected"), [
    ("Sentinels", f"sentinel {THREE}", [], {}, f"sentinel_switchover; {ENDED}; disconnect_clients; wait_for_replicas"),
    ("they were asked before", "sentinel linked,follows=1 primary linked", [], {},
     f"set_priorities; {ENDED}; disconnect_clients; wait_for_replicas"),
    ("the candidate stays far behind", "sentinel primary,offset=999999999 linked linked", [], {}, "RefusedError"),
    ("the connection breaks", "standalone linked,follows=1 primary linked", [], {"repoint_replicas": InTurn(OFF, None)},
     f"{ENDED}; wait_for_new_primary; repoint_replicas; wait_for_replicas"),
    ("a Cluster", "cluster linked,follows=1 primary", [], {}, "wait_for_replicas"),
    ("its old primary is replaced next", "cluster linked,follows=1 primary",
     [lambda world: observed(adopted={world.names[0]: None})(world)], {}, ""),
])  # fmt: skip
async def test_a_switchover_ends_when_the_shard_follows(text, changes, answers, expected, monkeypatch):
    world, calls = World(monkeypatch, text, changes), Calls(monkeypatch, answers)
    calls.stub(switchover, "sentinel_switchover set_priorities repoint_replicas disconnect_clients")
    waits = {
        name: calls.coroutine(name)
        for name in ("wait_for_sentinels", "wait_for_new_primary", "wait_for_replicas")
    }
    calls.skip(switchover, "wait_until_close", SwitchoverEnd=Stub(**waits))
    monkeypatch.setattr(switchover, "QUIET_SECONDS", 0)
    await calls.check(switchover.switch_over(world.context, world.step(1, **{"from": 0, "to": 1})), expected)


UNKNOWN = {"primary_id": "another"}


@table(("changes", "expected"), [
    ("all list it", [], ""),
    ("one voter does not", [entry(2, 1, **UNKNOWN)], ""),
    ("two do not", [entry(2, 1, **UNKNOWN), entry(4, 1, **UNKNOWN)], "RefusedError"),
    ("one does not, and one is down", [entry(2, 1, **UNKNOWN), gone(4)], "RefusedError"),
    ("its primary does not", [entry(0, 1, **UNKNOWN)], "RefusedError"),
])  # fmt: skip
async def test_a_majority_must_list_the_candidate_as_a_replica(changes, expected, monkeypatch):
    world = World(monkeypatch, "cluster primary linked", changes)
    answer_ids(world, switchover)
    work = switchover._wait_until_known_as_replica(
        world.context, world.observed, world.node(0), world.node(1)
    )
    await world.check(work, expected)


def answer_ids(world, module):
    ids = AsyncMock(side_effect=lambda _, node: world.now[node.name].cluster.my_id)
    world.monkeypatch.setattr(module, "cluster_id", ids)


@table(("at_once", "info", "age", "seconds"), [
    ("it was just promoted", False, b"master_replid2:ab", 10, [1]),
    ("long enough ago", False, b"master_replid2:ab", 11, []),
    ("it was never promoted", False, b"master_replid2:00", 0, []),
    ("it does not say", False, ReplyError("NOPERM"), 0, []),
    ("the engine votes at once", True, b"master_replid2:ab", 0, []),
])  # fmt: skip
async def test_a_second_switchover_waits_until_the_primaries_vote_again(
    at_once, info, age, seconds, monkeypatch
):
    answers = [info, [b"cluster-node-timeout", b"5000"], b"id=1 age=%d" % age]
    context = Mock(observed=Stub(views={}), fleet=AsyncMock())
    context.fleet.client.return_value.pipeline.return_value = answers
    monkeypatch.setattr(switchover, "asyncio", waits := AsyncMock())
    await switchover._wait_until_voters_can_vote(
        context, Stub(name="a", engine=Stub(supports=lambda _: at_once))
    )
    assert [call.args[0] for call in waits.sleep.call_args_list] == seconds


FAILOVER = "0 FAILOVER TO @1"


@table(("answers", "expected"), [
    ("readers are closed first", {"pause_for_readers": True}, f"{UNPAUSE}; {FAILOVER}"),
    ("the new primary is silent for a moment", {"reports_primary": InTurn(True, OFF)}, FAILOVER),
    ("and stays silent", {"reports_primary": InTurn(True, OFF), "wait_for_new_primary": OFF},
     f"{FAILOVER}; NodeUnreachable"),
])  # fmt: skip
async def test_a_standalone_switchover_needs_an_answer_of_the_new_primary(answers, expected, monkeypatch):
    world, calls = World(monkeypatch, f"standalone {THREE}"), Calls(monkeypatch, answers)
    end = Stub(wait_for_new_primary=calls.coroutine("wait_for_new_primary"))
    calls.skip(
        switchover,
        "spawn_gate pause_for_readers",
        closing_commands=[],
        reports_primary=True,
        SwitchoverEnd=end,
    )
    monkeypatch.setattr(switchover, "in_background", lambda work: nullcontext(work.close()))
    await world.check(switchover._failover_to(world.context, world.node(0), world.node(1)), expected)


SWAPPED, INCOMPLETE = "linked,follows=1 primary linked,follows=1", "EngineError *not complete"


@table(("wait", *ROW), [
    ("the Sentinels agree", "sentinels", f"sentinel {SWAPPED}", [entries(names=1)], ""),
    ("one is down", "sentinels", f"sentinel {SWAPPED}", [entries(names=1), gone("s0")], ""),
    ("one does not", "sentinels", f"sentinel {SWAPPED}", [entries("s0", "s1", names=1)], INCOMPLETE),
    ("the new primary answers", "new_primary", f"standalone {SWAPPED}", [], ""),
    ("it has just fallen silent", "new_primary", f"standalone {SWAPPED}", [gone(1)], INCOMPLETE),
    ("it is a replica again", "new_primary", "standalone replica,follows=1 replica replica", [], "SwitchoverUndone"),
    ("another has replaced it", "new_primary", "standalone primary down linked", [], "SwitchoverUndone"),
    ("all follow", "replicas", f"sentinel {SWAPPED}", [entries(names=1)], ""),
    ("a Sentinel is in a failover", "replicas", f"sentinel {SWAPPED}",
     [entries("s0", flags=frozenset({"failover_in_progress"}))], INCOMPLETE),
    ("a replica that was down before", "replicas", "standalone linked,follows=1 primary down", [], ""),
    ("the old primary is still one", "replicas", "standalone primary primary linked,follows=1", [], INCOMPLETE),
    ("no replica can follow it", "replicas", f"standalone {SWAPPED}", [gone(1)], INCOMPLETE),
    ("the old primary follows another", "replicas", "cluster linked,follows=1 primary",
     [entry(1, 1, slots=("0-9",), flags=frozenset({"myself", "master"}))], INCOMPLETE),
])  # fmt: skip
async def test_a_switchover_is_complete_only_if_all_name_the_new_primary(
    wait, text, changes, expected, monkeypatch
):
    world = World(monkeypatch, text, changes)
    world.skip(switchoverend, "wait_for_full_syncs", result=False)
    monkeypatch.setattr(switchoverend, "time", clock(0))
    end = switchoverend.SwitchoverEnd(world.context, world.node(0), world.node(1))
    await world.check(getattr(end, f"wait_for_{wait}")(), expected)


@table(("syncs", "seconds", "expected"), [
    ("it has just stopped", False, 0, INCOMPLETE), ("it stays down", False, 6, ""),
    ("a full sync gives it time", True, 6, ""),
])  # fmt: skip
async def test_a_switchover_waits_for_the_old_primary_only_for_a_time(syncs, seconds, expected, monkeypatch):
    world = World(monkeypatch, f"standalone {SWAPPED}", [gone(0)])
    world.skip(switchoverend, "wait_for_full_syncs", result=syncs)
    monkeypatch.setattr(switchoverend, "time", clock(seconds))
    await world.check(
        switchoverend.SwitchoverEnd(world.context, world.node(0), world.node(1)).wait_for_replicas(), expected
    )


FORCE = "1 CLUSTER FAILOVER FORCE"


@table(("changes", "expected"), [
    ("no majority votes", [reply(FORCE, b"OK")], f"{FORCE}; EngineError *not elected"),
    ("the Cluster stays down", [reply("1 CLUSTER INFO", b"cluster_state:fail")], f"{FORCE}; EngineError *is the primary"),
])  # fmt: skip
async def test_an_election_that_brings_no_writes_back_is_an_error(changes, expected, monkeypatch):
    world = World(monkeypatch, "cluster down replica", changes)
    limit = 4 * world.desired.spec.timing.detection_ms / 1000 + 2 * promote.VOTE_LIMIT
    monkeypatch.setattr(promote, "time", clock(limit))
    await world.check(promote._elect(world.context, world.node(1)), expected)


async def test_a_primary_that_was_just_heard_is_not_taken_for_down(monkeypatch):
    world = World(monkeypatch, "standalone off linked replica")
    monkeypatch.setattr(promote, "time", clock(2))
    await world.check(promote.require_silence(world.context, world.node(0), world.node(1)), "StuckError")


def with_slots(*viewers):
    return [entry(viewer, 1, slots=("0-9",)) for viewer in viewers]


@table(("changes", "expected"), [
    ("all have learned it", with_slots(1, 2, 3, 4, 5), ""),
    ("one has not", with_slots(1, 2, 3, 4), "StuckError"),
    ("that one is down", [*with_slots(1, 2, 3, 4), gone(5)], ""),
    ("one still follows the lost primary",
     [*with_slots(1, 2, 3, 4, 5), lambda world: world.set_now(5, primary=world.node(0).announced)], "StuckError"),
])  # fmt: skip
async def test_the_cluster_must_learn_of_a_successor(changes, expected, monkeypatch):
    world = World(monkeypatch, "cluster blank replica", [promoted(1), *changes])
    answer_ids(world, successor)
    await world.check(successor._in_cluster(world.context, world.node(0), world.node(1)), expected)


@table(("text", "displaced", "expected"), [
    ("its folder is there", "primary linked", False, ""),
    ("a replica without its folder", "primary linked", True, "write node.conf"),
    ("a primary without its folder", "linked,follows=1 primary", True, ""),
])  # fmt: skip
async def test_a_role_is_saved_where_the_next_start_reads_it(text, displaced, expected, monkeypatch):
    world = World(monkeypatch, f"standalone {text}", [view(1, keys=5)])
    world.unsaved.add(1)
    Calls(monkeypatch).skip(roles, is_displaced=displaced)
    await world.check(roles.save_role(world.context, world.step(1)), expected)
    assert bool(world.unsaved) == bool(expected)


@table(("holders", "waited", "expected"), [
    ("no former primary copies", [""], False, ""),
    ("it ends", ["h1:6379", ""], True, ""),
    ("it goes on", ["h1:6379"], None, "EngineError"),
])  # fmt: skip
async def test_no_promotion_while_a_former_primary_takes_its_role_back(
    holders, waited, expected, monkeypatch
):
    world, calls = World(monkeypatch, "standalone down replica replica"), Calls(monkeypatch)
    calls.skip(roles, _returning_primary=InTurn(*holders))
    assert await calls.check(roles.wait_for_take_back(world.context), expected) == waited


async def test_writes_stay_paused_if_the_role_did_not_go_back(monkeypatch):
    world = World(monkeypatch, "sentinel replica,follows=1 replica replica")
    aborted = abortedfailover.AbortedFailover(world.context, world.node(0), "old")
    aborted._repeated, aborted._if_aborted = True, AsyncMock(return_value=None)
    await world.check(aborted._end_outage(world.observed), "")


@table(
    ("waits", "expected"),
    [("no wait runs", None, "EngineError"), ("a wait must end", True, "make_primary 1")],
)
async def test_the_server_that_all_sentinels_name_is_admitted_only_to_end_a_wait(
    waits, expected, monkeypatch
):
    world = World(monkeypatch, "sentinel lost replica replica", [entries(names=1)])
    world.stub(roles, "make_primary")
    Calls(monkeypatch).skip(roles, is_needlessly_barred=True, current_wait=waits)
    await world.check(roles.promote(world.context, world.step(1)), expected)


@table(("displaced",), [("its folder is there", False), ("it is gone", True)])
async def test_a_repointed_replica_saves_its_role_if_it_can(displaced, monkeypatch):
    world = World(monkeypatch, "standalone linked,follows=1 primary linked")
    Calls(monkeypatch).skip(switchover, is_displaced=displaced, closing_commands=[])
    await world.check(switchover._repoint(world.context, world.node(2), world.node(1)), "2 REPLICAOF @1")
    assert bool(world.unsaved) == displaced


@table(("text", "changes", "agree"), [
    ("all name a primary", "replica,follows=1 primary replica", [entries(names=1)], True),
    ("one names another", "primary primary replica", [entries("s1", names=1)], False),
    ("they name a replica", "primary linked linked", [entries(names=1)], False),
    ("they name a stranger", "primary linked linked", [entries(address=("192.0.2.1", 1))], False),
    ("none answers", "primary linked linked", [gone(f"s{i}") for i in range(3)], False),
])  # fmt: skip
async def test_the_sentinels_agree_only_on_a_primary(text, changes, agree, monkeypatch):
    assert await successor._sentinels_agree(World(monkeypatch, f"sentinel {text}", changes).context) == agree
