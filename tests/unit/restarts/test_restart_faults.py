"""What a command does with each answer of the guard before a stop, and with a restart that goes wrong."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import MagicMock, Mock

import pytest
from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.world import World, clock, facts, now, reply, settings, spec, view

from redkeep.errors import EngineError, NodeUnreachable, ReplyError
from redkeep.model.restarts.upkeep import Upkeep
from redkeep.planning.restarts.stopping.guard import Answer
from redkeep.run import keeping
from redkeep.run.steps.datafiles import datafolder, movedata, persistence
from redkeep.run.steps.restarts import node as restarts
from redkeep.run.steps.restarts import stopping
from redkeep.run.waiting import Pending

THREE = "standalone primary linked linked"
TRIED = "keep_running; starts"


@table(("said", "answers", "expected"), [
    ("it may stop", ["stop"], {}, ""),
    ("a refusal", ["refuse"], {}, "RefusedError"),
    ("it has become a primary", ["switch-over"], {}, "EngineError *become a primary"),
    ("a package is being installed", ["wait"], {"upkeep_of": Upkeep(is_installing=True)}, "EngineError"),
    ("the new program starts", ["try", "stop"], {}, TRIED),
    ("it is no package", ["try", "stop"], {"installation": Mock(request=Stub(is_packaged=False))}, "starts"),
    ("it fails, and the package goes back", ["try", "go-back"], {"undo_packages": True}, f"{TRIED}; undo_packages; Harm"),
    ("the old program is still there", ["go-back"], {"program_is_replaced": False}, "undo_packages; Harm"),
    ("there is no way back", ["go-back"], {}, "undo_packages; EngineError"),
])  # fmt: skip
async def test_a_node_stops_only_if_the_guard_says_so(said, answers, expected, monkeypatch):
    world, calls = World(monkeypatch, THREE), Calls(monkeypatch, answers)
    monkeypatch.setattr(stopping, "time", clock(1000))
    calls.stub(stopping, "undo_packages")
    calls.stub(stopping.package, "keep_running starts")
    calls.skip(
        stopping,
        upkeep_of=Upkeep(),
        installation=Mock(),
        program_is_replaced=True,
        _stop=Mock(host="h2", reboots=False, renewed=[world.names[1]]),
    )
    calls.skip(stopping, may_stop=InTurn(*map(Answer, said)))
    await calls.check(stopping.wait_until_it_may_stop(world.context, [world.node(1)]), expected)


@table(("to_restart", "refused", "expected"), [
    ("nothing restarts", {}, True, ""),
    ("a reboot", {"h2": "boot"}, False, "foreseen True"),
    ("the host has rebooted", {"h2": "earlier"}, True, ""),
    ("a restart", {"h2:6379": "run"}, False, "foreseen False"),
    ("it would be refused", {"h2:6379": "run"}, True, "foreseen False; RefusedError"),
])  # fmt: skip
async def test_a_stop_that_would_be_refused_is_refused_before_any_change(
    to_restart, refused, expected, monkeypatch
):
    world, calls = World(monkeypatch, THREE, [facts(1, boot_id="boot")]), Calls(monkeypatch)
    world.desired, world.fleet.systemd = replace(world.desired, to_restart=to_restart), False
    foreseen = calls.function("foreseen", Answer("refuse") if refused else None)
    monkeypatch.setattr(stopping, "foreseen", lambda stop, _: foreseen(stop.reboots))
    await calls.check(stopping.refuse_foreseen(world.context), expected)


BEGUN, STARTED = "wait_until_close", "stop; _start_or_go_back"
MOVED, SYNCED = f"{BEGUN}; check_move; stop; move; _start_or_go_back", "wait_until_linked"


@table(("stage", "answers", "expected"), [
    ("a planned restart", "restart", {}, f"{BEGUN}; {STARTED}; {SYNCED}; wait_for_others"),
    ("a repair", "start", {}, f"{STARTED}; {SYNCED}"),
    ("it had no link before either", "start", {"node_problem": "no link"}, STARTED),
    ("no sync", "restart", {"node_problem": "no link", SYNCED: Pending()}, f"{BEGUN}; {STARTED}; {SYNCED}; EngineError"),
    ("it gives up its data", "start", {"_full_sync_mark": "mark"}, f"run; {STARTED}; {SYNCED}"),
    ("its data moves", "restart", {"move_target": "/disk"}, f"{MOVED}; {SYNCED}; wait_for_others"),
    ("the move fails", "restart", {"move_target": "/disk", "move": "full"}, f"{MOVED}; {SYNCED}; EngineError *not be moved"),
    ("a setting was taken back", "restart", {"_start_or_go_back": EngineError("harm")},
     f"{BEGUN}; {STARTED}; EngineError harm"),
])  # fmt: skip
async def test_a_restart_goes_on_only_when_the_node_is_in_sync(stage, answers, expected, monkeypatch):
    world, calls = World(monkeypatch, THREE), Calls(monkeypatch, answers)
    world.fleet.hosts["h2"].run = calls.coroutine("run")
    calls.stub(
        restarts,
        "wait_until_close check_move stop move _start_or_go_back wait_for_others",
        wait_until_linked=True,
    )
    calls.skip(
        restarts,
        "wait_until_it_may_stop prepare_replay move_target save_at_shutdown _full_sync_mark node_problem",
    )
    world.fleet.systemd = False
    await calls.check(restarts.restart(world.context, Stub(node=world.names[1], stage=stage)), expected)


async def test_a_node_that_went_back_ends_the_command_after_its_sync(monkeypatch):
    world = World(monkeypatch, THREE)
    world.skip(restarts, "wait_until_it_may_stop", "prepare_replay", "stop")
    world.skip(restarts, "_start_or_go_back", result=EngineError("harm"))
    world.stub(restarts, "wait_until_linked")
    work = restarts.restart(world.context, Stub(node=world.names[1], stage="start"))
    await world.check(work, "write; sh systemctl daemon-reload; wait_until_linked; EngineError harm")


async def test_ctrl_c_does_not_leave_a_node_stopped(monkeypatch):
    world, stopped, go_on = World(monkeypatch, THREE), asyncio.Event(), asyncio.Event()

    async def stop_and_start():
        stopped.set()
        await go_on.wait()
        world.record("started")

    task = asyncio.create_task(restarts.uninterrupted(world.context, world.node(1), stop_and_start()))
    await stopped.wait()
    task.cancel()
    asyncio.get_running_loop().call_later(0, go_on.set)
    with pytest.raises(asyncio.CancelledError):
        await task
    assert world.effects == ["started"]


@table(("seconds", "syncs", "expected"), [
    ("one sync too few", 3, restarts.MAX_FULL_SYNCS - 1, ""),
    ("it syncs again and again", 3, restarts.MAX_FULL_SYNCS, "Harm"),
    ("it was just counted", 2, restarts.MAX_FULL_SYNCS, ""),
])  # fmt: skip
async def test_repeated_full_syncs_end_a_restart(seconds, syncs, expected, monkeypatch):
    world = World(
        monkeypatch, THREE, [view(0, info={"sync_full": "5"}), now(0, info={"sync_full": str(5 + syncs)})]
    )
    monkeypatch.setattr(restarts, "time", clock(seconds))

    async def wait_until_linked(_context, _node, look):
        return await look() or True

    monkeypatch.setattr(restarts, "wait_until_linked", wait_until_linked)
    await world.check(restarts._wait_for_sync(world.context, world.node(1)), expected)


@table(("node", "answers", "expected"), [
    ("a primary's file cannot be repaired", 0, {"repair_lacks_room": True}, "RefusedError"),
    ("a replica can copy", 1, {"repair_lacks_room": True}, ""),
    ("the file has a write that would be skipped", 0, {"denied_writes": {"set"}}, "RefusedError *would lose writes"),
    ("it has none", 0, {"denied_writes": {"set"}, "unreplayable": Stub(commands=[])}, ""),
])  # fmt: skip
async def test_a_server_restarts_only_if_it_can_replay_its_file(node, answers, expected, monkeypatch):
    world = World(monkeypatch, THREE, [view(node, config={"appendonly": "yes", "databases": "16"})])
    calls = Calls(monkeypatch, answers)
    calls.skip(restarts, "repair_lacks_room due_rewrite", denied_writes=set(), until_rewritten=set())
    calls.skip(restarts, unreplayable=Stub(commands=["set"]))
    await calls.check(restarts.prepare_replay(world.context, world.node(node)), expected)


BOTH = spec(aof=True, rdb=True)


@table(("text", "node", "changes", "expected"), [
    ("a Sentinel", "sentinel primary", "s0", [BOTH], "s0 SENTINEL FLUSHCONFIG"),
    ("a Cluster", "cluster primary", 0, [spec(aof=False, rdb=True)], "0 CLUSTER SAVECONFIG; 0 BGSAVE"),
    ("a rewrite runs", THREE, 0, [BOTH, reply("0 BGREWRITEAOF", ReplyError("already in progress"))],
     "0 BGREWRITEAOF; 0 BGSAVE"),
    ("it is refused", THREE, 0, [BOTH, reply("0 BGREWRITEAOF", ReplyError("no"))], "0 BGREWRITEAOF; ReplyError"),
])  # fmt: skip
async def test_a_node_writes_all_its_files_again(text, node, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    await world.check(datafolder.save_again(world.context, world.node(node)), expected)


async def test_a_sentinel_has_no_keys_to_save(monkeypatch):
    world = World(monkeypatch, "sentinel primary")
    await world.check(datafolder.leave_deleted_folder(world.context, world.node("s0")), "")
    assert not await restarts.save_at_shutdown(world.context, world.node("s0"))


@table(("answer", "reason"), [("moved", "", ""), ("not moved", False, "full")])
async def test_a_failed_move_of_data_has_a_reason(answer, reason, monkeypatch):
    world = World(monkeypatch, THREE, [reply("sh", answer)])
    Calls(monkeypatch).skip(movedata, _script="move", _reason="full")
    assert await movedata.move(world.context, world.node(1)) == reason


async def test_a_package_that_does_not_start_goes_back(monkeypatch):
    world, calls = World(monkeypatch, THREE), Calls(monkeypatch)
    calls.stub(
        restarts, "stop write_and_reload", undo_packages=True, launch_and_wait=InTurn(EngineError("no"), None)
    )
    calls.skip(restarts, program_is_replaced=True)
    work = restarts._start_or_go_back(world.context, world.node(1), [])
    assert await calls.check(work, "launch_and_wait; stop; undo_packages; write_and_reload; launch_and_wait")


async def test_a_rewrite_that_cannot_be_followed_counts_as_failed(monkeypatch):
    world, calls = World(monkeypatch, THREE), Calls(monkeypatch)
    calls.skip(persistence, wait_for_disk=NodeUnreachable("off"))
    await calls.check(persistence._when_not_rewriting(world.context, world.node(0)), "EngineError")


async def test_writes_go_on_after_an_interrupted_save(monkeypatch):
    world = World(monkeypatch, THREE, [reply("sh", OSError("interrupted"))])
    with pytest.raises(OSError, match="interrupted"):
        await datafolder.leave_deleted_folder(world.context, world.node(0))
    assert world.effects[-1] == "0 CLIENT UNPAUSE"


@table(("after", "warns"), [
    ("a new copy", "h2:6379", True), ("an earlier one", "", False), ("one of another server", "h3:6379", False),
])  # fmt: skip
async def test_files_that_were_kept_for_a_sync_are_named(after, warns, monkeypatch):
    world, calls, said = World(monkeypatch, THREE), Calls(monkeypatch), []
    earlier = MagicMock(node="h2:6379")
    calls.skip(
        keeping,
        missing_writes="",
        cause="",
        _look=InTurn([earlier], [MagicMock(node=after) if after else earlier]),
    )
    async with keeping.old_files_kept(replace(world.context, emit=said.append), world.node(1)):
        pass
    assert bool(said) == warns


@table(("output", "notes"), [("it had a snapshot", "moved", 1), ("it had none", "", 0)])
async def test_a_snapshot_that_would_bring_old_keys_back_is_renamed(output, notes, monkeypatch):
    changes = [spec(aof=False), settings(0, save="", appendonly="no"), reply("sh", output)]
    world, said = World(monkeypatch, THREE, changes), []
    work = persistence.set_persistence(replace(world.context, emit=said.append), world.step(0))
    await world.check(
        work, "0 CONFIG SET save; sh *mv -f; write; 0 CONFIG SET save; 0 CONFIG SET appendonly no"
    )
    assert len(said) == notes
