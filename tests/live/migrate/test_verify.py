"""The comparison of a primary with its replica lists every real difference, but none caused by ongoing writes."""

from __future__ import annotations

import asyncio
import itertools
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from redkeep.keys.primaries import primaries_at_url
from redkeep.migrate.copy.verify import compare_live
from redkeep.model.events import ignore
from redkeep.model.typed.targets import Access
from tests.live.migrate.test_migrate_versions import binary_of
from tests.live.servers import Binary, available, running, until

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


@contextmanager
def replicated(source: Binary, target: Binary, folder: Path) -> Iterator[tuple[Any, Any]]:
    with (
        running(source, folder / "old", "repl-diskless-sync no\n") as old,
        running(target, folder / "new", f"replicaof 127.0.0.1 {old.port}\nreplica-read-only no\n") as new,
    ):
        until(lambda: new.client().info("replication")["master_link_status"] == "up")
        yield old.client(socket_timeout=20), new.client()


def differing_keys(*clients: Any) -> set[str]:
    old, new = (f"127.0.0.1:{client.info('server')['tcp_port']}" for client in clients)

    async def compare() -> set[str]:
        async with primaries_at_url(old, Access()) as source, primaries_at_url(new, Access()) as target:
            return {d.key.decode() for d in (await compare_live(source, target, ignore)).differences}

    return asyncio.run(compare())


def test_only_real_differences_are_listed_under_load(tmp_path: Path) -> None:
    with replicated(available()[0], available()[-1], tmp_path) as (old, new):
        damaged = [f"damaged:{i}" for i in range(1100)]
        old.mset(dict.fromkeys(damaged, "right"))
        until(lambda: new.exists(damaged[0]))
        new.mset(dict.fromkeys(damaged, "wrong"))
        new.select(5)
        new.set("extra", 1)
        stop = threading.Event()

        def write() -> None:
            while not stop.wait(0.002):
                old.eval("for i = 1, 3000 do redis.call('INCR', 'hot:' .. i) end", 0)

        with ThreadPoolExecutor() as threads:
            writing = threads.submit(write)
            try:
                until(lambda: old.exists("hot:1"))
                assert differing_keys(old, new) == {*damaged, "extra"}
            finally:
                stop.set()
            writing.result()


#: Type -> a script that adds the elements ARGV[1] to ARGV[2] to the key of that name.
_ADD = {
    "set": "redis.call('SADD', 'set', 'member-' .. i)",
    "hash": "redis.call('HSET', 'hash', 'field-' .. i, i)",
    "zset": "redis.call('ZADD', 'zset', i / 7, 'member-' .. i)",
    "list": "redis.call('LPUSH', 'list', 'a long element of a queue ' .. i)",
    "stream": "redis.call('XADD', 'stream', '*', 'field', 'a long entry of a stream ' .. i)",
    "string": "redis.call('APPEND', 'string', 'a long line of a log ' .. i)",
}


def test_large_keys_are_compared_while_they_are_written(tmp_path: Path) -> None:
    script = f"for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do {' '.join(_ADD.values())} end"
    with replicated(available()[0], available()[-1], tmp_path) as (old, new):
        old.eval(script, 0, 1, 30_000)
        old.xgroup_create("stream", "workers", 0)
        stop = threading.Event()

        def write() -> None:
            for number in itertools.count(30_001):
                if stop.wait(0.002):
                    return
                old.eval(script, 0, number, number)
                old.xreadgroup("workers", "one", {"stream": ">"}, count=1)

        with ThreadPoolExecutor() as threads:
            writing = threads.submit(write)
            try:
                assert differing_keys(old, new) == set()
                new.srem("set", "member-5")
                new.hset("hash", "field-5", "wrong")
                new.zincrby("zset", 0.01, "member-5")
                new.lset("list", -5, "wrong")
                new.xdel("stream", new.xrange("stream", count=1)[0][0])
                new.expire("string", 3600)
                assert differing_keys(old, new) == set(_ADD)
            finally:
                stop.set()
            writing.result()


def test_reading_a_stream_causes_no_difference(tmp_path: Path) -> None:
    with replicated(available()[0], available()[-1], tmp_path) as (old, new):
        entry = old.xadd("events", {"number": 1})
        old.xgroup_create("events", "workers", 0)
        for consumer, start in (("busy", ">"), ("busy", "0"), ("idle", ">")):
            old.xreadgroup("workers", consumer, {"events": start})
        assert differing_keys(old, new) == set()
        new.xack("events", "workers", entry)
        assert differing_keys(old, new) == {"events"}


def test_vector_sets_are_compared_by_their_elements(tmp_path: Path) -> None:
    with replicated(binary_of("redis-8.6"), binary_of("redis-8.8"), tmp_path) as (old, new):
        for i in range(600):
            old.execute_command("VADD", "points", "VALUES", 2, i, 7, f"point {i}")
        assert differing_keys(old, new) == set()
        new.execute_command("VADD", "points", "VALUES", 2, -1, -1, "point 3")
        assert differing_keys(old, new) == {"points"}
