"""When a move or a repair of hash slots counts as complete, and when it gives up."""

import asyncio
from collections import deque
from contextlib import nullcontext
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.world import World, clock

from redkeep.errors import NodeUnreachable, ReplyError
from redkeep.model.slots import SlotRange
from redkeep.planning.slots import openslots
from redkeep.planning.slots.openslots import SlotDecision, UndecidedSlot
from redkeep.run.slots import atomic, keymover, settle
from redkeep.run.slots.movestate import MoveState

STALLS = keymover._MAX_FAILURES


def mover_of(calls, source=None):
    transfer = Mock(source=source or Mock(), migrate=lambda keys, **_: ("MIGRATE", *keys))
    throttle = Mock(round_trip=0, batch_size=4, pause=0)
    mover = keymover.KeyMover(AsyncMock(), transfer, throttle, MoveState(), True)
    mover._migrate_alone = calls.coroutine("alone")
    return mover


@table(("replies", "answers", "moved", "expected"), [
    ("moved", [b"OK"], {}, 1, ""),
    ("the key is gone", [b"NOKEY"], {}, 0, ""),
    ("the Cluster is down", [ReplyError("CLUSTERDOWN")], {}, 0, "wait_for_cluster_ok"),
    ("timeouts up to the limit", [ReplyError("IOERR")] * STALLS, {}, 0, ""),
    ("one more", [ReplyError("IOERR")] * (STALLS + 1), {}, 0, "EngineError"),
    ("a success between them", [ReplyError("IOERR")] * STALLS + [b"OK", ReplyError("IOERR")], {}, 1, ""),
    ("the target is silent", [ReplyError("IOERR")], {"answers_within": False}, 0, "EngineError"),
])  # fmt: skip
async def test_a_key_counts_as_moved_only_after_ok(replies, answers, moved, expected, monkeypatch):
    calls = Calls(monkeypatch, answers)
    calls.stub(keymover, "wait_for_cluster_ok")
    calls.skip(keymover, answers_within=True)
    mover = mover_of(calls)

    async def handle():
        for reply in replies:
            await mover._handle_reply(1, [b"key"], reply)

    await calls.check(handle(), expected)
    assert mover.move_state.moved_keys == moved


LARGE = Stub(slot=1, key=b"large", pause=1)


@table(("left", "large", "expected"), [
    ("the source is empty", [{}], [], "batches"),
    ("new keys have come", [{1: 2}, {1: 1}, {}], [], "batches; batches; batches"),
    ("a large key moves alone", [{}], [LARGE], "batches; alone 1"),
    ("keys stay for a time", [{1: 1}] * (STALLS + 1) + [{}], [], "; ".join(["batches"] * (STALLS + 2))),
    ("they stay for good", [{1: 1}], [], "batches; " * (STALLS + 2) + "EngineError"),
])  # fmt: skip
async def test_a_move_ends_only_when_the_source_has_no_key(left, large, expected, monkeypatch):
    calls = Calls(monkeypatch)
    mover = mover_of(calls, Mock(slots_with_keys=calls.coroutine("left", InTurn(*left), noted=False)))
    mover._unblocks, mover._move_batches = False, calls.coroutine("batches")
    mover.move_separately(large)
    await calls.check(mover.move({1: 5}), expected)


STAYS, MOVES = SlotDecision("a", "a"), SlotDecision("a", "b")


