"""Which snapshot a primary gets as it is, and which keys a restore overwrites."""

from contextlib import AsyncExitStack, nullcontext
from pathlib import Path
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.gate.gateworld import table

from redkeep.backup.restore.fill import keys, loading, sources
from redkeep.backup.restore.request import RestoreOptions
from redkeep.errors import EngineError
from redkeep.model.events import ignore

CHAIN = Stub(pieces=[(0, 0)])
FULL, TRACES = {"room": False}, {"loaded": False, "traces": ["bloom"]}


@table(("given", "expected"), [
    ("a verified snapshot", {}, "as it is"),
    ("the same on a full host", FULL, "as it is"),
    ("an unverified one", {"keys": None}, "temporary server"),
    ("one with modules", {"modules": ["bf"]}, "temporary server"),
    ("it just fits", {"limit": 1000}, "as it is"),
    ("it might not fit", {"limit": 999}, "temporary server"),
    ("and no memory can tell", FULL | {"limit": 999}, "whether the keys fit"),
    ("stored writes", {"chain": CHAIN}, "temporary server"),
    ("stored writes on a full host", FULL | {"chain": CHAIN}, "after the deletion"),
    ("expired keys are dropped", {"expired": 1}, "as it is"),
    ("expired keys are wanted", {"expired": 1, "lifetime": 5}, "temporary server"),
    ("data of an unrecorded module", TRACES, "temporary server"),
    ("the same, and no memory can tell", FULL | TRACES, "modules for bloom"),
    ("it was verified with a module", {"loaded_with_modules": True, "traces": ["bloom"]}, "temporary server"),
])  # fmt: skip
async def test_how_a_snapshot_becomes_a_file(given, expected, monkeypatch):
    checked = Stub(keys=5, expired=given.get("expired", 0), databases=[0])
    monkeypatch.setattr(sources, "available_memory", lambda: given.get("room", True) << 40)
    monkeypatch.setattr(sources, "remove_end_mark", ignore)
    monkeypatch.setattr(sources, "traces_in_files", lambda *_: given.get("traces"))
    monkeypatch.setattr(sources, "check_snapshot", AsyncMock(return_value=checked))
    usual = {"keys": 5, "modules": (), "chain": None, "loaded": True, "loaded_with_modules": False}
    snapshot, folder = Stub(name="s", maxmemory=0, **usual | given), Path("s")
    plan = Stub(
        backup=Stub(snapshots=[snapshot]),
        settings={"maxmemory": given.get("limit")},
        options=Stub(expired_lifetime_ms=given.get("lifetime", 0)),
    )
    part = Stub(
        folders=[folder], binary=None, largest=0, examine=AsyncMock(return_value=sources.Examination())
    )
    target = Stub(nodes=[Stub(name="p", info={"maxmemory": "0"})])
    made = sources.Sources(part, plan, target, {"s": "p"}, {"s": 1000})
    try:
        await made.examine()
    except EngineError as error:
        assert expected in error.what
    else:
        ways = {
            "as it is": made._plain,
            "temporary server": part.examine.called,
            "after the deletion": made.late,
        }
        assert [way for way, is_taken in ways.items() if is_taken] == [expected]


@table(("options", "overwrites", "copies_functions"), [
    ("everything", {}, True, True),
    ("some keys", {"match": "a*"}, True, False),
    ("beside the present keys", {"match": "a*", "prefix": "old:"}, False, False),
    ("beside them, with --replace", {"match": "a*", "prefix": "old:", "replace": True}, True, False),
])  # fmt: skip
async def test_what_a_copy_overwrites(options, overwrites, copies_functions, monkeypatch):
    monkeypatch.setattr(keys, "copy_functions", AsyncMock(return_value={}))
    monkeypatch.setattr(keys, "copy", AsyncMock(return_value=Stub(replaced=0, kept=0, same=0)))
    monkeypatch.setattr(
        keys, "compare", AsyncMock(return_value=Stub(equal=2, different=1, differences=["a"]))
    )
    wanted = RestoreOptions.from_json({"id": "", "second": None, "match": "", "prefix": ""} | options)
    copied = await keys.Part([], Mock(), Mock(), wanted, ignore)._copy_and_compare(Mock())
    assert keys.copy.call_args.kwargs == {
        "match": wanted.pattern,
        "replace": overwrites,
        "saved": None,
        "emit": ignore,
    }
    assert (keys.copy_functions.called, copied.keys, copied.different) == (copies_functions, 3, 1)


@pytest.mark.parametrize(("running", "is_done"), [("ab", True), ("ax", False), ("a", False)])
async def test_only_the_processes_that_loaded_the_files_count(running, is_done, monkeypatch):
    fresh = Stub(nodes=[Stub(info={"run_id": each}) for each in running])
    monkeypatch.setattr(loading, "primaries_described", lambda _: nullcontext(fresh))
    work = loading.Loading.reconnect(
        Stub(_request={"servers": {}}), Stub(cluster=False, title=""), {"a", "b"}, AsyncExitStack()
    )
    with nullcontext() if is_done else pytest.raises(EngineError, match="crash or failover"):
        await work
