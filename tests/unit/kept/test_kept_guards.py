"""What ``kept restore`` overwrites, what ``kept dismiss`` deletes, and what users are told about a copy."""

import subprocess
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.gate.gateworld import table
from tests.unit.kept.test_keptcopies import RECORD, facts, keep

from redkeep.cli import keptreport
from redkeep.errors import HostUnreachable, RefusedError, UsageError
from redkeep.kept import afterdrill, records, recovery, waiting, writeback
from redkeep.keys.comparing import Difference
from redkeep.model.copies.descent import Position
from redkeep.model.copies.kept import KeptCopy, possible_losses, with_missed_restores, with_valid_forks
from redkeep.model.copies.lossnotices import loss_notices
from redkeep.model.events import ignore
from redkeep.model.topology import Unreachable

FILE = Path("redkeep.yaml")
COPY = KeptCopy("a", 1, "/kept/1", "former-primary", 1000, 1100, 1100, files={"dump.rdb": 1})
MISSING, CHANGED = Difference(0, b"missing", "missing"), Difference(0, b"changed", "another value")


def state_of(*copies, down=()):
    return Fake(observed=Fake(kept=copies, hosts=dict.fromkeys(down, Unreachable("off"))))


def outcome(expected):
    return pytest.raises(expected) if isinstance(expected, type) else nullcontext()


def opened(value):
    @asynccontextmanager
    async def manager(*_):
        yield value

    return manager


@table(
    ("copy", "options", "fault", "expected"),
    [
        ("only missing keys", COPY, {}, "", [(b"missing", False)]),
        ("--replace", COPY, {"replace": True}, "", [(b"missing", False), (b"changed", True)]),
        ("--replace for all copies", COPY, {"replace": True, "ids": ()}, "", UsageError),
        ("keys that were deleted on purpose", COPY, {"replace": True}, "not lost", []),
        ("--all-keys", COPY, {"all_keys": True}, "not lost", []),
        (
            "--all-keys with their names",
            COPY,
            {"all_keys": True, "is_selection": True},
            "not lost",
            [(b"missing", False)],
        ),
        ("a key that may have been deleted", COPY, {"replace": True}, "doubtful", [(b"changed", True)]),
        ("its name is given", COPY, {"is_selection": True}, "doubtful", [(b"missing", False)]),
        ("not confirmed", COPY, {}, "no", RefusedError),
        ("no room", COPY, {}, "require_room", RefusedError),
        ("a value would lose a part", COPY, {}, "require_storable", RefusedError),
        ("a value cannot be saved", COPY, {"replace": True}, "require_undoable", RefusedError),
        ("the undo cannot be prepared", COPY, {"replace": True}, "prepare_undo", RefusedError),
        ("other work is under way", COPY, {}, "begin_change", RefusedError),
        ("data of modules", COPY, {}, "modules", RefusedError),
        ("its other keys", COPY, {"is_selection": True}, "modules", [(b"missing", False)]),
        ("a newer format", replace(COPY, unusable=True), {}, "", RefusedError),
        ("before a restore", replace(COPY, before_restore=True), {}, "", RefusedError),
        ("the same with --all", replace(COPY, before_restore=True), {"ids": ()}, "", RefusedError),
        ("the keys of a foreign server", replace(COPY, foreign="192.0.2.1:6379"), {}, "", RefusedError),
        (
            "its chosen keys",
            replace(COPY, before_restore=True),
            {"match": "m*", "is_selection": True},
            "",
            [(b"missing", False)],
        ),
    ],
)
async def test_a_restore_overwrites_only_what_was_asked_for(copy, options, fault, expected, monkeypatch):
    written, state = [], state_of(copy)

    async def copy_keys(source, target, node, keys, replace, saved):
        written.extend((key, replace) for key in keys)
        return Fake(written=0, replaced=0, kept=0)

    side = Fake(select=AsyncMock(), nodes=[None])
    deployment = Fake(locked=opened(None), spec=Fake(name="shop", modules=["json"]), journal=Mock())
    found = recovery.Comparison(copy, 2, [MISSING], [CHANGED], modules_left_out=fault == "modules")
    lost = Fake(keys=[] if fault == "not lost" else [MISSING, CHANGED], certain=True, changed_since=False)
    lost.doubtful = [MISSING] * (fault == "doubtful")
    results = dict.fromkeys(("begin_change", "require_room", "require_undoable", "save_snapshots"))
    results |= {"_compare": found, "lost_keys": lost, "prepare_undo": ("", None), "look_now": (state, [])}
    results["require_storable"] = None
    monkeypatch.setattr(recovery, "warn_if_untested", Mock())
    for name, result in results.items():
        error = RefusedError("no") if name == fault else None
        monkeypatch.setattr(recovery, name, AsyncMock(return_value=result, side_effect=error))
    monkeypatch.setattr(recovery, "observed_deployment", opened((deployment, state)))
    monkeypatch.setattr(recovery, "primaries_of_deployment", opened(side))
    monkeypatch.setattr(recovery, "load_copy", opened(Fake(keys=side)))
    monkeypatch.setattr(writeback, "require_room", AsyncMock())
    monkeypatch.setattr(writeback, "copy_keys", copy_keys)
    request = recovery.Request(**({"ids": [copy.id], "stored_writes": None} | options))
    with outcome(expected):
        await recovery.restore(
            None, FILE, request, approve=AsyncMock(return_value=fault != "no"), emit=ignore
        )
    assert written == (expected if isinstance(expected, list) else [])