@table(("decisions", "unsettled", "expected"), [
    ("it stays", {1: STAYS}, [2], "_keep_owner a; _clear_marks a"),
    ("it moves", {1: MOVES}, [], "_finish_move; _clear_marks b"),
    ("its owner is not known", {1: UndecidedSlot("why"), 2: STAYS}, [],
     "_keep_owner; _clear_marks; EngineError hash slot 1"),
    ("the nodes do not agree", {1: STAYS}, [1], "_keep_owner; _clear_marks; EngineError *still not repaired"),
])  # fmt: skip
async def test_a_repair_moves_no_slot_without_a_decision(decisions, unsettled, expected, monkeypatch):
    world, calls = World(monkeypatch, "standalone primary"), Calls(monkeypatch)
    primary, replica = (
        AsyncMock(**{"view.return_value": Stub(me=Stub(is_primary=each))}) for each in (True, False)
    )
    calls.stub(settle, "_keep_owner _finish_move _clear_marks")
    calls.skip(settle, open_node=InTurn(nullcontext(primary), nullcontext(replica), NodeUnreachable("off")))
    calls.skip(settle, unsettled_slots=unsettled)
    monkeypatch.setattr(settle, "decide_slots", decide := Mock(return_value=decisions))
    await calls.check(settle.settle(world.context, [1, 2]), expected)
    assert [*decide.call_args.args[0]] == [world.desired.all_servers[0].name]


@table(("count", "answers", "expected"), [
    ("no keys", 0, {}, ""), ("keys", 1, {}, "move"),
    ("a large one is declined", 1, {"confirm_large_keys": ReplyError("no")}, "ReplyError"),
])  # fmt: skip
async def test_a_repair_moves_the_keys_that_are_left(count, answers, expected, monkeypatch):
    calls = Calls(monkeypatch, answers)
    calls.skip(
        settle,
        "find_large_keys confirm_large_keys",
        throttled=nullcontext(),
        KeyMover=Mock(move=calls.coroutine("move")),
    )
    transfer = Mock(source=AsyncMock(**{"counts.return_value": {1: count}}))
    await calls.check(settle._move_keys(Mock(), transfer, [1], owner_is_source=True), expected)


def job(state, direction="out", error=""):
    return Stub(id="j", state=state, ended=state != "running", direction=direction, error_message=error)


EXPORT, IMPORT = "pipeline CLUSTER MIGRATESLOTS", "pipeline CLUSTER MIGRATION IMPORT"


@table(("options", "jobs", "moved", "expected"), [
    ("the target imports", {"imports": True}, [job("success")], 5, IMPORT),
    ("a shard has its own login", {"masteruser": "own"}, [job("success")], 5, f"call CONFIG SET masteruser; {EXPORT}"),
    ("it is refused", {"pipeline": [ReplyError("no")]}, [], 0, f"{EXPORT}; ReplyError"),
    ("no memory", {}, [job("failed", error="OOM")], 0, f"{EXPORT}; call INFO; EngineError the keys do not fit"),
    ("it is not listed yet", {"stop": True}, [None], 0, f"{EXPORT}; StuckError"),
    ("it hangs", {"seconds": 1}, [job("running")], 0, f"{EXPORT}; call INFO memory; call INFO memory; StuckError"),
    ("it is stopped", {"stop": True, "seconds": 1}, [job("running"), job("cancelled")], 0,
     f"{EXPORT}; pipeline CLUSTER CANCELSLOTMIGRATIONS; call INFO memory"),
])  # fmt: skip
async def test_an_atomic_migration_that_does_not_succeed_moves_no_slot(
    options, jobs, moved, expected, monkeypatch
):
    World(monkeypatch, "standalone primary")  # no wait takes time
    calls, stop = Calls(monkeypatch, options), asyncio.Event()
    send = calls.coroutine("pipeline", [b"OK"])
    client = Stub(
        pipeline=lambda commands: send(*commands[0]),
        call=calls.coroutine("call", b"used_memory:1\r\nmaxmemory:1"),
    )
    node = Stub(name="a", id="a", client=client, counts=AsyncMock(return_value={1: 5}), settings=options)
    calls.skip(
        atomic,
        "wait_for_cluster_ok wait_for_migrations",
        open_node=nullcontext(node),
        _jobs=[],
        _find_job=InTurn(*jobs),
    )
    monkeypatch.setattr(atomic, "time", clock(options.get("seconds", 0)))
    if "stop" in options:
        stop.set()
    view = Stub(engine=Stub(supports=lambda _: "imports" in options))
    context = Mock(observed=Stub(views={"a": view}), move_state=Mock(moved_keys=0))
    await calls.check(atomic.move_atomically(context, node, node, [1], stop), expected)
    assert context.move_state.moved_keys == moved


