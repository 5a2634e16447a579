"""Which keys a copy overwrites, which ones an undo deletes, and which lost writes are left out."""

from collections import Counter
from contextlib import nullcontext
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.gate.gateworld import table

from redkeep.errors import ReplyError
from redkeep.kept import lostkeys, undo
from redkeep.keys import copying
from redkeep.keys.values import KeyInfo
from redkeep.model.events import ignore


class Target:
    """One server. Values are whole, and the value "new" is that of the source."""

    def __init__(self, keys, refuses=""):
        self.keys, self.refuses, self.client, self.engine, self.nodes = keys, refuses, self, Mock(), [self]
        self.supports, self.select, self.databases = Mock(), AsyncMock(), {0: len(keys)}

    def node_of(self, _):
        return self

    def by_node(self, keys):
        return [(self, list(range(len(keys))))] if keys else []

    async def ask_owners(self, keys, send):
        return await send(self, range(len(keys)))

    async def retry_redirects(self, work):
        await work()

    async def pipeline(self, commands):
        return [await self.call(*command) for command in commands]

    all = pipeline

    async def call(self, name, key=None, *words):
        match name:
            case "PING":
                pass
            case b"RESTORE" if self.refuses:
                return ReplyError(self.refuses)
            case b"RESTORE" if key in self.keys and "REPLACE" not in words:
                return ReplyError("BUSYKEY exists")
            case "SET" if key in self.keys and "NX" in words:
                return None
            case "RENAMENX" if words[0] in self.keys:
                return 0
            case "RENAME" | "RENAMENX":
                self.keys[words[0]] = self.keys.pop(key)
            case "EXISTS":
                return int(key in self.keys)
            case "UNLINK":
                self.keys.pop(key, None)
            case _:
                self.keys[key] = "new"
        return b"OK"


class Saved:
    """``SavedValues`` of a ``Target``. An application then writes the keys ``meanwhile``."""

    def __init__(self, values=(), meanwhile=()):
        self.values, self.meanwhile = dict(values), meanwhile

    async def add_present(self, node, keys):
        self.values |= {key: node.keys.get(key) for key in keys}

    async def overwrite(self, target, writes):
        target.keys.update(self.meanwhile)
        return [
            await target.call(*command) if target.keys.get(key) == self.values.get(key) else None
            for key, command in writes
        ]


def key_info(key, kind="string", large=False):
    return KeyInfo(key, kind, expires=-1, memory=1 << 30 if large else 100)


def compare(monkeypatch, module):
    async def differences(_, target, infos, __):
        return ["" if target.keys.get(info.key) == "new" else "value" for info in infos]

    monkeypatch.setattr(module, "differences", differences)
    monkeypatch.setattr(module, "common_features", Mock())
    monkeypatch.setattr(module, "split_by_size", lambda infos: [infos])


@pytest.mark.parametrize("way", ["restore", "string", "list", "pieces"])
@table(("before", "options", "after", "counter"), [
    ("missing", None, {}, "new", "written"),
    ("equal", "new", {"replace": True}, "new", "same"),
    ("different", "own", {}, "own", "kept"),
    ("different, with replace", "own", {"replace": True}, "new", "replaced"),
    ("its value is saved", "own", {"replace": True, "saved": Saved({b"k": "own"})}, "new", "replaced"),
    ("written after the saving", "own", {"replace": True, "saved": Saved({b"k": "old"})}, "own", "kept"),
])  # fmt: skip
async def test_an_existing_key_is_overwritten_only_on_request(
    way, before, options, after, counter, monkeypatch
):
    target = Target({b"k": before} if before else {}, refuses="" if way == "restore" else "NOPERM no")
    result = await copy_one(
        monkeypatch, target, key_info(b"k", "list" if way == "list" else "string", way == "pieces"), **options
    )
    assert (target.keys, result) == (
        {b"k": after},
        copying.CopyResult(**{counter: 1}, restore_allowed=result.restore_allowed),
    )


