"""What a migration requires of both sides before it replaces the keys of the deployment."""

from contextlib import nullcontext
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock, Mock

from tests.unit.calls import Calls
from tests.unit.gate.gateworld import table
from tests.unit.migrate.test_cutover_guards import FAILS, sides_of

from redkeep.migrate.checks import requirements
from redkeep.migrate.result import MigrationResult
from redkeep.migrate.steps import follow, oldfiles, swap

REPLICA = {"role": "slave", "master_host": "other", "master_port": "1"}
FENCED = REPLICA | {"master_host": "127.0.0.1"}


@table(("info", "expected"), [
    ("a primary", {"role": "master"}, ""),
    ("the new server itself", {"run_id": "new"}, "RefusedError *leads to the new server"),
    ("a Sentinel", {"redis_mode": "sentinel"}, "RefusedError *Sentinel"),
    ("a replica", REPLICA, "RefusedError *replica"),
])  # fmt: skip
async def test_the_old_server_is_another_primary(info, expected, monkeypatch):
    sides = Mock(old=Mock(info=info), new=Fake(info={"run_id": "new"}))
    await Calls(monkeypatch).check(AsyncMock(side_effect=requirements.check_address)(sides), expected)


@table(("info", "reverts", "expected"), [
    ("a primary", {"role": "master"}, {}, ""),
    ("a failover", REPLICA, {"old": []}, "RefusedError"),
    ("its own fence", FENCED, {"old": []}, ""),
    ("the fence of another", FENCED, {}, "RefusedError"),
])  # fmt: skip
async def test_the_old_server_stays_a_primary(info, reverts, expected, monkeypatch):
    calls = Calls(monkeypatch)
    sides = sides_of(
        calls, {"reverts": reverts}, old_primaries=AsyncMock(nodes=[Fake(name="old", info=info)])
    )
    await calls.check(requirements.check_still_primary(sides), expected)
    assert sides.unsure == bool(expected)


@table(("cluster", "slots", "expected"), [
    ("settled", True, "", ""), ("migrating", True, " [5->-b]", "RefusedError"),
    ("importing", True, " [5-<-b]", "RefusedError"),
    ("no Cluster", False, " [5->-b]", ""),
])  # fmt: skip
async def test_the_old_cluster_moves_no_slot(cluster, slots, expected, monkeypatch):
    line = f"{'a' * 40} 10.0.0.1:1@2 myself,master - 0 0 1 connected 0-9{slots.replace('b', 'b' * 40)}\n"
    node = Fake(name="old", client=Fake(call=AsyncMock(return_value=line.encode())))
    sides = Mock(old_primaries=Fake(cluster=cluster, nodes=[node]))
    await Calls(monkeypatch).check(requirements.check_no_open_slots(sides), expected)


def server(used, limit):
    info = f"used_memory:{used + 5}\r\nmem_not_counted_for_evict:5\r\nmaxmemory:{limit}\r\n"
    return Fake(name="a", client=Fake(call=AsyncMock(return_value=info.encode())))


@table(("old", "new", "options", "expected"), [
    ("the keys just fit", (100, 0), (100, 100), {}, ""),
    ("one byte more", (100, 0), (101, 100), {}, "RefusedError the new server"),
    ("no limit", (100, 0), (101, 0), {}, ""),
    ("--accept-loss", (100, 0), (101, 100), {"accept_loss": True}, ""),
    ("the old server is full too", (100, 100), (101, 100), {}, ""),
    ("it is full at a higher limit", (101, 101), (101, 100), {}, "RefusedError"),
    ("it has room", (50, 100), (101, 100), {}, "RefusedError"),
    ("the way back", (101, 100), (100, 0), {"back": True}, "RefusedError the old server"),
])  # fmt: skip
async def test_the_next_primary_has_room_for_the_keys(old, new, options, expected, monkeypatch):
    calls = Calls(monkeypatch)
    sides = sides_of(calls, old=server(*old), new=server(*new), accept_loss="accept_loss" in options)
    await calls.check(requirements.check_room(sides, back="back" in options), expected)


USUAL = {
    "by_copy": False,
    "cluster": False,
    "into_cluster": False,
    "host": "old",
    "memory": 100,
    "limit": 100,
    "last": 15,
}
USUAL |= {"is_recent": True, "loads": True, "misreads": False, "source": "redis://old"}
COPIED, LONG = "require_only_keys", "o" * (requirements._MAX_ADDRESS_LENGTH + 1)


