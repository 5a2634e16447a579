"""What ``status``, ``promote`` and ``apply`` do about a copy that may not be elected, and about a waiting primary."""

from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

from tests.unit.apply.test_data_questions import ACCEPTED, NO, STORE, session
from tests.unit.calls import Calls
from tests.unit.gate.gateworld import table
from tests.unit.world import World, barred, entries, facts, now, observed, spec, view

from redkeep.backup import refill
from redkeep.errors import HostError
from redkeep.messages.text import advised
from redkeep.model.copies.stale import Stale, parse_stale
from redkeep.model.events import ignore
from redkeep.model.plan import Plan
from redkeep.planning.backup.refill import Refill
from redkeep.planning.edits.settings import is_set_by_host
from redkeep.planning.failover.recovery import promotions
from redkeep.planning.health.replaced import replacement
from redkeep.run.steps.replication import lostprimary
from redkeep.usecases import newerstore, promote
from redkeep.usecases.apply import survivingdata

PERIOD = "may lack the writes from 1970-01-01T00:16:40+00:00 to 1970-01-01T00:21:40+00:00"
REFUSES = view(1, config={"min-replicas-to-write": "77"})


def stale(line="outage 1000 1300 -"):
    def change(world):
        barred(1)(world)
        facts(1, stale={world.node(1).paths.name: parse_stale(line)})(world)

    return change


def waits(state="activating"):
    def change(world):
        paths = world.node(1).paths
        facts(1, awaiting_promotion={paths.name: 1000}, services={paths.unit: state})(world)

    return change


def starts(world):
    facts(2, services={world.node(2).paths.unit: "activating"})(world)


@table(("text", "changes", "says", "is_next"), [
    ("it was cut off", "sentinel off linked down", [stale()], PERIOD, True),
    ("in a Cluster", "cluster down replica", [stale()], PERIOD, True),
    ("the end is unknown", "sentinel off replica down", [stale("outage 1000 0 -")], "the writes after 1970", True),
    ("so is the begin", "sentinel off replica down", [stale("unknown 0 0 -")], "unknown period", True),
    ("its primary runs", "sentinel off linked down", [stale("behind 1000 0 -")], None, False),
    ("that of a Cluster runs", "cluster down replica", [stale("behind 1000 0 -")], None, False),
    ("a former primary waits", "standalone off down off", [waits()], "does not start until it learns", True),
    ("it was replaced", "standalone off down off", [waits(), observed(promoted="h1:6379")], "was replaced by h1", False),
    ("it was stopped since", "standalone off down off", [waits("inactive")], None, False),
    ("its successor is back", "standalone primary down off", [waits()], None, False),
    ("another server starts", "standalone off down down", [waits(), starts], None, False),
    ("no majority", "sentinel off primary off", [entries(names=1), REFUSES], "refuses writes", True),
])  # fmt: skip
def test_status_gives_one_command(text, changes, says, is_next, monkeypatch):
    remedies = [remedy for _, remedy in promotions(*World(monkeypatch, text, changes).pair)]
    assert [says in str(remedy) for remedy in remedies] == [True] * bool(says)
    assert [advised(remedy.advice.text) is not None for remedy in remedies] == [is_next] * bool(says)


@table(("changes", "answer"), [
    ("this computer has promoted another", [observed(promoted="h1:6379")], "no"),
    ("another computer may have", [], "unknown"),
])  # fmt: skip
def test_nobody_is_advised_to_give_up_a_possible_successor(changes, answer, monkeypatch):
    world = World(monkeypatch, "standalone off down off", [waits(), *changes])
    assert replacement(*world.pair).answer == answer


@table(("name", "changes", "expected"), [
    ("a refusal", "min-replicas-to-write", [REFUSES], True),
    ("a change by hand", "min-replicas-to-write", [view(1, config={"min-replicas-to-write": "1"})], False),
    ("a late election", "cluster-replica-validity-factor", [view(1, config={"cluster-replica-validity-factor": "0"})], True),
    ("a bar", "replica-priority", [barred(1)], True),
])  # fmt: skip
def test_apply_leaves_what_a_host_has_set(name, changes, expected, monkeypatch):
    world = World(monkeypatch, "sentinel off replica replica", changes)
    assert is_set_by_host(name, world.observed.views[world.names[1]]) == expected


TAKEN = "take_from_store"
REPLACED = observed(promoted="h1:6379")


def started(world):
    world.now[world.names[1]] = replace(world.now[world.names[2]], role="primary")


