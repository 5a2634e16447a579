"""Measures the pause that applications see behind the endpoint: a client writes through each proxy meanwhile."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from functools import partial

from redkeep.errors import RedkeepError, ReplyError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.migrate.sides import Sides
from redkeep.planning.hostfiles.acl import PROBE
from redkeep.planning.migrate.latewrites import TEST_COMMAND
from redkeep.run.migrate.relay import known_hosts
from redkeep.run.waiting import wait_for
from redkeep.wire.client import Client
from redkeep.wire.nodedetails import MIGRATE_CLIENT

_EVERY_SECONDS = 0.01
#: The time for the first write, and for the first one after the change. The proxies hold connections for 15 s at most.
_FIRST_SECONDS, _RETURN_SECONDS = 3.0, 20.0
#: A write that the proxy holds must not end by itself.
_REPLY_SECONDS = 120.0
_REFUSALS = ("READONLY", "NOREPLICAS", "LOADING", "MASTERDOWN", "NOPERM")


class _Writer:
    """Its writes change no key."""

    def __init__(self, host: Host, port: int, login: list[str]) -> None:
        self.host, self.port, self.login = host, port, login
        #: when the last write that was served began, and when it ended
        self.sent = self.served = 0.0
        self.longest = 0.0

    async def run(self) -> None:
        opener = partial(self.host.connect, "127.0.0.1", self.port, timeout=_FIRST_SECONDS)
        while True:
            with contextlib.suppress(RedkeepError):
                async with await Client.open(opener, where=self.host.name, timeout=_REPLY_SECONDS) as client:
                    await client.pipeline(
                        [*[("AUTH", *self.login)] * bool(self.login), ("CLIENT", "SETNAME", MIGRATE_CLIENT)]
                    )
                    await self._write(client)
            await asyncio.sleep(_EVERY_SECONDS)

    async def _write(self, client: Client) -> None:
        while True:
            sent = time.monotonic()
            (reply,) = await client.pipeline([(TEST_COMMAND, f"{PROBE}:0", "+", "-")])
            if not (isinstance(reply, ReplyError) and reply.code in _REFUSALS):
                now = time.monotonic()
                self.longest = max(self.longest, now - (self.served or now))
                self.sent, self.served = sent, now
            if (
                isinstance(reply, ReplyError) and reply.code == "NOAUTH"
            ):  # the other side has another password
                self.sent = float("inf")
                await asyncio.Event().wait()
            await asyncio.sleep(_EVERY_SECONDS)


@contextlib.asynccontextmanager
async def pause_through_proxies(sides: Sides) -> AsyncIterator[None]:
    """Raises the reported pause to the longest one that a proxy's client has seen in the block."""
    endpoint, migration, hosts = (
        sides.deployment.spec.endpoint,
        sides.migration,
        known_hosts(sides.deployment),
    )
    if not (endpoint and sides.endpoint):
        yield
        return
    login = [*filter(None, [migration.user]), migration.password] if migration.password else []
    writers = [
        _Writer(hosts[host.name], endpoint.port, login) for host in endpoint.hosts if host.name in hosts
    ]
    tasks = [asyncio.create_task(writer.run()) for writer in writers]

    async def are_served(since: float) -> bool:
        return all(writer.sent > since for writer in writers)

    try:
        waiting = tr("a write through the endpoint")
        await wait_for(waiting, partial(are_served, 0), stalled_after=_FIRST_SECONDS, poll=_EVERY_SECONDS)
        writers = [writer for writer in writers if writer.served]
        yield
        ended = time.monotonic()
        await wait_for(
            waiting, partial(are_served, ended), stalled_after=_RETURN_SECONDS, poll=_EVERY_SECONDS
        )
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    for writer in (writer for writer in writers if writer.sent <= ended):
        writer.longest = time.monotonic() - writer.served
        sides.warn(tr("writes through the proxy on {host} still fail", host=writer.host.name))
    if (held := sides.result.writes_held_ms) is not None:
        sides.report(writes_held_ms=max([held, *(int(writer.longest * 1000) for writer in writers)]))
