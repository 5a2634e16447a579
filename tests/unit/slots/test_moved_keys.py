"""Which value survives if a key is on both sides of a slot move, and when a slot may change its owner."""

import base64
import json
from contextlib import nullcontext
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock

from tests.unit.gate.gateworld import table

from redkeep.errors import EngineError, ReplyError
from redkeep.model.slots import SlotRange
from redkeep.run.slots import settle
from redkeep.run.slots.keymover import KeyMover
from redkeep.run.slots.movestate import MoveState
from redkeep.run.slots.transfer import MoveNode, Transfer


class Server:
    """Each letter of ``keys`` is a key in slot 1. Its value is the server's name."""

    def __init__(self, name, keys, owns, other=None):
        self.keys, self.other, self.marks = {key.encode(): name.encode() for key in keys}, other, []
        self.node = MoveNode(Stub(name=name, announced=(name, 1)), name, self)
        self.view = Stub(me=Stub(slots=(SlotRange(1 if owns else 2, 3),), is_primary=True))
        self.node.view = AsyncMock(return_value=self.view)

    async def call(self, *_):
        return b"lazyfree_pending_objects:0\r\nused_memory:9\r\nmaxmemory:9\r\n"

    async def pipeline(self, commands, **_):
        return [self._answer(*command) for command in commands]

    all = pipeline

    def _answer(self, name, *words):
        if name == "MIGRATE":
            for key in words[words.index("KEYS") + 1 :]:
                assert "REPLACE" in words or key not in self.other.keys
                self.other.keys[key] = self.keys.pop(key)
        elif name == "UNLINK":
            self.keys.pop(words[0], None)
        elif name == "EXISTS":
            return int(words[0] in self.keys)
        elif name in ("DUMP", "PTTL"):
            return self.keys.get(words[0]) if name == "DUMP" else -1
        elif words[:1] == ("COUNTKEYSINSLOT",):
            return len(self.keys)
        elif words[:1] == ("SETSLOT",):
            self.marks.append(" ".join(words[2:]))
        return b"OK"

    @property
    def text(self):
        return " ".join(f"{key.decode()}={value.decode()}" for key, value in sorted(self.keys.items()))


UNCHANGED = ("a=S b=S", "b=T c=T", [])


@table(("error", "owns", "owned", "more", "fails", "expected"), [
    ("the source owns the slot", "BUSYKEY", True, True, {}, False, ("a=S", "b=S c=T", ["b S T"])),
    ("a stray key", "BUSYKEY", False, False, {}, False, ("a=S", "b=T c=T", ["b T S"])),
    ("the source has lost the slot", "BUSYKEY", False, True, {}, True, UNCHANGED),
    ("the source has got the slot", "BUSYKEY", True, False, {}, True, UNCHANGED),
    ("nowhere to save", "BUSYKEY", True, True, {"folder": None}, True, UNCHANGED),
    ("nowhere to save a stray key", "BUSYKEY", False, False, {"folder": None}, True, UNCHANGED),
    ("a full target", "OOM", True, True, {}, False, ("a=S b=S", "c=T", ["b S T"])),
    ("full, and no duplicate", "OOM", True, True, {"target": "c"}, True, ("a=S b=S", "c=T", [])),
    ("another error", "NOPERM", True, True, {}, True, UNCHANGED),
])  # fmt: skip
async def test_the_owners_value_stays_and_both_are_saved(error, owns, owned, more, fails, expected, tmp_path):
    target = Server("T", more.get("target", "bc"), not owns)
    source = Server("S", "ab", owns, target)
    fleet = Stub(new_client=AsyncMock(return_value=nullcontext(source)))
    state = MoveState(folder=more.get("folder", tmp_path))
    mover = KeyMover(fleet, Transfer(source.node, target.node, None), None, state, owned)
    answer = ReplyError(f"ERR Target instance replied with error: {error} text")
    failure = await outcome(mover._handle_reply(1, [b"a", b"b", b"c"], answer))
    lines = [json.loads(line) for file in tmp_path.iterdir() for line in file.read_text().splitlines()]
    saved = [(line["key"], line["kept"]["dump"], line["given_up"]["dump"]) for line in lines]
    saved = [b" ".join(map(base64.b64decode, each)).decode() for each in saved]
    assert (failure, (source.text, target.text, saved)) == (fails, expected)


async def outcome(work):
    """Returns whether it fails."""
    try:
        await work
    except EngineError:
        return True
    return False


def test_keys_move_without_replace_unless_it_is_asked_for():
    transfer = Transfer(Server("S", "", True).node, Server("T", "", False).node, None)
    assert "REPLACE" not in transfer.migrate([b"a"], timeout_ms=1)


@table(("left", "marks"), [("no key is left", "", ["NODE T"]), ("a key is left", "a", [])])
async def test_a_slot_changes_its_owner_only_when_the_source_has_no_key(left, marks):
    source, target = Server("S", left, True), Server("T", "b", False)
    assert await outcome(Transfer(source.node, target.node, None).assign([1])) == bool(left)
    assert source.marks == target.marks == marks


@table(("left", "owns", "marks"), [
    ("a former owner", "", False, ["STABLE"]),
    ("a second owner", "", True, ["NODE T", "STABLE"]),
    ("a second owner with a key", "a", True, []),
])  # fmt: skip
async def test_a_repair_takes_no_slot_from_a_node_with_keys(left, owns, marks):
    servers = {"S": Server("S", left, owns), "T": Server("T", "b", True)}
    cluster = settle._Primaries(
        {n: s.node for n, s in servers.items()}, {n: s.view for n, s in servers.items()}, {}
    )
    assert await outcome(settle._clear_marks(cluster, "T", [1])) == bool(left)
    assert servers["S"].marks == marks
