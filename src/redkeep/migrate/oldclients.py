"""Lists and disconnects the applications that still use the old server after the cutover."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.migrate.migration import Sides
from redkeep.migrate.oldserver import optional
from redkeep.model.events import Note
from redkeep.model.values import Value
from redkeep.wire import replies
from redkeep.wire.nodedetails import MIGRATE_CLIENT


class OldClient(Value):
    """A line of CLIENT LIST. A field is empty if the server does not report it."""

    address: str
    name: str
    user: str
    last_command: str
    idle_seconds: int | None

    def __str__(self) -> str:
        return f"{self.address} ({self.name})" if self.name else self.address


async def disconnect_clients(sides: Sides) -> list[OldClient]:
    """Returns the clients, and disconnects them: many libraries look up the primary only when they reconnect."""
    clients = []
    for node in sides.old_primaries.nodes:
        listing = await optional(node.client, "CLIENT", "LIST")  # Redis 4 has no option TYPE
        if listing is None:
            sides.emit(
                Note(tr("warning: the old server does not list its clients, so some might still use it"))
            )
        for info in map(replies.client_fields, replies.text(listing or b"").splitlines()):
            name, idle = info.get("name", ""), info.get("idle", "")
            replicates = set(info.get("flags", "")) & {"M", "S"}
            if "addr" in info and not replicates and not name.startswith(("sentinel-", MIGRATE_CLIENT)):
                command = info.get("cmd", "").replace("NULL", "").replace("|", " ").upper()
                seconds = int(idle) if idle.isdecimal() else None
                clients.append(OldClient(info["addr"], name, info.get("user", ""), command, seconds))
        await optional(node.client, "CLIENT", "KILL", "TYPE", "normal")
    return clients