@table(
    ("limit", "used", "expected"),
    [
        ("no limit", 0, 1 << 30, None),
        ("just enough", 1 << 20, (768 << 10) - 1564, None),
        ("a byte too little", 1 << 20, (768 << 10) - 1563, RefusedError),
    ],
)
async def test_a_restore_makes_no_server_evict(limit, used, expected, monkeypatch):
    node = Fake(name="a:1", info={"maxmemory": limit, "used_memory": used})
    side = Fake(select=AsyncMock(), refresh=AsyncMock(), nodes=[node], node_of=lambda _: node)
    monkeypatch.setattr(writeback, "key_infos", AsyncMock(return_value=[Fake(key=b"k", memory=1000)]))
    with outcome(expected):
        await writeback.require_room(side, side, [MISSING])


@table(
    ("ids", "change", "agrees", "down", "expected"),
    [
        ("one copy", ["a:1/1"], {}, True, (), ["1"]),
        ("all", [], {}, True, (), ["1", "2"]),
        ("all but those without a notice", [], {"dismissed": True}, True, (), ["1"]),
        ("a short ID", ["2"], {}, True, (), ["2"]),
        ("another host might have it too", ["2"], {}, True, ["b"], UsageError),
        ("another server has it too", ["1"], {"port": 2, "path": "/1"}, True, (), UsageError),
        ("an unknown ID", ["a:1/3"], {}, True, (), UsageError),
        ("its host is down", ["b:1/1"], {}, True, ["b"], HostUnreachable),
        ("not confirmed", ["a:1/1"], {}, False, (), RefusedError),
        ("a newer format", [], {"unusable": True}, True, (), RefusedError),
        ("files that wait", [], {"unusable": True, "waiting": True}, True, (), RefusedError),
    ],
)
async def test_dismiss_deletes_only_the_named_files(
    ids, change, agrees, down, expected, tmp_path, monkeypatch
):
    folders = [keep(tmp_path, name, RECORD) for name in "12"]
    for folder in folders:
        (folder / "dump.rdb").touch()
    one, two = (replace(COPY, path=str(folder)) for folder in folders)

    async def run(command, **_):
        subprocess.run(["sh", "-c", command], check=True)  # noqa: ASYNC221

    deployment = Fake(locked=opened(None), layout=Fake(user=""), fleet=Fake(hosts={"a": Fake(run=run)}))
    state = state_of(one, replace(two, **change), down=down)
    monkeypatch.setattr(records, "observed_deployment", opened((deployment, state)))
    monkeypatch.setattr(records, "begin_change", AsyncMock())
    with outcome(expected):
        await records.dismiss(None, FILE, ids, approve=AsyncMock(return_value=agrees))
    for folder in folders:
        is_dismissed = isinstance(expected, list) and folder.name in expected
        assert {file.name for file in folder.iterdir()} == {"record", "seen" if is_dismissed else "dump.rdb"}


@table(
    ("change", "key", "equal"),
    [
        ("only the drill's keys differ", {}, b"redkeep:1", True),
        ("an application's key differs", {}, b"order", False),
        ("it may be incomplete", {"incomplete": True}, b"redkeep:1", False),
        ("its files were removed", {"removed": True}, b"redkeep:1", False),
        ("damaged files", {"reason": "damaged"}, b"redkeep:1", False),
        ("a damaged record", {"problem": "damaged"}, b"redkeep:1", False),
    ],
)
async def test_a_drill_dismisses_only_a_whole_and_equal_copy(change, key, equal, monkeypatch):
    side = Fake(refresh=AsyncMock(), databases={0: 1})
    differs = AsyncMock(side_effect=lambda *_, each, **__: each(Difference(0, key, "missing")))
    monkeypatch.setattr(afterdrill, "primaries_of_deployment", opened(side))
    monkeypatch.setattr(afterdrill, "load_copy", opened(Fake(keys=side, problems=[])))
    monkeypatch.setattr(afterdrill, "compare", differs)
    assert await afterdrill._is_equal(None, None, replace(COPY, **change)) == equal


FORKED = replace(COPY, fork=Position("a", 100), fork_time=1000, written=999)
OTHER = KeptCopy("b", 1, "/kept/2", "rollback", 999, 1000, 1000)


