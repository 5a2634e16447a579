"""When a restore stops a primary for a file, and what counts as proof afterwards."""

from contextlib import nullcontext
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.gate.gateworld import table

from redkeep.backup import safetycopy
from redkeep.backup.restore import finish
from redkeep.backup.restore.fill import files, loading
from redkeep.backup.restore.fill.matching import owners_of
from redkeep.errors import EngineError, RefusedError, ReplyError
from redkeep.model.events import ignore


def connect_to(**methods):
    return AsyncMock(return_value=nullcontext(Stub(closed=False, **methods)))


@table(("role", "at_stop", "error", "left"), [
    ("the gate takes the file", "master", "dump.rdb", None, ["dump.rdb"]),
    ("an untested series ignores it", "master", "appendonly.aof", "0 of 1", ["appendonly.aof"]),
    ("it starts with other keys", "master", "other", "0 of 5", ["other"]),
    ("the file waits for the next start", "master", "restore.rdb", "without its new file", ["restore.rdb"]),
    ("it refuses to stop", "master", ReplyError("ERR no"), "ERR no", []),
    ("a replica is not stopped", "slave", "dump.rdb", "failover", []),
])  # fmt: skip
async def test_only_a_stopped_primary_keeps_the_file(role, at_stop, error, left, tmp_path, monkeypatch):
    async def call(*words):
        if words == ("SHUTDOWN",):
            if isinstance(at_stop, Exception):
                raise at_stop
            (tmp_path / "restore.rdb").replace(tmp_path / at_stop)
        return b"run_id:new\r\n"

    node = Stub(name="p", info={"role": role, "run_id": "old", "loading": "0"})
    node.engine = Stub(is_tested=at_stop != "appendonly.aof")
    monkeypatch.setattr(files, "read_primary", AsyncMock(return_value=node))
    monkeypatch.setattr(files, "close_server", AsyncMock())
    (tmp_path / "snapshot").touch()
    staged = files.StagedFile(tmp_path / "snapshot", 5, tmp_path)
    with pytest.raises((EngineError, ReplyError), match=error) if error else nullcontext():
        await staged.load("p", connect_to(call=call), ignore)
    staged.discard()
    assert [file.name for file in tmp_path.iterdir()] == left
    assert files.close_server.called == bool(left)


@pytest.mark.parametrize(("load", "aof", "link", "expected"), [
    ("disabled", "no", "up", True), ("swapdb", "no", "up", False), ("disabled", "yes", "up", False),
    ("disabled", "no", "down", False),
])  # fmt: skip
async def test_whether_a_replica_has_the_restored_keys_on_disk(load, aof, link, expected):
    config = [word.encode() for word in ("repl-diskless-load", load, "appendonly", aof)]
    connect = connect_to(all=AsyncMock(return_value=[config, f"master_link_status:{link}\r\n".encode()]))
    assert await loading._has_synchronized_through_file(connect) == expected


@pytest.mark.parametrize(("words", "expected"), [
    ("ok 0 0", True), ("fail 0 0", False), ("ok 1 0", False), ("ok 0 1", False),
    ("ERR cluster support disabled", True), ("LOADING", False),
])  # fmt: skip
async def test_empty_replicas_are_held_until_no_primary_is_suspected(words, expected):
    form = "cluster_state:{}\r\ncluster_slots_fail:{}\r\ncluster_slots_pfail:{}\r\n"
    reply = ReplyError(words) if words[0].isupper() else form.format(*words.split()).encode()
    assert await loading._sees_whole_cluster(connect_to(pipeline=AsyncMock(return_value=[reply]))) == expected


@pytest.mark.parametrize(("slots", "expected"), [
    (["100-16383", "0-99"], ["b", "a"]), (["0-100", "101-16383"], []), (["0-99"], []), (["all"], []),
    (["0-99", "0-99", "100-16383"], []),
])  # fmt: skip
def test_each_primary_gets_the_one_file_of_its_slots(slots, expected):
    target = Stub(slots=[0] * 100 + [1] * 16284, nodes=[Stub(name="a"), Stub(name="b")])
    assert [*owners_of([Mock(slots=each) for each in slots], target).values()] == expected


@table(("record", "replaces_all", "expected"), [
    ("no record", None, True, False),
    ("it was filling", {"stage": "filling", "contents": "other"}, True, True),
    ("the same backup", {"stage": "filled", "contents": "this"}, True, True),
    ("another backup", {"stage": "filled", "contents": "other"}, True, False),
    ("only some keys", {"stage": "filling"}, False, False),
])  # fmt: skip
def test_which_restore_continues_an_interrupted_one(record, replaces_all, expected):
    options = Stub(replaces_all=replaces_all, contents=lambda _: "this")
    assert finish.continues(Stub(unfinished=Stub(requests={"restore": record})), None, options) == expected


