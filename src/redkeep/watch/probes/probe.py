"""Tries writes on one shard, as a client would.

An outage lasts from the first write that fails to the next write that succeeds.
"""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from redkeep.errors import RedkeepError, ReplyError, WireError
from redkeep.model.slots import hash_tag
from redkeep.sending.outageerrors import kind_of, stored_error
from redkeep.watch import clock
from redkeep.watch.alerts.incidents import Outage
from redkeep.watch.clock import now
from redkeep.watch.probes.traffic import Traffic, TrafficMeter
from redkeep.wire import replies
from redkeep.wire.client import Client

#: Seconds between writes.
WRITE_INTERVAL_S = 0.1
#: A write counts as failed if it has no answer after this time. Then all servers of the shard are tried.
WRITE_TIMEOUT_S = 1.0
#: The timeout of a first write, which must also open SSH sessions and connections.
FIRST_WRITE_TIMEOUT_S = 3.0
#: Seconds between two INFO commands, which read the metrics and the state of the replicas.
_INFO_INTERVAL_S = 1.0
#: A replica that lags more than this is no longer in sync.
_MAX_LAG_S = 10
#: Kinds of the errors that mean "the host did not answer" and "the server did not answer".
_HOST_SILENT = ("host", "timeout", "connection-failed")
SERVER_SILENT = (*_HOST_SILENT, "no-listener")


@dataclass
class _Primary:
    name: str
    client: Client
    key: str


