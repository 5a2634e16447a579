"""Writes continuously through a real client library, then counts the lost writes.

``redkeep drill`` and ``redkeep demo`` measure with redis-py, without retries, because retries would hide an outage.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.drill import DRILL_KEYS
from redkeep.model.values import Value

#: Redkeep removes the test keys at the end. If Redkeep is killed, they expire.
_KEY_TTL_SECONDS = 3600
#: Timeout for connecting and for each reply.
CLIENT_TIMEOUT_SECONDS = 1.0
#: How long to wait for the first acknowledged writes.
_FIRST_WRITES_TIMEOUT_SECONDS = 30.0


class AppAccess(Value):
    """How an application reaches the deployment."""

    mode: str
    servers: tuple[tuple[str, int], ...]
    sentinels: tuple[tuple[str, int], ...] = ()
    primary_name: str = ""
    password: str | None = field(default=None, repr=False)
    ca: str = ""  # path of the CA file; empty without TLS
    user: str = "default"


@dataclass
class WriteStream:
    """The record of the numbered writes to one shard. Times are seconds on the monotonic clock."""

    shard: str
    tag: str  # the hash tag that puts all keys of the stream on this shard
    #: three parallel lists; for each acknowledged write: its number, the time of the reply, and its latency
    acknowledged: list[int] = field(default_factory=list)
    times: list[float] = field(default_factory=list)
    latencies: list[float] = field(default_factory=list)
    #: for each failed write: the time and the error message
    errors: list[tuple[float, str]] = field(default_factory=list)
    sent: int = 0  # writes that were attempted
    reads: int = 0  # reads that were answered
    stale: int = 0  # reads that missed a write which was acknowledged before the read began
    reordered: int = 0  # reads that missed a value which an earlier read had returned

    def key(self, number: int) -> str:
        return f"{DRILL_KEYS}:{{{self.tag}}}:{number}"

    def value(self, number: int) -> str:
        """Returns the value to write, with a checksum to detect wrong values."""
        return f"{number}:{hashlib.sha256(self.key(number).encode()).hexdigest()[:16]}"

    def outage_seconds(self, since: float) -> float:
        """Returns the seconds from ``since`` to the first acknowledged write that follows an error.

        If no write has failed, returns the longest gap between writes, or 0.0 if no gap exceeds 50 ms.
        """
        failed = [at for at, _ in self.errors if at >= since]
        after = [at for at in self.times if at >= since]
        if not failed:
            longest = max((b - a for a, b in pairwise([since, *after])), default=0.0)
            return longest if longest > 0.05 else 0.0
        return next((at for at in after if at > failed[0]), time.monotonic()) - since

    def longest_gap(self, since: float) -> float:
        """Returns the longest time in seconds between two acknowledged writes after ``since``."""
        before = [at for at in self.times if at < since][-1:] or [since]
        after = [at for at in self.times if at >= since]
        return max((b - a for a, b in pairwise([*before, *after])), default=0.0)


#: Makes a client for a stream. The client needs ``set(key, value, ex=)``, ``mget(keys)`` and ``aclose()``.
Connect = Callable[[WriteStream], Awaitable[Any]]


class Load:
    """Runs one writer for each shard. After an error, a writer looks up the primary again."""

    def __init__(
        self,
        connect: Connect,
        tags: dict[str, str],
        *,
        interval: float = 0.001,
        read_interval: float | None = None,
        timeout: float = 1.0,
    ) -> None:
        """``tags`` maps each shard's name to a hash tag on that shard. The other options are in seconds.

        ``interval`` is the time between two writes. If ``read_interval`` is given, each shard also gets a reader on a
        separate connection. ``timeout`` is the time limit for one command, including the client's own retries.
        """
        self.streams = [WriteStream(shard, tag) for shard, tag in tags.items()]
        self._connect = connect
        self._interval = interval
        self._read_interval = read_interval
        self._timeout = timeout
        self._stopping = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        asyncio.get_running_loop().set_exception_handler(_ignore_unclosed)
        self._tasks = [asyncio.create_task(self._write(stream)) for stream in self.streams]
        if (interval := self._read_interval) is not None:
            self._tasks += [asyncio.create_task(self._read(stream, interval)) for stream in self.streams]

    async def wait_for_writes(self) -> None:
        """Waits until every shard has acknowledged ten writes, so that later errors cannot be startup problems."""
        deadline = time.monotonic() + _FIRST_WRITES_TIMEOUT_SECONDS
        while stream := next((stream for stream in self.streams if len(stream.times) < 10), None):
            if time.monotonic() > deadline:
                raise RedkeepError(
                    tr(
                        "writes to {shard} are not acknowledged from here, so there is nothing to measure",
                        shard=stream.shard,
                    ),
                    where=stream.errors[-1][1] if stream.errors else tr("no answer"),
                    next=tr(
                        "run the command on a computer that can reach the announced addresses; nothing was changed"
                    ),
                )
            await asyncio.sleep(0.05)

    async def stop(self) -> None:
        self._stopping.set()
        await asyncio.gather(*self._tasks)

    async def _write(self, stream: WriteStream) -> None:
        """Writes once per interval. Records each error, and reconnects for the next write."""
        client: Any = None
        while not self._stopping.is_set():
            began = time.monotonic()
            number = stream.sent
            stream.sent += 1
            try:
                if client is None:
                    client = await self._connect(stream)
                async with asyncio.timeout(self._timeout):
                    await client.set(stream.key(number), stream.value(number), ex=_KEY_TTL_SECONDS)
            except Exception as error:  # every error counts, because an application would get it too
                stream.errors.append((time.monotonic(), f"{type(error).__name__}: {error}"[:200]))
                await _close_quietly(client)
                client = None
                await asyncio.sleep(0.005)
                continue
            now = time.monotonic()
            stream.acknowledged.append(number)
            stream.times.append(now)
            stream.latencies.append(now - began)
            await asyncio.sleep(max(0.0, self._interval - (now - began)))
        await _close_quietly(client)

    async def _read(self, stream: WriteStream, interval: float) -> None:
        """Reads two keys in each interval: the newest acknowledged key, and the newest key that an earlier read found.

        An error does not count as a stale read.
        """
        client: Any = None
        last_read = -1
        while not self._stopping.is_set():
            await asyncio.sleep(interval)
            if not stream.acknowledged:
                continue
            newest = stream.acknowledged[-1]
            try:
                if client is None:
                    client = await self._connect(stream)
                async with asyncio.timeout(self._timeout):
                    keys = [stream.key(newest), stream.key(max(last_read, 0))]
                    newest_value, earlier_value = await client.mget(keys)
            except Exception:  # the writer records outages
                await _close_quietly(client)
                client = None
                continue
            stream.reads += 1
            stream.stale += newest_value is None
            stream.reordered += last_read >= 0 and earlier_value is None
            if newest_value is not None:
                last_read = max(last_read, newest)
        await _close_quietly(client)


def _ignore_unclosed(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Hides redis-py's warnings about unclosed connections after a failure: users cannot act on them."""
    if not str(context.get("message", "")).startswith("Unclosed"):
        loop.default_exception_handler(context)


