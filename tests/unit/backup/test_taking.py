"""Which servers a backup reads, when it counts as taken, and which downloads and refills are accepted."""

import asyncio
import gzip
import hashlib
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, MagicMock, Mock

from tests.unit.backup.test_choices import OLD, START, catalog, chain, snapshot
from tests.unit.backup.test_verified import GOOD
from tests.unit.calls import Calls, InTurn
from tests.unit.failover.test_candidates import seen
from tests.unit.gate.gateworld import table
from tests.unit.world import World, facts

from redkeep.backup import absenthosts, chains, create, download, refill, safetycopy
from redkeep.errors import LockedError, RedkeepError, RefusedError
from redkeep.model.events import ignore
from redkeep.model.slots import SlotRange
from redkeep.planning.hostfiles.layout import Layout

FAILS = RedkeepError("failed")
STORED = [{"name": "a-1", "bytes": 9, "installation": "a"}]


def proved(by):
    return [{"by": by, "keys": 5}]


@table(("kind", "proof", "expected"), [
    ("loaded", "now", proved("load"), "json prove id a-1 node=; note *loaded into"),
    ("checked", "now", proved("checker"), "json prove id a-1 node=; note *intact*"),
    ("a safety copy is only checked", "restore", proved("checker"), "json prove id a-1 only-check; note *intact*"),
    ("nothing can check it", "now", proved("nothing"), "json prove; note *not verified"),
    ("the check fails", "now", FAILS, "json prove; note warning  not verified"),
    ("a restore has taken the lock", "now", LockedError("lost"), "json prove; LockedError"),
])  # fmt: skip
async def test_a_snapshot_is_called_verified_only_with_a_proof(kind, proof, expected, monkeypatch):
    calls = Calls(monkeypatch)
    script = Stub(json=calls.coroutine("json", InTurn(STORED, proof)))
    work = create.take_snapshots(script, {"a:1": "/a"}, 0, "id", kind, calls.emit)
    await calls.check(work, f"json take; note *stored; {expected}")


@table(("documents", "id_", "installations", "is_found"), [
    ("it is complete", OLD, OLD[0]["id"], ["a"], True),
    ("a shard is missing", snapshot(0, slots="0-99"), OLD[0]["id"], ["a"], False),
    ("only an earlier one", OLD, "later", ["a"], False),
    ("another owner has that ID", OLD, OLD[0]["id"], ["b"], False),
])  # fmt: skip
async def test_a_backup_is_taken_only_if_the_store_lists_it(
    documents, id_, installations, is_found, monkeypatch
):
    work = create.stored_backup(AsyncMock(**{"json.return_value": documents}), id_, installations)
    assert bool(await Calls(monkeypatch).check(work, "" if is_found else "RedkeepError")) == is_found


def crowded(i):
    return facts(i, programs=Stub(available=1, largest_server=1 << 30))


@table(("text", "changes", "errors", "sources", "expected"), [
    ("the first replica", "primary linked linked", [], [], "h2", ""),
    ("its host is short of memory", "primary linked linked", [crowded(1)], [], "h3", ""),
    ("it runs out of memory", "primary linked linked", [], ["h2"], "h2 h3", "note *another host"),
    ("no other is left", "primary down down", [], ["h1"], "h1", "NoMemory"),
    ("no primary", "down replica replica", [], [], "", "RefusedError no primary"),
])  # fmt: skip
async def test_a_snapshot_comes_from_a_host_with_room(text, changes, errors, sources, expected, monkeypatch):
    world, calls, asked = World(monkeypatch, f"standalone {text}", changes), Calls(monkeypatch), []

    async def take_snapshots(host, *_):
        asked.append(host)
        if host in errors:
            raise create.NoMemory("no memory", host)
        return ["a"]

    async def first_replica(primaries, replicas, _):
        return replicas[:1] or primaries

    calls.skip(create, "require_primaries stored_backup")
    monkeypatch.setattr(create, "script_on", lambda _, host: host)
    monkeypatch.setattr(create, "take_snapshots", take_snapshots)
    monkeypatch.setattr(create, "snapshot_sources", first_replica)
    await calls.check(create.take_while_locked(Mock(), world, "now", calls.emit), expected)
    assert asked == sources.split()


