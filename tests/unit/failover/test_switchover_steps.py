"""A switchover promotes only a replica with every write, and gives the role back only if no failover can begin."""

from contextlib import nullcontext
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock

from tests.unit.gate.gateworld import table
from tests.unit.world import World, clock, entries, gone, now, reply, view

from redkeep.errors import ReplyError
from redkeep.run.steps.failover import abortedfailover, replicapriority, sentinelswitchover, switchover

ROW = ("changes", "expected")
PAUSE, UNPAUSE = "0 CLIENT PAUSE * WRITE", "0 CLIENT UNPAUSE"
DEMOTED = f"{PAUSE}; {PAUSE}; 0 REPLICAOF 127.0.0.1"
END = f"0 REPLICAOF @1; 0 CLIENT KILL; {UNPAUSE}"
SWITCHED = f"{DEMOTED}; 0 REPLICAOF @1; s2 SENTINEL FAILOVER; {END}"
REFUSED, TAKEN_BACK = "RefusedError", f"{PAUSE}; {UNPAUSE}; RefusedError"


def listed(candidate=None, rival=None):
    """What the Sentinels report about the two replicas."""

    def change(world):
        answer = []
        for i, fields in ((1, {"slave-priority": 1} | (candidate or {})), (2, rival or {})):
            host, port = world.node(i).announced
            usual = {
                "name": i,
                "ip": host,
                "port": port,
                "flags": "slave",
                "master-link-status": "ok",
                "slave-priority": 100,
            }
            answer.append([str(word).encode() for pair in (usual | fields).items() for word in pair])
        world.set_reply("* SENTINEL SLAVES", answer)

    return change


def write_before_the_demotion(world):
    async def closing_commands(_):
        world.set_now(0, offset=11)
        return []

    world.monkeypatch.setattr(sentinelswitchover, "closing_commands", closing_commands)


@table(ROW, [
    ("all is well", [], SWITCHED),
    ("another replica is down", [gone(2)], SWITCHED),
    ("the candidate is behind", [now(1, offset=9)], TAKEN_BACK),
    ("another replica is behind", [now(2, offset=9)], TAKEN_BACK),
    ("the pause has run out", [lambda w: w.monkeypatch.setattr(sentinelswitchover, "time", clock(1))], TAKEN_BACK),
    ("a last write is missing", [write_before_the_demotion], f"{DEMOTED}; {END}"),
    ("another replica has no link", [now(2, link_up=False)], REFUSED),
    ("the candidate is down", [gone(1)], REFUSED),
    ("a failover runs", [entries("s0", flags=frozenset({"master", "failover_in_progress"}))], REFUSED),
    ("the Sentinel names another primary", [entries("s2", names=2)], REFUSED),
    ("all take the primary for down", [entries(flags=frozenset({"master", "s_down"}))], REFUSED),
    ("no quorum", [reply("* SENTINEL CKQUORUM", ReplyError("NOQUORUM"))], REFUSED),
    ("one has no quorum", [reply("s2 SENTINEL CKQUORUM", ReplyError("NOQUORUM"))], SWITCHED.replace("s2", "s1")),
    ("a rival has the same priority", [listed(rival={"slave-priority": 1})], REFUSED),
    ("that rival is down", [listed(rival={"slave-priority": 1, "flags": "slave,s_down"})], SWITCHED),
    ("priority 0", [listed({"slave-priority": 0})], REFUSED),
    ("old readings, a rival has restarted", [listed({"slave-priority": 100}, {"slave-priority": 0})], REFUSED),
    ("old readings, a rival returns", [listed({"slave-priority": 100}, {"flags": "slave,disconnected"})], REFUSED),
    ("listed without a link", [listed({"master-link-status": "err"})], REFUSED),
    ("listed as disconnected", [listed({"flags": "slave,disconnected"})], REFUSED),
])  # fmt: skip
async def test_sentinels_promote_only_after_the_last_write(changes, expected, monkeypatch):
    world, module = World(monkeypatch, "sentinel primary linked linked", [listed()]), sentinelswitchover
    world.skip(
        module,
        "forget_former_addresses",
        "_align_with_info",
        "_wait_for_announcement",
        "closing_commands",
        result=[],
    )
    world.skip(module, "_wait_for_promotion", result=world.node(1))
    monkeypatch.setattr(module, "prefer_replica", lambda *_: nullcontext())
    monkeypatch.setattr(module, "AbortedFailover", lambda *_: Stub(watch=AsyncMock()))
    monkeypatch.setattr(module, "time", clock(0))
    for change in changes:
        change(world)
    await world.check(
        module.sentinel_switchover(world.context, world.observed, world.node(0), world.node(1)), expected
    )
    assert not world.unsaved


