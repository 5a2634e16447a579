"""When the primaries load a backup as files, and what must hold before they restart with them."""

from contextlib import AsyncExitStack, nullcontext
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.calls import Calls
from tests.unit.gate.gateworld import table
from tests.unit.world import World

from redkeep.backup.expired import KeyCounts
from redkeep.backup.restore.fill import files, loading, shape
from redkeep.errors import NodeUnreachable


def loading_of(calls, role="replica", client=None):
    """The job of a host with one server."""
    World(calls.monkeypatch, "standalone primary")  # no wait takes time
    calls.skip(loading, "remove_files", connect_described=nullcontext(client), LocalHost=AsyncMock())
    server = {"host": "a", "role": role, "run_id": "1", "announced": ["a", 1]}
    servers = {"servers": {"a:1": server, "b:1": server | {"host": "b"}}, "sentinels": ["s"]}
    request = {"layout": ["/base", "app"], "servers": servers, "host": "a", "own_servers": True}
    return loading.Loading(request, calls.emit, AsyncExitStack())


@table(("sources", "answers", "is_staged", "expected"), [
    ("the host has no snapshot", None, {}, True, ""),
    ("a file", {}, {}, True, "make; StagedFile 4; unload"),
    ("another engine", {"has_same_engine": False}, {}, False, ""),
    ("a full disk", {}, {"make": OSError("full")}, False, "make; note warning"),
    ("it is made after the keys are deleted", {"is_late": True}, {}, True, "unload"),
])  # fmt: skip
async def test_keys_are_copied_unless_each_primary_has_its_file(
    sources, answers, is_staged, expected, monkeypatch, tmp_path
):
    calls, folder = Calls(monkeypatch, answers), tmp_path / "a-1"
    job = loading_of(calls, "primary")
    calls.stub(loading, "StagedFile")
    if sources is not None:
        part = Stub(folders=[folder], unload=calls.coroutine("unload"))
        usual = {
            "has_same_engine": True,
            "part": part,
            "primaries": {"a-1": "a:1"},
            "late": [folder] * ("is_late" in sources),
        }
        job.sources = Stub(**usual | sources, make=calls.coroutine("make", KeyCounts(5, 1)))
    assert await calls.check(job.stage(), expected) == is_staged


def listed(priority="100", flags="slave", runid="1", ip="a"):
    fields = {"slave-priority": priority, "flags": flags, "runid": runid, "ip": ip, "port": "1"}
    return [fields]


@table(("entries", "error", "expected"), [
    ("it has read the hold", listed("0"), None, ""),
    ("it could promote the empty replica", listed(), None, "EngineError"),
    ("it takes it for down", listed(flags="slave,s_down"), None, ""),
    ("it lists it at another address", listed(ip="other"), None, "EngineError"),
    ("or with an earlier ID", listed(runid="0"), None, "EngineError"),
    ("another replica", listed(runid="2", ip="b"), None, ""),
    ("the Sentinel is stopped", None, NodeUnreachable("off", kind="no-listener"), ""),
    ("it is silent", None, NodeUnreachable("off", kind="timeout"), "NodeUnreachable"),
])  # fmt: skip
async def test_no_primary_restarts_while_a_sentinel_could_promote_its_replica(
    entries, error, expected, monkeypatch
):
    async def wait_for_readings(_what, call, _name, are_held):
        return are_held(await call()) or loading.Pending()

    calls = Calls(monkeypatch)
    client = AsyncMock(
        call=calls.coroutine("call", error or entries, noted=False), **{"all.return_value": [b"", b""]}
    )
    job = loading_of(calls, client=client)
    calls.skip(loading, _held=nullcontext())
    monkeypatch.setattr(loading, "wait_for_readings", wait_for_readings)
    await calls.check(job.hold_replicas(), expected)


@table(
    ("cluster", "setting"),
    [("Sentinels", 0, "replica-priority"), ("a Cluster", 1, "cluster-replica-no-failover")],
)
async def test_a_replica_is_held_only_during_the_load(cluster, setting):
    client = AsyncMock(
        call=AsyncMock(side_effect=[b"cluster_enabled:%d" % cluster, [setting.encode(), b"before"]])
    )
    async with loading._held(AsyncMock(return_value=nullcontext(client))):
        assert client.all.call_args.args[0][0] == ("CONFIG", "SET", setting, "yes" if cluster else "0")
    assert client.all.call_args.args[0] == [("CONFIG", "SET", setting, "before")]


