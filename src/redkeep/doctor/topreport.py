"""The result of ``redkeep top``: the measurements of all servers, added up by command, key, client and shard."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from redkeep.doctor.rulehelpers.usagetexts import measured
from redkeep.doctor.rules import load_findings
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import CrowdedSlot, KeyUse, Usage
from redkeep.model.finding import Finding
from redkeep.model.grouping import by_key
from redkeep.model.slots import key_slot
from redkeep.model.topology import Unreachable
from redkeep.model.values import Value
from redkeep.observe.usage import servertime
from redkeep.observe.usage.bottlenecks import cost, is_starved, recent_slow_commands
from redkeep.observe.usage.clients import IDLE_S, ClientGroup, client_groups, is_application, max_clients
from redkeep.observe.usage.errorreplies import failing_commands
from redkeep.observe.usage.shards import outliers, slot_count
from redkeep.observe.usage.summary import replaced_primaries, summary_line

#: The maximum number of clients and of keys in a report.
_MAX_ROWS = 50


class CommandRow(Value):
    name: str
    calls_per_second: float
    #: the command's fraction of the time of all commands
    time_share: float
    #: the fraction of one server's time that it takes, on the server where that is highest
    server_share: float
    microseconds_per_call: float


class KeyRow(Value):
    key: str
    node: str
    type: str
    bytes: int | None
    #: the key's fraction of the accesses on its server; with HOTKEYS, of the time
    share: float | None
    #: ``None`` outside of a Cluster
    slot: int | None
    source: str


class SlowRow(Value):
    """An entry of a server's slow log. It has no values."""

    name: str
    key: str
    node: str
    duration_ms: float
    seconds_ago: float


class ClientRow(Value):
    address: str
    name: str
    connections: int
    idle: int
    blocked: int
    new_per_second: float
    buffer_bytes: int
    last_command: str
    user: str = ""


class AccountRow(Value):
    name: str
    connections: int
    #: the connections that have sent a command in the last seconds
    active: int
    #: ``None`` if the engine does not count the commands of a connection
    calls_per_second: float | None
    last_command: str


class ServerRow(Value):
    """Shares are fractions of the measured time."""

    name: str
    role: str
    slots: int
    keys: int
    memory_bytes: int
    commands_per_second: float
    busy_share: float
    expiry_share: float
    fork_share: float
    #: clients waited although the server did not work
    stopped_share: float
    starved: bool
    longest_wait_ms: float
    bytes_in_per_second: int
    bytes_out_per_second: int
    expired_per_second: float
    evicted_per_second: float
    connections: int
    max_connections: int | None
    new_connections_per_second: float
    #: what this shard has far more of than the others: commands, keys, traffic, memory
    outlier: tuple[str, ...]
    crowded_slot: CrowdedSlot | None
    #: in a failover: the new primary, while this server is still a primary too
    replaced_by: str | None


class TopReport(Value):
    target: str
    seconds: float
    summary: str
    findings: tuple[Finding, ...]
    commands: tuple[CommandRow, ...]
    hot_keys: tuple[KeyRow, ...]
    large_keys: tuple[KeyRow, ...]
    clients: tuple[ClientRow, ...]
    servers: tuple[ServerRow, ...]
    not_seen: tuple[str, ...]
    #: by ACL user, the busiest first
    accounts: tuple[AccountRow, ...] = ()
    partly_searched: bool = False
    #: the slowest of the last 15 minutes
    slow_commands: tuple[SlowRow, ...] = ()

    def as_json(self) -> dict[str, Any]:
        shards = [s.as_json() for s in self.servers if s.role == "primary" and not s.replaced_by]
        return {**super().as_json(), "shards": shards}


