"""What the steps save before a server stops, copies another server, or relies on another kind of file."""

from dataclasses import replace
from types import SimpleNamespace as Stub

from tests.unit.gate.gateworld import table
from tests.unit.world import World, entries, facts, folder, gone, now, reply, settings, spec, view

from redkeep.errors import CommandFailed, ReplyError
from redkeep.model.restarts.upkeep import Upkeep
from redkeep.run import keeping
from redkeep.run.steps import takeover
from redkeep.run.steps.datafiles import datafolder, movedata, persistence
from redkeep.run.steps.replication import roles as replication
from redkeep.run.steps.restarts import node as restarts
from redkeep.run.steps.restarts import stopping

ROW = ("text", "changes", "expected")
UP = "standalone primary linked linked"
WITH_AOF = [
    spec(aof=True, persistence="aof"), settings(0, appendonly="yes"), facts(0, managed_files={}),
    view(0, config={"appendonly": "yes", "databases": "16"}),
]  # fmt: skip
SAVED = "1 CLIENT PAUSE * WRITE; sh *savememory * appendonly.aof"
NO_SAVE = "1 CONFIG SET save"
PRIMARY, UNLINKED = (
    "standalone linked,follows=1 primary linked,follows=1",
    "standalone primary replica linked",
)


@table(("is_copy", *ROW), [
    ("a primary", False, PRIMARY, [], f"{SAVED}; {NO_SAVE}"),
    ("without AOF", False, PRIMARY, [spec(aof=False)], f"1 CLIENT PAUSE; sh *savememory * dump.rdb; {NO_SAVE}"),
    ("saving fails", False, PRIMARY, [reply("sh", CommandFailed("full"))], f"{SAVED}; 1 CLIENT UNPAUSE; EngineError"),
    ("a known copy", True, PRIMARY, [], f"1 CONFIG SET appendonly no; {NO_SAVE}"),
    ("a linked replica", False, "standalone primary,keys=0 linked linked", [], NO_SAVE),
    ("its primary has keys", False, UNLINKED, [], NO_SAVE),
    ("its primary has one key", False, UNLINKED, [now(0, keys=1)], NO_SAVE),
    ("its primary is empty", False, UNLINKED, [now(0, keys=0)], f"{SAVED}; {NO_SAVE}"),
    ("its primary is down", False, UNLINKED, [gone(0)], f"{SAVED}; {NO_SAVE}"),
    ("it follows a replica", False, UNLINKED, [now(0, role="replica")], f"{SAVED}; {NO_SAVE}"),
    ("it follows a stranger", False, UNLINKED, [now(1, primary=None)], f"{SAVED}; {NO_SAVE}"),
    ("it does not answer", False, PRIMARY, [gone(1)], "EngineError"),
    ("it has stopped", False, PRIMARY, [gone(1, refused=True)], ""),
    ("a Cluster node keeps its ID", False, "cluster primary linked", [], f"write nodes.conf; {NO_SAVE}"),
])  # fmt: skip
async def test_memory_that_can_be_the_last_copy_is_saved(is_copy, text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, [*WITH_AOF, *changes])
    world.name_scripts(datafolder)
    await world.check(
        datafolder.leave_deleted_folder(world.context, world.node(1), is_copy=is_copy), expected
    )


AOF, NO_AOF = now(1, info={"aof_enabled": "1"}), now(1, info={"aof_enabled": "0"})
LOOK, ATTACH = "sh keep", "1 REPLICAOF @0"
TWO, FENCE = "standalone primary primary linked", "1 REPLICAOF 127.0.0.1"


