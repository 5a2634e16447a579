"""What a restore does if the store has no backup for it, or has one that this Redkeep cannot read."""

from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.backup import test_owners as owners
from tests.unit.backup.host import DAY, id_of
from tests.unit.backup.test_choices import FUTURE, OLD, START, catalog, chain, snapshot
from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table

from redkeep.backup import choosing
from redkeep.backup.backups import RECEIPT, complete_backups, overdue, unreadable_backups
from redkeep.backup.choosing import choose, find_backup
from redkeep.backup.owners import Owner
from redkeep.errors import DamagedRecord, NewerRecord, RedkeepError, UsageError
from redkeep.model.events import ignore
from redkeep.model.state.formats import VERSION


def unknown(second, **fields):
    return snapshot(second, **{VERSION: RECEIPT.current + 1}, **fields)


def broken(second, **fields):
    return snapshot(second, time="never", **fields)


def store_of(*stored):
    return replace(catalog(*stored), errors=unreadable_backups([each for part in stored for each in part]))


@table(("stored", "named", "expected"), [
    ("the newest has an unknown format", [OLD, unknown(100)], None, NewerRecord),
    ("the only one", [unknown(100)], None, NewerRecord),
    ("an older one", [OLD, unknown(-100)], None, 0),
    ("an older one and the newest", [OLD, unknown(-100), unknown(100)], None, NewerRecord),
    ("one of its snapshots", [OLD, unknown(0, name="b-1")], None, NewerRecord),
    ("only a damaged one is newer", [OLD, unknown(100), snapshot(200, None)], None, NewerRecord),
    ("only a safety copy is newer", [OLD, unknown(100), snapshot(200, kind="restore")], None, NewerRecord),
    ("it has a broken receipt too", [OLD, unknown(100), broken(100, name="b-1")], None, NewerRecord),
    ("the newest receipt is only broken", [OLD, broken(100)], None, 0),
    ("a name that is a path", [OLD, snapshot(100, name="../a-1")], None, 0),
    ("an ID that is a path", [OLD, snapshot(100, id="../1")], None, 0),
    ("an older one is named", [OLD, unknown(100)], 0, 0),
    ("it is named", [OLD, unknown(0, name="b-1")], 0, NewerRecord),
    ("a broken one is named", [OLD, broken(100)], 100, DamagedRecord),
    ("a broken one of another owner", [OLD, broken(100), snapshot(100, name="b-1", installation="b")], 100, UsageError),
    ("no such ID", [OLD], 100, UsageError),
])  # fmt: skip
@pytest.mark.parametrize("command", ["restore", "verify"])
def test_no_older_backup_stands_in_for_one_with_an_unknown_format(command, stored, named, expected):
    store, id_ = store_of(*stored), "" if named is None else id_of(START + named)
    try:
        found = choose(store, id_, None, "", ignore) if command == "restore" else find_backup(store, id_)
    except RedkeepError as error:
        assert type(error) is expected
    else:
        assert found.second - START == expected


NEW, CLAIMED = owners.owner("n", 1000), owners.owner("n", 1000, claimed=1050)
SEALED = f"{owners.id_at(100)}/pppppppp.a-1.json"


@table(("store", "id_", "owner", "expected"), [
    ("an empty store", owners.catalog(NEW), "", "", "there is no backup yet"),
    ("the named owner", owners.catalog(NEW, owners.P), "", "n", "the owner n has no backup"),
    ("only other hosts", owners.catalog(CLAIMED, owners.P), "", "", "only backups of other hosts"),
    ("earlier hosts with another key", owners.catalog(NEW, undecryptable=[SEALED]), "", "", "of earlier hosts"),
    ("nothing can be decrypted", owners.catalog(CLAIMED, undecryptable=[SEALED]), "", "", "no backup in the store can"),
    ("some can", owners.catalog(CLAIMED, owners.P, undecryptable=[SEALED]), "", "", "only backups of other hosts"),
    ("a named one with another key", owners.catalog(NEW, undecryptable=[SEALED]), SEALED[:15], "", "of earlier hosts"),
    ("a named one that is broken", owners.catalog(NEW, undecryptable=[SEALED]), "20200101-000000", "", "broken"),
    ("a file with no ID", owners.catalog(NEW, undecryptable=["junk/x.json"]), "", "", "of earlier hosts"),
])  # fmt: skip
def test_the_reason_why_there_is_no_backup(store, id_, owner, expected):
    store = replace(store, errors={id_: DamagedRecord("broken")})
    for find in (lambda: find_backup(store, id_, owner), lambda: choose(store, id_, None, owner, ignore)):
        with pytest.raises(RedkeepError, match=expected):
            find()


@table(("store", "second", "notes"), [
    ("the only one is empty", catalog(snapshot(0, 0)), START, []),
    ("the only one is in the future", catalog(snapshot(FUTURE)), START + FUTURE, []),
    ("earlier hosts have only writes", owners.catalog(NEW, owners.owner("p", 0, chain=(10, 600))), owners.START + 600,
     ["stored their writes", "is from owner p"]),
    ("later hosts are no lost data", owners.catalog(owners.owner("n", 0, 100, claimed=50), owners.NEW), owners.START + 100,
     []),
])  # fmt: skip
def test_the_last_resorts_of_a_restore(store, second, notes):
    found = []
    assert choose(store, "", None, "", found.append).second == second
    assert all(text in note.text for text, note in zip(notes, found, strict=True))


UPLOAD = "note storing the newest writes; run writes"


