"""Checks hosts that were unreachable when they were removed from the deployment file. Their servers might still run,
and clients with old addresses might write to them.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Collection, Mapping
from dataclasses import dataclass, field

from redkeep.errors import RedkeepError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.host import FactsQuery, gather_facts
from redkeep.hosts.ssh.sessions import Sessions, connect_removed
from redkeep.model.topology import HostFacts
from redkeep.planning.derive import State
from redkeep.planning.identity import hosts_with_old_servers
from redkeep.run.session import Session
from redkeep.state import members

#: The timeout is short, because most removed hosts never answer.
_CONNECT_TIMEOUT_S = 5.0

#: Host name -> the session with that host, and its facts.
ReachedHosts = Mapping[str, tuple[Host, HostFacts]]


@dataclass
class RemovedHosts:
    """Connection attempts to the removed hosts. They run while Redkeep observes the other hosts."""

    names: frozenset[str]
    #: the hosts that were removed by a command on this computer
    _removed_here: frozenset[str]
    _attempts: asyncio.Future[list[tuple[str, Host, HostFacts] | None]] = field(repr=False)

    async def reachable(self) -> ReachedHosts:
        """Waits for all connection attempts, and returns the removed hosts that answered."""
        return {name: (host, facts) for name, host, facts in filter(None, await self._attempts)}

    async def with_old_servers(self, state: State) -> ReachedHosts:
        """Returns the removed hosts that are reachable again and still have their old servers."""
        hosts = {n: entry for n, entry in (await self.reachable()).items() if n not in state.desired.hosts}
        old = hosts_with_old_servers(
            {n: facts for n, (_, facts) in hosts.items()}, state.observed.hosts, self._removed_here
        )
        return {name: entry for name, entry in hosts.items() if name in old}


@contextlib.asynccontextmanager
async def contact_removed(
    deployment: Session, lost: Collection[str] = (), *, patient: bool = False
) -> AsyncIterator[RemovedHosts]:
    """Starts connecting to removed hosts, but only to those that were once in a deployment file on this computer.

    With ``patient``, they get as much time as the hosts in the file.
    """
    in_file = {h.name for h in deployment.spec.hosts}
    entries = {n: e for n, e in members.read(deployment.local_state).hosts.items() if n not in in_file}
    query = FactsQuery(deployment.layout.base, systemd=deployment.systemd, user=deployment.layout.user)
    opened: list[Sessions] = []

    async def contact(name: str) -> tuple[str, Host, HostFacts] | None:
        with contextlib.suppress(TimeoutError, RedkeepError):
            async with asyncio.timeout(None if patient else _CONNECT_TIMEOUT_S):
                sessions = await connect_removed(
                    {name: {"entry": entries[name]}}, deployment.local_state.root, lost
                )
                opened.append(sessions)
            if name not in sessions.failed:  # a host that has just booted answers slowly
                return name, sessions.hosts[name], await gather_facts(sessions.hosts[name], query)
        return None

    attempts = asyncio.gather(*map(contact, entries))
    try:
        yield RemovedHosts(frozenset(entries), members.removed_here(deployment.local_state), attempts)
    finally:
        attempts.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await attempts
        await asyncio.gather(*(s.close() for s in opened))