@table(ROW, [
    ("with AOF", TWO, [AOF], f"{LOOK}; {ATTACH}; {LOOK}"),
    ("a primary without AOF", TWO, [NO_AOF], f"{LOOK}; {FENCE}; save_snapshot; {LOOK}; {ATTACH}; {LOOK}"),
    ("without persistence", TWO, [NO_AOF, spec(persistence="none")],
     f"{LOOK}; {FENCE}; save_snapshot; {LOOK}; sh rm -f *dump.rdb; {ATTACH}; {LOOK}"),
    ("it cannot save", TWO, [NO_AOF, reply("save_snapshot", False)], f"{LOOK}; {FENCE}; save_snapshot; EngineError"),
    ("the files cannot be kept", TWO, [AOF, reply(LOOK, CommandFailed("full"))], f"{LOOK}; CommandFailed"),
    ("a replica without a link", UNLINKED, [NO_AOF], f"{LOOK}; save_snapshot; {LOOK}; {ATTACH}; {LOOK}"),
    ("a linked replica", UP, [NO_AOF], f"{LOOK}; {ATTACH}; {LOOK}"),
    ("an empty primary", TWO, [now(1, keys=0)], ATTACH),
    ("an empty replica", UP, [now(1, keys=0)], f"{LOOK}; {ATTACH}"),
    ("it does not answer", TWO, [gone(1)], f"{LOOK}; EngineError"),
    ("it does not sync", UNLINKED, [AOF, reply(ATTACH, b"OK")], f"{LOOK}; {ATTACH}; EngineError"),
    ("in a Cluster", "cluster primary primary", [NO_AOF], f"{LOOK}; save_snapshot; {LOOK}; 1 CLUSTER REPLICATE; {LOOK}"),
])  # fmt: skip
async def test_data_is_kept_before_a_server_copies_another(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    world.stub(keeping, "save_snapshot")
    world.skip(keeping, "read_kept", result=())
    await world.check(replication.replicate(world.context, world.step(1, primary=0)), expected)


def persistent(save, running):
    """Server 0 has no AOF. It is to have the save points ``save``, and runs with ``running``."""
    config = view(0, config={"save": running, "appendonly": "no"}, info={"used_memory": "100"})
    return [settings(0, save=save, appendonly="no"), facts(0, managed_files={}, disk_free=100), config]


NONE, RDB = persistent("", ""), persistent("60 1", "60 1")
RESTART, AT_STOP, DELETED = "stop 0; launch_and_wait 0", "0 CONFIG SET save 3600 1", "sh rm -f *dump.rdb"
DISPLACED = folder(0, "displaced_folders")


@table(("changes", "expected"), [
    ("with AOF", [], RESTART),
    ("with snapshots", RDB, RESTART),
    ("snapshots are off by hand", persistent("60 1", ""), f"{AT_STOP}; {RESTART}"),
    ("no persistence", NONE, f"{AT_STOP}; {RESTART}; {DELETED}"),
    ("after an interrupted restart", persistent("", "3600 1"), f"{AT_STOP}; {RESTART}; {DELETED}"),
    ("no keys", [*NONE, now(0, keys=0)], RESTART),
    ("no room", [*NONE, facts(0, disk_free=99)], "RefusedError"),
    ("no answer", [*NONE, gone(0)], "EngineError"),
    ("a deleted folder", [DISPLACED], f"leave_deleted_folder 0; {RESTART}"),
    ("that, without persistence", [DISPLACED, spec(persistence="none")], f"leave_deleted_folder 0; {RESTART}; {DELETED}"),
    ("the AOF lacks writes", [view(0, info={"aof_last_write_status": "err"})], "RefusedError"),
    ("fewer databases", [settings(0, databases="2")], f"rewrite_aof 0; {RESTART}"),
    ("a replica is down", [gone(2)], "EngineError"),
    ("a replica has no link", [now(2, link_up=False)], "EngineError"),
    ("a replica is syncing", [now(2, syncing=True)], "EngineError"),
])  # fmt: skip
async def test_a_primary_restarts_only_with_its_keys_on_disk(changes, expected, monkeypatch):
    world = World(monkeypatch, UP, [*WITH_AOF, *changes])
    world.stub(restarts, "stop", "launch_and_wait", "leave_deleted_folder", "rewrite_aof")
    world.skip(restarts, "wait_until_close", "write_and_reload")
    world.skip(stopping, "upkeep_of", result=Upkeep())
    world.skip(restarts, "unreplayable", result=Stub(commands=()))
    await world.check(restarts.restart(world.context, world.step(0)), expected)


def cluster_is_down(world):
    world.set_now(2, cluster=replace(world.now[world.names[2]].cluster, state_ok=False))


@table(ROW, [
    ("the Sentinels agree", "sentinel primary linked linked", [], ""),
    ("one names a replica", "sentinel primary linked linked", [entries("s2", names=2)], "EngineError"),
    ("a failover", "sentinel primary linked linked",
     [entries("s2", flags=frozenset({"failover_in_progress"}))], "EngineError"),
    ("the Cluster is up", "cluster primary linked", [], ""),
    ("the Cluster is down", "cluster primary linked", [cluster_is_down], "EngineError"),
])  # fmt: skip
async def test_a_restart_waits_for_the_other_nodes(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    await world.check(restarts.wait_for_others(world.context, world.node(1)), expected)


CHECKED = "sh nodes/movedata check"


@table(("changes", "expected"), [
    ("just enough room", [], f"{CHECKED} *EXTRA_KB=2"),
    ("no room to save", [facts(0, disk_free=2047)], "RefusedError"),
    ("nothing to save", [facts(0, disk_free=0), now(0, keys=0)], f"{CHECKED} *EXTRA_KB=0"),
    ("its snapshots fail", [now(0, info={"rdb_last_bgsave_status": "err"})], "RefusedError"),
    ("its AOF fails", [now(0, info={"aof_last_write_status": "err"})], "RefusedError"),
    ("no answer", [gone(0)], "EngineError"),
    ("no room on the new disk", [reply(CHECKED, False)], f"{CHECKED}; RefusedError"),
])  # fmt: skip
async def test_data_moves_only_if_the_server_can_save(changes, expected, monkeypatch):
    world = World(monkeypatch, UP, [facts(0, disk_free=2048), now(0, info={"used_memory": "2048"}), *changes])
    world.name_scripts(movedata)
    await world.check(movedata.check_move(world.context, world.node(0)), expected)


ON, OK = "0 CONFIG SET appendonly yes; wait_for_disk", {"aof_last_bgrewrite_status": "ok"}
FAILS = reply("wait_for_disk", {"aof_last_bgrewrite_status": "err"})
WRITTEN = "write; 0 CONFIG SET save; 0 CONFIG SET appendonly"


@table(("changes", "expected"), [
    ("to AOF", [], f"{ON}; {WRITTEN} yes"),
    ("the rewrite fails", [FAILS], f"{ON}; 0 CONFIG SET appendonly no; EngineError"),
    ("to snapshots", [*RDB, spec(aof=False)], f"save_snapshot; 0 CONFIG SET save 60 1; {WRITTEN} no"),
    ("the snapshot fails", [*RDB, spec(aof=False), reply("save_snapshot", False)], "save_snapshot; EngineError"),
    ("to none", [*NONE, spec(aof=False)], f"0 CONFIG SET save; sh *mv -f*dump.rdb; {WRITTEN} no"),
])  # fmt: skip
async def test_the_old_kind_of_file_is_used_until_the_new_one_is_whole(changes, expected, monkeypatch):
    world = World(monkeypatch, UP, [*WITH_AOF, *changes])
    world.stub(persistence, "save_snapshot", "wait_for_disk", result=OK)
    await world.check(persistence.set_persistence(world.context, world.step(0)), expected)


REWRITE = "wait_for_disk; 1 BGREWRITEAOF"


@table(("changes", "expected"), [
    ("it works", [], f"{REWRITE}; wait_for_disk; write"),
    ("the replica is behind", [now(1, offset=9)], "EngineError"),
    ("it fails", [FAILS], f"{REWRITE}; wait_for_disk; EngineError"),
    ("it is refused", [reply("1 BGREWRITEAOF", ReplyError("ERR no fork"))], f"{REWRITE}; EngineError"),
    ("another has just begun", [reply("1 BGREWRITEAOF", ReplyError("ERR already in progress"))],
     f"{REWRITE}; wait_for_disk; write"),
])  # fmt: skip
async def test_rights_are_saved_only_after_a_rewrite(changes, expected, monkeypatch):
    world = World(monkeypatch, UP, changes)
    world.stub(persistence, "wait_for_disk", result=OK)
    await world.check(persistence.rewrite_then_save_users(world.context, world.step(1)), expected)


AS_AOF = {"TARGET": "appendonly.aof", "DISCARD": "", "DRAIN": ""}
WITHOUT = spec(aof=False, persistence="none")


@table(("text", "changes", "with_data", "expected", "variables"), [
    ("with AOF", UP, [], True, AT_STOP, AS_AOF),
    ("snapshots", UP, [spec(aof=False, persistence="rdb")], True, AT_STOP, AS_AOF | {"TARGET": "dump.rdb"}),
    ("no persistence", UP, [WITHOUT], True, AT_STOP, AS_AOF | {"TARGET": "dump.rdb", "DISCARD": "yes"}),
    ("outdated", UP, [], False, AT_STOP, AS_AOF | {"TARGET": ""}),
    ("with Sentinels", "sentinel primary linked linked", [], True, AT_STOP, AS_AOF | {"DRAIN": "yes"}),
    ("no room for the copy", UP, [facts(0, disk_free=199)], True, "RefusedError", None),
    ("its role has changed", "standalone replica,follows=1 primary", [now(0, role="primary")], True, "EngineError", None),
])  # fmt: skip
async def test_a_takeover_copies_a_fresh_snapshot(text, changes, with_data, expected, variables, monkeypatch):
    old = view(0, info={"used_memory": "100"}, config={"dir": "/old", "dbfilename": "dump.rdb"})
    world = World(monkeypatch, text, [*WITH_AOF, old, facts(0, disk_free=200), *changes])
    work = takeover._data_to_copy(
        world.context, world.node(0), world.observed.views[world.names[0]], with_data=with_data
    )
    result = await world.check(work, expected)
    assert (result and {name: result[name] for name in AS_AOF}) == variables
