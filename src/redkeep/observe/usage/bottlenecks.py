"""Decides what dominates a server's time or traffic. No I/O.

``culprits.py`` uses these decisions to ask for more evidence, and the rules of ``redkeep check`` report them.
"""

from __future__ import annotations

import statistics
from typing import Literal

from redkeep.model.doctor.checkup import Node
from redkeep.model.doctor.nodedetails import SlowCommand
from redkeep.model.doctor.usage import Usage
from redkeep.model.grouping import by_key
from redkeep.observe.usage.servertime import (
    CONTAINERS,
    REPLICATION,
    CommandTime,
    busy_share,
    categories,
    commands_per_second,
    expiry_share,
    own_work,
    stopped_share,
    traffic,
)

MIB = 1024**2
#: Maximum age of the slow log entries that count.
RECENT_S = 900
#: A server that works for this fraction of the time has no room for a peak.
SATURATED = 0.85
#: No command on a key below the first size is slow. From the second size, a key is large.
_SMALL_KEY_BYTES, LARGE_KEY_BYTES = 32 * 1024, MIB // 2
#: A command with this number of arguments has much to do.
MANY_ARGUMENTS = 5000
#: KEYS takes about a millisecond for this number of keys.
_FEW_KEYS = 5000
#: Commands whose time does not depend on their first key alone.
_MANY_KEYS = frozenset((
    "mget", "sinter", "sunion", "sdiff", "sintercard", "zinter", "zunion", "zdiff", "zintercard", "pfcount", "sort_ro",
    "xread", "lcs",
))  # fmt: skip
#: A client needs the map of hash slots once, and again after MOVED.
SLOT_MAPS = ("cluster|slots", "cluster|nodes", "cluster|shards")
#: Commands that fork, and those with which Redkeep moves keys. Neither are the application's.
_FORKS, _MOVES_KEYS = ("bgsave", "bgrewriteaof"), ("migrate", "restore", "restore-asking")


def expensive_command(node: Node) -> CommandTime | None:
    """Returns the command that takes much of the server's time now, because each of its calls does much work."""
    for command in own_work(node):
        work_ms = command.work / command.calls_per_second * 1000
        if command.name not in _FORKS and (
            (work_ms >= 1 and command.share >= 0.1 and command.work >= 0.04)
            or (
                work_ms >= 0.2
                and command.share >= 0.2
                and command.work >= 0.04
                and command.name not in CONTAINERS
            )
            or (work_ms >= 0.05 and command.share >= 0.1 and command.work >= 0.02 and command.name == "scan")
            or (command.name in SLOT_MAPS and command.calls_per_second >= 100)
            or (work_ms >= 0.05 and command.share >= 0.4 and command.work >= 0.15)
            or (work_ms >= 0.5 and command.work >= 0.02 and command.name == "keys")
        ):
            return command
    return None


def recent_slow_commands(node: Node, *, managed: bool = False) -> list[SlowCommand]:
    """Returns the applications' entries of the slow log. A replica's primary is reported for what it replicates."""
    ignored = {*REPLICATION, *_FORKS, *(_MOVES_KEYS if managed else ())}
    return [
        c
        for c in node.details.slowlog
        if c.seconds_ago < RECENT_S and c.name.lower() not in ignored
        if not (node.role == "replica" and "write" in categories(c.name))
    ]


def cost(node: Node, command: SlowCommand) -> Literal["cheap", "expensive", "unknown"]:
    """Judges an entry of the slow log by the work that it had to do. If a cheap command was slow, the host was."""
    name, kinds = command.name.lower(), categories(command.name)
    key = node.usage.slow_keys.get(command.key) if node.usage else None
    size = key.size if key else None
    if name == "keys":
        return "expensive" if node.keys >= _FEW_KEYS else "cheap"
    if name in ("save", "debug") or command.arguments >= MANY_ARGUMENTS:
        return "expensive"
    if name in CONTAINERS or name in _MANY_KEYS or name.endswith("publish") or command.arguments > 100:
        return "unknown"
    if size is not None and size >= LARGE_KEY_BYTES and ("fast" not in kinds or "string" in kinds):
        return "expensive"
    if "fast" in kinds or name in (
        "set",
        "setex",
        "psetex",
        "info",
        "cluster",
        "config",
        "client",
        "command",
    ):
        return "cheap"
    return "cheap" if "read" in kinds and size is not None and size < _SMALL_KEY_BYTES else "unknown"


