"""The Sentinels of the old server, if it has some.

A primary that reports the role of a replica is down for them after ``down-after-milliseconds``, and they would promote one
of its old replicas: a second primary. So that time is made long while the old server follows the new one, and the quorum
impossible.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from redkeep.errors import ReplyError, WireError
from redkeep.migrate.migration import way_from
from redkeep.model.targets import parse_target
from redkeep.model.topology import Address
from redkeep.observe.visits import visitor_for
from redkeep.wire import replies

if TYPE_CHECKING:
    from redkeep.migrate.migration import Both
    from redkeep.wire.client import Client

#: Milliseconds: 23 days. Sentinels read it from their file as an ``int``.
_LONG = 2_000_000_000
#: More Sentinels than there can be.
_IMPOSSIBLE = 1_000_000


async def hold(both: Both) -> None:
    """Raises ``WireError`` where one does not answer: it could be the one that promotes."""
    target = parse_target(both.migration.url)
    if not target.sentinel:
        return
    name, before = target.name, {}
    async for address, client in _all(both):
        said = replies.flat_map(await client.call("SENTINEL", "MASTER", name))
        before[str(address)] = f"{said['down-after-milliseconds']} {said['quorum']}"
    await both.store(sentinels={**before, **both.migration.sentinels})
    async for _, client in _all(both):
        await client.call("SENTINEL", "SET", name, "down-after-milliseconds", _LONG, "quorum", _IMPOSSIBLE)


async def let_go(both: Both) -> None:
    """They watch the old server as before."""
    if not both.migration.sentinels:
        return
    name = parse_target(both.migration.url).name
    async for address, client in _all(both):
        before = both.migration.sentinels.get(str(address))
        if before:
            time, quorum = before.split()
            await client.call("SENTINEL", "SET", name, "down-after-milliseconds", time, "quorum", quorum)
    await both.store(sentinels={})


async def dismiss(both: Both) -> None:
    """They forget the old server for good."""
    if not both.migration.sentinels:
        return
    async for _, client in _all(both):
        with contextlib.suppress(ReplyError):  # it has forgotten it already
            await client.call("SENTINEL", "REMOVE", parse_target(both.migration.url).name)


async def _all(both: Both) -> AsyncIterator[tuple[Address, Client]]:
    """The one that was named, and those that it knows."""
    target = parse_target(both.migration.url)
    visitor = visitor_for([target], both.access)
    visitor.way = way_from(both.deployment.fleet.hosts[both.node.host])
    addresses = [target.address]
    for address in addresses:
        visitor.named |= {address}
        async with visitor.at(address, vouched=True) as met:
            if met.client is None or met.visit.login in ("refused", "withheld"):
                raise WireError(
                    f"a Sentinel of the old server does not answer: {met.visit.detail or met.visit.login_detail}",
                    where=str(address),
                    next="start it, or let the others forget it (SENTINEL RESET), then the same again",
                )
            if address == target.address:
                others = await met.client.call("SENTINEL", "SENTINELS", target.name)
                found = map(replies.flat_map, others)
                addresses += [Address(one["ip"], int(one["port"])) for one in found]
            yield address, met.client