def top_report(checkup: Checkup) -> TopReport:
    servers = [(node, usage) for node, usage in measured(checkup) if usage.seconds]
    uneven = by_key((outlier.node, outlier.resource) for outlier in outliers(checkup))
    busiest = sorted(servers, key=lambda pair: -sum(c.calls_per_second for c in servertime.own_work(pair[0])))
    replaced = replaced_primaries(checkup)
    large = [_key_row(node, key) for node, usage in servers for key in usage.large_keys]
    slow = (
        SlowRow(
            c.name.lower(),
            c.key.decode("utf-8", "backslashreplace"),
            node.name,
            c.seconds * 1000,
            c.seconds_ago,
        )
        for node, _ in servers
        for c in recent_slow_commands(node)
    )
    return TopReport(
        checkup.target,
        max((usage.seconds for _, usage in servers), default=0.0),
        summary_line(checkup),
        load_findings(checkup),
        _commands([node for node, _ in servers]),
        _each_once(_key_row(node, key) for node, usage in busiest for key in _hot_keys(node, usage))[
            :_MAX_ROWS
        ],
        _each_once(sorted(large, key=lambda row: -(row.bytes or 0))),
        _clients(servers),
        tuple(_server_row(n, usage, uneven.get(n.name, ()), replaced.get(n.name)) for n, usage in servers),
        tuple(_not_seen(checkup)),
        _accounts(servers),
        partly_searched=any(node.usage.partly_searched for node in checkup.nodes if node.usage),
        slow_commands=tuple(sorted(slow, key=lambda row: -row.duration_ms)[:_MAX_ROWS]),
    )


def _each_once(rows: Iterable[KeyRow]) -> tuple[KeyRow, ...]:
    """Replicas repeat the writes of their primary, so they report the same keys."""
    return tuple(same[0] for same in by_key((row.key, row) for row in rows).values())


def _commands(nodes: Sequence[Node]) -> tuple[CommandRow, ...]:
    by_name = by_key((c.name, c) for node in nodes for c in servertime.own_work(node))
    seconds = {name: sum(c.share for c in each) for name, each in by_name.items()}
    total = sum(seconds.values()) or 1.0
    # A command that is refused before it runs counts as no call, and takes no time.
    refused = by_key(
        (name, count / node.usage.seconds)
        for node in nodes
        if node.usage
        for name, count in failing_commands(node.usage)[0].items()
    )
    rows = [
        CommandRow(name, sum(rates), 0.0, 0.0, 0.0) for name, rates in refused.items() if name not in by_name
    ]
    for name, each in by_name.items():
        calls = sum(c.calls_per_second for c in each)
        rows.append(
            CommandRow(
                name, calls, seconds[name] / total, max(c.share for c in each), seconds[name] / calls * 1e6
            )
        )
    return tuple(sorted(rows, key=lambda row: (-row.time_share, row.name)))


def _hot_keys(node: Node, usage: Usage) -> list[KeyUse]:
    """Returns the keys of the commands that were slow just now, and then those that are used most often."""
    slow = [c for c in recent_slow_commands(node) if c.key and c.seconds_ago < usage.seconds + 2]
    names = [c.key for c in sorted(slow, key=lambda c: -c.seconds) if cost(node, c) != "cheap"]
    keys = {
        name: usage.slow_keys.get(name, KeyUse(name, "SLOWLOG")) for name in list(dict.fromkeys(names))[:3]
    }
    return list((keys | {key.name: key for key in usage.hot_keys}).values())


def _key_row(node: Node, key: KeyUse) -> KeyRow:
    slot = key_slot(key.name) if node.cluster else None
    return KeyRow(key.key, node.name, key.type, key.size, key.share, slot, key.source)


def _clients(servers: Sequence[tuple[Node, Usage]]) -> tuple[ClientRow, ...]:
    """The new connections that a server counted are divided among the clients in the ratio in which they were seen."""
    groups = client_groups(
        {**c, "node": node.name} for node, usage in servers for c in _connections(node, usage)
    )
    per_new_connection = {
        node.name: usage.rate("total_connections_received") / max(1, len(usage.new_clients))
        for node, usage in servers
    }
    rows = [
        ClientRow(
            group.address,
            group.name,
            sum("closed" not in c for c in group.members),
            group.idle_for(IDLE_S),
            sum("b" in c.get("flags", "") for c in group.members),
            sum(per_new_connection[c["node"]] for c in group.members if "new" in c),
            group.buffer_bytes,
            group.last_command,
            group.most_common("user"),
        )
        for group in groups
    ]
    # A client that opens many connections, or has a large buffer, must not be hidden by the large pools of others.
    rows.sort(key=lambda row: -(row.connections + row.new_per_second + row.buffer_bytes / 10_000))
    return tuple(rows[:_MAX_ROWS])