@table(
    ("change", "other", "answer"),
    [
        ("written before the fork", {}, None, "no"),
        ("written in its second", {"written": 1000}, None, "unknown"),
        ("at an unknown time", {"written": None}, None, "unknown"),
        ("the fork's time is unknown", {"fork_time": None}, None, "unknown"),
        ("a later loss reaches back", {}, {}, "unknown"),
        ("it begins after the files", {}, {"since": 1000}, "no"),
        ("it was recorded before the fork", {}, {"kept": 999}, "no"),
        ("at an unknown time of recording", {}, {"kept": None}, "unknown"),
        ("another failover", {}, {"reason": "former-primary"}, "no"),
        ("the server's own earlier record", {}, {"host": "a", "kept": 1100}, "no"),
        ("its own later record", {}, {"host": "a", "kept": 1101}, "unknown"),
    ],
)
def test_files_hold_no_lost_write_only_with_evidence(change, other, answer):
    copies = [replace(FORKED, **change), *([] if other is None else [replace(OTHER, **other)])]
    assert next(with_valid_forks(copies)).after_fork == answer


@table(
    ("change", "missed", "before", "is_notice"),
    [
        ("a replica has missed a restore", {"reason": "replica", "since": None}, ("a", 1100), True, False),
        ("it has written since", {"reason": "replica", "since": None}, ("a", 1099), False, True),
        ("another host has missed it", {"reason": "replica"}, ("b", 1100), False, True),
        ("a former primary", {}, ("a", 1000), True, True),
        ("its period begins later", {}, ("a", 999), False, True),
        ("a frozen primary", {"since": None}, ("a", 1), True, True),
        ("dismissed", {"dismissed": True}, ("b", 1), False, False),
    ],
)
def test_only_replaced_keys_of_a_replica_need_no_notice(change, missed, before, is_notice):
    (copy,) = with_missed_restores([replace(COPY, **change)], [missed])
    assert (copy.before_restore, bool(possible_losses([copy]))) == (before, is_notice)


@table(
    ("periods", "notices"),
    [
        ("the same loss, as the new primary saw it", [(1050, 1150)], [2]),
        ("an hour later", [(4600, 4700)], [1, 1]),
        ("on many days", [(day * 86400, day * 86400) for day in range(1, 5)], [1, 3, 1]),
    ],
)
def test_a_notice_with_files_has_no_period_without_them(periods, notices):
    others = [replace(OTHER, since=since, until=until) for since, until in periods]
    assert [len(notice.copies) for notice in loss_notices([COPY, *others])] == notices


def texts(copy):
    found = recovery.Comparison(copy, None if copy.unusable else 1, written=writeback.Written())
    result, request = recovery.Comparisons([found], {}), recovery.Request((), None)
    printed = (
        keptreport.losses_text([copy]),
        keptreport.listing_text(records.Listing((copy,), {})),
        keptreport.differences_text(result, request, 9),
        keptreport.restored_text(result, request),
    )
    return [" ".join(text.split()) for text in printed]


def test_a_copy_that_may_be_incomplete_says_so_and_is_not_offered_for_deletion(tmp_path):
    (keep(tmp_path, "1", RECORD + "incomplete=yes\n") / "dump.rdb").touch()
    (copy,) = facts(tmp_path).kept
    assert copy.as_json()["incomplete"]
    assert all("may be incomplete" in text and "dismiss" not in text for text in texts(copy))


@pytest.mark.parametrize("mark", ["failed", "unrecorded"])
def test_a_failed_look_is_no_empty_answer(mark, tmp_path):
    (keep(tmp_path, "current", None) / mark).touch()
    (copy,) = facts(tmp_path).kept
    assert (copy.id, copy.as_json()["waiting"]) == ("a:6379/current", True)
    assert all("has failed" in t and "kept/current" in t and "dismiss" not in t for t in texts(copy))


@table(("status", "failed"), [("it works", 0, []), ("it fails", 1, ["a:1/current"]), ("no script", 127, [])])
async def test_a_restore_notices_a_look_that_leaves_no_trace(status, failed, monkeypatch):
    state = state_of()
    state.desired = Fake(servers=[Fake(host="a", number=1, paths=Fake(data="/data"))])
    monkeypatch.setattr(waiting, "current_state", AsyncMock(return_value=state))
    hosts = {"a": Fake(run=AsyncMock(return_value=Fake(status=status)))}
    _, found = await waiting.look_now(
        Fake(fleet=Fake(reachable_hosts=hosts), layout=Fake(keep="keep")), state
    )
    assert [copy.id for copy in found] == failed


@pytest.mark.parametrize("has_files", [True, False])
def test_files_count_as_removed_once_they_are_gone(has_files, tmp_path):
    folder = keep(tmp_path, "1", RECORD + "\nfiles=removed\n")
    if has_files:
        (folder / "dump.rdb").touch()
    assert facts(tmp_path).kept[0].removed != has_files
