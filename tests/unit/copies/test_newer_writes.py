"""Whether another server has writes that the chosen primary lacks: after a promotion, and in a migration."""

from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock

import pytest
from tests.unit.gate.gateworld import NOW, description, table
from tests.unit.world import World, observed, spec, view

from redkeep.model.copies.comparison import Copy
from redkeep.planning.health.replaced import replacement
from redkeep.planning.migrate.facts import can_partial_sync, newest_server
from redkeep.planning.migrate.latewrites import was_written
from redkeep.usecases import newerstore

ALONE = view(0, replicas=())


@table(("text", "changes", "answer"), [
    ("all follow it", "standalone primary linked linked", [observed(promoted="h2:6379")], None),
    ("its successor is down", "standalone primary down linked", [ALONE, observed(promoted="h2:6379")], "no"),
    ("its successor answers", "standalone primary replica linked", [ALONE, observed(promoted="h2:6379")], None),
    ("most hosts are off", "standalone primary off off", [ALONE], "unknown"),
    ("it was promoted itself", "standalone primary off off", [ALONE, observed(promoted="h1:6379")], None),
    ("most follow it", "standalone primary linked off", [ALONE], None),
    ("the Sentinels have missed it", "sentinel primary off linked", [ALONE, observed(promoted="h2:6379")], "no"),
    ("Sentinels decide", "sentinel primary off off", [ALONE], None),
])  # fmt: skip
def test_whether_a_standalone_primary_was_replaced(text, changes, answer, monkeypatch):
    condition = replacement(*World(monkeypatch, text, changes).pair)
    assert (condition and condition.answer) == answer


@table(("known", "stored", "line"), [
    ("the copy has all", 100, {0: 100}, ""),
    ("the store is newer", 100, {0: 101}, "only up to"),
    ("the copy's age is unknown", None, {0: 1}, "unknown age"),
    ("an empty store", None, {0: 0}, ""),
    ("an unreadable store", 100, {}, "cannot be read"),
])  # fmt: skip
async def test_a_newer_store_is_named_before_a_promotion(known, stored, line, monkeypatch):
    world = World(monkeypatch, "standalone off replica replica", [spec(backup=True)])
    monkeypatch.setattr(newerstore, "complete_until", lambda *_: known)
    lines = await newerstore.newer_in_store(
        AsyncMock(return_value=stored), world.desired, world, [world.node(1)]
    )
    assert [line in text for text in lines.lines.values()] == [True] * bool(line)


@pytest.mark.parametrize(("stored", "is_said"), [(NOW - 101, True), (NOW - 100, False)])
async def test_a_copy_with_a_later_write_than_the_store_says_so_first(stored, is_said, monkeypatch):
    files = view(1, description=description("/400+9"), info={"server_time_usec": str(NOW * 10**6)})
    world = World(monkeypatch, "standalone off restarted replica", [spec(backup=True), files])
    look = AsyncMock(return_value={0: stored})
    (line,) = (await newerstore.newer_in_store(look, world.desired, world, [world.node(1)])).lines.values()
    assert line.startswith(f"{world.names[1]} got its last write at") == is_said


def mark(keys=None, **counters):
    usual = {"run": "a", "saved": "1", "changes": "5", "calls": 7}
    sums = {"lasting": "x", "expiring": "y", "expiring_count": 2, "last_expiry": 1000}
    return {"servers": {"same": usual, "old": usual | counters}} | (
        {} if keys is None else {"keys": sums | keys}
    )


@table(("before", "after", "expected"), [
    ("nothing", mark(), mark(), False),
    ("a change", mark(), mark(changes="6"), True),
    ("a command that changed nothing", mark(), mark(calls=8), False),
    ("a snapshot", mark(), mark(saved="2", changes="0"), False),
    ("a write and a snapshot", mark(), mark(saved="2", calls=8), True),
    ("no counter", mark(), mark(saved="2", calls=None), None),
    ("a restart", mark(), mark(run="b", calls=0), False),
    ("a write after a restart", mark(), mark(run="b", calls=1), True),
    ("a restart without a fence", mark() | {"unfenced": True}, mark(run="b", calls=0), None),
    ("the same keys after a restart", mark({}), mark({"last_expiry": 3000}, run="b"), False),
    ("other keys", mark({}), mark({"lasting": "z"}), True),
    ("a later expiry", mark({}), mark({"last_expiry": 3001}), True),
    ("other expiring keys", mark({}), mark({"expiring": "z"}), True),
    ("a key has expired", mark({}), mark({"expiring": "z", "expiring_count": 1}), False),
])  # fmt: skip
def test_whether_the_old_server_has_accepted_a_write(before, after, expected):
    assert was_written(before, after) is expected


@table(("old", "others", "expected"), [
    ("the furthest", "slave", {"a": ("replica", 10), "b": ("replica", 11)}, "b"),
    ("a primary comes first", "slave", {"a": ("primary", 10), "b": ("replica", 11)}, "a"),
    ("none is further", "slave", {"a": ("primary", 9)}, None),
    ("the old one is the primary", "master", {"a": ("replica", 10)}, None),
    ("both are primaries", "master", {"a": ("primary", 10)}, "a"),
])  # fmt: skip
def test_the_server_with_writes_that_the_old_one_lacks(old, others, expected):
    views = {
        name: Stub(role=role, copy=Copy(5, "a", offset=offset)) for name, (role, offset) in others.items()
    }
    assert newest_server({"role": old, "master_replid": "a", "master_repl_offset": "9"}, views) == expected


@pytest.mark.parametrize(
    ("history", "offset", "expected"), [("a", 9, True), ("b", 9, True), ("c", 9, False), ("a", 8, False)]
)
def test_whether_the_old_server_can_continue_without_a_full_sync(history, offset, expected):
    new = {"master_replid": "a", "master_replid2": "b", "repl_backlog_first_byte_offset": "10"}
    assert can_partial_sync({"master_replid": history, "master_repl_offset": str(offset)}, new) == expected