async def connect(access: AppAccess) -> Any:
    """Returns a redis-py client with short timeouts and no retries."""
    from redis.asyncio import Redis, RedisCluster
    from redis.asyncio.cluster import ClusterNode
    from redis.asyncio.retry import Retry
    from redis.asyncio.sentinel import Sentinel
    from redis.backoff import NoBackoff

    common: dict[str, Any] = {
        "username": None if access.user == "default" else access.user,
        "password": access.password,
        "socket_timeout": CLIENT_TIMEOUT_SECONDS,
        "socket_connect_timeout": CLIENT_TIMEOUT_SECONDS,
    }
    if access.ca:
        common |= {"ssl": True, "ssl_ca_certs": access.ca}
    no_retry = Retry(NoBackoff(), 0)
    if access.mode == "cluster":
        nodes = [ClusterNode(h, p) for h, p in access.servers]
        # To parse the server's table of commands takes long. Within the time limit of a write, several streams on a
        # busy computer would end each other's attempts for good.
        return await RedisCluster(startup_nodes=nodes, retry=no_retry, **common).initialize()
    if access.mode == "sentinel":
        sentinel: Any = Sentinel(
            list(access.sentinels), sentinel_kwargs=dict(common), **common, retry=no_retry
        )
        return sentinel.master_for(access.primary_name, retry=no_retry)
    for host, port in access.servers:  # without Cluster and Sentinel, look for the current primary
        client: Any = Redis(host=host, port=port, retry=no_retry, **common)
        with suppress(Exception):  # try the next server
            if len(access.servers) == 1 or (await client.role())[0] in (b"master", "master"):
                return client
        await _close_quietly(client)
    raise ConnectionError("no server is the primary")


async def _close_quietly(client: Any) -> None:
    if client is not None:
        with suppress(Exception):  # closing a broken connection can fail in any way
            await client.aclose()


class Audit(Value):
    acknowledged: int  # number of writes
    lost: int  # number of acknowledged writes that are missing or wrong


async def audit(
    streams: list[WriteStream], read: Callable[[WriteStream, list[str]], Awaitable[list[Any]]]
) -> Audit:
    """Reads back every acknowledged key, and counts a missing or wrong value as a lost write.

    ``read`` returns the values of the given keys from the primary of the stream's shard.
    """
    acknowledged = lost = 0
    for stream in streams:
        for start in range(0, len(stream.acknowledged), 500):
            numbers = stream.acknowledged[start : start + 500]
            values = await read(stream, [stream.key(n) for n in numbers])
            acknowledged += len(numbers)
            lost += sum(v != stream.value(n).encode() for n, v in zip(numbers, values, strict=True))
    return Audit(acknowledged, lost)
