"""Clients that write continuously while a test changes the deployment, and a reader that counts lost writes.

with writing(access) as load: ...
assert load.lost() == 0
"""

from __future__ import annotations

import asyncio
import gc
import threading
import warnings
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from redis import Redis, RedisCluster
from redis.cluster import ClusterNode
from redis.sentinel import Sentinel

from redkeep.meter.load import AppAccess, Load, WriteStream, connect
from redkeep.model.slots import SLOTS, key_slot
from tests.cli import Redkeep

#: Calls a function and waits for it, possibly in another network namespace.
Call = Callable[[Callable[[], None]], Any]


@dataclass
class Writing:
    """Streams of numbered writes, spread over the hash slots. ``call`` runs clients in the right network namespace."""

    access: AppAccess
    call: Call
    streams: list[WriteStream] = field(default_factory=list)

    @property
    def acknowledged(self) -> int:
        return sum(len(stream.acknowledged) for stream in self.streams)

    @property
    def longest_gap(self) -> float:
        """The longest time in seconds between two acknowledged writes of one stream."""
        gaps = [
            b - a for stream in self.streams for a, b in zip(stream.times, stream.times[1:], strict=False)
        ]
        return max(gaps, default=0.0)

    def lost(self) -> int:
        """Returns the number of acknowledged writes that a new client finds missing or changed."""
        lost_per_batch: list[int] = []

        def read() -> None:
            client = reader(self.access)
            for stream in self.streams:
                for start in range(0, len(stream.acknowledged), 500):
                    numbers = stream.acknowledged[start : start + 500]
                    values = client.mget([stream.key(n) for n in numbers])  # one tag, one slot
                    pairs = zip(numbers, values, strict=True)
                    lost_per_batch.append(sum(v != stream.value(n).encode() for n, v in pairs))
            client.close()

        self.call(read)
        return sum(lost_per_batch)


def reader(access: AppAccess) -> Any:
    if access.mode == "cluster":
        nodes: Any = [ClusterNode(h, p) for h, p in access.servers]
        return RedisCluster(startup_nodes=nodes, password=access.password)
    if access.mode == "sentinel":
        login: Any = {"password": access.password}
        sentinels: Any = Sentinel(list(access.sentinels), sentinel_kwargs=login, **login)
        return sentinels.master_for(access.primary_name)
    host, port = access.servers[0]
    return Redis(host=host, port=port, password=access.password)


async def application(access: AppAccess) -> Any:
    """Returns a client that retries like a typical application.

    RedisCluster tries three times by default. The Sentinel client has no retries by default, so it gets the settings
    of ``redkeep client redis-py``: retry for a while, and ask the Sentinels each time.
    """
    from redis.asyncio import RedisCluster
    from redis.asyncio.cluster import ClusterNode
    from redis.asyncio.retry import Retry
    from redis.asyncio.sentinel import Sentinel, SentinelManagedConnection
    from redis.backoff import ConstantBackoff

    class RediscoveringConnection(SentinelManagedConnection):
        """Without this, a retry goes to the old primary (github.com/redis/redis-py/issues/3874)."""

        async def connect_check_health(
            self: Any, check_health: bool = True, retry_socket_connect: bool = True
        ) -> None:
            if retry_socket_connect:
                await self.connect()
            else:
                await super().connect_check_health(check_health, retry_socket_connect)

    login: dict[str, Any] = {"password": access.password, "socket_timeout": 5.0}
    if access.mode == "cluster":
        return RedisCluster(startup_nodes=[ClusterNode(h, p) for h, p in access.servers], **login)
    sentinels: Any = Sentinel(list(access.sentinels), sentinel_kwargs=login, **login)
    retry = Retry(ConstantBackoff(0.2), 30)
    return sentinels.master_for(access.primary_name, retry=retry, connection_class=RediscoveringConnection)


def access_of(run: Redkeep) -> AppAccess:
    """Returns the connection settings for applications."""
    urls = run("url", "--reveal", "--json").ok().json
    return AppAccess(
        urls["mode"],
        tuple(map(_host_and_port, urls["urls"])),
        tuple(map(_host_and_port, urls["sentinels"])),
        urls["primary_name"],
        urls["password"],
        urls["ca"] if urls["tls"] else "",
    )


def _host_and_port(address: str) -> tuple[str, int]:
    host, _, port = (
        address.rpartition("@")[2].removeprefix("redis://").removeprefix("rediss://").rpartition(":")
    )
    return host, int(port)


def tags(count: int) -> dict[str, str]:
    """Returns ``count`` hash tags by stream name, spread evenly over the hash slots."""
    step = SLOTS // count
    tag_by_part: dict[int, str] = {}
    number = 0
    while len(tag_by_part) < count:
        number += 1
        tag_by_part.setdefault(key_slot(str(number).encode()) // step, str(number))
    return {f"lane {part}": tag_by_part[part] for part in sorted(tag_by_part)}


def call_directly(action: Callable[[], None]) -> None:
    action()


@contextmanager
def writing(
    access: AppAccess,
    *,
    streams: int = 12,
    interval: float = 0.02,
    call: Call = call_directly,
    client: Callable[[AppAccess], Awaitable[Any]] = connect,
) -> Iterator[Writing]:
    """Writes until the block ends. The block starts after the first write of each stream."""
    writes = Writing(access, call)
    stop, started = threading.Event(), threading.Event()

    async def write() -> None:
        timeout = 1.0 if client is connect else 30.0  # includes the client's retries
        load = Load(lambda _: client(access), tags(streams), interval=interval, timeout=timeout)
        writes.streams = load.streams
        await load.start()
        while not stop.is_set():
            if all(stream.acknowledged for stream in load.streams):
                started.set()
            await asyncio.sleep(0.02)
        await load.stop()

    thread = threading.Thread(target=lambda: call(lambda: asyncio.run(write())))
    thread.start()
    try:
        assert started.wait(60), [stream.errors[-1:] for stream in writes.streams]
        yield writes
    finally:
        stop.set()
        thread.join(60)
        # redis-py leaves connections to stopped servers to the garbage collector.
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", ResourceWarning)
            gc.collect()