@table(("text", "changes", "stored", "expected"), [
    ("the store has more", "sentinel off replica down", [stale()], 1004, f"ask ordinary; {TAKEN}; promote 1"),
    ("that is not certain", "sentinel off replica down", [stale()], 1003, "ask ordinary; promote 1"),
    ("no consent", "sentinel off replica down", [stale(), NO], 1004, "ask ordinary; RefusedError"),
    ("no majority", "sentinel off replica off", [stale()], 1004, f"ask risk; {TAKEN}; replace-primary 1"),
    ("the primary has returned", "sentinel off replica down", [stale(), now(1, role="primary")], 1004, "ask ordinary"),
    ("without Sentinels", "standalone off replica down", [stale()], 1004, f"ask; {TAKEN}; promote 1"),
    ("a former primary", "standalone off down off", [waits()], 1004, f"ask ordinary; {TAKEN}; promote 1"),
    ("it has all", "standalone off down off", [waits()], 1000, "ask ordinary; promote 1"),
    ("it was replaced", "standalone off down off", [waits(), REPLACED, NO], 0, "ask risk; RefusedError"),
    ("the owner knows that", "standalone off down off", [waits(), REPLACED, ACCEPTED], 0, "promote 1"),
    ("it has started meanwhile", "standalone off down replica", [waits(), started], 0, "ask"),
    ("another starts meanwhile", "standalone off down replica", [waits(), now(2, role="primary")], 0, "ask; RefusedError"),
])  # fmt: skip
async def test_promote_takes_the_stored_writes_first(text, changes, stored, expected, monkeypatch):
    world = World(monkeypatch, text, [STORE, *changes])
    monkeypatch.setattr(promote.promotion, "save", Mock())
    monkeypatch.setattr(promote, TAKEN, AsyncMock(side_effect=lambda *_: world.record(TAKEN)))
    world.skip(promote, "require_silence", "note_lost_primary")
    deployment, state = session(world, promote)
    store = Stub(look=AsyncMock(return_value={0: stored}), stage=None)
    await world.check(
        promote._promote(deployment, state, world.node(1), store, world.approve, ignore), expected
    )


MARKED = "sh *gate.stored*1004; stop 1"


@table(("text", "changes", "staged", "expected"), [
    ("a replica", "sentinel off replica down", [stale()], 1004, f"{MARKED}; launch_and_wait 1"),
    ("a former primary", "standalone off down off", [waits()], 1004, MARKED),
    ("the store has lost them", "sentinel off replica down", [stale()], 1003, "EngineError"),
    ("its age is unknown", "standalone off down off", [], 1004, "EngineError"),
])  # fmt: skip
async def test_only_newer_files_replace_a_copy(text, changes, staged, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    world.stub(newerstore, "stop", "launch_and_wait")
    copy, stage = Refill(world.node(1), ()), AsyncMock(return_value=staged)
    await world.check(newerstore.take_from_store(stage, *session(world), world.context, copy), expected)


@table(("answers", "expected"), [
    ("a chain", {}, "run refill data chain"),
    ("nothing", {"_newest": None}, ""),
    ("the store fails", {"read_catalog": HostError("no")}, "HostError"),
])  # fmt: skip
async def test_the_stored_files_are_put_beside_the_old_ones(answers, expected, monkeypatch):
    calls = Calls(monkeypatch, answers)
    calls.skip(refill, "read_owner read_catalog", _newest=Stub(second=5, words=["chain"]))
    calls.skip(refill, script_on=Stub(run=calls.coroutine("run")))
    await calls.check(refill.stage(None, None, Stub(node=Stub(host="h", paths=Stub(data="data")))), expected)


@table(("text", "changes", "expected"), [
    ("the primary has lost its files", "sentinel blank replica down", [stale(), NO], "ask risk; RefusedError"),
    ("the owner agrees", "sentinel blank replica down", [stale()], f"ask risk; {TAKEN}"),
    ("the owner has given up its host", "sentinel lost replica down", [stale()], TAKEN),
    ("within the limit", "sentinel blank replica down", [stale("outage 1000 1008 -")], TAKEN),
    ("a cache", "sentinel blank replica down", [stale(), spec(is_cache=True)], TAKEN),
    ("the store has no more", "sentinel blank replica down", [stale("outage 2000 2001 -")], ""),
])  # fmt: skip
async def test_apply_asks_and_takes_the_stored_writes_too(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, [STORE, *changes])
    monkeypatch.setattr(survivingdata, TAKEN, AsyncMock(side_effect=lambda *_: world.record(TAKEN)))
    world.skip(survivingdata, "note_lost_primary")
    store, step = survivingdata.Store(AsyncMock(return_value={0: 1004}), None, None), world.step(1)
    deployment, state = session(world)

    async def apply():
        await store.lines(deployment, state, Plan.of([replace(step, stage="successor")]))
        await store.confirm_stale(deployment, state, world.approve)
        await store.before_promotion(deployment, state, world.context, step)

    await world.check(apply(), expected)


@table(("text", "changes", "option"), [
    ("its host is off", "standalone off replica", [stale()], "--replaces=999:10.0.0.1,6379"),
    ("it has lost its files", "standalone primary replica", [view(0, keys=0)], "--replaces=0:"),
    ("it has its keys", "standalone primary replica", [view(0, keys=5)], None),
    ("a cache", "standalone off replica", [spec(is_cache=True)], None),
])  # fmt: skip
async def test_a_promotion_by_a_command_leaves_a_notice(text, changes, option, monkeypatch):
    world = World(monkeypatch, text, changes)
    monkeypatch.setattr(lostprimary, "spawn_gate", spawn := AsyncMock())
    await lostprimary.note_lost_primary(world.context, world.node(1))
    assert [call.args[2] for call in spawn.call_args_list] == [option] * bool(option)


def test_a_period_needs_both_ends():
    assert [Stale(*times).seconds for times in ((5, 9), (5, 0), (0, 9))] == [4, None, None]