@table(("changes", "reason", "expected"), [
    ("replication", {}, "", ""),
    ("--copy", {"by_copy": True}, "--copy", COPIED),
    ("an old Cluster", {"cluster": True}, "a Cluster", COPIED),
    ("an old engine", {"is_recent": False}, "too old", COPIED),
    ("another format", {"loads": False}, "cannot read", COPIED),
    ("a value that it would misread", {"misreads": True, "key_with_such_value": b"k"}, "crashes", COPIED),
    ("no such value", {"misreads": True}, "", ""),
    ("such a value for a release that reads it", {"key_with_such_value": b"k"}, "", ""),
    ("a module", {"module_obstacle": "a module"}, "a module", COPIED),
    ("renamed commands", {"renamed_writes": ["x"]}, "renamed", COPIED),
    ("replication is refused", {"replication_refusal": "refused"}, "refused", COPIED),
    ("too much for one server", {"memory": 200}, "do not fit", COPIED),
    ("too much for all", {"memory": 201}, None, "RefusedError the data takes"),
    ("no limit is known", {"limit": 0}, "", ""),
    ("a database is missing", {"last": 16}, None, "RefusedError *database 16"),
    ("Sentinels that were not named", {"watching_sentinel": "s"}, None, "RefusedError Sentinels watch"),
    ("they were named", {"watching_sentinel": "s", "source": "sentinel://s"}, "", ""),
    ("the longest name for a Cluster", {"into_cluster": True, "host": LONG[1:], "last": 0}, "", ""),
    ("a longer one", {"into_cluster": True, "host": LONG}, None, "RefusedError for a Cluster"),
    ("a long name without a Cluster", {"host": LONG}, "", ""),
    ("a long name for a copy", {"into_cluster": True, "host": LONG, "last": 0, "by_copy": True}, "--copy", COPIED),
])  # fmt: skip
async def test_a_migration_replicates_or_copies_or_is_refused(changes, reason, expected, monkeypatch):
    row, calls = Fake(**USUAL | changes), Calls(monkeypatch, changes)
    calls.stub(requirements, COPIED)
    calls.skip(
        requirements, "module_obstacle renamed_writes watching_sentinel check_empty require_storable optional"
    )
    calls.skip(
        requirements,
        "warn_if_untested key_with_such_value",
        replication_refusal="",
        config_get={"databases": "16"},
        primaries_of="ab",
    )
    sides = sides_of(
        calls, {"source": row.source}, into_cluster=row.into_cluster, old_address=Fake(host=row.host)
    )
    sides.old_primaries = AsyncMock(
        cluster=row.cluster, memory=row.memory, databases={row.last: 1}, nodes=[Mock()]
    )
    sides.old.engine.supports.return_value, sides.new.engine.reads_format_of.return_value = (
        row.is_recent,
        row.loads,
    )
    sides.new.engine.misreads.return_value, sides.new.engine.why_misread.return_value = (
        row.misreads,
        "crashes",
    )
    sides.new.info = {"maxmemory": row.limit}
    found = await calls.check(requirements.check_before_start(sides, by_copy=row.by_copy), expected)
    assert found == reason or (reason and reason in found)