@table(("error", "every", "expected"), [
    ("a manual backup", FAILS, None, "record_problem a failed; RedkeepError"),
    ("the timer records its own", FAILS, 60, "RedkeepError"),
    ("a refusal", RefusedError("no"), None, "RefusedError"),
])  # fmt: skip
async def test_a_failed_backup_is_recorded(error, every, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.stub(create, "record_problem end_problems")
    session = nullcontext((Mock(locked=nullcontext), None))
    calls.skip(create, open_for_backup=session, take_while_locked=error, server_hosts=["a"])
    calls.skip(create, applied_settings=Stub(every=every))
    await calls.check(create.take(None, "f", approve=None, emit=ignore), expected)


@table(("older", "is_advised"), [
    ("a verified one", OLD, True), ("an unverified one", snapshot(0, "none"), False),
    ("an empty one", snapshot(0, 0), False),
])  # fmt: skip
async def test_only_a_sound_backup_is_advised_for_a_damaged_one(older, is_advised, monkeypatch):
    calls, error = Calls(monkeypatch), RedkeepError("it is damaged in the store")
    session = nullcontext((None, Stub(desired=Stub(modules=()))))
    calls.skip(create, "host_for script_on record_problem", open_for_backup=session, _verify_snapshot=error)
    calls.skip(create, catalog_of=catalog(older, snapshot(100)))
    await calls.check(create.verify(None, "f", "", approve=None, emit=ignore), "RedkeepError")
    assert (OLD[0]["id"] in error.next, "newest other" in error.next) == (is_advised, is_advised)


ASKED = "approve; save"


@table(("answers", "is_new", "expected"), [
    ("the present key opens all", {}, True, ASKED),
    ("the user says no", {"approve": False}, True, "approve; RefusedError"),
    ("it does not open all", {"json": [{}, {"unreadable": "x"}]}, True, "save"),
    ("the store is empty", {"json": []}, True, "save"),
    ("the store cannot be read", {"json": FAILS}, True, "save"),
    ("the same key", {}, False, ""),
    ("no key", {"backup_key_from_environment": ""}, True, "UsageError"),
])  # fmt: skip
async def test_a_key_that_opens_every_backup_is_replaced_only_on_request(
    answers, is_new, expected, monkeypatch
):
    calls = Calls(monkeypatch, answers)
    deployment = Mock(secrets_file=Stub(passwords={"key": is_new}))
    deployment.local_state = Stub(
        load_secrets=lambda: Stub(passwords={"key": False}), save=calls.function("save")
    )
    script = Stub(json=calls.coroutine("json", [{}], noted=False))
    calls.skip(create, "with_backup_key current_state", backup_key_from_environment="key", server_hosts=["a"])
    calls.skip(create, open_deployment=nullcontext(deployment), script_on=script)
    await calls.check(create.replace_key(None, "f", approve=calls.coroutine("approve", True)), expected)


DATA = b"REDIS0011 keys"


@table(("sent", "expected"), [
    ("it is whole", gzip.compress(DATA), "remove_imports"),
    ("other bytes", gzip.compress(DATA + b"!"), "RedkeepError a snapshot is damaged"),
    ("no gzip", DATA, "RedkeepError a snapshot is damaged"),
    ("nothing", b"", "RedkeepError a snapshot is damaged"),
])  # fmt: skip
async def test_a_download_must_have_the_stored_hash(sent, expected, monkeypatch, tmp_path):
    calls = Calls(monkeypatch)
    calls.stub(download, "remove_imports")
    session = AsyncMock(streams=[Stub(read=calls.coroutine("read", InTurn(sent, b""), noted=False))])
    script = Stub(command=["main"], host=Stub(name="a", start=AsyncMock(return_value=session)))
    stored = replace(GOOD.snapshots[0], sha256=hashlib.sha256(DATA).hexdigest())
    await calls.check(download.download_snapshot(script, GOOD, stored, tmp_path, Mock(), ignore), expected)


@table(("slot", "names"), [("all", None, ["a-1", "b-1"]), ("slot 0", 0, ["a-1"]), ("slot 100", 100, ["b-1"])])
def test_only_the_snapshot_of_a_slot_is_downloaded(slot, names, tmp_path):
    with download.temporary_folders(tmp_path, GOOD, slot) as folders:
        assert [folder.name for folder in folders.values() if folder.is_dir()] == names
    assert not [*tmp_path.iterdir()]


def refilled(monkeypatch, calls, store, *, has_script=True, store_host=None, modules=()):
    """Returns a deployment, its state, and the refill of its only shard."""
    calls.skip(
        refill,
        "read_owner",
        read_catalog=store,
        install_script=Stub(),
        script_on=Stub(run=calls.coroutine("run")),
    )
    calls.stub(refill, "require_versions record_owner")
    spec = Stub(mode="standalone", store_host=store_host, backs_up_writes=lambda _: True)
    state = Mock(desired=Stub(spec=spec, modules=modules), observation=Stub(module_trials={"a": Mock()}))
    state.observed.facts = {"a": Stub(existing_paths=["settings"] * has_script)}
    node = Stub(name="a:1", host="a", shard=0, paths=Stub(data="/data"))
    return (
        Stub(spec=spec, file="f", layout=Stub(backup_settings="settings")),
        state,
        Stub(node=node, slots=(SlotRange(0, 16383),)),
    )


@table(("store", "options", "for_restore", "seconds", "expected"), [
    ("a snapshot", catalog(OLD), {}, False, {0: START}, "require_versions"),
    ("nothing is stored", catalog(), {}, False, {0: 0}, ""),
    ("its module is missing", catalog(snapshot(0, modules="bf=1")), {}, False, None, "RefusedError"),
    ("a module has no name yet", catalog(snapshot(0, modules="bf=1")), {"modules": [Stub(name="")]}, False, {0: START}, ""),
    ("the store cannot be read", FAILS, {}, False, {}, ""),
    ("no host has the script", catalog(OLD), {"has_script": False}, False, {}, ""),
    ("writes shortly before the snapshot", catalog(OLD, chain(-200, -89)), {}, True, {0: START - 89}, ""),
    ("writes long before it", catalog(OLD, chain(-200, -90)), {}, True, {0: START}, ""),
    ("the store's host is off", catalog(OLD), {"store_host": "b"}, True, {}, ""),
    ("the store's host answers", catalog(OLD), {"store_host": "a"}, True, {0: START}, ""),
    ("a refill tries it anyway", catalog(OLD), {"store_host": "b"}, False, {0: START}, "require_versions"),
])  # fmt: skip
async def test_a_store_that_was_not_read_does_not_count_as_empty(
    store, options, for_restore, seconds, expected, monkeypatch
):
    calls = Calls(monkeypatch)
    deployment, state, shard = refilled(monkeypatch, calls, store, **options)
    assert await calls.check(refill.look(deployment, state, [shard], for_restore), expected) == seconds


FETCHED = "require_versions; run refill /data"


@table(("store", "answers", "second", "expected"), [
    ("a snapshot", catalog(OLD), {}, START, FETCHED),
    ("nothing is stored", catalog(), {}, 0, ""),
    ("the download fails", catalog(OLD), {"run": FAILS}, None, f"{FETCHED}; RedkeepError"),
    ("the data of earlier hosts", replace(catalog(OLD), me=refill.Owner("n", START + 9)), {}, START,
     f"{FETCHED}; record_owner restored"),
])  # fmt: skip
async def test_a_refill_fails_rather_than_starting_empty(store, answers, second, expected, monkeypatch):
    calls = Calls(monkeypatch, answers | {"install_script": refill.Owner("n")})
    deployment, state, shard = refilled(monkeypatch, calls, store)
    assert await calls.check(refill.fetch(deployment, state, Mock(), shard), expected) == second


@table(("meminfo", "order"), [
    ("room for both", "MemAvailable: 4 kB", "abab"), ("too little", "MemAvailable: 3 kB", "aabb"), ("unknown", "", "aabb"),
])  # fmt: skip
async def test_two_snapshots_are_verified_at_once_only_with_memory_for_both(meminfo, order, monkeypatch):
    async def take(_script, node, *_):
        events.append(node)
        await asyncio.sleep(0)
        events.append(node)

    events = []
    monkeypatch.setattr(create, "_take_snapshot", take)
    monkeypatch.setattr(create, "load_needs", lambda _: 1024)
    script = Stub(host=Stub(run=AsyncMock(return_value=Stub(stdout=meminfo))))
    await create.take_snapshots(script, {"a": "/a", "b": "/b"}, 0, "id", "now", ignore)
    assert "".join(events) == order


INSTALLED = "install_script"


@table(("identities", "command", "expected"), [
    ("reading", ["id"], "", INSTALLED),
    ("a change", ["", "id"], "backup now", f"begin_change backup now; {INSTALLED}"),
    ("no host has the deployment", [""], "", "UsageError"),
    ("no host answers", [], "", "RedkeepError failed"),
])  # fmt: skip
async def test_backups_need_a_host_of_the_deployment(identities, command, expected, monkeypatch):
    calls, state = (
        Calls(monkeypatch),
        Mock(observed=Stub(facts={each: Stub(identity=each) for each in identities})),
    )
    calls.stub(create, f"begin_change {INSTALLED}")
    calls.skip(
        create,
        "require_store_host",
        open_deployment=nullcontext(),
        current_state=state,
        require_all_hosts=FAILS,
    )

    async def work():
        async with create.open_for_backup(None, "f", None, ignore, command):
            pass

    await calls.check(work(), expected)


@table(("awaits", "agrees", "detail", "expected"), [
    ("a spare", False, True, "No backup is deleted", "record_owner claimed"),
    ("a replacement without its data", True, False, "have not restored", "RefusedError"),
])  # fmt: skip
async def test_hosts_claim_the_data_only_after_a_question(awaits, agrees, detail, expected, monkeypatch):
    calls, approve = Calls(monkeypatch), AsyncMock(return_value=agrees)
    calls.stub(create, "record_owner")
    calls.skip(create, open_for_backup=nullcontext((Mock(locked=nullcontext), None)), read_owner=Mock())
    calls.skip(create, catalog_of=MagicMock(awaits_restore=awaits))
    await calls.check(create.claim(Stub(name="app"), "f", approve=approve, emit=ignore), expected)
    assert detail in approve.call_args.args[0].detail


WRITE = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n"
OTHERWISE = "*3\r\n$8\r\nHPERSIST\r\n$1\r\nk\r\n$1\r\nf\r\n"
HOLE, MULTI = "\0" * 99, "*1\r\n$5\r\nMULTI\r\n"


@table(("stored", "loaded", "expected"), [
    ("a hole", WRITE + HOLE + WRITE, WRITE * 2, "note the stored writes have a hole"),
    ("a command that a temporary server would run otherwise", WRITE + OTHERWISE + WRITE, WRITE + "new" + WRITE, ""),
    ("in a torn transaction", MULTI + OTHERWISE + HOLE + WRITE, WRITE, "note the stored writes have a hole"),
    ("no write yet", "", "", ""),
])  # fmt: skip
async def test_only_whole_commands_of_a_chain_are_loaded(stored, loaded, expected, monkeypatch, tmp_path):
    async def fetch(_script, path, *_):
        path.write_bytes(stored.encode())
        return "sum"

    calls = Calls(monkeypatch)
    calls.skip(download, "undo_open_imports")
    calls.skip(chains, for_replay=b"new")
    monkeypatch.setattr(download, "download_file", fetch)
    parts = Stub(
        name="a-1", chain=Stub(id="id", pieces=[(len(stored), START)], since=0), time=GOOD.time, sha256="sum"
    )
    await calls.check(download.download_snapshot(None, GOOD, parts, tmp_path, None, calls.emit), expected)
    assert (tmp_path / "appendonlydir/commands.aof").read_bytes() == loaded.encode()


@table(("backup", "exists"), [("a store has it", True, True), ("no store", None, False)])
async def test_a_safety_backup_counts_only_in_a_store(backup, exists, monkeypatch, tmp_path):
    Calls(monkeypatch).skip(safetycopy, "current_state", read_backups=[GOOD])
    deployment = Stub(local_state=Stub(folder=tmp_path), spec=Stub(backup=backup))
    assert await safetycopy.still_exists(deployment, GOOD.id) == exists


@table(
    ("announce", "expected"),
    [("all addresses are known", "b", "run; write"), ("one is not", "", "RefusedError")],
)
async def test_no_restore_leaves_out_a_server_that_cannot_be_watched(announce, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.skip(absenthosts, "GateSettings", gate_env="", shell_variables="")
    deployment, state = MagicMock(layout=Layout("/base", "app")), Mock(observed=Stub(facts=["a"]))
    deployment.fleet.hosts = {"a": Stub(run=calls.coroutine("run"), write=calls.coroutine("write"))}
    state.desired.all_servers = [Stub(name="b:1", network=Stub(announce=announce), announced=None)]
    await calls.check(absenthosts.install_guard(deployment, state), expected)


@table(("slots", "count"), [("each primary has slots", True, 3), ("one has none", False, 2)])
async def test_each_shard_with_slots_sends_a_snapshot(slots, count, monkeypatch):
    world = World(monkeypatch, "cluster primary", [] if slots else [seen(0, 0, slots=())])
    monkeypatch.setattr(create, "primaries_of", lambda _: [world.node(i) for i in (0, 2, 4)])
    monkeypatch.setattr(create, "snapshot_sources", AsyncMock(side_effect=lambda primaries, *_: primaries))
    assert len(await create._sources(None, world, set())) == count
