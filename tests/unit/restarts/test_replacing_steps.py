"""The steps that restart or replace a server: what they keep first, and when they delete or go back."""

from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.gate.gateworld import table
from tests.unit.world import World, facts, gone, now, observed, reply, spec, view

from redkeep.errors import EngineError, ReplyError
from redkeep.model.slots import SlotRange
from redkeep.run.steps import cluster, takeover
from redkeep.run.steps.failover import switchover, switchoverend
from redkeep.run.steps.growth import tocluster
from redkeep.run.steps.processes import Exited
from redkeep.run.steps.restarts import node as restarts
from redkeep.usecases.apply import removals

ROW = ("text", "changes", "expected")
THREE = "standalone primary linked linked"
KEPT = "wait_for_others 1; " + "sh takeover/keepdata; " * 3
SAVES, REPLACED = "1 CONFIG SET save 3600 1", "_replace 1; wait_for_others 1"


@table(("changes", "expected"), [
    ("all files of the shard are kept first", [], f"{KEPT}{SAVES}; {REPLACED}"),
    ("no persistence", [spec(persistence="none", aof=False)], f"{KEPT}{SAVES}; {REPLACED}; sh rm -f *dump.rdb"),
    ("they cannot be kept", [reply("sh takeover/keepdata", False)], "wait_for_others 1; sh *keepdata; EngineError"),
    ("no room", [view(1, info={"used_memory": "50"}), facts(1, disk_free=99)], f"{KEPT}RefusedError"),
    ("it was promoted meanwhile", [now(1, role="primary")], f"{KEPT}EngineError"),
    ("no sync afterwards", [reply("wait_until_linked", Mock())], f"{KEPT}{SAVES}; _replace 1; EngineError"),
])  # fmt: skip
async def test_a_takeover_keeps_the_old_files_first(changes, expected, monkeypatch):
    files = [view(i, config={"dir": "/old", "dbfilename": "dump.rdb"}) for i in range(3)]
    world = World(monkeypatch, THREE, files + changes)
    process = Mock(socket=None, settings={}, starters=Stub(unclear=(), own_config=""))
    observed(adopted=dict.fromkeys(world.observed.views, process))(world)
    world.stub(takeover, "wait_for_others", "_replace", "wait_until_linked")
    world.skip(takeover, "wait_until_ready", "_restart_files", result={})
    world.name_scripts(takeover)
    monkeypatch.setattr(takeover, "outdated_replicas", lambda *_: ())
    world.ignored = ("write*", "sh *--version", "sh rm -rf */takeover", "wait_until_linked*")
    await world.check(takeover.take_over(world.context, world.step(1)), expected)


@table(("text", "node", "given", "expected"), [
    ("a primary with Sentinels", "sentinel", 0, {"aof": True, "persistence": "aof"}, "appendonly.aof aof - yes"),
    ("its replica", "sentinel", 1, {"aof": False, "persistence": "rdb"}, "dump.rdb - - -"),
    ("without Sentinels", "standalone", 0, {"aof": False, "persistence": "none"}, "dump.rdb - yes -"),
    ("an outdated replica", "standalone", 2, {"aof": False, "persistence": "rdb"}, "- - - -"),
])  # fmt: skip
async def test_what_a_takeover_copies(text, node, given, expected, monkeypatch):
    changes = [spec(**given), view(node, config={"dir": "/old", "dbfilename": "dump.rdb"})]
    world = World(monkeypatch, f"{text} primary linked linked", changes)
    own = world.now[world.names[node]]
    copy = await takeover._data_to_copy(world.context, world.node(node), own, with_data=node != 2)
    assert " ".join(copy[name] or "-" for name in ("TARGET", "PERSISTENCE", "DISCARD", "DRAIN")) == expected


BACK = "launch_and_wait 1; stop 1; undo_packages 1; write_and_reload 1; launch_and_wait 1"


