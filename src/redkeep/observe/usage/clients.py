"""Groups the connections of a server by the address, name and user of their client. No I/O."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Node, number
from redkeep.model.doctor.nodedetails import SlowCommand
from redkeep.model.doctor.usage import Connection, counter
from redkeep.model.grouping import by_key
from redkeep.model.values import Value
from redkeep.wire.commandlog import without_port


class ClientGroup(Value):
    """The connections from one address with one name and user. Numbers in names are ignored: ``worker-*``."""

    address: str
    name: str
    members: tuple[Connection, ...]

    def __str__(self) -> str:
        labels = [tr("name {name}", name=self.name)] if self.name else []
        labels += [
            tr("user {user}", user=user) for user in [self.most_common("user")] if user not in ("", "default")
        ]
        labels += [library for library in [self.most_common("lib-name")] if library and not self.name]
        return f"{self.address} (" + joined(", ", labels) + ")" if labels else self.address

    def most_common(self, field: str) -> str:
        return Counter(c.get(field, "") for c in self.members).most_common(1)[0][0]

    @property
    def last_command(self) -> str:
        """The most common last command; empty if most connections have sent none."""
        return self.most_common("cmd").replace("|", " ").upper().removeprefix("NULL")

    def idle_for(self, seconds: float) -> int:
        return sum(number(c.get("idle")) >= seconds for c in self.members)

    @property
    def subscriptions(self) -> int:
        return sum(number(c.get(f)) for c in self.members for f in ("sub", "psub", "ssub"))

    @property
    def buffer_bytes(self) -> int:
        """The bytes of commands that have not run yet, and of replies that the clients have not read."""
        return sum(number(c.get(f)) for c in self.members for f in ("qbuf", "multi-mem", "omem"))


#: A connection counts as idle after this number of seconds without a command.
IDLE_S = 3


def is_application(connection: Connection) -> bool:
    """Whether the connection is not that of a replica, a primary or a Sentinel. Before 7.0, MONITOR also sets flag S."""
    flags = connection.get("flags", "")
    replicates = bool({"S", "M"} & set(flags)) and "O" not in flags
    replicates |= connection.get("cmd") in (
        "replconf",
        "psync",
        "sync",
        "restore-asking",
    )  # it has no flag yet
    return not replicates and not connection.get("name", "").startswith("sentinel-")


def client_groups(clients: Iterable[Connection]) -> list[ClientGroup]:
    """Returns the groups of the applications' connections, the largest first."""
    grouped = by_key(
        (
            (
                without_port(c.get("addr", "")),
                re.sub(r"[0-9a-f-]{8,}|\d+", "*", c.get("name", "")),
                c.get("user"),
            ),
            c,
        )
        for c in clients
        if is_application(c)
    )
    groups = [
        ClientGroup(address, members[0].get("name", "") if _one_name(members) else folded, tuple(members))
        for (address, folded, _), members in grouped.items()
    ]
    return sorted(groups, key=lambda g: (-len(g.members), g.address, g.name))


def _one_name(members: list[Connection]) -> bool:
    return len({c.get("name") for c in members}) == 1


def senders(node: Node, command: str = "") -> str:
    """Names the clients whose last command, a moment ago, was ``command``; by default, any command."""
    clients = (*node.details.clients, *(node.usage.new_clients if node.usage else ()))
    active = [c for c in clients if number(c.get("idle")) < IDLE_S and command in ("", c.get("cmd"))]
    return listed(client_groups(active), 3)


def recent_clients(node: Node, commands: Collection[str], seconds: int = 60) -> list[Connection]:
    """Returns the applications' connections that sent one of these commands last, within that time or still waiting."""
    clients = (*node.details.clients, *(node.usage.new_clients if node.usage else ()))
    return [
        c
        for c in clients
        if c.get("cmd") in commands and is_application(c)
        if number(c.get("idle")) <= seconds or "b" in c.get("flags", "")
    ]


def clients_of(calls: Iterable[SlowCommand], connections: Sequence[Connection] = ()) -> str:
    """Names the clients of these log entries. The log has no users, so they come from matching ``connections``."""
    by_client = by_key(((without_port(c.get("addr", "")), c.get("name", "")), c) for c in connections)

    def connection_of(call: SlowCommand) -> Connection:
        matching = by_client.get((call.host, call.client), ())
        same_command = [c for c in matching if c.get("cmd") == call.name.lower()]
        users = {c.get("user", "") for c in same_command or matching}
        return {"addr": f"{call.host}:0", "name": call.client, "user": users.pop() if len(users) == 1 else ""}

    return listed(client_groups(connection_of(call) for call in calls if call.host), 3)


def calls_by_user(earlier: Iterable[Connection], later: Iterable[Connection]) -> dict[str, int]:
    """Returns the number of commands between two readings of CLIENT LIST. Empty if the engine does not count them."""
    before = {c.get("id"): number(c.get("tot-cmds")) for c in earlier}
    calls: Counter[str] = Counter()
    for c in (c for c in later if "tot-cmds" in c and is_application(c)):
        calls[c.get("user", "")] += number(c["tot-cmds"]) - before.get(c.get("id"), 0)
    return dict(calls)


#: A gateway can have a channel for each of its users. It unsubscribes when they leave, and has fewer than the second.
_MANY_SUBSCRIPTIONS, _TOO_MANY_SUBSCRIPTIONS = 10_000, 100_000


def leaking_subscriber(node: Node) -> ClientGroup | None:
    """Returns the client with most subscriptions, if it seems to keep those that it no longer needs."""
    subscribers = (c for c in node.details.clients if "P" in c.get("flags", ""))
    group = max(client_groups(subscribers), key=lambda g: g.subscriptions, default=None)
    if group is None or group.subscriptions < max(_MANY_SUBSCRIPTIONS, 100 * len(group.members)):
        return None
    # Several gateways can share an address. Their sum counts only if it grows, or is too large for any use.
    largest = max(ClientGroup("", "", (c,)).subscriptions for c in group.members)
    grows = node.usage and node.usage.rise("pubsub_channels") + node.usage.rise("pubsub_patterns")
    if largest < _MANY_SUBSCRIPTIONS and group.subscriptions < _TOO_MANY_SUBSCRIPTIONS and not grows:
        return None
    ended = sum(counter(node.details.commandstats, f"cmdstat_{kind}unsubscribe") for kind in ("", "p", "s"))
    return group if group.subscriptions >= min(_TOO_MANY_SUBSCRIPTIONS, 2 * ended) else None


def max_clients(node: Node) -> int:
    """Returns maxclients; 0 if it is unknown."""
    return number(node.info.get("maxclients") or node.setting("maxclients"))
