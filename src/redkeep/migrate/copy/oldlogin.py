"""Opens more connections to the old servers that a command has found, here or in a job on a host."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import Any

from redkeep.errors import RefusedError
from redkeep.keys.primaries import Primaries, primaries_at_url
from redkeep.messages import tr
from redkeep.migrate.control import name_connections
from redkeep.model.typed.targets import Access, parse_target
from redkeep.observe.visits import Route, resolve_host

#: Another process that has run for longer is not a restart. A proxy can lead each connection to another server.
_YOUNG_SECONDS = 3600
#: Applications can delete this many keys at any moment, even if that is most of them.
_FEW_KEYS = 100


async def describe_old(old: Primaries, source: str) -> dict[str, Any]:
    """Returns the JSON value for ``connect_again``. A host might resolve a name differently, so it has the addresses."""
    given = parse_target(source)
    # The node that the user has named keeps that name only if it is the first one to be asked. Marks have these names.
    first = given.address if old.cluster else old.nodes[0].name
    hosts = {given.address.host, *(parse_target(node.name).address.host for node in old.nodes)}
    before = _processes(old)
    await old.refresh()
    return {
        "title": old.title,
        "url": f"{'rediss' if given.tls else 'redis'}://{first}",
        "addresses": {host: await resolve_host(host) for host in hosts},
        # A proxy for several servers can report another process each time.
        "processes": before if before == _processes(old) else None,
        "keys": sum(old.databases.values()),
    }


@contextlib.asynccontextmanager
async def connect_again(
    description: dict[str, Any], access: Access, route: Route
) -> AsyncIterator[Primaries]:
    """Raises ``RefusedError`` unless the servers are still those that the command has checked for lost keys."""

    async def resolve(host: str) -> list[str]:
        return description["addresses"].get(host) or await resolve_host(host)

    async with primaries_at_url(description["url"], access, route=route, resolve=resolve) as old:
        old.title = description["title"]
        await name_connections(old)
        young = any(int(node.info.get("uptime_in_seconds", 0)) < _YOUNG_SECONDS for node in old.nodes)
        replaced = description["processes"] not in (None, _processes(old)) and (young or old.cluster)
        if replaced or sum(old.databases.values()) * 2 + _FEW_KEYS < description["keys"]:
            what = tr("the old server was restarted or replaced, or has lost keys, during this command")
            raise RefusedError(
                what, where=old.title, next=tr("repeat the command, which checks what was lost")
            )
        yield old


def _processes(old: Primaries) -> list[str]:
    return sorted(node.info.get("run_id", "") for node in old.nodes)
