"""When the old server counts as emptied or replaced, so that it must not overwrite the copy; and its late writes."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock, Mock

from tests.unit.calls import Calls
from tests.unit.gate.gateworld import table
from tests.unit.migrate.test_migrate_guards import MIGRATION

from redkeep.keys.comparing import Difference
from redkeep.migrate.checks import lostkeys
from redkeep.planning.migrate.latewrites import counters_of, late_writes, was_written

SEEN = {"old": {"run_id": "1", "master_replid": "x", "master_repl_offset": "50"}}
UNLINKED = {"role": "slave", "master_replid": "x", "master_repl_offset": "100"}
LINKED = UNLINKED | {"master_link_status": "up"}
RESTARTED = {"run_id": "2", "master_replid": "y"}
RESUMED = RESTARTED | {"master_replid2": "x", "second_repl_offset": "101"}
BEHIND = RESUMED | {"second_repl_offset": "100"}
AOF = RESTARTED | {"aof_enabled": "1"}
FEW, EMPTIED, OLDER = "the old server has only", "the old server had", "the old server was restarted"
CHANGED = [Difference(0, b"key", "another value")]
USUAL = {
    "left": 100, "copied": 100, "old": {"run_id": "1", "master_replid": "x"}, "link": UNLINKED, "name": "old",
    "cluster": False, "differences": CHANGED, "equal": 99, "resumed": True, "named": "", "migration": {},
}  # fmt: skip


def side(keys, name, info, cluster=False):
    return AsyncMock(databases={0: keys}, nodes=[Fake(name=name, info=info)], cluster=cluster)


@table(("changes", "expected"), [
    ("the same process", {}, None),
    ("the first command", {"left": 0, "resumed": False}, None),
    ("half of the keys are left", {"left": 50}, None),
    ("less than half", {"left": 49}, (FEW, True, False)),
    ("the copy has followed", {"left": 49, "link": LINKED}, None),
    ("it follows another server", {"left": 49, "link": LINKED | {"master_replid": "z"}}, (FEW, True, False)),
    ("it had no keys when it was copied", {"left": 49, "migration": {"keys": 0}}, None),
    ("an earlier release has not counted", {"left": 49, "migration": {"keys": 0, "seen": {}}}, (FEW, True, False)),
    ("no copy yet", {"left": 0, "link": {"role": "master"}}, None),
    ("a copy of keys", {"left": 0, "link": {"role": "master"}, "migration": {"copied": True}}, (FEW, True, False)),
    ("an end has begun", {"left": 0, "link": {"role": "master"}, "migration": {"ending": "keep"}}, (FEW, True, False)),
    ("a tenth is left on both sides", {"left": 10, "copied": 10}, None),
    ("less than a tenth", {"left": 9, "copied": 9}, (EMPTIED, False, False)),
    ("the copy has one more", {"left": 9, "copied": 10}, (EMPTIED, True, False)),
    ("and will delete it", {"left": 9, "copied": 10, "link": LINKED}, (EMPTIED, False, False)),
    ("restarted from a snapshot", {"old": RESTARTED}, (OLDER, True, True)),
    ("restarted, and followed again", {"old": RESTARTED, "link": LINKED | {"master_replid": "y"}}, None),
    ("restarted, and never seen", {"old": RESTARTED, "migration": {"seen": {}}}, None),
    ("restarted with equal keys", {"old": RESTARTED, "differences": []}, None),
    ("only a test key differs", {"old": RESTARTED, "differences": [Difference(0, b"redkeep:probe:1", "missing")]}, None),
    ("restarted with every write", {"old": RESUMED}, None),
    ("without the last byte", {"old": BEHIND}, (OLDER, True, True)),
    ("a copy of keys is older than that", {"old": BEHIND, "migration": {"copied": True}}, None),
    ("a failover in a Cluster", {"old": BEHIND, "name": "other", "cluster": True}, None),
    ("a failover by Sentinels", {"old": BEHIND, "name": "other", "migration": {"source": "sentinel://s"}}, None),
    ("a restart in a Cluster", {"old": BEHIND, "cluster": True}, (OLDER, True, True)),
    ("another server, without a failover", {"old": BEHIND, "name": "other"}, (OLDER, True, True)),
    ("an append-only file, and later writes", {"old": AOF}, None),
    ("and a missing key", {"old": AOF, "differences": [Difference(0, b"key", "missing")], "equal": 1}, (OLDER, True, True)),
    ("three other values", {"old": AOF, "differences": CHANGED * 3, "equal": 0}, None),
    ("another instance", {"old": AOF, "differences": CHANGED * 4, "equal": 3}, (OLDER, True, False)),
    ("as many equal values", {"old": AOF, "differences": CHANGED * 4, "equal": 4}, None),
    ("the same container", {"old": AOF, "differences": CHANGED * 4, "equal": 0, "migration": {"relay": "r"}}, None),
    ("another container", {"old": AOF, "differences": CHANGED * 4, "equal": 0, "migration": {"relay": "r"}, "named": "b"},
     (OLDER, True, False)),
])  # fmt: skip
async def test_what_the_old_server_has_lost(changes, expected, monkeypatch):
    row = Fake(**USUAL | changes)
    result = Fake(differences=row.differences, different=len(row.differences), equal=row.equal)
    Calls(monkeypatch).skip(lostkeys, "wait_for_offset check_keys", compare_result=result)
    old = side(row.left, row.name, row.old, row.cluster)
    migration = replace(MIGRATION, **{"seen": SEEN, "keys": 100} | row.migration)
    sides = Fake(
        old_primaries=old, old=old.nodes[0], migration=migration, resumed=row.resumed, named=row.named
    )
    loss = await lostkeys.lost_keys(sides, side(row.copied, "new", row.link))
    assert (loss and (loss.what[: len(expected[0])], *loss[1:])) == expected


LOSS = lostkeys.Loss("lost")


@table(("fields", "goal", "loss", "is_found", "expected"), [
    ("no loss", {}, "cut-over", None, False, ""),
    ("a loss", {}, "cut-over", LOSS, True, "RefusedError lost"),
    ("--accept-loss", {"accept_loss": True}, "cut-over", LOSS, False, ""),
    ("a finish still names it", {"accept_loss": True}, "finish", LOSS, True, ""),
    ("the old server is away", {"old_error": "off"}, "cut-over", LOSS, False, ""),
    ("the first command", {"resumed": False}, "cut-over", LOSS, False, "RefusedError lost"),
])  # fmt: skip
async def test_a_loss_is_refused_unless_it_is_accepted(fields, goal, loss, is_found, expected, monkeypatch):
    calls, found, copy = Calls(monkeypatch), Fake(loss=""), side(5, "new", {})
    calls.skip(lostkeys, "remedy", advice="", lost_keys=loss)
    sides = Mock(**{"resumed": True, "accept_loss": False, "old_error": None} | fields)
    sides.configure_mock(found=vars(found).update, facts=Fake(found=found), choices=Fake(goal=goal))
    sides.open_copy = lambda: nullcontext(copy)
    await lostkeys.find_lost_keys(sides)
    assert bool(found.loss) == is_found
    await calls.check(lostkeys.refuse_lost_keys(sides, copy), expected)


def mark(run="1", saved="5", changes="7", calls=3, keys=None, **more):
    info = {"run_id": run, "rdb_last_save_time": saved, "rdb_changes_since_last_save": changes}
    counters = counters_of(info, None if calls is None else {"set": calls, "get": 9, "zremrangebylex": 9})
    usual = {"lasting": "a", "last_expiry": 0, "expiring_count": 2, "expiring": "b"}
    return {"servers": {"old": counters}} | more | ({} if keys is None else {"keys": usual | keys})


@table(("before", "after", "written"), [
    ("nothing has changed", mark(), mark(), False),
    ("a change", mark(), mark(changes="8"), True),
    ("a write without effect", mark(), mark(calls=4), False),
    ("saved meanwhile", mark(), mark(saved="6", changes="0"), False),
    ("saved after a write", mark(), mark(saved="6", calls=4), True),
    ("saved, and no statistics", mark(), mark(saved="6", calls=None), None),
    ("no time of a save", mark(saved=None), mark(saved=None, calls=4), True),
    ("restarted", mark(), mark("2", calls=0), False),
    ("restarted, and written", mark(), mark("2", calls=1), True),
    ("restarted, and no statistics", mark(), mark("2", calls=None), None),
    ("restarted without a fence", mark(unfenced=True), mark("2", calls=0), None),
    ("no ID before", mark(None), mark(), None),
    ("no ID afterwards", mark(), mark(None), None),
    ("another server", {"servers": {}}, mark(), None),
    ("keys in one mark only", mark(keys={}), mark("2", calls=1), True),
    ("restarted with the same keys", mark(keys={}), mark("2", calls=1, keys={}), False),
    ("another key", mark(keys={}), mark(keys={"lasting": "z"}), True),
    ("an expiry within the tolerance", mark(keys={}), mark(keys={"last_expiry": 2000}), False),
    ("a later expiry", mark(keys={}), mark(keys={"last_expiry": 2001}), True),
    ("a key has expired", mark(keys={}), mark(keys={"expiring_count": 1, "expiring": "z"}), False),
    ("an expiring key has changed", mark(keys={}), mark(keys={"expiring": "z"}), True),
])  # fmt: skip
def test_whether_the_old_server_was_written(before, after, written):
    assert was_written(before, after) is written


@table(("migration", "now", "blocked", "expected"), [
    ("no write", {"mark": mark()}, mark(), False, ""),
    ("a write to a copied server", {"mark": mark(), "copied": True}, mark(changes="8"), True, "has accepted"),
    ("a replica counts its primary's writes", {"mark": mark()}, mark(changes="8"), True, ""),
    ("and accepts writes again", {"mark": mark()}, mark(changes="8"), False, "might have"),
    ("written after a restart", {"mark": mark()}, mark("2"), True, "has accepted"),
    ("no mark, and no fence", {}, mark(), False, "might have"),
    ("a copy without a mark", {"copied": True}, mark(), False, ""),
    ("an earlier finding", {"mark": mark(), "late_writes": "found"}, mark(), True, "found"),
])  # fmt: skip
def test_writes_after_the_cutover_are_named(migration, now, blocked, expected):
    text = late_writes(replace(MIGRATION, **migration), now, blocked=blocked)
    assert (expected in text, bool(text)) == (True, bool(expected))
