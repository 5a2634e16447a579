"""When an atomic migration counts as done, and in which order a repair moves keys and assigns slots."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.gate.gateworld import table

from redkeep.errors import EngineError, ReplyError
from redkeep.model.slots import SlotRange
from redkeep.planning.slots.openslots import SlotDecision
from redkeep.run.slots import atomic, settle


def listing(jobs):
    """Each word is the name, the operation and the state of a migration."""
    fields = (zip(("name", "operation", "state"), job.split(","), strict=True) for job in jobs.split())
    return [[[word.encode() for pair in each for word in pair] for each in fields], ReplyError("ERR unknown")]


@table(("before", "after", "error"), [
    ("it succeeds", "a,EXPORT,failed", "a,EXPORT,failed b,EXPORT,success", ""),
    ("an earlier one has succeeded", "a,EXPORT,success", "a,EXPORT,success b,EXPORT,failed", "could not migrate"),
    ("an import has succeeded", "", "a,IMPORT,success b,EXPORT,cancelled", "could not migrate"),
    ("it is not listed", "a,EXPORT,success", "a,EXPORT,success", "does not list"),
    ("another still runs", "a,EXPORT,snapshotting", "a,EXPORT,snapshotting b,EXPORT,success", "still running"),
])  # fmt: skip
async def test_only_the_success_of_this_migration_counts(before, after, error, monkeypatch):
    answers = iter([listing(before), [b"OK"]])
    client = AsyncMock(pipeline=AsyncMock(side_effect=lambda _: next(answers, listing(after))))
    node = Stub(name="a", id="a", client=client, counts=AsyncMock(return_value={1: 5}), settings={})
    monkeypatch.setattr(atomic, "open_node", lambda *_: nullcontext(node))
    monkeypatch.setattr(atomic, "wait_for_cluster_ok", AsyncMock())
    monkeypatch.setattr(atomic, "_LISTED_SECONDS", -1)
    monkeypatch.setattr(atomic, "_SOURCE_ENDED_SECONDS", -1)
    context = Mock(observed=Stub(views={}), move_state=Mock(moved_keys=0))
    with pytest.raises(EngineError, match=error) if error else nullcontext():
        await atomic.move_atomically(context, node, node, [1], asyncio.Event())
    assert context.move_state.moved_keys == (0 if error else 5)


@table(("destination", "owners", "holders", "expected"), [
    ("the owner's keys move first", "T", "S", "SX", "mark; S>T wins; X IMPORTING S; X>T loses; assign"),
    ("no stray keys", "T", "S", "S", "mark; S>T wins; assign"),
    ("the slot stays", "S", "S", "ST", "T IMPORTING S; T>S loses"),
    ("a second owner", "S", "ST", "ST", "T>S loses"),
    ("its owner has dropped it", "S", "", "S", "S IMPORTING T; S NODE S"),
])  # fmt: skip
async def test_a_repair_prefers_the_values_of_the_owner(destination, owners, holders, expected, monkeypatch):
    effects = []

    def node(name):
        return AsyncMock(
            id=name, **{"all.side_effect": lambda all_: effects.extend(f"{name} {c[3]} {c[4]}" for c in all_)}
        )

    def transfer(source, target, _):
        steps = {
            name: AsyncMock(side_effect=lambda _, name=name: effects.append(name))
            for name in ("mark", "assign")
        }
        return Stub(way=f"{source.id}>{target.id}", **steps)

    async def move_keys(_context, transfer, _slots, *, owner_is_source):
        effects.append(f"{transfer.way} {'wins' if owner_is_source else 'loses'}")

    for name, value in {
        "Transfer": transfer,
        "_move_keys": move_keys,
        "wait_for_cluster_ok": AsyncMock(),
    }.items():
        monkeypatch.setattr(settle, name, value)
    cluster = settle._Primaries(
        {name: node(name) for name in "STX"},
        {
            name: Stub(me=Stub(slots=(SlotRange(1, 1),) * (name in owners), migrating={}, importing={}))
            for name in "STX"
        },
        {name: {1: int(name in holders)} for name in "STX"},
    )
    if destination == "S":
        await settle._keep_owner(Mock(), cluster, "S", [1])
    else:
        await settle._finish_move(Mock(), cluster, SlotDecision("S", destination), [1])
    assert "; ".join(effects) == expected