class Probe:
    """Probes one shard. ``run`` continues until cancelled. The caller sets ``nodes`` and ``connect`` before it."""

    def __init__(self, shard: int) -> None:
        self.shard = shard
        self.nodes: Sequence[str] = ()
        self.connect: Callable[[str], Awaitable[Client]]
        self.cluster = False
        self.interval = WRITE_INTERVAL_S
        #: new outages; ``watch/monitor.py`` removes them from the list
        self.outages: list[Outage] = []
        #: the server that accepted writes last
        self.primary = ""
        #: the time since which no replica is in sync; ``None`` if a replica is in sync, or if the shard has no replicas
        self.no_replica_since: float | None = None
        # The following values are ``None`` while they are not known: during an outage, or if the server hides them.
        #: the number of expected replicas minus the number of replicas in sync
        self.missing_replicas: int | None = None
        self.commands_per_second: int | None = None
        #: the primary's used memory and its limit, in bytes; a limit of 0 means that there is none
        self.memory: int | None = None
        self.maxmemory: int | None = None
        self.traffic, self.meter = Traffic(), TrafficMeter()
        #: the primary's recent offsets, each with its time
        self._offsets: deque[tuple[float, int]] = deque()
        #: when the primary's process started
        self.primary_started: float | None = None
        #: the slowest write that succeeded; ``watch/monitor.py`` resets this each minute
        self.slowest_write_s: float | None = None
        #: whether the primary can evict any key (a cache), in which case full memory is normal
        self.evicts = False
        self._outage: Outage | None = None
        #: server -> its last error
        self._errors: dict[str, str] = {}
        #: when a host first answered with an error, since writes last worked
        self._answered: float | None = None
        self._has_written = False
        self._info_time = 0.0

    @property
    def down(self) -> bool:
        return self._outage is not None

    @property
    def full_since(self) -> float | None:
        """When the current outage began, if its cause is full memory."""
        is_full = any(error.startswith("OOM") for error in self._errors.values())
        return self._outage.began if self._outage and is_full else None

    @property
    def hosts(self) -> set[str]:
        return set(map(_host, self.nodes))

    @property
    def silent_servers(self) -> set[str]:
        """Servers that have not answered during the current outage."""
        return {name for name, error in self._errors.items() if self.down and kind_of(error) in SERVER_SILENT}

    @property
    def silent_hosts(self) -> set[str]:
        """Hosts that have sent nothing during the current outage, not even an error."""
        errors = {node: error for node, error in self._errors.items() if node in self.nodes}
        answered = {_host(node) for node, error in errors.items() if kind_of(error) not in _HOST_SILENT}
        return self.hosts - answered if self.down else set()

    @property
    def has_candidate(self) -> bool:
        """Whether a replica can be promoted: one was in sync before the outage, and one answers now.

        This is false if the probe started during the outage.
        """
        answering = {node for node, error in self._errors.items() if kind_of(error) not in SERVER_SILENT}
        return bool(self.primary and self.no_replica_since is None and answering - {self.primary})

    @property
    def state_known(self) -> bool:
        """Whether the probe has found out whether writes work and whether the replicas are in sync."""
        return self.down or (self._has_written and self._info_time > 0)

    async def run(self) -> None:
        primary: _Primary | None = None
        try:
            while True:
                began = now()
                own_delay = clock.own_delay
                failed_primary, surely_down = "", self.down
                if primary is not None:
                    try:
                        await self._write(primary)
                    except (RedkeepError, OSError) as error:
                        text = stored_error(error)
                        self._errors, self._answered = {}, None
                        self._record_error(primary.name, text)
                        primary.client.close()
                        failed_primary, primary = primary.name, None
                        # A timeout proves nothing if this process itself was suspended or overloaded.
                        surely_down = kind_of(text) != "timeout" or clock.own_delay == own_delay
                if primary is None and not surely_down:
                    primary = await self._find_primary(began, failed_primary)
                if primary is None:
                    primary = await self._wait_for_primary(began)
                self._has_written = True
                # All probes wake at the same moments, which takes less processor time.
                await asyncio.sleep(self.interval - now() % self.interval)
        finally:
            if primary is not None:
                primary.client.close()

    async def _find_primary(self, began: float, former_primary: str) -> _Primary | None:
        """Searches for the primary for a short time. Returns ``None`` if no server accepts a write.

        ``former_primary`` is the server on which a write has just failed, if any. Records an outage if another server
        is the primary now, or if the search was slow.
        """
        for _ in range(3):
            start, own_delay, primary = now(), clock.own_delay, None
            with suppress(TimeoutError):
                async with asyncio.timeout(FIRST_WRITE_TIMEOUT_S):
                    primary = await self._search()
            waited = now() - start - (clock.own_delay - own_delay)
            if primary is not None:
                if former_primary and (primary.name != former_primary or waited >= WRITE_TIMEOUT_S):
                    outage = Outage(self.shard, began, former_primary, now(), primary.name, self._errors)
                    outage.answered = self._answered
                    self.outages.append(outage)
                return primary
            # Try again only if this process itself was delayed for most of the time.
            if waited >= FIRST_WRITE_TIMEOUT_S / 4:
                break
        return None

    async def _wait_for_primary(self, began: float) -> _Primary:
        """Records an outage, and waits until a server accepts writes."""
        if self._outage is None:
            self._outage = Outage(self.shard, began, self.primary, errors=self._errors)
            self._outage.answered = self._answered
            self.outages.append(self._outage)
        self._errors = self._outage.errors
        self.missing_replicas = self.commands_per_second = self.memory = self.primary_started = None
        self.traffic = Traffic()
        primary = await self._search()
        self._outage.ended, self._outage.primary_after = now(), primary.name
        self._outage, self._errors, self._answered, self._info_time = None, {}, None, 0.0
        return primary

    async def _write(self, primary: _Primary) -> None:
        """Sends one write. From time to time, it also reads the primary's metrics and the state of its replicas."""
        began = now()
        await _empty_write(primary.client, primary.key)
        self.slowest_write_s = max(self.slowest_write_s or 0.0, now() - began)
        if now() - self._info_time <= _INFO_INTERVAL_S * self.interval / WRITE_INTERVAL_S:
            return
        info = replies.info(await primary.client.call("INFO"))
        self._info_time = now()
        # Some cloud services hide these fields.
        self.memory, self.maxmemory, uptime = (
            int(value) if (value := info.get(name, "")).isdecimal() else None
            for name in ("used_memory", "maxmemory", "uptime_in_seconds")
        )
        self.primary_started = None if uptime is None else self._info_time - uptime
        self.evicts = info.get("maxmemory_policy", "").startswith("allkeys-")
        online = [replica for replica in replies.replica_lines(info) if replica.state == "online"]
        self.traffic = self.meter.read(self._info_time, info, [replica.offset for replica in online])
        self.commands_per_second = self.meter.commands_per_second
        if len(self.nodes) > 1:
            due = self._due_offset(info)
            synced = [replica for replica in online if replica.lag <= _MAX_LAG_S and replica.offset >= due]
            self.missing_replicas = max(0, len(self.nodes) - 1 - len(synced))
            if synced:
                self.no_replica_since = None
            elif self.no_replica_since is None:
                self.no_replica_since = self._info_time
        else:
            self.missing_replicas, self.no_replica_since = 0, None

    def _due_offset(self, info: Mapping[str, str]) -> int:
        """Returns the offset that the primary had ``_MAX_LAG_S`` ago, or 0. A replica can report on time, and be behind."""
        offsets, text = self._offsets, info.get("master_repl_offset", "")
        offset = int(text) if text.isdecimal() else 0
        if offsets and offset < offsets[-1][1]:  # another history
            offsets.clear()
        offsets.append((self._info_time, offset))
        while len(offsets) > 1 and self._info_time - offsets[1][0] >= _MAX_LAG_S:
            offsets.popleft()
        return offsets[0][1] if self._info_time - offsets[0][0] >= _MAX_LAG_S else 0

    async def _search(self) -> _Primary:
        """Tries all servers of the shard in parallel until one accepts a write, and returns it."""
        tasks = [asyncio.create_task(self._try_until_writable(node)) for node in self.nodes]
        first: asyncio.Task[_Primary] | None = None
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            first = done.pop()
            self.primary = first.result().name
            return first.result()
        finally:
            for task in tasks:
                if not task.cancel() and task is not first and not task.exception():
                    task.result().client.close()

    async def _try_until_writable(self, node: str) -> _Primary:
        client: Client | None = None
        primary: _Primary | None = None
        try:
            while True:
                try:
                    if client is None or client.closed:
                        client = await self.connect(node)
                    key = await self._key(client, node)
                    await _empty_write(client, key)
                    client.timeout = WRITE_TIMEOUT_S
                    primary = _Primary(node, client, key)
                    return primary
                except (RedkeepError, OSError) as error:
                    text = stored_error(error)
                    if client is not None and text.startswith("NOREPLICAS"):
                        text += await self._replicas_in_sync(client)
                    self._record_error(node, text)
                await asyncio.sleep(WRITE_INTERVAL_S)
        finally:
            if client is not None and primary is None:
                client.close()

    def _record_error(self, node: str, error: str) -> None:
        self._errors[node] = error
        if self._answered is None and kind_of(error) not in _HOST_SILENT:
            self._answered = now()
            if self._outage:
                self._outage.answered = self._answered

    async def _replicas_in_sync(self, client: Client) -> str:
        """Returns the text that ``REPLICAS_IN_SYNC`` matches, or "" if the number is not known."""
        with suppress(RedkeepError, OSError):
            info = replies.info(await client.call("INFO", "replication"))
            if (good := info.get("min_slaves_good_slaves", "")).isdecimal():
                return f" ({good} of {len(self.nodes) - 1} replicas are in sync)"
        return ""

    async def _key(self, client: Client, node: str) -> str:
        """Returns the key for the test write.

        In a Cluster, the key is in a random slot of this server, so that a retry can avoid a slot that is migrating.
        """
        if not self.cluster:
            return "redkeep:probe"
        view = replies.cluster_view(*await client.all([("CLUSTER", "NODES"), ("CLUSTER", "INFO")]))
        if not view.me.slots:
            raise WireError("it is a replica", where=node)
        return f"redkeep:probe{{{hash_tag(random.choice(view.me.slots).first)}}}"


async def _empty_write(client: Client, key: str) -> None:
    """Sends an empty SETRANGE: it creates no key, but is refused whenever a real write would be."""
    try:
        await client.call("SETRANGE", key, 0, "")
    except ReplyError as error:
        # The application might have created this key. WRONGTYPE is a success, because a server checks the type last.
        if error.code != "WRONGTYPE":
            raise


def _host(node: str) -> str:
    return node.rpartition("/" if "://" in node else ":")[0]
