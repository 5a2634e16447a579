"""Parsers for server replies. No I/O. Hostile input raises ``ValueError`` and never causes a hang."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

from redkeep.errors import ReplyError
from redkeep.model.modules.installed import BUILT_IN, LoadedModule
from redkeep.model.slots import SlotRange
from redkeep.model.topology import Address, ClusterNode, ClusterView, ReplicaLine, SentinelEntry, SentinelPeer

_TOO_LARGE = 1 << 64

#: Maximum number of nodes in one reply. A Cluster is designed for up to 1,000 nodes, so twice as many are implausible.
_MAX_NODES = 2000


def text(value: Any) -> str:
    """Returns a reply as text. Invalid UTF-8 stays visible as \\xNN."""
    if isinstance(value, bytes):
        return value.decode("utf-8", "backslashreplace")
    return str(value)


def integer(value: str | int) -> int:
    """Parses a 64-bit integer. Raises ``ValueError`` for anything else."""
    number = int(value)
    if abs(number) >= _TOO_LARGE:
        raise ValueError(f"number too large: {len(str(number))} digits")
    return number


def info(reply: Any) -> dict[str, str]:
    """Parses INFO into one flat mapping, without the section headers."""
    return dict([line.split(":", 1) for line in text(reply).splitlines() if ":" in line and line[0] != "#"])


def info_modules(reply: Any) -> tuple[LoadedModule, ...]:
    """Finds the modules in INFO, where they all have the same key. Leaves out the built-in ones."""
    found = re.findall(r"^module:name=([^,\r\n]+),ver=(-?\d{1,10})", text(reply), re.MULTILINE)
    return tuple(LoadedModule(name, int(version)) for name, version in sorted(found) if name not in BUILT_IN)


def module_list(reply: Any) -> tuple[LoadedModule, ...]:
    """Parses MODULE LIST. Leaves out the built-in modules."""
    entries = (dict(zip(map(text, entry[::2]), entry[1::2], strict=True)) for entry in reply)
    modules = (
        LoadedModule(
            text(e["name"]), int(e["ver"]), text(e.get("path", "")), tuple(map(text, e.get("args", ())))
        )
        for e in entries
    )
    return tuple(sorted((m for m in modules if m.name not in BUILT_IN), key=lambda m: m.name))


def seconds(reply: Any) -> float:
    """Parses TIME into Unix seconds. Raises ``ReplyError`` if the reply is an error."""
    if isinstance(reply, ReplyError):
        raise reply
    whole, microseconds = reply
    return int(whole) + int(microseconds) / 1e6


def flat_map(reply: Any) -> dict[str, str]:
    """Parses alternating names and values, as in CONFIG GET and the entries of SENTINEL replies."""
    if isinstance(reply, Mapping):
        return {text(k): text(v) for k, v in reply.items()}
    if not isinstance(reply, Sequence) or isinstance(reply, str | bytes) or len(reply) % 2:
        raise ValueError(f"not a list of pairs: {reply!r:.80}")
    try:
        # Decode all at once for speed: CONFIG GET returns five hundred strings.
        words = b"\0".join(reply).decode().split("\0")
    except UnicodeDecodeError, TypeError:
        words = []
    if len(words) != len(reply):
        words = [text(value) for value in reply]
    return dict(zip(words[::2], words[1::2], strict=True))


def info_fields(value: str) -> dict[str, str]:
    """Parses a value of INFO that has several fields, such as ``ip=10.0.0.1,port=6379,state=online``."""
    return dict(part.split("=", 1) for part in value.split(",") if "=" in part)


def client_fields(line: str) -> dict[str, str]:
    """Parses a line of CLIENT LIST, such as ``addr=10.0.0.1:4711 name=worker``."""
    return dict(part.split("=", 1) for part in line.split() if "=" in part)


def replica_lines(values: Mapping[str, str]) -> tuple[ReplicaLine, ...]:
    """Parses the ``slave0:``, ``slave1:`` ... lines of a primary's INFO replication."""
    keys = [key for key in values if key[:5] == "slave" and key[5:].isdecimal()]
    if len(keys) > _MAX_NODES:
        raise ValueError(f"too many replicas of one server: {len(keys)}")
    return tuple(
        ReplicaLine(_address(f), f.get("state", ""), integer(f.get("offset", 0)), integer(f.get("lag", -1)))
        for f in (info_fields(values[key]) for key in keys)
        if f.get("port") != "-1"  # a backup that receives its snapshot (hostscripts/backup/snapshot.sh)
    )


def _address(entry: Mapping[str, str]) -> Address:
    return Address(entry["ip"], integer(entry["port"]))