@table(("priority", "expected"), [
    ("the bar has ended", 100, "0 CONFIG; 1 CONFIG SET * 1; 2 CONFIG; 0 CONFIG; 1 CONFIG SET * 100; 2 CONFIG"),
    ("the gate keeps its bar", 0, REFUSED),
])  # fmt: skip
async def test_a_switchover_overrides_no_bar(priority, expected, monkeypatch):
    world = World(monkeypatch, "sentinel primary linked linked")
    world.set_reply("1 INFO", f"slave_priority:{priority}".encode())

    async def prefer():
        async with replicapriority.prefer_replica(world.context, world.node(1)):
            pass

    await world.check(prefer(), expected)


def reported(for_ms, info_age_ms=0):
    """The Sentinels have seen the old primary as a replica for this time. They take it for down after 25 s."""
    fields = {"role-reported": "slave", "role-reported-time": str(for_ms), "info-refresh": str(info_age_ms)}
    return entries(settings=fields | {"down-after-milliseconds": "5000"})


ASKED, GIVEN_BACK = "s? SENTINEL FAILOVER", f"0 REPLICAOF NO ONE; {UNPAUSE}"


@table(("seconds", *ROW), [
    ("at first it is repeated", 1, [], ASKED),
    ("the repetition is refused", 1, [reply(ASKED, ReplyError("INPROG"))], f"{ASKED}; {GIVEN_BACK}"),
    ("later the role goes back", 4, [], GIVEN_BACK),
    ("a replica was promoted", 4, [now(2, role="primary")], ""),
    ("the old primary has restarted", 4, [now(0, run_id="new")], ""),
    ("it copies a replica", 4, [now(0, syncing=True)], ""),
    ("it does not answer", 4, [gone(0)], ""),
    ("a Sentinel is hidden", 4, [gone("s1")], ""),
    ("a Sentinel is stopped", 4, [gone("s1", refused=True)], GIVEN_BACK),
    ("all are stopped", 4, [gone(f"s{i}", refused=True) for i in range(3)], ""),
    ("one names a replica", 4, [entries("s1", names=1)], ""),
    ("one is in a failover", 4, [entries("s1", flags=frozenset({"master", "failover_in_progress"}))], ""),
    ("they read the role in time", 4, [reported(13999)], GIVEN_BACK),
    ("they read it too late", 4, [reported(14000)], ""),
    ("the next INFO might come too early", 4, [reported(13000, info_age_ms=8000)], ""),
    ("a gate might ask too", 4, [gone(2)], ASKED),
    ("and has asked", 4, [gone(2), reply(ASKED, ReplyError("INPROG"))], ASKED),
    ("and finds no replica", 4, [gone(2), reply(ASKED, ReplyError("NOGOODSLAVE"))], f"{ASKED}; {GIVEN_BACK}"),
])  # fmt: skip
async def test_an_aborted_failover_never_gives_two_primaries(seconds, changes, expected, monkeypatch):
    world = World(
        monkeypatch,
        "sentinel replica,follows=1 replica replica",
        [view(0, run_id="old"), reported(0), *changes],
    )
    monkeypatch.setattr(abortedfailover, "time", clock(0))
    aborted = abortedfailover.AbortedFailover(world.context, world.node(0), "old")
    monkeypatch.setattr(abortedfailover, "time", Stub(monotonic=lambda: seconds))
    await world.check(aborted.watch(1), expected)
    assert (aborted.gave_back, world.unsaved) == (GIVEN_BACK in expected, set())


async def test_the_roles_are_read_again_just_before_the_role_goes_back(monkeypatch):
    world = World(monkeypatch, "sentinel replica,follows=1 replica replica", [reported(0)])
    aborted = abortedfailover.AbortedFailover(world.context, world.node(0), world.now[world.names[0]].run_id)
    observed = await aborted._if_aborted()
    world.set_now(1, role="primary")
    await world.check(aborted._end_outage(observed), "")


@table(("text", *ROW), [
    ("standalone", "standalone primary linked linked", [], "_failover_to 0 1; 2 REPLICAOF @1"),
    ("a server is down", "standalone primary linked down", [], "_failover_to 0 1; spawn_gate 1"),
    ("the candidate has lost its link", "standalone primary linked linked", [now(1, link_up=False)], REFUSED),
    ("the candidate is syncing", "cluster primary linked", [now(1, syncing=True)], REFUSED),
    ("done already", "standalone linked,follows=1 primary linked", [], "2 REPLICAOF @1"),
    ("a Cluster", "cluster primary linked", [], "_wait_until_known_as_replica 0 1; cluster_failover 0 1"),
])  # fmt: skip
async def test_the_candidate_is_judged_again_before_a_switchover(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    world.stub(switchover, "_failover_to", "cluster_failover", "_wait_until_known_as_replica", "spawn_gate")
    world.skip(switchover, "wait_until_close", "_wait_until_voters_can_vote", "closing_commands", result=[])
    monkeypatch.setattr(switchover, "SwitchoverEnd", lambda *_: AsyncMock())
    monkeypatch.setattr(switchover, "QUIET_SECONDS", 0)
    await world.check(switchover.switch_over(world.context, world.step(1, **{"from": 0, "to": 1})), expected)