@table(("count", "keys", "answers", "moved", "expected"), [
    ("one batch", 2, [[b"a", b"b"]], {}, [(b"a", b"b")], ""),
    ("more than a batch", 5, [[b"a"], [b"b"]], {}, [(b"a",), (b"b",)], ""),
    ("the keys are gone", 2, [[]], {}, [], ""),
    ("a large key is left out", 2, [[b"a", b"large"]], {"known": [LARGE]}, [(b"a",)], ""),
    ("one is found in a large slot", 2, [[b"a", b"large"]], {"limit": 1}, [(b"a",)], ""),
    ("the keys cannot be listed", 2, [ReplyError("no")], {}, [], "ReplyError"),
    ("the target refuses", 2, [[b"a"]], {"MIGRATE": ReplyError("NOPERM")}, [(b"a",)], "EngineError"),
])  # fmt: skip
async def test_each_batch_is_sent_once_and_its_reply_is_read(
    count, keys, answers, moved, expected, monkeypatch
):
    calls, listed, sent = Calls(monkeypatch), iter(keys), []

    async def pipeline(commands, **_):
        sent.extend(command[1:] for command in commands if command[0] == "MIGRATE")
        replies = {"TIME": [b"1", b"0"], "MIGRATE": b"OK"} | answers
        return [next(listed) if name == "CLUSTER" else replies[name] for name, *_ in commands]

    calls.skip(keymover, filter_large_keys=[LARGE])
    monkeypatch.setattr(keymover, "SCAN_LIMIT", answers.get("limit", 100))
    mover = mover_of(calls)
    mover.throttle.pause = 1e-9 * count if count > 2 else 0
    mover.fleet.new_client.return_value = nullcontext(Stub(pipeline=pipeline))
    mover.move_separately(answers.get("known", []))
    await calls.check(mover._move_batches({1: count}), expected)
    assert sent == moved


@table(("counts", "shares"), [("half of a slot fits", (2, 4), [2, 2]), ("less than half", (3, 4), [3])])
def test_a_batch_prefers_whole_slots(counts, shares, monkeypatch):
    queue = deque(enumerate(counts))
    assert [share[1] for share in mover_of(Calls(monkeypatch))._take_batch(queue)] == shares
    assert sum(shares) + sum(count for _, count in queue) == sum(counts)


@table(("kind", "closing"), [("a stream", b"stream", ["close"]), ("a string", b"string", [])])
async def test_blocked_readers_are_closed_before_their_stream_moves(kind, closing, monkeypatch):
    calls = Calls(monkeypatch)
    calls.skip(keymover, closing_commands=["close"])
    mover = mover_of(calls)
    mover._unblocks = True
    assert await mover._closing(Stub(pipeline=AsyncMock(return_value=[kind])), [b"k"]) == closing


@table(
    ("settings", "expected"),
    [("its own login", {"masteruser": "own"}, "call CONFIG SET masteruser own"), ("none", {}, "")],
)
async def test_a_shard_gets_its_own_login_back(settings, expected, monkeypatch):
    calls = Calls(monkeypatch)
    context = Stub(
        desired=Stub(node=lambda _: Stub(settings=settings)), fleet=Stub(call=calls.coroutine("call"))
    )
    await calls.check(atomic.restore_logins(context, ["a"]), expected)


def test_an_owner_that_is_no_known_primary_gets_no_vote(monkeypatch):
    nodes = [Stub(id=id_, slots=(SlotRange(1, 1),), config_epoch=1) for id_ in ("a", "b", "stranger")]
    Calls(monkeypatch).skip(openslots, _primary_names={"a": "A", "b": "B"})
    monkeypatch.setattr(openslots, "_decide", lambda *arguments: arguments[-2:])
    assert openslots.decide_slots({"A": Stub(my_id="a", nodes=nodes)}, frozenset([1])) == {
        1: ({"A": 1}, {"B": 1})
    }