async def test_a_key_that_an_application_writes_during_the_copy_stays(monkeypatch):
    target = Target({})
    result = await copy_one(
        monkeypatch, target, key_info(b"k", large=True), meanwhile={b"k": "own"}, replace=True
    )
    assert (target.keys, result.kept) == ({b"k": "own"}, 1)


@table(("refuses", "scripts", "by_payload", "by_value"), [
    ("its payload is saved", "", True, 1, []),
    ("it is saved by commands", "NOPERM no", True, 0, [b"k"]),
    ("no script can check a payload", "", False, 1, [b"k"]),
])  # fmt: skip
async def test_a_saved_value_is_noted_in_a_form_that_can_be_checked(
    refuses, scripts, by_payload, by_value, monkeypatch
):
    saved, into = Mock(add_values=AsyncMock()), Target({}, refuses)

    def save(source, target, node, keys):
        node.allows_scripts = scripts
        return copying.save_keys(source, target, node, keys, saved)

    monkeypatch.setattr(copying, "copy_keys", save)
    assert await copy_one(monkeypatch, into, key_info(b"k")) == 1
    assert (saved.add_payload.call_count, saved.add_values.call_args.args[2]) == (by_payload, by_value)


async def copy_one(monkeypatch, target, info, meanwhile=(), **options):
    async def write_pieces(_, __, ___, temporary, **____):
        target.keys.update(meanwhile)
        target.keys[temporary] = "new"

    compare(monkeypatch, copying)
    monkeypatch.setattr(copying, "key_infos", AsyncMock(return_value=[info]))
    monkeypatch.setattr(
        copying, "read_values", AsyncMock(return_value=[Stub(fields_expire=False, elements=[b"new"])])
    )
    monkeypatch.setattr(copying, "write_pieces", write_pieces)
    node = Stub(
        engine=Stub(supports=lambda _: False), client=Stub(for_keys=AsyncMock(return_value=([b"new"], None)))
    )
    return await copying.copy_keys(Mock(), target, node, [info.key], **options)


@table(("now", "meanwhile", "replaced", "after"), [
    ("an added key", "new", {}, None, None),
    ("an added key that was changed since", "own", {}, None, "own"),
    ("an added key that is changed after the comparison", "new", {b"k": "own"}, None, "own"),
    ("a replaced key", "new", {}, "old", "old"),
    ("a replaced key that was changed since", "own", {}, "old", "own"),
    ("a replaced key that is changed after the comparison", "new", {b"k": "own"}, "old", "own"),
    ("a replaced key that was deleted since", None, {}, "old", None),
])  # fmt: skip
async def test_undo_changes_only_what_the_restore_has_left(
    now, meanwhile, replaced, after, monkeypatch, tmp_path
):
    live, old = (Target({b"k": value} if value else {}) for value in (now, replaced))
    sides = {"written-1.rdb": Target({b"k": "new"}), "replaced-1.rdb": old}
    for name in sides:
        (tmp_path / name).touch()

    async def copy_keys(source, target, _, keys, *, replace, saved):
        same = [key for key in keys if target.keys[key] == saved.values[key]]
        target.keys |= {key: source.keys[key] for key in same}
        return Stub(kept=len(keys) - len(same))

    deployment = Mock(local_state=Stub(folder=tmp_path), locked=lambda _: nullcontext())
    stand_ins = {
        "observed_deployment": lambda *_: nullcontext((deployment, None)),
        "primaries_of_deployment": lambda *_: nullcontext(live),
        "_loaded": lambda path, *_: nullcontext(sides[path.name]),
        "for_each_batch": lambda side, each: each(side, list(side.keys)),
        "key_infos": AsyncMock(side_effect=lambda node, keys: [key_info(k) if k in node.keys else None for k in keys]),
        "SavedValues": lambda: Saved(meanwhile=meanwhile),
        "copy_keys": copy_keys, "begin_change": AsyncMock(), "save_snapshots": AsyncMock(),
        "binary_at": AsyncMock(return_value=Stub(path="server")),
    }  # fmt: skip
    for name, function in stand_ins.items():
        monkeypatch.setattr(undo, name, function)
    compare(monkeypatch, undo)
    await undo.undo(Stub(name="a"), tmp_path, "1", None, approve=AsyncMock(return_value=True), emit=ignore)
    assert live.keys.get(b"k") == after


