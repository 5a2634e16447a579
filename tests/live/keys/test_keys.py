"""``keys/``: copies between deployments of any mode and version, and comparisons that find every difference."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import Any

import pytest

from redkeep.errors import RefusedError, ReplyError
from redkeep.keys.comparing import CompareResult, compare
from redkeep.keys.copying import CopyResult, copy
from redkeep.keys.primaries import primaries_at_url
from redkeep.keys.tempserver import LoadOptions, binary_at, run_temporary_server
from redkeep.model.events import ignore
from redkeep.model.typed.targets import Access
from tests.live.fleets import Fleet, fleet
from tests.live.servers import Server, running
from tests.rescue.redisfill import contents, fill, saved_rdb
from tests.rescue.redisruns import redis_7_0, url, valkey

pytestmark = pytest.mark.live

PASSWORD = "9d2f4c8a61e04b7f"


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Server]]:
    """A Valkey and a Redis 7.0 with keys of all types, and an empty server of each engine."""
    folder = tmp_path_factory.mktemp("servers")
    with ExitStack() as stack:
        by_name = {}
        for name, binary in {"valkey": valkey(), "redis": redis_7_0()}.items():
            by_name[name] = stack.enter_context(running(binary, folder / name))
            by_name[f"empty {name}"] = stack.enter_context(running(binary, folder / f"empty-{name}"))
            fill(by_name[name].client())
        yield by_name


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    with fleet(valkey(), tmp_path_factory.mktemp("cluster"), timeout=5000) as started:
        yield started


def copy_and_compare(
    source: str, target: str, *, copying: bool = True, **opts: Any
) -> tuple[CopyResult | None, CompareResult]:

    async def run() -> tuple[CopyResult | None, CompareResult]:
        async with AsyncExitStack() as stack:
            source_primaries = await stack.enter_async_context(primaries_at_url(source, Access()))
            target_primaries = await stack.enter_async_context(primaries_at_url(target, Access(), write=True))
            copied = await copy(source_primaries, target_primaries, **opts) if copying else None
            return copied, await compare(source_primaries, target_primaries, databases=opts.get("databases"))

    return asyncio.run(run())


@pytest.mark.parametrize("source", ["valkey", "redis"])
@pytest.mark.parametrize("target", ["empty valkey", "empty redis"])
def test_all_keys_are_copied_between_any_engines(
    servers: dict[str, Server], source: str, target: str
) -> None:
    servers[target].client().flushall()
    expected = contents(servers[source])
    copied, compared = copy_and_compare(url(servers[source]), url(servers[target]))
    assert copied == CopyResult(written=len(expected))
    assert compared == CompareResult(equal=len(expected))
    assert contents(servers[target]) == expected
    again, _ = copy_and_compare(url(servers[source]), url(servers[target]))
    assert again == CopyResult(same=len(expected))


def test_comparison_reports_every_difference(servers: dict[str, Server]) -> None:
    source, target = servers["valkey"], servers["empty redis"]
    target.client().flushall()
    copy_and_compare(url(source), url(target))
    client = target.client()
    client.delete("user:1")
    client.hset("hash", "f3", "changed")
    client.pexpire("user:2", 10_000_000)
    client.delete("words")
    client.rpush("words", "a")
    client.set("more", "1")
    client.srem("{big}set", "member-7")
    client.xack("events", "mail", "3-0")
    _, compared = copy_and_compare(url(source), url(target), copying=False)
    assert {d.key: d.what for d in compared.differences} == {
        b"user:1": "missing",
        b"hash": "another value",
        b"user:2": "another expiry",
        b"words": "a list instead of a set",
        b"more": "only in the target",
        b"{big}set": "another value",
        b"events": "another value",
    }
    assert (compared.different, compared.equal) == (7, len(contents(source)) - 6)
    kept, _ = copy_and_compare(url(source), url(target))
    assert kept == CopyResult(written=1, kept=5, same=len(contents(source)) - 6)
    replaced, compared = copy_and_compare(url(source), url(target), replace=True)
    assert replaced == CopyResult(replaced=5, same=len(contents(source)) - 5)
    assert [d.key for d in compared.differences] == [b"more"]


def test_keys_are_copied_without_permission_for_dump(servers: dict[str, Server]) -> None:
    """If DUMP is denied, other commands read the keys. A key that cannot be read at all is an error."""
    source, target = servers["valkey"], servers["empty valkey"]
    target.client().flushall()
    source.client().execute_command(
        "ACL", "SETUSER", "partly", "on", f">{PASSWORD}", "~*", "&*", "+@all", "-dump"
    )
    address = f"redis://partly:{PASSWORD}@127.0.0.1:{source.port}"
    copied, compared = copy_and_compare(address, url(target))
    assert copied == CopyResult(written=len(contents(source)))
    assert compared.different == 0
    source.client().execute_command("ACL", "SETUSER", "partly", "-get")
    with pytest.raises(ReplyError, match="NOPERM"):
        copy_and_compare(address, url(target))


def test_keys_are_copied_into_a_cluster_and_back(servers: dict[str, Server], cluster: Fleet) -> None:
    expected = contents(servers["redis"])
    copied, compared = copy_and_compare(url(servers["redis"]), url(cluster.replica))
    assert (copied, compared) == (CopyResult(written=len(expected)), CompareResult(equal=len(expected)))
    servers["empty valkey"].client().flushall()
    copied, compared = copy_and_compare(url(cluster.primaries[2]), url(servers["empty valkey"]))
    assert (copied, compared) == (CopyResult(written=len(expected)), CompareResult(equal=len(expected)))
    assert contents(servers["empty valkey"]) == expected


def test_temporary_server_has_the_same_digest_as_the_original(tmp_path: Path) -> None:
    """Loads an RDB file and an append-only directory. An expired key counts in the digest, but is not compared."""
    config = "appendonly yes\nappendfsync always\nenable-debug-command local\n"
    with running(valkey(), tmp_path / "old", config) as server:
        client = server.client()
        fill(client)
        client.execute_command("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        client.psetex("expired", 1, "x")
        digest = client.execute_command("DEBUG", "DIGEST")
        saved_rdb(server)
        (tmp_path / "rdb").mkdir()
        shutil.copy(server.folder / "dump.rdb", tmp_path / "rdb")
        shutil.copytree(server.folder / "appendonlydir", tmp_path / "aof/appendonlydir")
        expected = contents(server)  # reading an expired key removes it

        async def load(folder: Path, options: LoadOptions) -> None:
            async with run_temporary_server(folder, await binary_at(None, ignore), options, ignore) as loaded:
                source = await loaded.primaries()
                assert (await source.nodes[0].client.call("DEBUG", "DIGEST")).decode() == digest
                async with primaries_at_url(url(server), Access()) as original:
                    assert await compare(source, original) == CompareResult(equal=len(expected))

        settings = ("enable-debug-command local", "replicaof 127.0.0.1 1")  # a replica keeps expired keys
        asyncio.run(load(tmp_path / "rdb", LoadOptions(settings=settings)))
        asyncio.run(load(tmp_path / "aof", LoadOptions(aof=True, settings=settings)))


def test_cluster_accepts_only_one_database(servers: dict[str, Server], cluster: Fleet) -> None:
    other = servers["empty redis"].client(db=3)
    other.flushall()
    other.set("elsewhere", "3")
    with pytest.raises(RefusedError, match="only database 0"):
        copy_and_compare(url(servers["empty redis"]), url(cluster.primaries[0]))
    copied, _ = copy_and_compare(url(servers["empty redis"]), url(cluster.primaries[0]), databases={3: 0})
    assert copied == CopyResult(written=1)


def test_sentinel_url_leads_to_the_primary(servers: dict[str, Server], tmp_path: Path) -> None:
    source, target = servers["redis"], servers["empty redis"]
    target.client(db=3).flushall()
    config = f"sentinel monitor shop 127.0.0.1 {source.port} 1\n"
    with running(redis_7_0(), tmp_path, config, sentinel=True) as sentinel:
        copied, compared = copy_and_compare(f"sentinel://127.0.0.1:{sentinel.port}/shop", url(target))
    count = len(contents(source))
    assert (copied, compared) == (CopyResult(written=count), CompareResult(equal=count))
