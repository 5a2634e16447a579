"""When a backup counts as verified, and when that is recorded on the hosts."""

from contextlib import nullcontext, suppress
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

from tests.unit.backup.test_choices import snapshot
from tests.unit.gate.gateworld import table

from redkeep.backup import create
from redkeep.backup.backups import complete_backups
from redkeep.errors import RedkeepError
from redkeep.model.events import ignore


def backup_of(first, second, slots="100-16383", by="load"):
    """Two shards, with these numbers of keys in their proofs."""
    other = [each | {"by": by} for each in snapshot(0, second, name="b-1", slots=slots)]
    (backup,) = complete_backups(snapshot(0, first, slots="0-99") + other)
    return backup


GOOD, UNVERIFIED = backup_of(5, 5), backup_of(5, "none")


@table(("backup", "by", "keys", "damaged", "is_default"), [
    ("both are loaded", GOOD, "load", 10, False, True),
    ("one is only checked", backup_of(5, 5, by="checker"), "checker", 10, False, True),
    ("an empty shard", backup_of(5, 0), "load", 5, False, True),
    ("no keys", backup_of(0, 0), "load", 0, False, False),
    ("the last has no proof", UNVERIFIED, None, None, False, True),
    ("the first has no proof", backup_of("none", 5), None, None, False, True),
    ("one proof is revoked", backup_of(5, None), None, None, True, False),
    ("one slot twice", backup_of(5, 5, "99-16383"), None, None, False, False),
])  # fmt: skip
def test_every_shard_needs_its_own_proof(backup, by, keys, damaged, is_default):
    assert (backup.verified, backup.verified_by, backup.keys) == (bool(by), by, keys)
    assert (backup.damaged, backup.can_be_default) == (damaged, is_default)


def test_the_proof_of_another_backup_does_not_count():
    backups = complete_backups(snapshot(0) + snapshot(100, "none"))
    assert [backup.verified for backup in backups] == [False, True]


def records(monkeypatch, **results):
    """Returns the list of what gets recorded. ``results`` are those of the coroutine functions with these names."""
    recorded = []
    session = Mock(locked=lambda _: nullcontext()), Stub(desired=Stub(modules=()))
    monkeypatch.setattr(create, "open_for_backup", lambda *_: nullcontext(session))
    monkeypatch.setattr(create, "server_hosts", lambda _: ["a"])
    monkeypatch.setattr(create, "script_on", Mock())
    for function, name in ("end_problems", "verified"), ("record_problem", "problem"):
        monkeypatch.setattr(
            create, function, AsyncMock(side_effect=lambda *_, name=name: recorded.append(name))
        )
    for name, result in results.items():
        monkeypatch.setattr(
            create,
            name,
            AsyncMock(side_effect=result if isinstance(result, Exception) else None, return_value=result),
        )
    return recorded


@table(("backup", "expected"), [
    ("verified", GOOD, "verified"), ("verified, and empty", backup_of(0, 0), "verified"),
    ("no proof", UNVERIFIED, "problem"),
])  # fmt: skip
async def test_a_new_backup_is_recorded_as_it_is(backup, expected, monkeypatch):
    recorded = records(monkeypatch, take_while_locked=backup)
    await create.take(None, "f", approve=None, emit=ignore)
    assert recorded == [expected]


FAILURE = RedkeepError("the checker has failed")


@table(("is_newest", "error", "afterwards", "expected"), [
    ("the newest", True, None, GOOD, ["verified"]),
    ("an older one", False, None, GOOD, []),
    ("the store has no proof afterwards", True, None, UNVERIFIED, []),
    ("the newest fails", True, FAILURE, GOOD, ["problem"]),
    ("an older one fails", False, FAILURE, GOOD, []),
])  # fmt: skip
async def test_verify_records_only_the_newest_backup(is_newest, error, afterwards, expected, monkeypatch):
    backups = [*complete_backups(snapshot(100) * (not is_newest)), UNVERIFIED]
    catalog = Stub(own=Stub(backups=backups))
    recorded = records(monkeypatch, catalog_of=catalog, _verify_snapshot=error, read_backups=[afterwards])
    monkeypatch.setattr(create, "find_backup", lambda *_: UNVERIFIED)
    monkeypatch.setattr(create, "is_crowded", lambda *_: False)
    result = None
    with suppress(RedkeepError):
        result = await create.verify(None, "f", "", approve=None, emit=ignore)
    assert (recorded, result) == (expected, None if error else afterwards)
    assert create._verify_snapshot.await_count == (1 if error else 2)


@table(("kind", "stored", "fails"), [
    ("a safety copy", "restore", {}, False),
    ("with modules it has no other check", "restore", {"modules": "bf=1"}, True),
    ("a manual backup", "now", {"modules": "bf=1"}, False),
])  # fmt: skip
async def test_a_failed_check_stops_a_safety_copy_that_needs_no_proof(kind, stored, fails):
    script = Stub(
        json=AsyncMock(side_effect=[[{"name": "a-1", "bytes": 9, "installation": "a"} | stored], FAILURE])
    )
    result = None
    with suppress(RedkeepError):
        result = await create._take_snapshot(script, "a:1", "/a", "id", kind, ignore)
    assert result == (None if fails else "a")
