"""Measures what all servers of a deployment are busy with, at the same time."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace

from redkeep.errors import WireError
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import Usage, counter
from redkeep.observe.usage.clients import IDLE_S, is_application, recent_clients
from redkeep.observe.usage.errorreplies import has_failed_commands
from redkeep.observe.usage.readings import Meter
from redkeep.observe.usage.servertime import application_commands
from redkeep.wire.client import Client

#: Opens a connection to a node that has answered before, and logs in. Raises ``WireError``.
Connect = Callable[[Node], AbstractAsyncContextManager[Client]]

#: Seconds between the two readings. ``check`` ends after the shorter time if no application has sent a command.
WINDOW_S, _FIRST_LOOK_S = 2.0, 0.4
#: Seconds between two probes of a server, and the maximum number of probes per second to all servers.
_PROBE_PAUSE_S, _MAX_PROBE_RATE = 0.02, 500
#: From this number of new connections per second, Redkeep looks for the client that opens them.
_CHURN_PER_S = 10
_OPENED = "total_connections_received"

#: Counters of loss and refusal. If one is not 0, two readings show whether it still rises.
_LOSSES = (
    *("evicted_keys", "evicted_clients", "rejected_connections", "aof_delayed_fsync"),
    *("client_output_buffer_limit_disconnections", "client_query_buffer_limit_disconnections"),
    *("cmdstat_flushall", "cmdstat_flushdb"),
)
#: Errors that Redkeep's own questions cause.
_OWN_ERRORS = ("ERR", "MOVED", "ASK", "WRONGTYPE", "NOAUTH", "NOPERM", "CLUSTERDOWN", "LOADING")
#: What Sentinels, replicas, Redkeep and exporters send to an idle server.
_BACKGROUND = frozenset(("ping", "info", "publish", "auth", "hello", "client", "cluster", "config", "role"))


async def with_usage(checkup: Checkup, connect: Connect) -> Checkup:
    """Sets ``usage`` on each server that answered. A deployment without signs of activity gets only one reading."""
    nodes = [replace(n, usage=_one_reading(n)) for n, _ in checkup.servers]
    # The slow log of a blocked server has the cause, and each further question would take seconds.
    wanted = [n for n in nodes if not n.details.blocked]
    sentinels = [n for n, _ in checkup.sentinels if _refuses_much(n)]
    events = any(map(_has_rare_events, wanted)) or any(recent_clients(n, ["NULL"], IDLE_S) for n in sentinels)
    if events or sentinels or any(map(_has_traffic, wanted)):
        for node in await measure([*wanted, *sentinels], connect, WINDOW_S, end_if_idle=not events):
            # A Sentinel has no slow log, which is not worth reporting.
            usage = replace(node.usage, not_seen={}) if node.usage and node.role == "sentinel" else node.usage
            nodes.append(replace(node, usage=usage))
    return with_nodes(checkup, nodes)


def _refuses_much(sentinel: Node) -> bool:
    """The last command of a client is NULL after an unknown one. Redkeep's own questions cause some errors too."""
    errors, uptime = (counter(sentinel.info, name) for name in ("total_error_replies", "uptime_in_seconds"))
    return bool(recent_clients(sentinel, ["NULL"], IDLE_S)) or errors >= 50 + uptime / 10


def with_nodes(checkup: Checkup, nodes: Sequence[Node]) -> Checkup:
    """Replaces the nodes that have the same names. Of several nodes with one name, the last counts."""
    by_name = {node.name: node for node in nodes}
    return replace(checkup, nodes=tuple(by_name.get(n.name, n) for n in checkup.nodes))


def _one_reading(node: Node) -> Usage:
    info = {**node.info, **node.details.commandstats}
    return Usage(info, info)


