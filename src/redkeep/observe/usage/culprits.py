"""After the two readings, asks the servers that stand out for the key, channel, slot or process behind their load."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from redkeep.errors import HostError, ReplyError, WireError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.pressure import pressure
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import KeyUse, Usage
from redkeep.model.grouping import by_key
from redkeep.model.keys.tally import Tally
from redkeep.observe.usage import bottlenecks
from redkeep.observe.usage.clients import IDLE_S, clients_of, is_application, leaking_subscriber
from redkeep.observe.usage.hotkeys import keys_in_use, with_sizes
from redkeep.observe.usage.readings import NAME_CONNECTION
from redkeep.observe.usage.servertime import (
    CONTAINERS,
    application_commands,
    busy_share,
    categories,
    commands_per_second,
    stalled_share,
    traffic,
)
from redkeep.observe.usage.shards import crowded_slot, outliers
from redkeep.observe.usage.survey import Connect, with_nodes
from redkeep.observe.usage.tracing import traced_keys
from redkeep.wire import replies
from redkeep.wire.client import Client
from redkeep.wire.commandlog import logged_commands

#: The maximum number of servers whose keys are searched: the busiest ones.
_MAX_SEARCHED = 3
#: PUBSUB CHANNELS looks at every channel, and the server answers no client meanwhile.
_MAX_CHANNELS = 300_000
#: ACL category of a command -> the type of its keys, for SCAN.
_TYPES = {
    "hash": "hash",
    "set": "set",
    "sortedset": "zset",
    "geo": "zset",
    "list": "list",
    "stream": "stream",
}
HOT_KEYS = tr("hot keys")


async def with_culprits(
    checkup: Checkup,
    connect: Connect,
    hosts: Mapping[str, Host],
    *,
    all_active: bool = False,
    trace_s: int = 0,
) -> Checkup:
    """Completes the ``usage`` of the servers. ``hosts`` has the hosts that can be inspected, by ``Node.host``.

    ``all_active`` also looks for hot keys on servers that have no trouble. ``trace_s`` is the number of seconds for
    which every access may be counted (``tracing.py``).
    """
    checkup = await _with_pressure(checkup, hosts)
    uneven = by_key((outlier.node, outlier.resource) for outlier in outliers(checkup))
    measured = [(n, n.usage) for n, _ in checkup.servers if n.usage and not n.details.blocked]

    def wants_search(node: Node, usage: Usage) -> bool:
        if all_active:
            return bool(trace_s) or any(
                categories(c.name) & {"read", "write"} for c in application_commands(usage)
            )
        if command := bottlenecks.expensive_command(node):  # the slow log might have its key already
            named = any(c.key and c.name == command.title for c in bottlenecks.recent_slow_commands(node))
            return not named and bool(
                command.name in CONTAINERS or categories(command.name) & {*_TYPES, "string"}
            )
        heavy = max(traffic(usage)) >= 5 * bottlenecks.MIB or busy_share(usage) >= bottlenecks.SATURATED
        return (
            heavy
            or bottlenecks.is_loaded(usage)
            or bool({"commands", "traffic"} & {*uneven.get(node.name, ())})
        )

    busiest = sorted((p for p in measured if wants_search(*p)), key=lambda p: -commands_per_second(p[1]))
    busiest.sort(key=lambda pair: pair[0].name not in uneven and not bottlenecks.expensive_command(pair[0]))
    searched = {node.name for node, _ in busiest[:_MAX_SEARCHED]}

    async def complete(node: Node, usage: Usage) -> Node:
        slow = bottlenecks.recent_slow_commands(node)
        slow_keys = list(dict.fromkeys(c.key for c in slow if c.key))
        if sum(c.seconds for c in slow) < 0.3 and not all_active and not bottlenecks.expensive_command(node):
            slow_keys = []
        publishes = any(c.name == "publish" and c.calls_per_second >= 10 for c in application_commands(usage))
        expires = bottlenecks.expires_much(usage)
        leaks = leaking_subscriber(node)
        if not (slow_keys or publishes or expires or leaks or node.name in {*searched, *uneven}):
            return node
        try:
            async with connect(node) as client:
                await client.pipeline([NAME_CONNECTION, *([("READONLY",)] if node.cluster else [])])
                usage = replace(usage, slow_keys=await _sizes_in_any_database(client, node, slow_keys))
                if leaks:
                    usage = replace(usage, channel_pattern=await _channel_pattern(client, usage))
                elif publishes:
                    usage = replace(usage, channels=await _channels(client))
                if expires:
                    usage = replace(usage, expiring=await _expiring_patterns(client))
                if "keys" in uneven.get(node.name, ()):
                    usage = replace(usage, crowded_slot=await crowded_slot(client))
                if node.name in searched:
                    usage = await _with_keys(client, node, usage, search=not trace_s)
            if node.name in searched and trace_s:
                usage = await _traced(connect, node, usage, trace_s)
        except (WireError, ValueError, TypeError, LookupError) as error:
            reason = error.what if isinstance(error, WireError) else tr("unexpected replies")
            usage = replace(usage, not_seen={**usage.not_seen, HOT_KEYS: reason})
        return replace(node, usage=usage)

    return with_nodes(checkup, await asyncio.gather(*(complete(*pair) for pair in measured)))


def _might_lack_a_processor(usage: Usage, host: Host) -> bool:
    is_delayed = stalled_share(usage, shortest=0.02) >= 0.1 or usage.round_trip - host.round_trip >= 0.05
    return is_delayed or (bottlenecks.is_loaded(usage) and busy_share(usage) >= 0.1)


async def _with_pressure(checkup: Checkup, hosts: Mapping[str, Host]) -> Checkup:
    stalled = by_key(
        (n.host, (n, n.usage))
        for n, _ in checkup.servers
        if n.host in hosts and n.usage and _might_lack_a_processor(n.usage, hosts[n.host])
        if busy_share(n.usage) < bottlenecks.SATURATED
    )
    nodes: list[Node] = []

    async def measure(name: str) -> None:
        pids = [n.process.pid if n.process else number(n.info.get("process_id")) for n, _ in stalled[name]]
        with contextlib.suppress(HostError):
            found = await pressure(hosts[name], pids)
            for (node, usage), pid in zip(stalled[name], pids, strict=True):
                nodes.append(replace(node, usage=replace(usage, pressure=found.get(pid))))

    await asyncio.gather(*map(measure, stalled))
    return with_nodes(checkup, nodes)


def _databases(node: Node) -> dict[str, int]:
    """Returns the number of keys by database. The database with most active clients is first, or else the largest."""
    sizes = {
        name[2:]: number(replies.info_fields(text).get("keys"))
        for name, text in (node.usage.second if node.usage else node.info).items()
        if re.fullmatch(r"db\d+", name)
    }
    active = Counter(
        c.get("db") for c in node.details.clients if is_application(c) and number(c.get("idle")) < IDLE_S
    )
    return dict(sorted(sizes.items(), key=lambda item: (-active[item[0]], -item[1])))


async def _sizes_in_any_database(client: Client, node: Node, names: Sequence[bytes]) -> dict[bytes, KeyUse]:
    """The slow log does not name the database. Leaves the first of ``_databases`` selected."""
    found: dict[bytes, KeyUse] = {}
    for database in reversed(list(_databases(node))[: 4 if names else 1]):
        if len(_databases(node)) > 1 or database != "0":
            await client.pipeline([("SELECT", database)])
        found |= {
            k.name: k for k in await with_sizes(client, [KeyUse(n, "SLOWLOG") for n in names]) if k.type
        }
    return found


async def _with_keys(client: Client, node: Node, usage: Usage, *, search: bool) -> Usage:
    logged = await _large_in_log(client, usage) if "valkey_version" in usage.second else []
    usage = replace(usage, large_keys=tuple(await with_sizes(client, logged)))
    if not search or not (total := next(iter(_databases(node).values()), 0)):
        return usage
    if any(usage.now(name) for name in ("rdb_bgsave_in_progress", "aof_rewrite_in_progress")):
        reason = tr("the server does not record the use of keys while it writes a snapshot")
        return replace(usage, not_seen={**usage.not_seen, HOT_KEYS: reason})
    command = bottlenecks.expensive_command(node)
    types = [_TYPES[c] for c in categories(command.name) if c in _TYPES] if command else []
    # SCAN has the option TYPE since 6.0. A small database is searched whole, which also finds the other hot keys.
    filters = total > 50_000 and node.live_view is not None and node.live_view.engine.version.major >= 6
    try:
        found = await keys_in_use(client, usage, total, types[0] if types and filters else "")
    except ReplyError as error:
        return replace(usage, not_seen={**usage.not_seen, HOT_KEYS: error.what})
    partly = (
        {HOT_KEYS: tr("only {searched:.0%} of the keys were searched", searched=found.searched)}
        if found.searched < 1
        else {}
    )
    refused = {tr("hot counters below 10,000"): found.counters_refused} if found.counters_refused else {}
    not_seen = {**usage.not_seen, **partly, **refused}
    usage = replace(usage, hot_keys=found.hot, not_seen=not_seen, partly_searched=bool(partly))
    if node.cluster and found.recent and not usage.crowded_slot:
        usage = replace(usage, crowded_slot=await crowded_slot(client, found.recent))
    others = [key for key in found.large if key.name not in {k.name for k in logged}]
    return replace(usage, large_keys=(*usage.large_keys, *others))


async def _large_in_log(client: Client, usage: Usage) -> list[KeyUse]:
    """Returns the keys with most bytes in Valkey's logs of large replies and requests (8.1), in the last minute."""
    logs = await client.pipeline(
        [("COMMANDLOG", "GET", 128, kind) for kind in ("large-reply", "large-request")]
    )
    entries = (c for log in logs for c in logged_commands(log, usage.second) if c.key and c.seconds_ago < 60)
    ranked = sorted(
        by_key((c.key, c) for c in entries).values(), key=lambda calls: -sum(c.seconds for c in calls)
    )
    return [
        KeyUse(
            calls[0].key,
            "COMMANDLOG",
            size=round(max(c.seconds for c in calls) * 1e6),
            clients=clients_of(calls),
        )
        for calls in ranked[:5]
    ]