@table(("given", "expected"), [
    ("keys", {"keys": 1}, "saved"),
    ("only functions", {"functions": {"lib": 1}}, "saved"),
    ("nothing", {}, ""),
    ("a pattern replaces no functions", {"functions": {"lib": 1}, "match": "a*"}, ""),
    ("the disk is full", {"keys": 1, "error": EngineError("full")}, "cannot be saved"),
    ("modules", {"keys": 1, "modules": [1]}, "needs modules"),
    ("a module's key matches", {"keys": 1, "modules": [1], "match": "a*", "types": [1]}, "needs modules"),
    ("only plain keys match", {"keys": 1, "modules": [1], "match": "a*"}, "saved"),
])  # fmt: skip
async def test_a_safety_copy_has_all_that_is_replaced_or_fails(given, expected, tmp_path, monkeypatch):
    server = AsyncMock(save=AsyncMock(side_effect=given.get("error")))
    results = {"modules_of": given.get("modules"), "module_types": given.get("types"), "binary_at": Mock()}
    results |= {"copy_functions": given.get("functions"), "copy": Stub(written=given.get("keys", 0))}
    results["_save_matching"] = given.get("keys", 0)
    for name, result in results.items():
        monkeypatch.setattr(safetycopy, name, AsyncMock(return_value=result))
    monkeypatch.setattr(safetycopy, "names_of", str)
    monkeypatch.setattr(safetycopy, "empty_server", lambda *_: nullcontext(server))
    options = Stub(match=given.get("match"), pattern="", server=None)
    work = safetycopy.save_to_file(
        Stub(file="f", local_state=Stub(folder=tmp_path)), Stub(nodes=[]), options, ignore
    )
    if " " in expected:
        with pytest.raises(RefusedError, match=expected):
            await work
    else:
        assert (await work == safetycopy.SavedFile("", 0, None), server.save.called) == (
            not expected,
            bool(expected),
        )


async def test_the_matching_keys_of_each_database_are_saved(monkeypatch):
    side, values = AsyncMock(databases={0: 2, 3: 2}), object()
    for name, result in {"map_databases": {0: 0, 3: 3}, "require_storable": None, "save_keys": 2}.items():
        monkeypatch.setattr(safetycopy, name, AsyncMock(return_value=result))
    monkeypatch.setattr(safetycopy, "for_each_batch", lambda _, each, __: each(None, [b"a", b"b"]))
    assert await safetycopy._save_matching(side, AsyncMock(), "*", values, ignore) == 4
    assert [call.args for call in side.select.call_args_list] == [(0,), (3,)]
    assert safetycopy.save_keys.call_args.args[4] is values


@table(("name", "overwritten", "deleted"), [
    ("one key was left alone", "replaced-1.rdb", [b"a"], [("UNLINK", b"b")]),
    ("all were overwritten", "replaced-1.rdb", [b"a", b"b"], []),
    ("an earlier release has no list", "replaced-1.rdb", [], None),
    ("a host names another file", "other.rdb", [b"a"], None),
])  # fmt: skip
async def test_the_undo_has_only_the_overwritten_keys(name, overwritten, deleted, tmp_path, monkeypatch):
    (tmp_path / name).touch()
    server, node = AsyncMock(), AsyncMock(database=3)
    server.primaries.return_value = AsyncMock(databases={3: 2})
    monkeypatch.setattr(safetycopy, "binary_at", AsyncMock())
    monkeypatch.setattr(safetycopy, "empty_server", lambda *_, **__: nullcontext(server))
    monkeypatch.setattr(safetycopy, "for_each_batch", lambda _, each: each(node, [b"a", b"b"]))
    hashes = {safetycopy.key_hash(3, key) for key in overwritten}
    deployment = Stub(local_state=Stub(folder=tmp_path))
    await safetycopy.keep_only_overwritten(deployment, str(tmp_path / name), hashes, None, ignore)
    assert [call.args for call in node.client.call.call_args_list] == (deleted or [])
    assert server.save.called == (deleted is not None)


@pytest.mark.parametrize(
    ("location", "expected"), [("replaced-1.rdb", True), ("replaced-2.rdb", False), (1, True), (2, False)]
)
async def test_an_earlier_safety_copy_counts_only_if_it_is_still_there(
    location, expected, tmp_path, monkeypatch
):
    (tmp_path / "replaced-1.rdb").touch()
    monkeypatch.setattr(safetycopy, "current_state", AsyncMock())
    monkeypatch.setattr(safetycopy, "read_backups", AsyncMock(return_value=[Stub(id="0"), Stub(id="1")]))
    deployment = Stub(local_state=Stub(folder=tmp_path), spec=Stub(backup=True))
    location = tmp_path / location if isinstance(location, str) else location
    assert await safetycopy.still_exists(deployment, str(location)) == expected
