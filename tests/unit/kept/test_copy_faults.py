"""What a copy of keys does if a key vanishes, the target refuses it, or there is no room."""

from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

from tests.unit.calls import Calls
from tests.unit.gate.gateworld import table
from tests.unit.kept.test_overwriting import Target, compare, key_info

from redkeep.errors import ReplyError
from redkeep.keys import copying


class Refusing(Target):
    """Answers with an error if a command has one of these words."""

    def __init__(self, keys, errors):
        super().__init__(keys)
        self.errors = errors

    async def call(self, *words):
        error = next((self.errors[word] for word in words if word in self.errors), None)
        return ReplyError(error) if error else await super().call(*words)


NO_RESTORE, BAD_PAYLOAD = {b"RESTORE": "NOPERM no"}, "ERR Bad data format"
STRING, LARGE, STREAM = key_info(b"k"), key_info(b"k", large=True), key_info(b"k", "stream", large=True)


@table(("info", "before", "errors", "answers", "after", "counter", "expected"), [
    ("gone before its dump", STRING, None, {}, {"dump": None}, None, "gone", ""),
    ("gone before it is read", STRING, None, NO_RESTORE, {"read_values": [None]}, None, "gone", ""),
    ("it has no dump", STRING, None, {}, {"dump": ReplyError("NOPERM")}, "new", "written", ""),
    ("its dump is too new", STRING, None, {b"RESTORE": "OOM"}, {"loads": False}, "new", "written", ""),
    ("its dump is rejected", STRING, None, {b"RESTORE": BAD_PAYLOAD}, {}, "new", "written", ""),
    ("the target is full", STRING, None, {b"RESTORE": "OOM"}, {}, None, None, "WireError"),
    ("full when it is replaced", STRING, "own", {"REPLACE": "OOM"}, {}, "own", None, "WireError"),
    ("rejected when it is replaced", STRING, "own", {"REPLACE": BAD_PAYLOAD}, {}, "new", "replaced", ""),
    ("its slot has moved", STRING, None, {b"RESTORE": "MOVED 1 b:1"}, {}, None, None, "ReplyError"),
    ("a command is redirected", STRING, None, NO_RESTORE | {"SET": "MOVED 1 b:1"}, {}, "new", "written", ""),
    ("a command is refused", STRING, None, NO_RESTORE | {"SET": "OOM"}, {}, None, None, "WireError"),
    ("its fields expire", STRING, None, NO_RESTORE | {"SET": "OOM"}, {"read_values": [Stub(fields_expire=True)]}, "new",
     "written", ""),
    ("a stream", STREAM, None, {b"RESTORE": "OOM"}, {}, "new", "written", ""),
    ("gone during its pieces", LARGE, "own", {"RENAME": "ERR no such key"}, {}, "own", "gone", ""),
    ("it cannot be renamed", LARGE, "own", {"RENAME": "OOM"}, {}, "own", None, "WireError"),
    ("its mark is refused", STRING, None, {}, {"marked_keys": [STRING], "set_marks": ReplyError("no")}, "new", None,
     "WireError"),
])  # fmt: skip
async def test_a_key_counts_as_written_only_if_it_is(
    info, before, errors, answers, after, counter, expected, monkeypatch
):
    async def write_pieces(*arguments, **_):
        target.keys[arguments[3]] = "new"
        return 0

    calls, target = Calls(monkeypatch, answers), Refusing({b"k": before} if before else {}, errors)
    compare(monkeypatch, copying)
    calls.skip(copying, "payload_for needs_payload marked_keys set_marks", key_infos=[info])
    calls.skip(copying, read_values=[Stub(fields_expire=False, elements=[b"new"])])
    monkeypatch.setattr(copying, "write_pieces", write_pieces)
    monkeypatch.setattr(copying, "copy_stream", write_pieces)
    target.engine.loads_from.return_value = answers.get("loads", True)
    node = Stub(
        engine=Mock(), client=Stub(for_keys=AsyncMock(return_value=([answers.get("dump", b"new")], None)))
    )
    result = await calls.check(copying.copy_keys(Mock(), target, node, [b"k"], replace=True), expected)
    assert target.keys.get(b"k") == after
    assert result is None or result == copying.CopyResult(
        **{counter: 1}, restore_allowed=result.restore_allowed
    )


@table(("memory", "limit", "options", "expected"), [
    ("the keys just fit", 60, 100, {}, "copy_described"),
    ("one byte more", 61, 100, {}, "RefusedError"),
    ("no limit", 61, 0, {}, "copy_described"),
    ("some keys", 61, 100, {"match": "a*"}, "copy_described"),
    ("they replace others", 61, 100, {"replace": True}, "copy_described"),
    ("each batch is passed on", 60, 100, {"then": True, "rebuilt": set()}, "copy_described; then"),
])  # fmt: skip
async def test_a_copy_makes_the_target_evict_no_key(memory, limit, options, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.skip(
        copying,
        "require_storable key_infos",
        map_databases={0: 0},
        _Copier=Mock(copy_described=calls.coroutine("copy_described")),
    )
    monkeypatch.setattr(copying, "for_each_batch", lambda _side, each, _match: each(None, [b"k"]))
    source, target = (
        AsyncMock(databases={0: 1}, memory=memory),
        AsyncMock(nodes=[Stub(name="a", info={"maxmemory": limit, "used_memory": 40})]),
    )
    then = calls.coroutine("then") if "then" in options else None
    await calls.check(copying.copy(source, target, **options | {"then": then}), expected)


LIBRARY = [[b"library_name", b"f", b"library_code", b"code"]]


@table(("listed", "replace", "answer", "errors", "sent"), [
    ("a new library", LIBRARY, False, b"f", {"f": ""}, [("FUNCTION", "LOAD", b"code")]),
    ("it exists", LIBRARY, False, ReplyError("exists"), {"f": "exists"}, [("FUNCTION", "LOAD", b"code")]),
    ("it is replaced", LIBRARY, True, b"f", {"f": ""}, [("FUNCTION", "LOAD", "REPLACE", b"code")]),
    ("the source has no functions", ReplyError("unknown"), True, b"f", {}, []),
])  # fmt: skip
async def test_a_library_is_overwritten_only_on_request(listed, replace, answer, errors, sent, monkeypatch):
    client = Stub(
        call=Calls(monkeypatch).coroutine("call", listed), pipeline=AsyncMock(return_value=[answer])
    )
    side = Stub(nodes=[Stub(client=client)])
    assert await copying.copy_functions(side, side, replace=replace) == errors
    assert [call.args[0][0] for call in client.pipeline.call_args_list] == sent