@table(("is_whole", "through_file", "on_disk", "expected"), [
    ("all is on disk", True, True, True, "discard"),
    ("the replica has not saved", True, False, False, "discard"),
    ("a primary is missing", False, True, None, "EngineError"),
])  # fmt: skip
async def test_a_load_ends_only_in_a_whole_cluster(is_whole, through_file, on_disk, expected, monkeypatch):
    calls = Calls(monkeypatch)
    job = loading_of(calls)
    job._staged["a:1"] = Stub(discard=calls.function("discard"))
    calls.skip(loading, _sees_whole_cluster=is_whole, _has_synchronized_through_file=through_file)
    assert await calls.check(job.end_load(), expected) == on_disk


@table(("keys", "used", "maxmemory", "modules", "obstacle", "loads"), [
    ("few keys", shape._MIN_KEYS - 1, 100, 0, (), "", False),
    ("many keys", shape._MIN_KEYS, 100, 0, (), "", True),
    ("many bytes", 1, shape._MIN_BYTES, 0, (), "", True),
    ("the servers were full", 1, 100, 100, (), "", True),
    ("modules", 1, 100, 0, ["json"], "", True),
    ("an obstacle", shape._MIN_KEYS, 100, 0, ["json"], "why", False),
])  # fmt: skip
def test_a_primary_restarts_for_a_restore_only_if_that_is_needed(
    keys, used, maxmemory, modules, obstacle, loads, monkeypatch
):
    Calls(monkeypatch).skip(shape, memory_of=used, obstacle_to_files=obstacle, owners_of={"a-1": "a:1"})
    memory = {Mock(keys=keys, maxmemory=maxmemory): used}
    assert (
        bool(shape.loading_primaries(None, Stub(desired=Stub(modules=modules)), None, None, memory)) == loads
    )


@table(("answer", "expected"), [
    ("a new process", b"run_id:new", ""),
    ("the old one still runs", b"run_id:old", "EngineError"),
    ("none answers", NodeUnreachable("off"), "EngineError"),
])  # fmt: skip
async def test_a_primary_must_have_restarted(answer, expected, monkeypatch):
    World(monkeypatch, "standalone primary")  # no wait takes time
    calls = Calls(monkeypatch)
    connect = AsyncMock(return_value=nullcontext(Stub(call=calls.coroutine("call", answer, noted=False))))
    await calls.check(files._wait_for_restart("p", connect, "old"), expected)


def test_the_snapshot_of_an_earlier_start_is_not_the_staged_file(tmp_path):
    for name in ("snapshot", "dump.rdb"):
        (tmp_path / name).touch()
    with pytest.raises(FileNotFoundError):
        files.StagedFile(tmp_path / "snapshot", 5, tmp_path / "no data folder")
    staged = files.StagedFile(tmp_path / "snapshot", 5, tmp_path)
    assert not staged._is_in_place()
    staged.discard()


@table(("late", "available", "expected"), [
    ("no host has a snapshot", None, 0, ""),
    ("the memory is free", {"a-1": 100}, 100, "_stage a-1"),
    ("it is tried after the wait too", {"a-1": 100}, 99, "_stage a-1"),
])  # fmt: skip
async def test_a_late_file_waits_for_the_memory_of_the_deleted_keys(late, available, expected, monkeypatch):
    calls = Calls(monkeypatch)
    job = loading_of(calls, client=AsyncMock())
    job.sources, job._stage = late and Stub(late=late), calls.coroutine("_stage")
    calls.skip(loading, available_memory=available, load_needs=100)
    await calls.check(job.stage_late(), expected)
    assert (await job._has_freed(100) is True) == (available == 100)


@table(
    ("keyspace", "is_empty"), [("it has deleted its keys", b"", True), ("it has not", b"db0:keys=1", False)]
)
async def test_a_replica_is_empty_before_its_primary_restarts(keyspace, is_empty):
    connect = AsyncMock(return_value=nullcontext(Stub(all=AsyncMock(return_value=[keyspace, b""]))))
    assert (await loading._is_empty(connect) is True) == is_empty