def _has_traffic(node: Node) -> bool:
    active = any(is_application(c) and number(c.get("idle")) < IDLE_S for c in node.details.clients)
    sent_kib = counter(node.info, "instantaneous_output_kbps")
    hidden = "client list" in node.details.refused
    calls = counter(node.info, "instantaneous_ops_per_sec")
    # Two checks in a row send about 30 commands a second themselves, so a low rate counts only on a server in use.
    used = sum(counter(node.info, name) for name in ("keyspace_hits", "rdb_changes_since_last_save"))
    in_use = used >= 100 or counter(node.info, "keyspace_misses") >= 1000
    return active or hidden or calls >= (8 if in_use else 60) or sent_kib >= 500


def _has_rare_events(node: Node) -> bool:
    """Whether something might be going on that a short look would miss."""
    info = node.usage.second if node.usage else node.info
    errors = re.findall(r" errorstat_(\S+)", " ".join(info))
    slow = (c for c in node.details.slowlog if c.name.lower() not in _BACKGROUND)
    return (
        any(counter(info, name) for name in _LOSSES)
        or has_failed_commands(info)
        or (node.counts_no_errors and (_has_traffic(node) or counter(info, "cmdstat_auth", "calls") >= 10))
        or any(
            counter(info, f"cmdstat_{name}", "rejected_calls") for name in ("psync", "publish")
        )  # of nodes
        or counter(info, "cmdstat_auth", "failed_calls") >= 10
        or any(code not in _OWN_ERRORS or node.error_count(code) > 1000 for code in errors)
        or sum(c.seconds for c in slow if c.seconds_ago < 5 + c.seconds) >= 0.1
        or counter(info, "expired_stale_perc") >= 10
    )


async def measure(
    nodes: Sequence[Node], connect: Connect, seconds: float, *, end_if_idle: bool = False
) -> list[Node]:
    """Returns the nodes with a new ``usage``. If a node fails, the reason is in ``not_seen`` of its ``usage``."""
    pause = max(_PROBE_PAUSE_S, len(nodes) / _MAX_PROBE_RATE)
    results = {node.name: node for node in nodes}
    meters: dict[str, Meter] = {}

    async def on_each(step: Callable[[Node], Awaitable[None]], names: Sequence[str]) -> None:
        async def guarded(node: Node) -> None:
            try:
                await step(node)
            except (WireError, ValueError, TypeError, LookupError) as error:
                meters.pop(node.name, None)
                reason = error.what if isinstance(error, WireError) else tr("unexpected replies")
                usage = node.usage or _one_reading(node)
                results[node.name] = replace(node, usage=replace(usage, not_seen={"load": reason}))

        await asyncio.gather(*(guarded(results[name]) for name in names))

    async def open_meter(node: Node) -> None:
        meters[node.name] = Meter(node, await stack.enter_async_context(connect(node)))

    async def probe_and_read(node: Node) -> None:
        await meters[node.name].probe(period, pause)
        results[node.name] = await meters[node.name].read()

    async def find_churners(node: Node) -> None:
        if node.usage and node.usage.rate(_OPENED) >= _CHURN_PER_S and not node.details.blocked:
            seen = (*node.usage.new_clients, *await meters[node.name].short_lived_clients())
            new_clients = tuple({c["id"]: c for c in seen}.values())
            results[node.name] = replace(node, usage=replace(node.usage, new_clients=new_clients))

    async with contextlib.AsyncExitStack() as stack:
        await on_each(open_meter, list(results))
        await on_each(lambda node: meters[node.name].start(), list(meters))
        period = _FIRST_LOOK_S if end_if_idle else seconds
        await on_each(probe_and_read, list(meters))
        if end_if_idle and any(_is_active(n.usage) for n in results.values() if n.usage):
            period = seconds - _FIRST_LOOK_S
            await on_each(probe_and_read, list(meters))
        await on_each(find_churners, list(meters))
    return list(results.values())


def _is_active(usage: Usage) -> bool:
    commands = application_commands(usage)
    return (
        any(c.word not in _BACKGROUND or c.calls_per_second >= 25 for c in commands)
        or usage.rise("total_error_replies") > 0
        or usage.rate(_OPENED) >= _CHURN_PER_S
        or max(usage.waits, default=0) >= 0.2
    )