@table(
    ("key", "expected"), [("a new value of such a size", b"k", "RefusedError crashes"), ("none", None, "")]
)
async def test_the_cutover_looks_again_for_values_that_would_be_misread(key, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.skip(requirements, key_with_such_value=key)
    sides = sides_of(calls)
    sides.new.engine.why_misread.return_value = "crashes"
    await calls.check(requirements.require_readable(sides), expected)


RESULT = MigrationResult("following", "old")
LOST = "refuse_lost_keys"


@table(("copied", "resumed", "running", "answers", "expected"), [
    ("replication", False, False, True, {}, "replicate_and_compare"),
    ("its job has ended", False, True, False, {}, "replicate_and_compare"),
    ("its job runs", False, True, True, {}, "note An earlier command; replica_result"),
    ("a copy", True, False, False, {}, f"{LOST}; first_step"),
    ("a later copy", True, True, False, {}, f"{LOST}; require_storable; first_step"),
    ("the old server was emptied", True, True, False, {LOST: FAILS}, f"{LOST}; EngineError"),
    ("a copy's job runs", True, True, True, {}, "note An earlier command"),
])  # fmt: skip
async def test_no_copy_overwrites_keys_that_the_old_server_has_lost(
    copied, resumed, running, answers, expected, monkeypatch
):
    calls, answer = Calls(monkeypatch, answers), {"follows": True}
    calls.stub(follow, f"replicate_and_compare replica_result {LOST} require_storable", first_step=answer)
    calls.skip(
        follow,
        "open_tunnels remember_old_server compare_result lock_out",
        pause_seconds=1,
        following_result=RESULT,
    )
    job = AsyncMock(
        **{"look.return_value": Fake(running=running, about=follow.FIRST_STEP), "follow.return_value": answer}
    )
    await calls.check(
        follow._copy(sides_of(calls, {"copied": copied}, resumed=resumed, job=job, open_copy=nullcontext)),
        expected,
    )


@table(("step", "migration", "expected"), [
    ("after a return", follow.follow_again, {}, "keep_old_files; replicate_from_old"),
    ("a copy does not replicate", follow.follow_again, {"copied": True}, ""),
    ("from replication to a copy", follow.change_to_copy, {}, "lock_out; stop_replicating; store copied=True"),
])  # fmt: skip
async def test_the_old_files_are_kept_before_each_sync(step, migration, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.stub(follow, "keep_old_files replicate_from_old stop_replicating lock_out")
    calls.skip(follow, "open_tunnels remove_append_only_file")
    await calls.check(step(sides_of(calls, migration)), expected)


CHANGE = Fake(text="differs", line="a: b", user="")
FIRST, DIFFER = "check_address; check_before_start", "note Applications will notice"


@table(("resumed", "choices", "answers", "copied", "expected"), [
    ("the first command", False, {}, {}, False, FIRST),
    ("it must copy", False, {}, {"check_before_start": "why", "behaviour_warnings": ["slow"]}, True, f"{FIRST}; warn slow"),
    ("a later command", True, {}, {}, False, "check_address; check_databases"),
    ("it changes to a copy", True, {"by_copy": True}, {}, False, "check_address; check_databases; require_only_keys"),
    ("a new difference", True, {}, {"changed_settings": [CHANGE]}, False,
     f"check_address; {DIFFER}; note To write; check_databases"),
    ("settings are written", False, {}, {"changed_settings": [CHANGE]}, False,
     f"check_address; {DIFFER}; ask; write_settings"),
    ("they are not wanted", False, {}, {"changed_settings": [CHANGE], "ask": False}, False,
     f"check_address; {DIFFER}; ask; check_before_start"),
])  # fmt: skip
async def test_only_a_migration_that_has_begun_may_find_keys(
    resumed, choices, answers, copied, expected, monkeypatch
):
    calls = Calls(monkeypatch, answers)
    calls.stub(
        follow, "check_address check_databases require_only_keys write_settings", check_before_start=""
    )
    calls.skip(follow, "require_named_members first_counts check_no_open_slots", changed_settings=[])
    calls.skip(follow, application_warnings=[], behaviour_warnings=[])
    chosen = Fake(**{"by_copy": False, "sample_seconds": 0, "write_settings": "ask"} | choices)
    sides = sides_of(calls, resumed=resumed, choices=chosen, ask=calls.coroutine("ask", True))
    await calls.check(follow.check_requirements(sides), expected)
    assert sides.migration.copied == copied


@table(("reason", "modules", "is_kept", "relay", "expected"), [
    ("replication", "", [], True, None, "confirm *and keep"),
    ("a copy", "why", ["json"], True, None, "note Keys are copied; confirm"),
    ("a module", "", ["other"], True, None, "note If the deployment has data; confirm"),
    ("a container without a volume", "", [], False, Mock(), "warn *no lasting volume; confirm *Until the migration ends"),
])  # fmt: skip
async def test_a_migration_begins_only_after_its_question(
    reason, modules, is_kept, relay, expected, monkeypatch
):
    calls = Calls(monkeypatch)
    calls.skip(follow, "require_front warn_of_snapshot front_changes", folder_of="/data")
    sides = sides_of(calls, {"relay": relay}, why_no_replication=reason, old_primaries=Fake(databases={0: 5}))
    sides.state.desired.modules = [Fake(name=name) for name in modules]
    sides.container.container.is_kept.return_value = is_kept
    await calls.check(follow.may_begin(sides), expected)


@table(("step", "answers", "expected"), [
    ("a cutover", swap.may_swap, {}, "confirm_cutover Writes stop"),
    ("no way back", swap.may_swap, {"why_no_rollback": "why", "can_full_sync": False}, "confirm_cutover Writes stop"),
    ("no full sync back", swap.may_swap, {"can_full_sync": False}, "confirm_cutover *cannot load a snapshot"),
    ("a return", swap.may_return, {}, "confirm_cutover *back=True"),
    ("an interrupted cutover", swap.complete_swap, {}, "_swap_roles back=False; settle moved"),
    ("an interrupted return", swap.complete_return, {}, "_swap_roles back=True; settle following"),
])  # fmt: skip
async def test_a_swap_is_asked_for_or_completed_in_its_direction(step, answers, expected, monkeypatch):
    calls = Calls(monkeypatch, answers)
    calls.stub(swap, "_swap_roles")
    calls.skip(
        swap,
        "why_no_rollback warn_of_snapshot password_problem start_sentinels open_tunnels stop_replicating",
    )
    calls.skip(
        swap,
        "prepare_as_replica remember_old_server",
        can_full_sync=True,
        late_user_changes=[],
        cutover_changes=[],
    )
    await calls.check(step(sides_of(calls, into_cluster=True)), expected)


@table(("reaches_host", "is_free", "expected"), [
    ("no script runs", True, True, ""), ("one runs", True, False, "EngineError"), ("its host is off", False, False, ""),
])  # fmt: skip
async def test_no_step_begins_while_an_earlier_swap_runs(reaches_host, is_free, expected, monkeypatch):
    calls = Calls(monkeypatch)
    monkeypatch.setattr(swap, "Sides", Mock)
    monkeypatch.setattr(swap, "_TIMEOUT_S", -1)
    host = Fake(name="a", run=AsyncMock(return_value=Fake(ok=is_free)))
    await calls.check(
        swap.wait_for_script(sides_of(calls, reaches_new_host=reaches_host, new_host=host)), expected
    )


@table(("via", "role", "address", "at_its_path", "host"), [
    ("on a host of the deployment", "b", "master", "10.0.0.1", True, "a"),
    ("at the loopback address of the host that leads to it", "b", "master", "127.0.0.1", True, "b"),
    ("on another machine", "b", "master", "10.0.0.9", True, None),
    ("in a container", "b", "master", "10.0.0.1", False, None),
    ("a replica", "b", "slave", "10.0.0.1", True, None),
    ("no host leads to it", None, "master", "10.0.0.1", True, None),
])  # fmt: skip
async def test_the_host_of_the_old_files_is_found(via, role, address, at_its_path, host, monkeypatch):
    process, hosts = Fake(data_folder=Fake(is_at_its_path=at_its_path)), {"a": "a", "b": "b"}
    Calls(monkeypatch).skip(
        oldfiles, resolve_on=[address], config_get={"dir": "/d", "dbfilename": "f"}, processes={7: process}
    )
    sides = Mock(via=hosts.get(via), deployment=Fake(fleet=Fake(hosts=hosts)))
    sides.state.observed.facts = {"a": Fake(addresses=["10.0.0.1"]), "b": Fake(addresses=["10.0.0.2"])}
    found = await oldfiles._find(
        sides,
        Fake(name="old:1", info={"role": role, "process_id": "7", "run_id": "1"}, client=None, engine=None),
    )
    assert (found and found[0]) == host


@table(("output", "before", "expected"), [
    ("they are kept", "kept", [], "store"), ("there were none", "", [], ""),
    ("they were kept before", "kept", ["a:/d/before-migration-1"], ""),
])  # fmt: skip
async def test_kept_files_are_recorded_once(output, before, expected, monkeypatch):
    calls, host = Calls(monkeypatch), Fake(name="a", run=AsyncMock(return_value=Fake(ok=True, stdout=output)))
    found = (host, Fake(run_id="1", config={"dir": "/d", "dbfilename": "f"}), Fake(pid=1))
    calls.skip(oldfiles, _find=found, unloaded_files=[], _is_at_risk=True, invocation="")
    await calls.check(
        oldfiles.keep_old_files(sides_of(calls, {"kept_files": before}, old_primaries=Fake(nodes=[None]))),
        expected,
    )