@lru_cache(maxsize=1 << 14)
def cluster_node(line: str) -> ClusterNode:
    """Parses a line of CLUSTER NODES: ``id ip:port@bus[,hostname] flags primary ping pong epoch link slot...``.

    The result is cached, because each of N nodes sends N lines, and most lines are the same on all nodes.
    """
    parts = line.split(" ")
    if len(parts) < 8:
        raise ValueError(f"not a line of CLUSTER NODES: {line[:80]!r}")
    address_and_bus, _, extra = parts[1].partition(",")
    hostname = extra.partition(",")[0]
    address, _, bus = address_and_bus.partition("@")
    host, _, port = address.rpartition(":")
    migrating: dict[int, str] = {}
    importing: dict[int, str] = {}
    ranges: list[SlotRange] = []
    for item in parts[8:]:
        if item.startswith("["):
            if match := re.fullmatch(r"\[(\d+)-([<>])-(\w+)\]", item):  # [SLOT->-TARGET] or [SLOT-<-SOURCE]
                slot, direction, other_node = match.groups()
                (migrating if direction == ">" else importing)[integer(slot)] = other_node
        elif item:
            ranges.append(SlotRange.parse(item))
    return ClusterNode(
        id=parts[0],
        address=Address(host, integer(port or 0)),
        bus_port=integer(bus or 0),
        flags=frozenset(parts[2].split(",")),
        primary_id="" if parts[3] == "-" else parts[3],
        config_epoch=integer(parts[6]),
        link_up=parts[7] == "connected",
        slots=tuple(ranges),
        migrating=migrating,
        importing=importing,
        hostname="" if "=" in hostname else hostname,  # NAME=VALUE is an auxiliary field
    )


def pong_times(nodes: object) -> dict[str, int]:
    """Returns node ID -> the Unix time of its last pong in ms, or 0, from the reply to CLUSTER NODES."""
    return {
        words[0]: integer(words[5]) for words in map(str.split, text(nodes).splitlines()) if len(words) > 5
    }


#: The PING and PONG times in a line of CLUSTER NODES. They are replaced with 0, so that ``cluster_node`` can use its cache.
_TIMES = re.compile(r" \d+ \d+ (?=\d+ (?:dis)?connected)")


def cluster_nodes(reply: Any) -> tuple[ClusterNode, ...]:
    output = text(reply)
    if output.count("\n") > _MAX_NODES:
        raise ValueError(f"too many nodes in one Cluster: {output.count(chr(10))}")
    return tuple([cluster_node(line) for line in _TIMES.sub(" 0 0 ", output).splitlines() if line])


def cluster_view(nodes_reply: Any, info_reply: Any) -> ClusterView:
    nodes, state = cluster_nodes(nodes_reply), info(info_reply)
    my_id = next((n.id for n in nodes if "myself" in n.flags), None)
    if my_id is None:
        raise ValueError("CLUSTER NODES has no line for the node itself")
    return ClusterView(
        my_id=my_id,
        state_ok=state.get("cluster_state") == "ok",
        slots_assigned=integer(state.get("cluster_slots_assigned", 0)),
        current_epoch=integer(state.get("cluster_current_epoch", 0)),
        nodes=nodes,
    )


def sentinel_entry(entry: Mapping[str, str], replicas: Any, sentinels: Any) -> SentinelEntry:
    """Parses one entry of SENTINEL MASTERS, with its SENTINEL REPLICAS and SENTINEL SENTINELS."""
    replicas, sentinels = _sentinel_peers(replicas), _sentinel_peers(sentinels)
    return SentinelEntry(
        name=entry["name"],
        address=_address(entry),
        flags=frozenset(entry.get("flags", "").split(",")),
        quorum=integer(entry.get("quorum", 0)),
        config_epoch=integer(entry.get("config-epoch", 0)),
        replicas=tuple(peer.address for peer in replicas),
        sentinels=tuple(peer.address for peer in sentinels),
        settings=dict(entry),
        replica_details=replicas,
        sentinel_details=sentinels,
    )


def _sentinel_peers(reply: Any) -> tuple[SentinelPeer, ...]:
    entries = [flat_map(e) for e in reply] if isinstance(reply, Sequence) else []
    if len(entries) > _MAX_NODES:
        raise ValueError(f"too many replicas or Sentinels of one primary: {len(entries)}")
    return tuple(
        SentinelPeer(_address(e), e.get("runid", ""), frozenset(e.get("flags", "").split(",")), e)
        for e in entries
        if "ip" in e and "port" in e
    )


def command_calls(reply: Any) -> dict[str, int] | None:
    """Reads INFO commandstats: command -> number of calls. Returns ``None`` if the server reports none."""
    calls = {
        name.removeprefix("cmdstat_").lower(): info_fields(value).get("calls", "")
        for name, value in info(reply).items()
        if name.startswith("cmdstat_")
    }
    return {name: int(count) for name, count in calls.items() if count.isdecimal()} or None
