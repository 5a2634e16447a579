"""Which keys a migration by copy deletes and writes again, and when it stops trusting the reports of changes."""

from contextlib import nullcontext
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock

import pytest
from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.world import clock

from redkeep.errors import ReplyError
from redkeep.migrate.copy import mirror
from redkeep.migrate.copy.mirror import MissedChanges

MISSED = MissedChanges("lost")


@pytest.fixture(autouse=True)
def rounds_take_no_time(monkeypatch):
    monkeypatch.setattr(mirror, "time", clock(0))


def side(keys, expiring=0, **fields):
    node = Fake(
        name="a",
        keyspace={0: {"keys": keys, "expires": expiring}},
        database=0,
        engine=Fake(is_tested=True, name="engine"),
    )
    usual = {"databases": {0: keys}, "nodes": [node], "fields_expire": False}
    return AsyncMock(**usual | fields, by_node=lambda names: [(node, range(len(names)))])


def mirror_of(calls, source, target, *, follows=True, accept_loss=False):
    each = mirror.Mirror((source, target), (nullcontext, nullcontext), calls.emit, accept_loss=accept_loss)
    each._feeds = [feed(), feed()] * follows
    return each


def feed(*keys):
    changes = Fake(keys=set(keys), groups_used=False, groups_created=False)
    return Fake(take=AsyncMock(side_effect=lambda: changes if not changes.keys else taken(changes)))


def taken(changes):
    before, changes.keys = Fake(**vars(changes)), set()
    return before


@table(("left", "options", "expected"), [
    ("half of the keys are left", 50, {}, "note All keys are compared again"),
    ("less than half", 49, {}, "RefusedError"),
    ("--accept-loss", 49, {"accept_loss": True}, "note All keys are compared again"),
    ("it has never followed", 49, {"follows": False}, "note Redkeep cannot follow"),
])  # fmt: skip
async def test_no_pass_deletes_most_of_the_copy(left, options, expected, monkeypatch):
    calls = Calls(monkeypatch)
    each = mirror_of(calls, side(left), side(100), **options)
    await calls.check(each.give_up(MISSED), expected)
    assert not each.follows


@table(("source", "target", "is_equal"), [
    ("the same number", side(5), side(5), True),
    ("one is missing", side(5), side(4), False),
    ("it has expired", side(5, 1), side(4), True),
    ("fields can expire", side(5, fields_expire=True), side(4), True),
])  # fmt: skip
async def test_both_sides_have_as_many_lasting_keys(source, target, is_equal, monkeypatch):
    try:
        await mirror_of(Calls(monkeypatch), source, target).check_counts()
    except MissedChanges:
        assert not is_equal
    else:
        assert is_equal


def info(expires=-1, large=False):
    return Fake(key=b"k", kind="string", expires=expires, large=large)


COPIED = "ask_owners; copy_described"
DIFFERS, LACKS = {b"k": "another value"}, {b"k": "missing"}


@table(("written", "in_target", "answers", "different", "expected"), [
    ("nothing was written", [], [], {}, 0, ""),
    ("a write is copied, then compared", [b"k"], [], {}, 0, f"{COPIED}; diff_keys"),
    ("a deletion", [b"k"], [], {"key_infos": [None]}, 0, COPIED),
    ("a write to the copy is undone", [], [b"k"], {"diff_keys": InTurn(DIFFERS, {})}, 0, f"diff_keys; {COPIED}; diff_keys"),
    ("it cannot be copied", [], [b"k"], {"diff_keys": DIFFERS}, 1, "; ".join([f"diff_keys; {COPIED}"] * 6)),
    ("it has just expired", [], [b"k"], {"diff_keys": LACKS, "key_infos": [info(1050)]}, 0,
     "; ".join([f"diff_keys; {COPIED}"] * 2)),
    ("it expires later", [], [b"k"], {"diff_keys": LACKS, "key_infos": [info(1051)]}, 1,
     "; ".join([f"diff_keys; {COPIED}"] * 6)),
    ("another value that expires", [], [b"k"], {"diff_keys": DIFFERS, "key_infos": [info(1050)]}, 1,
     "; ".join([f"diff_keys; {COPIED}"] * 6)),
    ("writes go on", [b"k"], [], {"in_vain": True}, None, COPIED),
])  # fmt: skip
async def test_the_last_copy_ends_with_each_changed_key_compared(
    written, in_target, answers, different, expected, monkeypatch
):
    calls = Calls(monkeypatch, answers)
    calls.stub(mirror, "copy_described", diff_keys={})
    calls.skip(mirror, "common_features unconfirmed_keys", key_infos=[info()], copy_functions={"f": ""})
    each = mirror_of(calls, side(5), side(5, ask_owners=calls.coroutine("ask_owners")))
    each._feeds = [feed(*written), feed(*in_target)]
    for node in (*each.source.nodes, *each.target.nodes):
        node.client = Fake(call=AsyncMock(return_value=[b"1", b"0"]))
    result = await calls.check(each.copy_changes(calls.coroutine("in_vain", noted=False)), expected)
    assert (result and result.different) == different


@table(
    ("small_only", "deleted"),
    [("while applications write", True, []), ("at the end", False, [("UNLINK", b"k")])],
)
async def test_a_large_key_stays_in_the_copy_until_it_can_be_replaced(small_only, deleted, monkeypatch):
    calls, owner = Calls(monkeypatch), AsyncMock()
    calls.skip(mirror, "copy_described")
    each = mirror_of(calls, side(1), side(1, ask_owners=lambda keys, delete: delete(owner, range(len(keys)))))
    await each._overwrite(None, [b"k"], [info(large=True)], small_only=small_only)
    assert (owner.client.all.call_args.args[0], each._large) == (deleted, {b"k"} if small_only else set())


