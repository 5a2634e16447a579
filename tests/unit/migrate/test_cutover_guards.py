"""When a cutover changes the primary, when it gives writes back, and when a migration deletes its copy."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock, Mock

from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.migrate.test_migrate_guards import MIGRATION

from redkeep.errors import EngineError, RefusedError
from redkeep.migrate.copy import lastcopy
from redkeep.migrate.steps import copyswap, end, swap
from redkeep.model.topology import Address
from redkeep.planning.migrate.facts import Facts

FAILS = EngineError("failed")


def sides_of(calls, migration=None, facts=None, **fields):
    migration = replace(MIGRATION, **migration or {})
    usual = {
        "migration": migration, "facts": Facts(migration, **facts or {}), "old_error": None, "accept_loss": False,
        "into_cluster": False, "missing_hosts": (), "endpoint": None, "unsure": False, "repair_seconds": None,
        "skipped": "", "emit": calls.emit, "only_warn": calls.only_warn, "lead_proxies": AsyncMock(),
        "kept_alive": nullcontext, "warn": calls.function("warn"), "old_primaries": Fake(nodes=[]),
    }  # fmt: skip
    noted = {name: calls.coroutine(name) for name in ("store", "settle", "confirm", "confirm_cutover")}
    return Mock(**usual | noted | fields)


EQUAL, DIFFERENT = Fake(different=0), Fake(different=1)
MISSED = lastcopy.MissedChanges("lost")
CHANGES, ALL = "copy_changes; check_counts", "copy_differences"


@table(("blocked", "follows", "answers", "expected"), [
    ("fenced and quiet", "all", True, {}, CHANGES),
    ("not fenced, and quiet", "none", True, {}, CHANGES),
    ("changes are not followed", "all", False, {}, ALL),
    ("changes were missed", "all", True, {"check_counts": MISSED}, f"{CHANGES}; give_up; {ALL}"),
    ("one late write", "none", False, {"was_written": InTurn(True, False)}, f"{ALL}; {ALL}"),
    ("the copy was in vain", "none", True, {"copy_changes": InTurn(None, EQUAL)}, f"copy_changes; {CHANGES}"),
    ("writes pass the fence", "all", False, {"was_written": True}, f"{ALL}; " * 3 + "RefusedError *writes again"),
    ("scripts write", "commands", False, {"was_written": True}, f"{ALL}; " * 3 + "RefusedError *Lua"),
    ("unknown behind a fence", "all", False, {"was_written": None}, ALL),
    ("unknown without a fence", "none", False, {"was_written": None}, f"{ALL}; " * 3 + "RefusedError *server, and"),
    ("a key differs", "all", False, {ALL: DIFFERENT}, f"{ALL}; RefusedError *exactly"),
    ("a changed key differs", "all", True, {"copy_changes": DIFFERENT}, "copy_changes; RefusedError *exactly"),
])  # fmt: skip
async def test_the_last_copy_counts_only_without_writes(blocked, follows, answers, expected, monkeypatch):
    calls = Calls(monkeypatch, answers)
    monkeypatch.setattr(lastcopy, "QUIET_SECONDS", 0)
    monkeypatch.setattr(lastcopy, "take_mark", AsyncMock(side_effect=lambda _, **options: options))
    calls.skip(lastcopy, was_written=False, examples="")
    side = Fake(nodes=[Fake(name="old", info={})])
    mirror = Fake(source=side, target=side, follows=follows)
    vars(mirror).update(
        {name: calls.coroutine(name, EQUAL) for name in ("copy_changes", ALL, "check_counts")}
    )

    async def give_up(_):
        calls.effects.append("give_up")
        mirror.follows = False

    mirror.give_up = give_up
    if result := await calls.check(lastcopy.copy_until_quiet(mirror, blocked), expected):
        mark = result[1]
        assert mark["with_keys"] == (blocked != "all" and not mirror.follows)
        assert ("unfenced" in mark) == (blocked != "all" and mirror.follows)


@table(("blocked", "written", "in_vain"), [
    ("writes go on", "none", True, True), ("quiet", "none", False, False), ("fenced", "all", True, False),
])  # fmt: skip
async def test_a_last_copy_is_given_up_early_while_writes_go_on(blocked, written, in_vain, monkeypatch):
    monkeypatch.setattr(lastcopy, "QUIET_SECONDS", 0)
    calls = Calls(monkeypatch)
    calls.skip(lastcopy, take_mark={}, was_written=False)
    mirror = AsyncMock(**{"copy_changes.return_value": EQUAL})
    await lastcopy.copy_until_quiet(mirror, blocked)
    calls.skip(lastcopy, was_written=written)
    assert await mirror.copy_changes.call_args.args[0]() == in_vain


@table(("written", "expected"), [
    ("quiet", False, ""), ("a late pause", InTurn(True, True, True, False), ""), ("no pause", True, "RefusedError"),
])  # fmt: skip
async def test_steady_writes_are_refused_before_the_copy(written, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.skip(lastcopy, take_mark={}, was_written=written)
    monkeypatch.setattr(lastcopy, "asyncio", AsyncMock())
    await calls.check(lastcopy.refuse_steady_writes(Fake(nodes=[Fake(name="old")])), expected)


COPIED = {"seconds": 0.5, "falls_behind": False, "follows": True, "mark": {}}
SLOW = COPIED | {"seconds": 3}
LOST = "refuse_lost_keys"
ASK = f"confirm_cutover; {LOST}"
FIRST = f"{LOST}; run; {ASK}"
STOP = "store phase=cut-over; stop_writes undo=True; run last=True"
MOVED = "store phase=moved; open_server; note The deployment has all keys; let_in; save_fence; save_copy"
END = f"{STOP}; cancel_undo; {MOVED}"


def fence(blocks, settings=True):
    return Fake(blocks=blocks, settings=settings)


@table(("answers", "expected"), [
    ("the usual case", {}, f"{FIRST}; run; {END}"),
    ("the old server was emptied", {LOST: FAILS}, f"{LOST}; EngineError"),
    ("emptied during the question", {LOST: InTurn(None, FAILS)}, f"{FIRST}; EngineError"),
    ("the user says no", {"confirm_cutover": RefusedError("no")}, f"{LOST}; run; confirm_cutover; RefusedError"),
    ("changes are not followed", {"run": COPIED | {"follows": False}}, f"{FIRST}; {END}"),
    ("the copy falls behind", {"run": COPIED | {"falls_behind": True}}, f"{LOST}; run; note warning; {ASK}; {END}"),
    ("it takes longer than was said", {"run": InTurn(COPIED, SLOW)},
     f"{FIRST}; run; {ASK}; run; note Writes stop now; {END}"),
    ("it is fenced already", {"blocked_writes": "all"}, f"{LOST}; run; note warning; {ASK}; run; {END}"),
    ("no fence is possible", {"choose_fence": fence("none", False)},
     f"{LOST}; run; confirm_cutover; refuse_steady_writes; {LOST}; run; {STOP}; {MOVED}"),
    ("the last copy fails", {"run": InTurn(COPIED, COPIED, FAILS)}, f"{FIRST}; run; {STOP}; allow_writes; EngineError"),
    ("a failover meanwhile", {"wait_for_new_replicas": FAILS}, f"{FIRST}; run; {STOP}; allow_writes; EngineError"),
    ("the fence has run out", {"cancel_undo": FAILS}, f"{FIRST}; run; {STOP}; cancel_undo; allow_writes; EngineError"),
])  # fmt: skip
async def test_a_cutover_by_copy_ends_complete_or_gives_writes_back(answers, expected, monkeypatch):
    calls = Calls(monkeypatch, answers)
    monkeypatch.setattr(copyswap, "time", Fake(monotonic=lambda: 0, time=lambda: 0.0))
    work = Fake(run=calls.coroutine("run", COPIED))
    calls.stub(
        copyswap,
        f"{LOST} refuse_steady_writes allow_writes cancel_undo save_fence save_copy stop_writes lock_out let_in open_server",
    )
    calls.skip(
        copyswap,
        """require_named_members require_front end_false_notices check_still_primary check_no_open_slots check_databases
        require_only_keys require_storable remember_old_server write_to_disk wait_for_new_replicas disconnect_clients
        warn_about_old_members""",
        key_work=nullcontext(work), pause_through_proxies=nullcontext(), choose_fence=fence("all"), blocked_writes="none",
        pause_seconds=1, late_user_changes=[], cutover_changes=[], compare_result=Mock(),
    )  # fmt: skip
    sides = sides_of(calls, open_copy=lambda: nullcontext(Fake(nodes=[Mock()])), endpoint="run" in answers)
    await calls.check(copyswap.last_copy(sides), f"lock_out; {expected}")


@table(("blocked", "possible", "expected"), [
    ("the fence stands", "all", "all", "store"),
    ("it is gone", "none", "all", "store; stop_writes undo=False; save_fence"),
    ("no better one is possible", "commands", "commands", "store"),
    ("only a weaker one is possible", "all", "commands", "store"),
    ("none is possible", "commands", "none", "store"),
])  # fmt: skip
async def test_a_repeated_cutover_sets_a_missing_fence(blocked, possible, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.stub(copyswap, "stop_writes save_fence")
    calls.skip(copyswap, blocked_writes=blocked, choose_fence=fence(possible))
    await calls.check(copyswap.fence_again(sides_of(calls)), expected)


KEEP_OLD = "set_old_role NO ONE; settle following; start_reconnecting"
KEEP_NEW = "stop_replicating; settle moved"
OLD, NEW = Address("old", 1), Address("new", 2)


@table(("back", "answers", "expected", "follows"), [
    ("moved", False, {}, "script", NEW),
    ("the old server cannot follow", False, {"why_incompatible": "too old"}, "script", swap.NOWHERE),
    ("returned", True, {}, "script", OLD),
    ("the script gave up", False, {"stdout": "back why"}, f"script; {KEEP_OLD}; RefusedError", NEW),
    ("it gave up a return", True, {"stdout": "back why"}, f"script; {KEEP_NEW}; RefusedError", OLD),
    ("it was killed", False, {"stdout": ""}, "script; EngineError it is not certain", NEW),
    ("the proxies do not hold", False, {"hold_connections": FAILS}, f"{KEEP_OLD}; EngineError", None),
    ("but the roles are swapped", False, {"hold_connections": FAILS, "is_primary": True}, "script", NEW),
])  # fmt: skip
async def test_a_swap_of_roles_is_undone_only_if_it_has_not_happened(
    back, answers, expected, follows, monkeypatch
):
    calls = Calls(monkeypatch, answers)
    calls.stub(swap, "set_old_role start_reconnecting stop_replicating")
    calls.skip(swap, "hold_connections is_primary why_incompatible restore_old start_sentinels")
    calls.skip(swap, "has_lost_its_files may_rewrite_old")
    calls.skip(swap, local_addresses=(OLD, NEW), new_address=NEW, script="", detached="")
    monkeypatch.setattr(swap, "shell_variables", variables := Mock(return_value=""))
    result = Fake(stdout=answers.get("stdout", "moved 5"), stderr="")
    host = Fake(write=AsyncMock(), run=calls.coroutine("script", result), name="a")
    sides = sides_of(calls, new_host=host, into_cluster=True)
    pause_ms = await calls.check(swap._swap_roles(sides, back=back), expected)
    assert (pause_ms == 5, sides.unsure) == (expected == "script", "not certain" in expected)
    values = variables.call_args.args[0]
    assert (values["FROM_HOST"], values["TO_HOST"]) == (("new", "old") if back else ("old", "new"))
    assert follows in (None, (values["FOLLOW_HOST"], values["FOLLOW_PORT"]))


SWAPPED = f"{LOST}; check_room; require_modules; store phase=cut-over; _swap_roles back=False"


@table(("copied", "answers", "expected"), [
    ("swapped", False, {}, f"{SWAPPED}; settle moved; store"),
    ("a copy", True, {}, f"{SWAPPED}; let_in; save_fence; save_copy"),
    ("the old server was emptied", False, {LOST: FAILS}, f"{LOST}; EngineError"),
    ("the swap fails", False, {"_swap_roles": FAILS}, f"{SWAPPED}; EngineError"),
])  # fmt: skip
async def test_a_cutover_is_recorded_before_and_after_the_swap(copied, answers, expected, monkeypatch):
    calls = Calls(monkeypatch, answers)
    calls.stub(swap, f"{LOST} check_room require_modules _swap_roles")
    calls.stub(copyswap, "let_in save_fence save_copy")
    calls.skip(copyswap, "disconnect_clients warn_about_old_members")
    calls.skip(
        swap,
        """require_front prepare_old stop_reconnecting password_problem reset_new_settings open_tunnels replicate_from_new
        config_set blocked_writes take_mark warn_about_old_members disconnect_clients check_redirection""",
        pause_through_proxies=nullcontext(),
    )
    await calls.check(swap.swap(sides_of(calls, {"copied": copied}, open_copy=nullcontext)), expected)


def roles(**by_name):
    return Fake(observed=Fake(views={name: Fake(role=role) for name, role in by_name.items()}))


RETURNED = "_swap_roles back=True; allow_new_writes; settle following"
REPAIRED = f"store phase=back; stop_writes_and_repair; {RETURNED}"


@table(("cluster", "answers", "expected"), [
    ("the keys are equal", False, {}, f"store phase=back; {RETURNED}"),
    ("a Cluster", True, {"current_state": FAILS}, "store phase=back; _swap_roles back=True; settle following"),
    ("they differ", False, {"old_server_is_equal": False}, REPAIRED),
    ("a write was skipped during the comparison", False, {"skipped_commands": InTurn("", "1", "")}, REPAIRED),
    ("a write was skipped later", False, {"skipped_commands": InTurn("", "", "1")}, REPAIRED),
    ("a failover", False, {"current_state": roles(a="replica", b="primary")}, "store; settle moved; RefusedError"),
    ("no sync", False, {"wait_for_sync": swap.SyncFailed("no")}, "set_old_role 127.0.0.1 1; SyncFailed"),
])  # fmt: skip
async def test_a_return_promotes_the_old_server_only_with_every_write(
    cluster, answers, expected, monkeypatch
):
    calls = Calls(monkeypatch, answers)
    calls.stub(swap, "_swap_roles set_old_role allow_new_writes", stop_writes_and_repair=swap.Repair([], ""))
    calls.skip(
        swap,
        """open_tunnels replicate_from_new wait_for_sync check_room config_set require_front stop_monitoring
        prepare_as_replica remember_old_server send_to_old_replicas advice""",
        skipped_commands="", old_server_is_equal=True, pause_through_proxies=nullcontext(),
        current_state=roles(a="primary", b="replica"),
    )  # fmt: skip
    sides = sides_of(calls, into_cluster=cluster, new_node=Fake(name="a"))

    async def go_back():
        await swap.compare_back(sides)
        await swap.swap_back(sides)

    await calls.check(go_back(), expected)


PROMOTED = {"master_repl_offset": "9", "second_repl_offset": "10", "master_replid2": "old"}
DELETE = "confirm *delete; store ending=cancel"
LEAVE = "warn *not deleted; confirm end the migration; store ending=leave"


@table(("migration", "new", "databases", "info", "expected"), [
    ("a replica", {}, "replica", {0: 5}, {}, DELETE),
    ("a copy of keys", {"copied": True}, "primary", {0: 5}, {}, DELETE),
    ("promoted, and without a write", {}, "primary", {0: 5}, PROMOTED, DELETE),
    ("one write of its own", {}, "primary", {0: 5}, PROMOTED | {"master_repl_offset": "10"}, LEAVE),
    ("the keys of another server", {}, "primary", {0: 5}, PROMOTED | {"master_replid2": "other"}, LEAVE),
    ("an empty primary", {}, "primary", {}, PROMOTED | {"master_replid2": "other"}, DELETE),
    ("an interrupted cancel", {"ending": "cancel"}, "primary", {0: 5}, {}, DELETE),
    ("its keys were to stay", {"ending": "leave"}, "replica", {0: 5}, {}, LEAVE),
])  # fmt: skip
async def test_a_cancel_deletes_only_a_copy(migration, new, databases, info, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.skip(end, "stop_reconnecting")
    sides = sides_of(calls, migration, {"new": new}, new_primaries=AsyncMock(databases=databases))
    sides.new.info, sides.old_primaries.nodes = info, [Fake(info={"master_replid": "old"})]

    async def cancel():
        await end.may_cancel(sides)
        await end.begin_cancel(sides)

    await calls.check(cancel(), expected)


@table(("migration", "facts", "fields", "expected"), [
    ("the old server is away", {}, {}, {"old_error": FAILS}, "confirm *only copy"),
    ("after --abandon", {"ending": "abandoned"}, {"closed": True}, {}, "confirm *given up"),
    ("a host is off", {}, {}, {"missing_hosts": ["b"]}, "note warning: these hosts; confirm *the old server."),
])  # fmt: skip
async def test_a_cancel_says_what_it_deletes(migration, facts, fields, expected, monkeypatch):
    calls = Calls(monkeypatch)
    sides = sides_of(calls, migration, {"new": "replica"} | facts, **fields)
    await calls.check(end.may_cancel(sides), expected)


@table(("copied", "cluster", "expected"), [
    ("a replica", False, False, "promote_new; delete_all"),
    ("it has all slots", False, True, "promote_new; delete_all; call CLUSTER RESET HARD"),
    ("a copy in a Cluster", True, True, "delete_all"),
])  # fmt: skip
async def test_a_copy_is_deleted_after_it_has_left_the_old_server(copied, cluster, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.stub(end, "lock_out promote_new delete_all")
    calls.skip(end, "config_set", config_get={})
    sides = sides_of(calls, {"copied": copied}, into_cluster=cluster)
    sides.open_copy, sides.new.client.call = (
        lambda: nullcontext(Fake(nodes=[Mock()])),
        calls.coroutine("call"),
    )
    await calls.check(end.delete_copy(sides), f"lock_out; {expected}")


UNCHECKED = "note warning; confirm"


@table(("migration", "new", "accept_loss", "replica", "expected"), [
    ("the old server still follows", {}, "primary", False, "ip=old,lag=1", "RefusedError"),
    ("it has fallen silent", {}, "primary", False, "ip=old,lag=2", UNCHECKED),
    ("a replica of the deployment", {}, "primary", False, "ip=own,lag=0", UNCHECKED),
    ("--accept-loss", {}, "primary", True, "ip=old,lag=0", UNCHECKED),
    ("a copy", {"copied": True}, "primary", False, "ip=old,lag=0", UNCHECKED),
    ("it has Sentinels", {"source": "sentinel://old"}, "primary", False, "ip=old,lag=0", UNCHECKED),
    ("the new server is down", {}, "down", False, "ip=old,lag=0", UNCHECKED),
])  # fmt: skip
async def test_a_finish_leaves_no_old_server_as_a_replica(
    migration, new, accept_loss, replica, expected, monkeypatch
):
    calls = Calls(monkeypatch)
    calls.skip(end, replication_info={"slave0": f"{replica},port=1"})
    sides = sides_of(calls, migration, {"new": new}, old_error=FAILS, accept_loss=accept_loss)
    sides.state.desired.at = lambda address: address.host == "own"
    await calls.check(end.may_finish(sides), expected)


@table(("late_writes", "expected"), [("none", "", "confirm"), ("some", "late", "warn late; confirm")])
async def test_a_finish_names_late_writes(late_writes, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.skip(end, "warn_about_old_members")
    sides = sides_of(calls, facts={"found": Fake(late_writes=late_writes)}, deployment=Fake(old_server=None))
    await calls.check(end.may_finish(sides), expected)


@table(("migration", "old_error", "expected"), [
    ("all keys", {"keys": 5}, None, "confirm"),
    ("one is missing", {"keys": 6}, FAILS, "note warning: the copy has 5 keys; confirm"),
    ("a copy of keys", {"copied": True}, None, "note warning: the copy lacks all writes; confirm"),
])  # fmt: skip
async def test_a_copy_is_kept_only_after_saying_what_it_lacks(migration, old_error, expected, monkeypatch):
    calls = Calls(monkeypatch)
    sides = sides_of(calls, migration, {"found": Fake(copy_keys=5, loss="lost")}, old_error=old_error)
    await calls.check(end.may_keep_copy(sides), expected)


@table(("step", "old_error", "blocked", "expected"), [
    ("it accepts writes", end.fence_old, None, "commands", "stop_writes undo=False; save_fence"),
    ("it is fenced", end.fence_old, None, "all", "save_fence"),
    ("it is away", end.fence_old, FAILS, "none", ""),
    ("detached", end.detach_old, None, "all", "set_old_role 127.0.0.1 1; reset_old_settings read_only=True; run_step"),
    ("away, and not detached", end.detach_old, FAILS, "all", "run_step"),
    ("left", end.leave_old, None, FAILS, "warn; leave_old_server"),
    ("away, and left", end.leave_old, FAILS, FAILS, "leave_old_server"),
    ("a finish is recorded", end.begin_finish, None, "all", "store ending=finish"),
    ("a kept copy is recorded", end.begin_keep, None, "all", "store phase=moved ending=keep"),
])  # fmt: skip
async def test_the_old_server_accepts_no_write_after_the_end(step, old_error, blocked, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.stub(end, "stop_writes save_fence set_old_role reset_old_settings leave_old_server")
    calls.skip(end, "choose_fence remove_monitor stop_reconnecting remove_undo", blocked_writes=blocked)
    sides = sides_of(calls, old_error=old_error, run_step=calls.coroutine("run_step"))
    sides.state.desired.sentinels = [Fake(host="a", name="a:26379")]
    await calls.check(step(sides), expected)


SAVED = "write_to_disk; remove_append_only_file; let_in; forget_migration"


@table(("migration", "missing", "answers", "expected"), [
    ("finished", {"ending": "finish"}, "", {}, SAVED),
    ("cancelled", {"ending": "cancel"}, "", {}, f"end_false_notices; {SAVED}"),
    ("a server cannot save", {}, "", {"has_lost_its_files": True}, f"warn; {SAVED}"),
    ("saving fails", {}, "", {"write_to_disk": FAILS}, "write_to_disk; EngineError"),
    ("the new server was removed", {}, "removed", {}, "let_in; forget_migration"),
    ("its relay", {"relay": "r"}, "removed", {}, "let_in; forget_migration; remove_relay"),
    ("a relay in use", {"relay": "r"}, "removed", {"relays_in_use": ["r"]}, "let_in; forget_migration"),
])  # fmt: skip
async def test_the_keys_are_saved_before_a_migration_is_forgotten(
    migration, missing, answers, expected, monkeypatch
):
    calls = Calls(monkeypatch, answers)
    calls.stub(
        end, "end_false_notices write_to_disk remove_append_only_file forget_migration remove_relay let_in"
    )
    calls.skip(end, "close_tunnels has_lost_its_files as_text", relays_in_use=[], lost_files_problem=())
    sides = sides_of(calls, migration, {"missing": missing}, job=AsyncMock())
    sides.state.desired.answering_servers.return_value = [(Mock(), None)]
    await calls.check(end.forget(sides), expected)
