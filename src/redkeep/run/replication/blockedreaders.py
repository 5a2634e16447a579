"""Closes the connections of blocked readers before their server changes its role.

The server would answer them with UNBLOCKED (``disconnectAllBlockedClients`` in blocked.c), on which the workers of Celery
and RQ exit. After a closed connection, they connect again. The hosts' scripts do the same: ``hostscripts/lib/readers.sh``.
"""

from __future__ import annotations

from redkeep.model.engine.commands import commands_in
from redkeep.wire import replies
from redkeep.wire.client import Client
from redkeep.wire.commandlog import CLIENT_LIST, connections

#: Enough for the engine's own pause of a failover to begin. It also ends if Redkeep is killed.
_PAUSE_MS = 1000


def blocked_readers(listing: object, only: str = "") -> list[str]:
    """Returns their IDs, from a reply to CLIENT LIST. XREAD can block at any moment, because no pause holds it."""
    blocking = commands_in("@blocking") - commands_in("@connection")
    return [
        client["id"]
        for client in connections(listing)
        if only in ("", client.get("cmd"))
        if client.get("cmd") == "xread" or (client.get("cmd") in blocking and "b" in client.get("flags", ""))
    ]


async def closing_commands(client: Client, only: str = "") -> list[tuple[str, ...]]:
    """Returns the commands to send just before the change. Pause writes first, or further readers can block.

    ``only`` limits them to the readers with one command.
    """
    (listing,) = await client.pipeline([CLIENT_LIST])
    return [("CLIENT", "KILL", "ID", reader) for reader in blocked_readers(listing, only)]


async def pause_for_readers(client: Client) -> bool:
    """Returns whether the server has ever run a blocking command. If so, pauses writes, unless it is older than 6.2."""
    (reply,) = await client.pipeline([("INFO", "commandstats")])
    stats = replies.info(reply) if isinstance(reply, bytes) else {}
    # Since 7.2, a command is counted only when it returns.
    used = any(f"cmdstat_{name}" in stats for name in commands_in("@blocking"))
    if not used and not await closing_commands(client):
        return False
    await client.pipeline([("CLIENT", "PAUSE", _PAUSE_MS, "WRITE")])
    return True
