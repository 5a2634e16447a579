"""Which keys a copy overwrites, which ones an undo deletes, and which lost writes are left out."""

from collections import Counter
from contextlib import nullcontext
from copy import deepcopy
from pathlib import Path
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.gate.gateworld import table

from redkeep.errors import ReplyError
from redkeep.kept import lostkeys, undo, writelog
from redkeep.kept.writelog import WriteLog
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


def log(since, time=None, last="", earlier="", history=""):
    """Commands since that time. Each letter is the hash of one; ``last`` changed the key at ``time``."""
    changed = {(0, b"k"): (time, last)} if last else {}
    history = {b"k": [(time, each) for each in history]}
    return WriteLog(since, {b"k": time} if last else {}, changed, Counter(earlier + last), history)


#: The history forks at second 100, and the copy ends at second 110.
WRITTEN, SENT, QUIET = log(0, 105, "w"), log(0, 105, "w", history="w"), log(0)


@table(("after_fork", "what", "own", "live", "is_lost", "certain"), [
    ("the copy ends before the fork", "no", "missing", WRITTEN, QUIET, False, True),
    ("it is unknown where it ends", "unknown", "missing", WRITTEN, QUIET, True, True),
    ("written before the fork", "yes", "missing", log(0, 99, "w"), QUIET, False, True),
    ("written in its second", "yes", "missing", log(0, 100, "w"), QUIET, True, True),
    ("a snapshot lacks later deletions", "yes", "missing", log(None), QUIET, True, False),
    ("the primary's log begins too late", "yes", "missing", WRITTEN, log(101), True, False),
    ("it begins with the fork", "yes", "missing", WRITTEN, log(100), True, True),
    ("deleted in the second of the write", "yes", "missing", log(0, 105, "w", "d"), log(0, 105, "d", "w"), False, True),
    ("that deletion was earlier", "yes", "missing", log(0, 105, "w", "d"), log(0, 104, "d", "w"), True, True),
    ("both end with the same write", "yes", "missing", WRITTEN, log(0, 105, "w"), True, True),
    ("deleted after the copy's write", "yes", "missing", WRITTEN, log(0, 105, "d"), False, True),
    ("deleted before it", "yes", "missing", WRITTEN, log(0, 104, "d"), True, False),
    ("deleted before the fork", "yes", "missing", WRITTEN, log(0, 97, "d"), True, True),
    ("the primary has got its write", "yes", "value", SENT, log(0, 105, "w", history="w"), False, True),
    ("it has got one of two equal ones", "yes", "value", log(0, 105, "w", history="ww"),
     log(0, 105, "w", history="w"), True, True),
    ("it has got only the last one", "yes", "value", log(0, 105, "w", history="vw"),
     log(0, 105, "w", history="w"), True, True),
    ("it has an equal, later one", "yes", "value", SENT, log(0, 108, "w", history="w"), True, True),
    ("the copy's log begins after the fork", "yes", "value", log(101, 105, "w", history="w"),
     log(0, 105, "w", history="w"), True, True),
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
    result = await judged(monkeypatch, own, live, what, after_fork=after_fork)
    assert (bool(result.keys), result.certain) == (is_lost, certain)
    assert bool(result.doubtful) == (is_lost and what == "missing" and not certain)


async def judged(monkeypatch, own, live, what="missing", stored=(), cluster=False, **fields):
    """``stored`` has the first and the last second of each chain, and its log."""
    logs = {str(number): each for number, (_, _, each) in enumerate(stored)}
    files = [(first, last, Path(str(number))) for number, (first, last, _) in enumerate(stored)]
    monkeypatch.setattr(
        lostkeys, "read_log", lambda data, *_: logs[data.files[1].name] if data.files else own
    )
    monkeypatch.setattr(lostkeys, "_live_log", AsyncMock(return_value=deepcopy(live)))
    primary, state = Target({}), Mock()
    primary.name, primary.cluster = "a", bool(cluster)
    primary.info = {"aof_enabled": "1" if live else "0", "master_replid": "this"}
    state.observed.views = {"old": Stub(info={"master_replid": cluster})}
    usual = {
        "after_fork": "yes",
        "fork_time": 100,
        "since": 0,
        "until": 150,
        "node": "old",
        "incomplete": False,
    }
    copy = Stub(**usual | {"files": ["dump.rdb"]} | fields)
    loaded = Stub(newest=Stub(modified=110, aof=own.since is not None, files=()), work=None, problems=())
    found = [Stub(database=0, key=b"k", what=what)]
    return await lostkeys.lost_keys(
        None, state, copy, loaded, primary, found, AsyncMock(return_value=files), ignore
    )


REWRITTEN, SNAPSHOT = log(300), log(None)


@table(("own", "live", "more", "outcome"), [
    ("the file was rewritten", WRITTEN, REWRITTEN, {}, "doubtful"),
    ("the store has the time before", WRITTEN, REWRITTEN, {"stored": [(200, 299, QUIET), (0, 199, QUIET)]}, "lost"),
    ("it lacks a second", WRITTEN, REWRITTEN, {"stored": [(200, 299, QUIET), (0, 198, QUIET)]}, "doubtful"),
    ("it begins after the fork", WRITTEN, REWRITTEN, {"stored": [(101, 299, QUIET)]}, "doubtful"),
    ("a chain is damaged", WRITTEN, REWRITTEN, {"stored": [(0, 299, log(None))]}, "doubtful"),
    ("it has the deletion", WRITTEN, REWRITTEN, {"stored": [(0, 299, log(0, 200, "d"))]}, "deleted"),
    ("the primary has a later one", WRITTEN, log(300, 400, "d"), {"stored": [(0, 299, log(0, 90, "e"))]}, "deleted"),
    ("the copy lacks its last files", WRITTEN, QUIET, {"incomplete": True}, "doubtful"),
    ("a snapshot of the last moment", SNAPSHOT, QUIET, {"until": 112}, "lost"),
    ("a snapshot that is newer than the other file", SNAPSHOT, QUIET, {"files": ["dump.rdb", "aof"]}, "lost"),
    ("it might be from before the log", SNAPSHOT, log(111),
     {"until": 112, "after_fork": "unknown", "fork_time": None, "since": 112}, "doubtful"),
    ("no time of the fork, but all since its write", WRITTEN, log(103), {"fork_time": None}, "lost"),
    ("and not all since then", WRITTEN, log(104), {"fork_time": None}, "doubtful"),
    ("and no time of its write", log(50), log(10), {"fork_time": None}, "doubtful"),
    ("its own shard", WRITTEN, QUIET, {"cluster": "this"}, "lost"),
    ("its hash slot has moved", WRITTEN, QUIET, {"cluster": "other"}, "doubtful"),
])  # fmt: skip
async def test_a_key_is_lost_only_if_all_commands_since_the_fork_are_known(
    own, live, more, outcome, monkeypatch
):
    result = await judged(monkeypatch, own, live, **more)
    assert ("doubtful" if result.doubtful else "lost" if result.keys else "deleted") == outcome


@table(("command", "keys"), [
    ("a deletion", "del a b", "a b"), ("several values", "mset a 1 b 2", "a b"), ("a source stays", "copy a b", ""),
    ("bits", "bitop and a b", "a"), ("a sorted list", "sort b limit 0 1 STORE a", "a"), ("a list", "lpop a", "a"),
])  # fmt: skip
def test_which_keys_a_command_can_delete(command, keys):
    name, *words = command.encode().split()
    assert writelog._changed_keys(name, words) == keys.encode().split()
