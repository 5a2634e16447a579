"""Describes the errors that applications get now, with their commands and clients."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Node, number
from redkeep.model.typed.sizes import duration
from redkeep.observe.usage.clients import is_application
from redkeep.observe.usage.errorreplies import failing_commands

_REFUSED = tr("commands were refused")


def rising_evidence(node: Node, code: str, count: int, what: str = _REFUSED) -> str:
    """Describes the errors, with the commands that fail and the clients that send these commands."""
    assert node.usage is not None
    commands = list(failing_commands(node.usage)[0])[:3]
    names = listed(name.upper().replace("|", " ") for name in commands)
    senders = clients_of(node, commands)
    return tr(
        "{code}: {count} {what} in {duration}{commands}{senders} ({source})",
        code=code,
        count=count,
        what=what,
        duration=duration(round(node.usage.seconds, 1)),
        commands=tr(": {commands}", commands=names) if names else "",
        senders=tr(", from {clients}", clients=senders) if senders else "",
        source="INFO errorstats, CLIENT LIST" if senders else "INFO errorstats",
    )


def clients_of(node: Node, commands: Collection[str], max_idle_s: int = 5) -> str:
    """Names the clients whose last command is one of these. Empty if there is none."""
    clients = (*node.details.clients, *(node.usage.new_clients if node.usage else ()))
    senders = Counter(
        c.get("addr", "").rpartition(":")[0] + (f" ({c['name']})" if c.get("name") else "")
        for c in clients
        if c.get("cmd") in commands and number(c.get("idle")) <= max_idle_s and is_application(c)
    )
    return listed((sender for sender, _ in senders.most_common()), 3)