def _accounts(servers: Sequence[tuple[Node, Usage]]) -> tuple[AccountRow, ...]:
    connections = (c for node, usage in servers for c in _connections(node, usage) if is_application(c))
    counted = [usage for _, usage in servers if usage.calls_by_user]
    rows = []
    for name, members in by_key((c.get("user", ""), c) for c in connections).items():
        active = [c for c in members if number(c.get("idle")) < IDLE_S]
        rate = sum(usage.calls_by_user.get(name, 0) / usage.seconds for usage in counted) if counted else None
        last = ClientGroup("", "", tuple(active or members)).last_command
        rows.append(AccountRow(name, sum("closed" not in c for c in members), len(active), rate, last))
    return tuple(
        sorted((r for r in rows if r.name), key=lambda r: (-(r.calls_per_second or 0), -r.active, r.name))
    )


def _connections(node: Node, usage: Usage) -> Iterator[dict[str, str]]:
    """Yields the open and the new connections of a server, with the marks ``new`` and ``closed``."""
    new = {c.get("id"): c for c in usage.new_clients}
    for connection in node.details.clients:
        yield {**connection, **({"new": ""} if new.pop(connection.get("id"), None) else {})}
    yield from ({**connection, "new": "", "closed": ""} for connection in new.values())


def _server_row(node: Node, usage: Usage, outlier: Sequence[str], replaced_by: str | None) -> ServerRow:
    received, sent = servertime.traffic(usage)
    return ServerRow(
        node.name,
        node.role or "",
        slot_count(node),
        int(
            sum(usage.now(name, "keys") for name in usage.second if name[:2] == "db" and name[2:].isdecimal())
        ),
        int(usage.now("used_memory")),
        servertime.commands_per_second(usage),
        servertime.busy_share(usage),
        servertime.expiry_share(usage),
        servertime.fork_share(usage),
        servertime.stopped_share(usage),
        is_starved(usage),
        max(usage.waits, default=0.0) * 1000,
        int(received),
        int(sent),
        usage.rate("expired_keys"),
        usage.rate("evicted_keys"),
        int(usage.now("connected_clients")),
        max_clients(node) or None,
        usage.rate("total_connections_received"),
        tuple(outlier),
        usage.crowded_slot if outlier else None,
        replaced_by,
    )


def _not_seen(checkup: Checkup) -> Iterator[str]:
    missing = []
    for node in checkup.nodes:
        if isinstance(node.view, Unreachable):
            visit = checkup.visit(node)
            missing.append(
                (("anything", (visit.login_detail if visit else "") or node.view.reason), node.name)
            )
        elif node.usage:
            missing += [(pair, node.name) for pair in node.usage.not_seen.items()]
            if node.usage.seconds and not any(name.startswith("cmdstat_") for name in node.usage.second):
                missing.append(((tr("commands"), tr("INFO has no commandstats")), node.name))
            if node.usage.now("loading"):
                missing.append(
                    ((tr("keys and memory"), tr("it is loading its data, and refuses commands")), node.name)
                )
            if node.details.blocked:
                missing.append(((tr("hot keys"), tr("long commands block the server")), node.name))
            if node.live_view and node.live_view.cluster_hidden:
                missing.append(((tr("the other shards"), tr("CLUSTER NODES is denied")), node.name))
    for (what, why), names in by_key(missing).items():
        subject = (
            listed(names, 3)
            if what == "anything"
            else tr("{what} of {nodes}", what=tr(what), nodes=listed(names, 3))
        )
        yield subject + ": " + why
