"""Hosts that could not be reached when they were taken out of the deployment file. One that was only cut off still has
servers that run, and clients with old addresses may write to them."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field

from redkeep.errors import RedkeepError
from redkeep.hosts import facts
from redkeep.hosts.base import Host
from redkeep.hosts.sessions import Sessions, reach
from redkeep.model.topology import HostFacts
from redkeep.planning.identity import still_serving
from redkeep.run import members
from redkeep.run.deployment import Deployment, State

#: Seconds for such a host to answer. Most never do, and every command would wait for them.
ANSWER_LIMIT = 5.0

Found = Mapping[str, tuple["Host", HostFacts]]


@dataclass
class Removed:
    """The calls to these hosts, which go on while the others are looked at."""

    names: frozenset[str]
    _confirmed: frozenset[str]
    _found: asyncio.Future[list[tuple[str, Host, HostFacts] | None]] = field(repr=False)

    async def answering(self) -> Found:
        return {one[0]: one[1:] for one in await self._found if one}

    async def back(self, state: State) -> Found:
        """Those that still have their old servers."""
        found = {n: its for n, its in (await self.answering()).items() if n not in state.desired.hosts}
        facts = {name: its[1] for name, its in found.items()}
        old = still_serving(facts, state.observed.hosts, self._confirmed)
        return {name: its for name, its in found.items() if name in old}


@contextlib.asynccontextmanager
async def removed(deployment: Deployment) -> AsyncIterator[Removed]:
    """Only hosts that deployment files on this computer have named are called."""
    named = {h.name for h in deployment.spec.hosts}
    entries = {n: e for n, e in members.read(deployment.vault).hosts.items() if n not in named}
    opened: list[Sessions] = []

    async def one(name: str) -> tuple[str, Host, HostFacts] | None:
        with contextlib.suppress(TimeoutError, RedkeepError):
            async with asyncio.timeout(ANSWER_LIMIT):
                sessions = await reach({name: {"entry": entries[name]}}, deployment.vault.root)
                opened.append(sessions)
                if name not in sessions.failed:
                    wanted = facts.Look(deployment.layout.base, systemd=deployment.systemd)
                    return name, sessions.hosts[name], await facts.look(sessions.hosts[name], wanted)
        return None

    calls = asyncio.gather(*map(one, entries))
    try:
        yield Removed(frozenset(entries), members.removed_here(deployment.vault), calls)
    finally:
        calls.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await calls
        await asyncio.gather(*(s.close() for s in opened))