def blocking_calls(node: Node, *, managed: bool = False) -> list[SlowCommand]:
    """Returns the slow log's calls of the command that blocked the server longest; none if that was harmless."""
    entries = [(c, cost(node, c)) for c in recent_slow_commands(node, managed=managed)]
    cheap = [c.seconds for c, kind in entries if kind == "cheap"]
    starved = node.usage is not None and is_starved(node.usage)
    candidates: list[list[SlowCommand]] = [[]]
    for group in by_key((c.name, (c, kind)) for c, kind in entries if kind != "cheap").values():
        calls, sure = [c for c, _ in group], any(kind == "expensive" for _, kind in group)
        # If cheap commands took about as long, these calls prove nothing about the application.
        like_cheap = bool(cheap) and max(cheap) * 2 >= statistics.median(c.seconds for c in calls)
        by_hand = calls[0].name.lower() in {*CONTAINERS, "debug"}  # such as loading data once
        harmful_s = 1.0 if by_hand else 0.3 if sure and len(calls) >= 3 else 0.5
        if (sure or not (like_cheap or starved)) and sum(c.seconds for c in calls) >= harmful_s:
            candidates.append(calls)
    return max(candidates, key=lambda calls: sum(c.seconds for c in calls))


def is_starved(usage: Usage) -> bool:
    """Whether cheap commands wait although the server has little to do."""
    stopped = stopped_share(usage)
    throttled = usage.pressure is not None and usage.pressure.throttled >= 0.2
    return throttled or stopped >= 0.3 or (stopped >= 0.1 and max(usage.waits) >= 0.25)


def waits_for_disk(node: Node) -> bool:
    """Whether writes wait for the append-only file now."""
    usage = node.usage
    if usage is None or usage.second.get("aof_enabled") != "1" or not usage.rise("aof_current_size"):
        return False
    if node.setting("appendfsync") == "always":
        return stopped_share(usage, shortest=0.004) >= 0.25 and usage.round_trip >= 0.004
    pending = usage.now("aof_pending_bio_fsync") and is_starved(usage)
    return bool(usage.rise("aof_delayed_fsync") or pending)


def expires_much(usage: Usage) -> bool:
    """A server spends at most a quarter of its time on expiry, unless single keys are large."""
    if "expire_cycle_cpu_milliseconds" not in usage.second:
        return usage.rate("expired_time_cap_reached_count") >= 3
    return expiry_share(usage) >= 0.1 and usage.rise("expired_keys") > 0


def heavy_traffic(usage: Usage) -> Literal["", "replies", "requests"]:
    """Says whether large replies or requests fill the network. Keys that Redkeep copies do not count."""
    (received, sent), calls = traffic(usage), max(1.0, commands_per_second(usage))
    if "dump" in usage.own_commands:
        return ""
    large_key = any((key.size or 0) >= LARGE_KEY_BYTES for key in usage.large_keys)
    if sent >= 100 * MIB or (sent >= 5 * MIB and sent / calls >= (4096 if large_key else 64 * 1024)):
        return "replies"
    return "requests" if received >= 5 * MIB and received / calls >= 64 * 1024 else ""


def is_loaded(usage: Usage) -> bool:
    """Whether the load is high enough for one hot key to matter."""
    calls = commands_per_second(usage) if usage.seconds else 0
    return calls >= 5000 or (calls >= 1000 and busy_share(usage) >= 0.25)