@table(("second", "stores_writes", "owner", "answers", "expected"), [
    ("the store has that second", 50, True, "", {}, ""),
    ("no second is named", None, True, "", {}, "note warning  writes after"),
    ("it arrives", 60, True, "", {"catalog_of": InTurn(catalog(chain(0, 50)), catalog(chain(0, 60)))}, UPLOAD),
    ("it does not arrive", 60, True, "", {}, f"{UPLOAD}; {UPLOAD}; UsageError"),
    ("an upload fails", 60, True, "", {"run": RedkeepError("full")}, f"{UPLOAD}; note warning; " * 2 + "UsageError"),
    ("writes are not stored", 60, False, "", {"catalog_of": catalog(OLD)}, "UsageError *only snapshots"),
    ("another owner", 60, True, "b", {"catalog_of": catalog(snapshot(0, installation="b"))}, "UsageError"),
])  # fmt: skip
async def test_the_newest_writes_are_uploaded_for_a_restore(
    second, stores_writes, owner, answers, expected, monkeypatch
):
    calls = Calls(monkeypatch, answers)
    script = Stub(run=calls.coroutine("run"))
    calls.skip(choosing, catalog_of=catalog(OLD, chain(0, 50)), server_hosts=["a"], script_on=script)
    deployment = Stub(spec=Stub(backs_up_writes=lambda _: stores_writes))
    work = choosing.choose_backup(deployment, Mock(), "", second and START + second, calls.emit, owner)
    if chosen := await calls.check(work, expected):
        assert chosen.second == START + (second or 0)


@table(("me", "awaits", "source"), [
    ("a replacement", Owner("n"), True, "a"),
    ("a spare", Owner("n"), False, None),
    ("its own backup", Owner("a"), True, None),
    ("it has restored before", Owner("n", source="p"), True, None),
    ("it has claimed the data", Owner("n", claimed=5), True, None),
    ("no record", None, True, None),
])  # fmt: skip
async def test_only_the_first_restore_of_a_replacement_names_its_source(me, awaits, source, monkeypatch):
    Calls(monkeypatch).skip(choosing, "script_on", read_owner=me, server_hosts=["a"])
    monkeypatch.setattr(choosing, "read_catalog", AsyncMock(return_value=Stub(awaits_restore=awaits)))
    owner = await choosing.owner_after_restore(None, None, *complete_backups(OLD))
    assert (owner and owner.source) == source


@table(("stored", "every", "is_overdue"), [
    ("in time", OLD, DAY * 0.6, False),
    ("two periods old", OLD, DAY * 0.5, True),
    ("a newer one is not verified", OLD + snapshot(DAY, "none"), 3600, True),
    ("a newer one is in the future", OLD + snapshot(FUTURE), 3600, True),
    ("none yet", [], 3600, False),
    ("no schedule", OLD, None, False),
])  # fmt: skip
def test_only_a_verified_backup_is_in_time(stored, every, is_overdue):
    assert bool(overdue(complete_backups(stored), Stub(backup=Stub(every=every)))) == is_overdue


def test_a_receipt_whose_id_is_a_path_is_no_backup():
    assert not complete_backups([each | {"id": "../1"} for each in OLD])


def unverified(name, began, second, **record):
    owner, (receipt, _proof), chains = owners.owner(name, began, second, **record)
    return owner, [receipt], chains


RESTORED = {"source": "p", "restored": 1050}
SOURCE = owners.owner("p", 0, 100)


@table(("store", "expected"), [
    ("its own is not verified", [unverified("n", 1000, 1100, **RESTORED), SOURCE], ("n", 1100)),
    ("its own is empty", [owners.owner("n", 1000, 1100, keys=0, **RESTORED), SOURCE], ("p", 100)),
    ("its own is in the future", [unverified("n", 1000, 90 * DAY, **RESTORED), SOURCE], ("p", 100)),
    ("from the second of its restore", [owners.owner("n", 1000, 1050, **RESTORED), SOURCE], ("n", 1050)),
    ("from the second before it", [owners.owner("n", 1000, 1049, **RESTORED), SOURCE], ("p", 100)),
    ("the source went on after it", [owners.owner("n", 1000, **RESTORED), owners.owner("p", 0, 1049, 1050)], ("p", 1049)),
    ("a successor began at its last second",
     [owners.NEW, SOURCE, owners.owner("q", 100, 200, source="p", restored=150)], ("q", 200)),
    ("a spare began before it", [owners.NEW, SOURCE, owners.owner("q", 99, 200, source="p", restored=150)], ("p", 100)),
    ("two name each other", [owners.owner("n", 1000, 1100, **RESTORED), owners.owner("p", 0, 100, source="n")], ("n", 1100)),
])  # fmt: skip
def test_a_backup_counts_only_in_the_time_of_its_owner(store, expected):
    assert owners.chosen(owners.catalog(*store)) == expected


@table(("id_", "owner", "at", "expected"), [
    ("an ID of another owner than the named one", owners.id_at(100), "n", None, "belongs to other hosts"),
    ("a second before these hosts began", "", "", 999, "another key"),
    ("their first second", "", "", 1000, "begin only later"),
])  # fmt: skip
def test_no_backup_of_other_hosts_is_taken_by_mistake(id_, owner, at, expected):
    store = owners.catalog(owners.UNRESTORED, *[SOURCE] * bool(id_), undecryptable=[SEALED])
    with pytest.raises(RedkeepError) as raised:
        owners.chosen(store, id_, at, owner)
    assert expected in f"{raised.value.what} {raised.value.next}"


@table(("seen", "id_", "warns"), [
    ("a spare has newer data", 300, "", True), ("it has not", 100, "", False),
    ("an ID was given", 300, owners.id_at(100), False),
])  # fmt: skip
def test_newer_backups_of_other_hosts_are_named(seen, id_, warns):
    notes = []
    choose(owners.catalog(NEW, SOURCE, owners.owner("s", 50, seen)), id_, None, "", notes.append)
    assert any("newer backups of" in note.text for note in notes) == warns
