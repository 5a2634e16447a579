"""What keeps ``migrate`` from overwriting keys or files, and from a cut-over with keys that differ."""

from dataclasses import replace
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock, Mock

from tests.unit.gate.gateworld import table
from tests.unit.kept.test_kept_guards import opened, outcome

from redkeep.errors import EngineError, RefusedError
from redkeep.migrate.checks import requirements
from redkeep.migrate.result import MigrationResult
from redkeep.migrate.steps import follow, oldfiles, swap
from redkeep.planning.migrate.facts import Facts
from redkeep.planning.migrate.next import Request, next_step
from redkeep.planning.migrate.record import Migration

MIGRATION = Migration("redis://old:6379", "a:1")


def scanning(*pages):
    replies = [(b"%d" % (len(pages) - number), keys) for number, keys in enumerate(pages, 1)]
    return Fake(call=AsyncMock(side_effect=replies))


@table(
    ("databases", "pages", "other_shard", "expected"),
    [
        ("empty", [], [], None, None),
        ("only test keys", [0], [[b"redkeep:probe"]], None, None),
        ("a key among them", [0], [[b"redkeep:probe", b"order"]], None, RefusedError),
        ("on a later page", [0], [[], [b"order"]], None, RefusedError),
        ("an empty Cluster", [], [], [], None),
        ("a key in another shard", [], [], [b"order"], RefusedError),
    ],
)
async def test_only_an_empty_deployment_is_filled(databases, pages, other_shard, expected, monkeypatch):
    for name, result in (("_why_no_replication", ""), ("check_databases", None), ("require_storable", None)):
        monkeypatch.setattr(requirements, name, AsyncMock(return_value=result))
    monkeypatch.setattr(requirements, "require_no_indexes", AsyncMock())
    monkeypatch.setattr(requirements, "_check_sentinels", AsyncMock())
    monkeypatch.setattr(requirements, "_snapshot_commands", lambda _: {"old.rdb": "redis-cli"})
    monkeypatch.setattr(requirements, "primaries_of", lambda _: [Fake(name="b:1")])
    sides = Mock(
        new=Fake(name="a:1", client=scanning(*pages), info={}),
        new_primaries=Fake(databases=databases, select=AsyncMock()),
        into_cluster=other_shard is not None,
        old_address=Fake(host="old"),
        deployment=Fake(
            file="redkeep.yaml", fleet=Fake(client=AsyncMock(return_value=scanning(other_shard)))
        ),
    )
    with outcome(expected):
        await requirements.check_before_start(sides, by_copy=False)


def recorded(module, monkeypatch, *names):
    """Replaces these functions, and returns the list of those that were called."""
    calls = []
    for name in names:
        monkeypatch.setattr(
            module, name, AsyncMock(side_effect=lambda *_, name=name, **__: calls.append(name))
        )
    return calls


@table(("different",), [("all keys are equal", 0), ("one differs", 1)])
async def test_keys_that_differ_end_a_cutover(different, monkeypatch):
    names = (
        "keep_old_files",
        "replicate_from_old",
        "require_readable",
        "check_room",
        "skipped_commands",
        "write_to_disk",
    )
    others = (
        "require_named_members",
        "require_front",
        "open_tunnels",
        "check_databases",
        "end_false_notices",
    )
    calls = recorded(swap, monkeypatch, *names, *others)
    result = MigrationResult("following", "old", different=different)
    monkeypatch.setattr(swap, "compare_sides", AsyncMock(return_value=result))
    sides, facts = AsyncMock(found=Mock()), Facts(MIGRATION)
    await swap.compare(sides)
    found = replace(facts.found, **(sides.found.call_args.kwargs if sides.found.called else {}))
    step = next_step(Request("cut-over"), replace(facts, found=found), frozenset(["compare"]))
    assert (step is None) == bool(different)
    assert [name for name in calls if name in names] == list(names[: 5 if different else 6])


async def test_files_are_kept_before_the_first_sync(monkeypatch):
    calls = recorded(follow, monkeypatch, "keep_old_files", "stand_in_front")
    result = MigrationResult("following", "old")
    monkeypatch.setattr(follow, "_copy", AsyncMock(side_effect=lambda _: calls.append("sync") or result))
    await follow.first_copy(AsyncMock(container=None))
    assert calls.index("keep_old_files") < calls.index("sync")


AOF = {"aof_enabled": "1", "rdb_saves": "0", "rdb_last_bgsave_status": "ok"}
SAVED = AOF | {"rdb_saves": "1"}


@table(
    ("info", "copied", "unloaded", "host", "expected"),
    [
        ("a snapshot that it ignores", AOF, False, [], "ok", "dump.rdb"),
        ("it has saved that snapshot", SAVED, False, [], "ok", ""),
        ("saving has failed", SAVED | {"rdb_last_bgsave_status": "err"}, False, [], "ok", "dump.rdb"),
        ("it does not say", {"aof_enabled": "1"}, False, [], "ok", "dump.rdb"),
        ("it has loaded the snapshot", {"aof_enabled": "0"}, False, [], "ok", ""),
        ("an append-only file that it ignores", {"aof_enabled": "0"}, False, ["dir/a.manifest"], "ok", "dir"),
        ("a copy makes it save nothing", AOF, True, [], "ok", ""),
        ("keeping fails", AOF, False, [], "fails", EngineError),
        ("no way to its host", AOF, False, [], None, "at risk"),
        ("no way, and no risk", SAVED, False, [], None, ""),
    ],
)
async def test_unloaded_files_are_kept_or_named(info, copied, unloaded, host, expected, monkeypatch):
    run = AsyncMock(return_value=Fake(ok=host == "ok", stdout="kept", stderr="full"))
    view = Fake(run_id="abc", config={"dir": "/data", "dbfilename": "dump.rdb"})
    monkeypatch.setattr(
        oldfiles, "_find", AsyncMock(return_value=host and (Fake(name="a", run=run), view, Mock()))
    )
    monkeypatch.setattr(oldfiles, "unloaded_files", lambda *_: [Fake(name=name) for name in unloaded])
    monkeypatch.setattr(oldfiles, "invocation", lambda _, pid, folder, *names: " ".join(names))
    old = Fake(info=info)
    sides = Mock(old=old, old_primaries=Fake(nodes=[old]), migration=replace(MIGRATION, copied=copied))
    sides.configure_mock(snapshot_at_risk=False, store=AsyncMock(), kept_alive=opened(None))
    await oldfiles.warn_of_snapshot(sides)
    with outcome(expected):
        await oldfiles.keep_old_files(sides)
    assert sides.warn.called == sides.snapshot_at_risk == (expected == "at risk")
    if expected in ("dump.rdb", "dir"):
        assert run.call_args.args == (expected,)
        sides.store.assert_awaited_once_with(
            kept_files=["a:/data/before-migration-abc"], unloaded_files=unloaded
        )
    else:
        assert not sides.store.called