@table(("error", "cause", "expected"), [
    ("it starts", None, "edited_settings", "launch_and_wait 1"),
    ("a new setting", Exited, "edited_settings", BACK),
    ("a new module", Exited, "awaits_modules", BACK),
    ("it is only slow", EngineError, "edited_settings", "launch_and_wait 1; EngineError"),
    ("nothing was changed", Exited, "", "launch_and_wait 1; Exited"),
    ("a new engine", EngineError, "upgrade_reason", f"sh sed; {BACK}"),
    ("a package that cannot go back", Exited, "program_is_replaced",
     "launch_and_wait 1; stop 1; undo_packages 1; launch 1; Exited"),
])  # fmt: skip
async def test_a_server_goes_back_only_if_a_change_stops_it(error, cause, expected, monkeypatch):
    world = World(monkeypatch, THREE)
    world.stub(restarts, "stop", "launch", "write_and_reload", "undo_packages", result=False)
    for name in ("edited_settings", "awaits_modules", "upgrade_reason", "program_is_replaced"):
        monkeypatch.setattr(restarts, name, Mock(return_value=["x"] * (name == cause)))

    async def launch_and_wait(*_):
        world.record("launch_and_wait 1")
        if error and world.effects.count("launch_and_wait 1") == 1:
            raise error("no")

    monkeypatch.setattr(restarts, "launch_and_wait", launch_and_wait)
    harm = await world.check(restarts._start_or_go_back(world.context, world.node(1), []), expected)
    assert bool(harm) == (BACK in expected)


@table(("node", "keys", "foreign", "usable", "mark"), [
    ("an equal replica", 1, 5, False, [], ""),
    ("other keys", 1, 4, False, [], restarts.DIFFERS_MARK),
    ("a module's writes were dropped", 1, 5, False, [False, True], restarts.DIFFERS_MARK),
    ("an unused module", 1, 5, False, [False], ""),
    ("a module leaves", 1, 5, True, [], restarts.UNLOADS_MARK),
    ("never a primary", 0, 4, True, [True], ""),
])  # fmt: skip
def test_which_server_gives_up_its_data_at_a_restart(node, keys, foreign, usable, mark, monkeypatch):
    world = World(monkeypatch, f"standalone primary linked,keys={keys} linked")
    monkeypatch.setattr(restarts, "foreign_modules", lambda *_: foreign)
    monkeypatch.setattr(restarts, "lacking_modules", lambda *_: [Stub(usable=each) for each in usable])
    assert restarts._full_sync_mark(*world.pair, world.node(node)) == mark


STARTED = (
    "save_at_shutdown 0; stop 0; write nodes.conf; write managed.conf; write_and_reload 0; launch_and_wait 0"
)


@table(("changes", "expected"), [
    ("with its own files", [], STARTED),
    ("with a snapshot for this start", [reply("save_at_shutdown", True)], f"{STARTED}; sh rm -f *dump.rdb"),
    ("old commands are dropped first", [view(0, config={"appendonly": "yes"})], f"rewrite_aof 0; {STARTED}"),
    ("keys in database 1", [reply("0 INFO keyspace", b"db1:keys=1\r\n")], "RefusedError"),
    ("it exits", [reply("save_at_shutdown", True), reply("launch_and_wait", Exited("no"))],
     f"{STARTED}; stop 0; write_and_reload 0; launch_and_wait 0; Exited"),
])  # fmt: skip
async def test_a_server_enters_cluster_mode_with_all_keys(changes, expected, monkeypatch):
    world = World(monkeypatch, "cluster primary linked", [view(0, config={"appendonly": "no"}), *changes])
    names = ("save_at_shutdown", "stop", "write_and_reload", "launch_and_wait", "rewrite_aof")
    world.stub(tocluster, *names, result=False)
    world.skip(tocluster, "wait_until_linked")
    await world.check(tocluster.enable_cluster(world.context, world.step(0)), expected)


CLAIMED = "0 CLUSTER SAVECONFIG; sh rm -f *refill"


@table(("last", "changes", "expected"), [
    ("it has its slots", 5460, [], "0 CLUSTER SET-CONFIG-EPOCH {}; " + CLAIMED),
    ("another has one", 5461, [], "0 CLUSTER DELSLOTS 5461; 0 CLUSTER ADDSLOTS 5461; 0 CLUSTER SET-*{}; " + CLAIMED),
    ("it has an epoch", 5460, [reply("0 CLUSTER SET-", ReplyError("ERR"))], "0 *{}; 0 CLUSTER BUMPEPOCH; " + CLAIMED),
])  # fmt: skip
async def test_a_refilled_server_claims_its_slots_with_the_highest_epoch(
    last, changes, expected, monkeypatch
):
    world = World(monkeypatch, "cluster primary linked", [view(4, cluster=Stub(current_epoch=500)), *changes])
    step = world.node(0).step("slots", "claim-slots", "", slots=(SlotRange(5460, last),))
    await world.check(cluster.claim_slots(world.context, step), expected.format(600))


