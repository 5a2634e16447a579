"""Asks a server for its modules, and for those of their data that DUMP and RESTORE do not carry."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection
from contextlib import suppress

from redkeep.errors import ReplyError
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.modules.makersdata import SEARCH
from redkeep.wire import replies
from redkeep.wire.client import Client

#: A SCAN of this many keys blocks a server for a few milliseconds.
_SCAN_COUNT = 5000


async def loaded_modules(client: Client) -> tuple[LoadedModule, ...] | None:
    """Returns ``None`` if the server does not say. Managed services refuse MODULE, and some of them cut INFO."""
    listing, info = await client.pipeline([("MODULE", "LIST"), ("INFO", "modules")])
    if isinstance(listing, list):
        with suppress(ValueError, KeyError, TypeError):  # a proxy has its own form
            return replies.module_list(listing)
    return (replies.info_modules(info) or None) if isinstance(info, bytes) else None


async def search_indexes(client: Client, modules: Collection[str] | None) -> list[str]:
    """Returns the indexes of the selected database. Raises ``ReplyError`` if a server with Search does not list them."""
    if modules is not None and SEARCH.isdisjoint(modules):
        return []
    (reply,) = await client.pipeline([("FT._LIST",)])
    if not isinstance(reply, ReplyError):
        return sorted(map(replies.text, reply)) if isinstance(reply, list) else []
    if modules and "ft" in modules:  # the indexes of RediSearch 1 are keys
        return [replies.text(key) async for keys in keys_of_type(client, "ft_index0") for key in keys]
    if modules and await client.call("COMMAND", "INFO", "FT.CREATE") != [None]:
        raise reply
    return []


async def keys_of_type(client: Client, kind: str) -> AsyncIterator[list[bytes]]:
    """Yields batches that are not empty. Raises ``ReplyError`` before version 6.0."""
    cursor = None
    while cursor != b"0":
        cursor, keys = await client.call("SCAN", cursor or 0, "COUNT", _SCAN_COUNT, "TYPE", kind)
        if keys:
            yield keys


async def series_with_rules(client: Client) -> list[bytes]:
    """Returns the time series that have compaction rules. RESTORE removes those rules."""
    found = []
    async for keys in keys_of_type(client, "TSDB-TYPE"):
        for key, reply in zip(keys, await client.pipeline([("TS.INFO", key) for key in keys]), strict=True):
            if isinstance(reply, ReplyError) and reply.code == "NOPERM":
                raise reply
            if isinstance(reply, list) and dict(zip(reply[::2], reply[1::2], strict=True)).get(b"rules"):
                found.append(key)
    return found