UNFOLLOWED = "note Redkeep cannot follow; compare_all"


@table(("copied", "follows", "answers", "expected"), [
    ("changes are followed", 0, True, {}, "_catch_up"),
    ("half is there", 50, False, {}, "_watch_and_compare; _catch_up"),
    ("less than half", 49, False, {}, "copy; _watch_and_compare; _catch_up"),
    ("changes were missed", 100, True, {"_catch_up": InTurn(MISSED, None)},
     "_catch_up; note All keys; _watch_and_compare; _catch_up"),
    ("they cannot be followed", 100, False, {"_watch_and_compare": MISSED}, f"_watch_and_compare; {UNFOLLOWED}"),
    ("a library is refused", 100, False, {"_watch_and_compare": MISSED, "copy_functions": {"f": "no"}},
     "_watch_and_compare; note Redkeep cannot follow; note the new servers refuse; compare_all"),
])  # fmt: skip
async def test_all_keys_are_compared_unless_every_change_is_known(
    copied, follows, answers, expected, monkeypatch
):
    calls = Calls(monkeypatch, answers)
    calls.stub(mirror, "copy compare_all")
    calls.skip(mirror, copy_functions={})
    each = mirror_of(calls, side(100), side(copied), follows=follows)
    each._catch_up, each._watch_and_compare = (
        calls.coroutine("_catch_up"),
        calls.coroutine("_watch_and_compare"),
    )
    await calls.check(each.update(), expected)


@table(("copied", "seen", "is_tested", "follows", "expected"), [
    ("an empty target", 0, 1, True, True, "copy"),
    ("one batch is there", mirror.BATCH_KEYS, 1, True, True, "copy"),
    ("more is there", mirror.BATCH_KEYS + 1, 1, True, False, ""),
    ("a proxy for several servers", 0, 0, True, False, "copy"),
    ("an engine that was not tested", 0, 1, False, False, ""),
])  # fmt: skip
async def test_reports_count_only_from_the_server_that_has_the_keys(
    copied, seen, is_tested, follows, expected, monkeypatch
):
    async def copy(source, _target, *, then, emit):
        calls.effects.append("copy")
        await then(source.nodes[0], [b"k"], [info()])

    calls, reports = Calls(monkeypatch), Fake(take=feed().take, calls_since_start=lambda _: seen)
    calls.skip(
        mirror,
        "common_features for_each_batch",
        unconfirmed_keys=[],
        copy_functions={},
        watch_changes=nullcontext(reports),
    )
    monkeypatch.setattr(mirror, "copy", copy)
    each = mirror_of(calls, side(1), side(copied), follows=False)
    each.source.nodes[0].engine.is_tested = is_tested
    await calls.check(each.fill(), expected)
    assert each.follows == follows


@table(("groups", "used", "created", "expected"), [
    ("a group was read", [b"group"], True, False, "diff_keys"),
    ("none was read", [b"group"], False, False, ""),
    ("a stream without groups", [], True, False, ""),
    ("its groups cannot be listed", ReplyError("no"), True, False, "diff_keys"),
    ("a group was created", [], False, True, "for_each_batch kind=stream"),
])  # fmt: skip
async def test_streams_are_compared_again_because_groups_report_no_change(
    groups, used, created, expected, monkeypatch
):
    calls = Calls(monkeypatch)
    calls.stub(mirror, "for_each_batch", diff_keys={})
    calls.skip(mirror, "common_features unconfirmed_keys")
    each = mirror_of(calls, side(1), side(1))
    each._feeds[0].take = AsyncMock(return_value=Fake(keys=set(), groups_used=used, groups_created=created))
    await each._note_groups(Fake(client=Fake(for_keys=AsyncMock(return_value=[[groups]]))), [b"k"])
    await calls.check(each._round(), expected)


async def test_a_late_write_counts_as_a_difference(monkeypatch):
    calls = Calls(monkeypatch)
    calls.stub(mirror, "copy_described", diff_keys=DIFFERS)
    calls.skip(mirror, "common_features unconfirmed_keys", key_infos=[info()])
    each = mirror_of(calls, side(1), side(1))
    each._feeds = [feed(b"k"), feed()]
    assert len(await calls.check(each._round(compare_first=True), "diff_keys; copy_described")) == 1


@table(("is_tested", "seen", "follows"), [
    ("the server has seen the pass", True, 5, True), ("a part of it", True, 4, False), ("no reports", False, 5, False),
])  # fmt: skip
async def test_changes_are_followed_only_after_a_whole_pass(is_tested, seen, follows, monkeypatch):
    calls, reports = Calls(monkeypatch), Fake(take=feed().take, calls_since_start=lambda _: seen)
    calls.skip(mirror, "for_each_batch copy compare_all", copy_functions={}, compare=Fake(equal=5))
    calls.skip(mirror, watch_changes=nullcontext(reports), kept_alive=nullcontext())
    source, target = side(5), side(5)
    source.nodes[0].engine.is_tested = is_tested
    connect = (lambda: nullcontext(source), lambda: nullcontext(target))
    async with mirror.open_mirror(*connect, calls.emit, accept_loss=False) as each:
        await each.update()
        assert each.follows == follows