def log(since, time=None, last="", earlier=""):
    """Commands since that time. Each letter is the hash of one; ``last`` changed the key at ``time``."""
    changed = {(0, b"k"): (time, last)} if last else {}
    return Stub(
        since=since, named={b"k": time} if last else {}, changed=changed, hashes=Counter(earlier + last)
    )


#: The history forks at second 100, and the copy ends at second 110.
WRITTEN, QUIET = log(0, 105, "w"), log(0)


@table(("after_fork", "what", "own", "live", "is_lost", "certain"), [
    ("the copy ends before the fork", "no", "missing", WRITTEN, QUIET, False, True),
    ("it is unknown where it ends", "unknown", "missing", WRITTEN, QUIET, True, True),
    ("written before the fork", "yes", "missing", log(0, 99, "w"), QUIET, False, True),
    ("written in its second", "yes", "missing", log(0, 100, "w"), QUIET, True, True),
    ("a snapshot has no times", "yes", "missing", log(None), QUIET, True, False),
    ("the primary's log begins too late", "yes", "missing", WRITTEN, log(101), True, False),
    ("it begins with the fork", "yes", "missing", WRITTEN, log(100), True, True),
    ("deleted in the second of the write", "yes", "missing", log(0, 105, "w", "d"), log(0, 105, "d", "w"), False, True),
    ("that deletion was earlier", "yes", "missing", log(0, 105, "w", "d"), log(0, 104, "d", "w"), True, True),
    ("both end with the same write", "yes", "missing", WRITTEN, log(0, 105, "w"), True, True),
    ("deleted after the copy's write", "yes", "missing", WRITTEN, log(0, 105, "d"), False, True),
    ("deleted before it", "yes", "missing", WRITTEN, log(0, 104, "d"), True, True),
    ("deleted after a snapshot", "yes", "missing", log(None), log(0, 113, "d"), False, True),
    ("deleted within the clocks' skew", "yes", "missing", log(None), log(0, 112, "d"), True, False),
    ("changed, not deleted", "yes", "value", WRITTEN, log(0, 200, "d"), True, True),
    ("the primary got the write, then deleted it", "yes", "missing", log(0, 105, "w", "d"),
     log(0, 106, "d", "w"), False, True),
    ("the primary never got the write", "yes", "missing", log(0, 105, "w", "d"), log(0, 106, "d"), True, True),
    ("the primary has no log", "yes", "missing", WRITTEN, None, True, False),
    ("that might be an equal, earlier write", "yes", "missing", log(0, 105, "w", "wd"), log(0, 106, "d", "w"), True, False),
])  # fmt: skip
async def test_a_key_is_left_out_only_with_evidence(
    after_fork, what, own, live, is_lost, certain, monkeypatch
):
    monkeypatch.setattr(lostkeys, "read_log", lambda *_: own)
    monkeypatch.setattr(lostkeys, "_live_log", AsyncMock(return_value=live))
    primary = Target({})
    primary.name, primary.info = "a", {"aof_enabled": "1" if live else "0"}
    copy, loaded = (
        Stub(after_fork=after_fork, fork_time=100, since=0),
        Stub(newest=Stub(modified=110), work=None),
    )
    result = await lostkeys.lost_keys(
        None, Mock(), copy, loaded, primary, [Stub(database=0, key=b"k", what=what)], ignore
    )
    assert (bool(result.keys), result.certain) == (is_lost, certain)