ASKED = "spawn_gate 0; 0 FAILOVER TO @1 TIMEOUT"


@table(("changes", "expected"), [
    ("promoted", [now(1, role="primary")], ASKED),
    ("aborted", [], f"{ASKED}; RefusedError *did not catch up"),
    ("stuck", [now(0, info={"master_failover_state": "waiting-for-sync"})], f"{ASKED}; EngineError *still switching"),
])  # fmt: skip
async def test_failover_to_counts_only_if_the_candidate_is_the_primary(changes, expected, monkeypatch):
    world = World(monkeypatch, THREE, changes)
    world.stub(switchover, "spawn_gate")
    world.skip(switchover, "pause_for_readers", result=False)
    monkeypatch.setattr(
        switchover,
        "in_background",
        lambda work: work.close() or AsyncMock(**{"__aexit__.return_value": False}),
    )
    world.unsaved = {0, 1}
    await world.check(switchover._failover_to(world.context, world.node(0), world.node(1)), expected)
    assert world.unsaved == (set() if expected == ASKED else {0, 1})


VOTE = "1 CLUSTER FAILOVER"


@table(("paused", "changes", "expected"), [
    ("the old primary follows", True, [now(0, role="replica", primary=Stub(host="h", port=1))], f"{VOTE}; 0 CLIENT UNPAUSE"),
    ("it has not heard yet", True, [], VOTE),
    ("no votes", False, [reply(VOTE, b"OK")], f"{VOTE}; RefusedError"),
])  # fmt: skip
async def test_a_cluster_primary_stays_paused_until_it_is_a_replica(paused, changes, expected, monkeypatch):
    world = World(monkeypatch, "cluster primary linked", changes)
    world.skip(switchover, "pause_for_readers", result=paused)
    world.skip(switchover, "closing_commands", result=[])
    await world.check(switchover.cluster_failover(world.context, world.node(0), world.node(1)), expected)


@table(ROW, [
    ("all follow", "standalone linked,follows=1 primary linked,follows=1", [], ""),
    ("a third is down", "standalone linked,follows=1 primary down", [], ""),
    ("a third follows the old one", "standalone linked,follows=1 primary linked", [], "EngineError *does not follow"),
    ("the old one has no link", "standalone replica,follows=1 primary down", [], "EngineError *does not follow"),
    ("the old one is still a primary", "standalone primary primary down", [], "EngineError *does not follow"),
    ("the new one has lost its role", THREE, [], "SwitchoverUndone *lost its role"),
    ("another has replaced it", "standalone linked,follows=2 primary primary", [gone(1)], "SwitchoverUndone"),
])  # fmt: skip
async def test_a_switchover_is_complete_only_with_one_primary(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    world.skip(switchoverend, "wait_for_full_syncs", result=False)
    end = switchoverend.SwitchoverEnd(world.context, world.node(0), world.node(1))
    await world.check(end.wait_for_replicas(), expected)


@pytest.mark.parametrize(("leaving", "phases", "external", "rotates"), [
    ("on off", (), (), True), ("on", (), (), False),
    ("off", ("replication",), (), False), ("off", (), ("replication",), False),
])  # fmt: skip
def test_a_lost_host_loses_the_replication_password(leaving, phases, external, rotates, monkeypatch):
    monkeypatch.setattr(removals, "begin_rotation", lambda _, passwords: [*passwords])
    used = []
    deployment = Stub(
        secrets_file=Stub(phases=phases, external_roles=external), keyring=Stub(use=used.extend)
    )
    state = Stub(
        desired=Stub(leaving=[Stub(host=host) for host in leaving.split()]), observed=Stub(facts={"on": 1})
    )
    removals.fence_lost_hosts(deployment, state, Mock())
    assert used == ["replication"] * rotates