async def _traced(connect: Connect, node: Node, usage: Usage, seconds: int) -> Usage:
    async with connect(node) as client:
        await client.pipeline([NAME_CONNECTION])
        keys, obstacle = await traced_keys(client, seconds)
    async with connect(node) as client:
        await client.pipeline([NAME_CONNECTION, *([("READONLY",)] if node.cluster else [])])
        sizes = await _sizes_in_any_database(client, node, [key.name for key in keys])
    hot = tuple(replace(sizes.get(k.name, k), source=k.source, share=k.share) for k in keys)
    return replace(
        usage, hot_keys=hot, not_seen={**usage.not_seen, **({"HOTKEYS": obstacle} if obstacle else {})}
    )


async def _channels(client: Client) -> tuple[tuple[str, int], ...]:
    (names,) = await client.pipeline([("PUBSUB", "CHANNELS")])
    if not isinstance(names, list) or not names:
        return ()
    counts = await client.call("PUBSUB", "NUMSUB", *names[:1000])
    pairs = ((replies.text(name), int(count)) for name, count in zip(counts[::2], counts[1::2], strict=True))
    return tuple(sorted((p for p in pairs if p[0] != "__sentinel__:hello"), key=lambda pair: -pair[1])[:3])


async def _channel_pattern(client: Client, usage: Usage) -> str:
    """The names that end with 0 are a sample of those that end with an ID."""
    if usage.now("pubsub_channels") > _MAX_CHANNELS:
        return ""
    (reply,) = await client.pipeline([("PUBSUB", "CHANNELS", "*0")])
    names = [name for name in reply[:2000] if isinstance(name, bytes)] if isinstance(reply, list) else []
    tally = Tally()
    tally.add(0, names, [1] * len(names), [0] * len(names))
    return next(iter(tally.by_pattern())) if len(names) >= 100 else ""


async def _expiring_patterns(client: Client) -> tuple[str, ...]:
    """Returns the most common forms of the names of keys that expire within a minute."""
    keys: list[bytes] = []
    cursor = b"0"
    for _ in range(5):
        cursor, batch = await client.call("SCAN", cursor, "COUNT", 500)
        keys += batch
        if cursor == b"0":
            break
    lifetimes = await client.pipeline([("PTTL", key) for key in keys]) if keys else []
    soon = (
        key
        for key, ms in zip(keys, lifetimes, strict=True)
        if isinstance(ms, int) and ms != -1 and ms < 60_000
    )
    patterns = Counter(re.sub(r"[0-9a-f-]{8,}|\d+", "*", replies.text(key)) for key in soon)
    return tuple(pattern for pattern, count in patterns.most_common(2) if count >= patterns.total() / 5)
