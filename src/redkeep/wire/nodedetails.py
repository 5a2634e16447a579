"""Collects the details that ``redkeep check`` needs in addition to a server's ``NodeView``. All commands are read-only."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from typing import Any

from redkeep.errors import NodeUnreachable, ReplyError, WireError
from redkeep.model.doctor.checkup import number
from redkeep.model.doctor.nodedetails import (
    FLUSH,
    AclLogEntry,
    Details,
    Sample,
    SentinelHello,
    SlotOwner,
    SlowCommand,
)
from redkeep.model.doctor.usage import OWN_NAME
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.topology import Address, ClusterView, NodeView
from redkeep.wire import replies
from redkeep.wire.client import Client
from redkeep.wire.commandlog import CLIENT_LIST, SLOWLOG, connections, is_own, logged_commands, without_port

#: The beginning of the client name with which Redkeep sends FLUSHALL.
_OWN_FLUSH = "redkeep-flush-"
#: The client name of ``redkeep migrate``, whose slow commands are not the application's.
MIGRATE_CLIENT = "redkeep-migrate"
#: Sentinels find each other through this channel of the servers that they monitor.
_HELLO_CHANNEL = "__sentinel__:hello"

#: Commands that can take over or stop a server. Some installations rename them.
_DANGEROUS_COMMANDS = ("config", "module", "debug", "replicaof", "shutdown")

#: ACL permission -> a command that a Sentinel needs to monitor a server or change its role. A role change is one
#: transaction (sentinelSendReplicaOf in sentinel.c), so a single denied command makes every failover fail.
NEEDED_BY_SENTINELS: dict[str, tuple[str, ...]] = {
    "ping": ("PING",),
    "info": ("INFO",),
    "publish": ("PUBLISH", _HELLO_CHANNEL, "hello"),
    "subscribe": ("SUBSCRIBE", _HELLO_CHANNEL),
    "multi": ("MULTI",),
    "slaveof": ("SLAVEOF", "NO", "ONE"),
    "config|rewrite": ("CONFIG", "REWRITE"),
    "client|kill": ("CLIENT", "KILL", "TYPE", "normal"),
    "exec": ("EXEC",),
}

_SLOTS, _SENTINEL_ID = ("CLUSTER", "SLOTS"), ("SENTINEL", "MYID")
#: The commands that are sent to every server, by their key in ``Details.refused``.
_QUERIES: dict[str, tuple[str, ...]] = {
    "config": ("CONFIG", "GET", "*"),
    "acl": ("ACL", "LIST"),
    "cluster": ("CLUSTER", "NODES"),
    "sentinel": ("SENTINEL", "MASTERS"),
    "modules": ("MODULE", "LIST"),
    "commands": ("COMMAND", "INFO", *_DANGEROUS_COMMANDS, "multi", "exec", "slaveof", "client"),
    "latency": ("LATENCY", "LATEST"),
    "clients": ("CLIENT", "LIST", "TYPE", "pubsub"),
    "refusals": ("ACL", "LOG", "50"),
    "slow": SLOWLOG,
    "calls": ("INFO", "commandstats"),
}
#: The commands whose replies ``examine`` needs, except the first four queries, which ``nodeview.py`` always sends.
COMMANDS = (*list(_QUERIES.values())[4:], _SLOTS, _SENTINEL_ID)
#: The commands whose replies ``brief_details`` needs.
BRIEF_COMMANDS = (SLOWLOG, _QUERIES["calls"])
#: Comes before them, so that the slow log shows whose commands they are.
NAME_CONNECTION = ("CLIENT", "SETNAME", f"{OWN_NAME}check")

#: Key names that known attacks use. Sources: honeypot reports, and exploits that write cron and SSH files.
_ATTACK_KEYS = (
    "backup1", "backup2", "backup3", "backup4", "crackit", "crackit_key", "weaponized", "trojan1", "trojan2", "trojan3",
    "trojan4", "1", "x", "xx", "xxx", "ssh_key", "sshkey", "kinsing", "watchdog", "bash1", "bash2", "bash3",
)  # fmt: skip

#: The number of keys, besides ``_ATTACK_KEYS``, whose values are searched for signs of an attack.
_SAMPLED_KEYS = 200
_SAMPLE = ("SCAN", "0", "COUNT", str(_SAMPLED_KEYS))
#: Only values in this size range are read, because a cron line or an SSH key has such a size.
_MIN_VALUE_BYTES, _MAX_VALUE_BYTES = 16, 4096
#: Only the beginning of each value is read.
_PREFIX_BYTES = 1024

#: Job queue library -> the pattern of its keys, taken from its source code.
QUEUES = {"BullMQ": "bull:*:*", "Sidekiq": "queue:*", "Celery": "_kombu.binding.*", "RQ": "rq:queue*"}
#: Keys per SCAN call (a few ms each), and the maximum number of calls.
_SCAN_COUNT, _SCAN_CALLS = 5_000, 20
#: The maximum number of databases that are searched for job queues, besides database 0.
_MAX_DATABASES = 16

#: PUBSUB CHANNELS looks at every channel, and the server answers no client meanwhile.
_MAX_CHANNELS = 100_000

#: A server counts as blocked while it runs commands that each take at least this number of seconds.
_BLOCKING_S = 1.0

#: Seconds to listen for hello messages. Each Sentinel sends one every two seconds.
_HELLO_SECONDS = 2.3
#: Minimum seconds between the two samples of INFO replication.
_RESAMPLE_SECONDS = 0.12


async def examine(client: Client, view: NodeView, answers: Mapping[tuple[str, ...], Any]) -> Details:
    """Returns a server's details. ``answers`` are its replies from ``observe_with(client, COMMANDS)``.

    Raises ``WireError`` only if the connection is lost.
    """
    is_sentinel = view.role == "sentinel"
    results = {name: answers[command] for name, command in _QUERIES.items()}
    if is_sentinel or view.cluster:  # any other server refuses both commands, which is not worth reporting
        results["own"] = answers[_SENTINEL_ID if is_sentinel else _SLOTS]
    id_or_slots = results.get("own")
    refused = {name: a.what for name, a in results.items() if isinstance(a, ReplyError)}
    acl_log = tuple(map(_acl_log_entry, _items(results["refusals"])))
    # Sentinels name their connections like this: sentinel-1a2b3c4d-pubsub
    sentinels = [c for c in _clients(results["clients"]) if c.get("name", "").startswith("sentinel-")]
    denied = [e for e in acl_log if e.reason in ("command", "channel") and e.client.startswith("sentinel-")]
    sentinel_users = frozenset([*(c.get("user", "default") for c in sentinels), *(e.user for e in denied)])
    further = [command for user in sentinel_users for command in _dry_runs(user)]
    if number(view.info.get("connected_clients"), 2) > 1 + (view.role == "replica"):
        further.append(CLIENT_LIST)
    if view.keys and not is_sentinel:  # a Cluster replica serves reads only after READONLY
        further += [("READONLY",), _SAMPLE] if view.cluster else [_SAMPLE]
    more = dict(zip(further, await client.pipeline(further) if further else (), strict=True))
    clients = more.get(CLIENT_LIST)
    if isinstance(clients, ReplyError) and not is_sentinel:
        refused["client list"] = clients.what
    samples, read_error = await _sample_values(client, more[_SAMPLE]) if _SAMPLE in more else ((), "")
    flush_count = count_flushes(results["calls"])
    if any(_items(entry)[5:6] == [own_flush_name(flush_count).encode()] for entry in _items(results["slow"])):
        flush_count = 0
    return Details(
        slot_owners=_slot_owners(id_or_slots) if view.cluster else (),
        modules=_module_names(results["modules"]),
        module_files=_module_files(results["modules"]),
        samples=samples,
        commands=_command_names(results["commands"]),
        stalls=_longest_latencies(results["latency"]),
        sentinel_users=sentinel_users,
        missing_sentinel_rights=_missing_rights(more, sentinel_users),
        acl_log=acl_log,
        slowlog=logged_commands(results["slow"], view.info),
        commandstats=_commandstats(results["calls"]),
        clients=tuple(c for c in connections(clients) if not is_own(c)),
        event_channels=() if is_sentinel else await _event_channels(client, view, bool(sentinels)),
        flush_count=flush_count,
        recent_flushes=_recent_flushes(await client.call("CLIENT", "LIST")) if flush_count else (),
        open_slot_keys=await _open_slot_keys(client, view.cluster) if view.cluster else {},
        sentinel_id=replies.text(id_or_slots) if is_sentinel and isinstance(id_or_slots, bytes) else "",
        refused=refused | ({"data": read_error} if read_error else {}),
        queues=await _evictable_queues(client, view),
    )


def brief_details(view: NodeView, answers: Mapping[tuple[str, ...], Any], *, waited: float) -> Details:
    """Returns the details that need no further command. ``waited`` is the time that ``answers`` took, in seconds."""
    slowlog = logged_commands(answers[SLOWLOG], view.info)
    recent = [c.seconds for c in slowlog if c.seconds >= _BLOCKING_S and c.seconds_ago < waited + 3]
    return Details(
        slowlog=slowlog,
        blocked=waited >= _BLOCKING_S and bool(recent) and sum(c.seconds >= _BLOCKING_S for c in slowlog) > 1,
        commandstats=_commandstats(answers[_QUERIES["calls"]]),
    )


def _commandstats(reply: Any) -> dict[str, str]:
    return replies.info(reply) if isinstance(reply, bytes) else {}


def _items(reply: Any) -> list[Any]:
    """Returns the elements of an array reply, or an empty list for an error or any other reply."""
    return reply if isinstance(reply, list) else []


async def _event_channels(client: Client, view: NodeView, has_sentinels: bool) -> tuple[str, ...]:
    if not int(has_sentinels) < number(view.info.get("pubsub_channels")) <= _MAX_CHANNELS:
        return ()
    (reply,) = await client.pipeline([("PUBSUB", "CHANNELS", "__key*@*__:*")])
    return tuple(sorted(replies.text(name) for name in _items(reply)[:1000] if isinstance(name, bytes)))


async def _evictable_queues(client: Client, view: NodeView) -> tuple[str, ...]:
    """Returns the job queue libraries that have keys in any database; none if the server has never evicted a key."""
    if view.info.get("evicted_keys", "0") == "0":
        return ()
    libraries = await job_queues(client)
    other_databases = [key[2:] for key in view.info if key[:2] == "db" and number(key[2:]) > 0]
    for database in other_databases[:_MAX_DATABASES]:
        await client.pipeline([("SELECT", database)])
        libraries += await job_queues(client)
        await client.pipeline([("SELECT", "0")])
    return tuple(dict.fromkeys(libraries))


async def job_queues(client: Client) -> tuple[str, ...]:
    """Returns the job queue libraries that have keys in the selected database. Scans only part of a large database."""
    libraries = []
    for library, pattern in QUEUES.items():
        cursor: Any = "0"
        for _ in range(_SCAN_CALLS):
            (reply,) = await client.pipeline([("SCAN", cursor, "MATCH", pattern, "COUNT", _SCAN_COUNT)])
            if len(_items(reply)) != 2:
                break
            cursor, keys = reply
            if keys:
                libraries.append(library)
            if keys or cursor == b"0":
                break
    return tuple(libraries)


def _slot_owners(reply: Any) -> tuple[SlotOwner, ...]:
    """Returns each server in CLUSTER SLOTS once, with the host name or address that clients should prefer."""
    # Nearly all nodes send the same reply, and comparing it is much faster than parsing it.
    if not _last_slots or _last_slots[0][0] != reply:
        _last_slots[:] = [(reply, _parse_slot_owners(reply))]
    return _last_slots[0][1]


#: The last reply to CLUSTER SLOTS, and its servers.
_last_slots: list[tuple[Any, tuple[SlotOwner, ...]]] = []


def _parse_slot_owners(reply: Any) -> tuple[SlotOwner, ...]:
    owners = {}
    for entry in _items(reply):
        for server in _items(entry)[2:]:
            try:
                owner = _cached_owner(server[0], server[1], server[2])
            except TypeError, LookupError:
                continue
            owners[id(owner)] = owner
    return tuple(owners.values())


@lru_cache(maxsize=1 << 14)
def _cached_owner(host: object, port: object, node_id: object) -> SlotOwner:
    """Identical entries from different nodes share one object, and are checked once. Raises ``TypeError``."""
    if not (isinstance(host, bytes | None) and isinstance(port, int) and isinstance(node_id, bytes)):
        raise TypeError("not a server of CLUSTER SLOTS")
    return SlotOwner(Address(replies.text(host or b""), port), replies.text(node_id), host is None)


async def _open_slot_keys(client: Client, cluster: ClusterView) -> dict[int, int]:
    """Returns the number of keys that this node has in each hash slot that it is migrating or importing."""
    slots = sorted({*cluster.me.migrating, *cluster.me.importing})
    counts = await client.pipeline([("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots]) if slots else []
    return {slot: count for slot, count in zip(slots, counts, strict=True) if isinstance(count, int)}


async def resample_replication(client: Client, details: Details, since: float) -> Details:
    """Adds a second sample of INFO replication to ``details``. ``since`` is the monotonic time of the first sample."""
    await asyncio.sleep(max(0.0, _RESAMPLE_SECONDS - (time.monotonic() - since)))
    seconds = time.monotonic() - since
    try:
        sample = replies.info(await client.call("INFO", "replication"))
    except WireError, ValueError:
        return details
    return replace(details, second_sample=sample, sample_seconds=seconds)


def _module_files(reply: Any) -> tuple[LoadedModule, ...]:
    with suppress(ValueError, KeyError, TypeError):
        return replies.module_list(_items(reply))
    return ()


def _module_names(reply: Any) -> tuple[str, ...]:
    names = []
    for entry in _items(reply):
        with suppress(ValueError, KeyError, TypeError):
            names.append(replies.flat_map(entry[:4])["name"])
    return tuple(names)


def _command_names(reply: Any) -> frozenset[str] | None:
    """Returns the commands that exist according to COMMAND INFO, or ``None`` if the server refused COMMAND INFO."""
    if not isinstance(reply, list):
        return None
    return frozenset(replies.text(e[0]).lower() for e in reply if _items(e))


def _clients(reply: Any) -> list[dict[str, str]]:
    """Parses CLIENT LIST."""
    return (
        list(map(replies.client_fields, replies.text(reply).splitlines())) if isinstance(reply, bytes) else []
    )


def _dry_runs(user: str) -> list[tuple[str, ...]]:
    return [("ACL", "DRYRUN", user, *words) for words in NEEDED_BY_SENTINELS.values()]


def _missing_rights(
    by_command: Mapping[tuple[str, ...], Any], users: frozenset[str]
) -> dict[str, tuple[str, ...]]:
    """Returns user -> the ACL permissions that a Sentinel needs and that this user lacks.

    Omits a user if the server refuses ACL DRYRUN.
    """
    missing = {}
    for user in users:
        answers = [by_command[command] for command in _dry_runs(user)]
        if any(isinstance(r, ReplyError) and "DRYRUN" in r.what.upper() for r in answers):
            continue
        denials = {
            right: replies.text(reply)
            for right, reply in zip(NEEDED_BY_SENTINELS, answers, strict=True)
            if isinstance(reply, bytes) and reply != b"OK"
        }
        missing[user] = tuple(
            f"&{_HELLO_CHANNEL}" if "channel" in why else right for right, why in denials.items()
        )
    return missing


def _acl_log_entry(entry: Any) -> AclLogEntry:
    fields = replies.flat_map(entry)
    client = replies.client_fields(fields.get("client-info", ""))
    return AclLogEntry(
        fields["reason"],
        fields["username"],
        fields["object"],
        client.get("name", ""),
        without_port(client.get("addr", "")),
        replies.integer(fields["count"]),
        float(fields["age-seconds"]),
    )


def own_flush_name(number: int) -> str:
    """The client name with which ``keys/flushing.py`` sends the flush that has this number in INFO commandstats."""
    return f"{_OWN_FLUSH}{number}"


def count_flushes(reply: Any) -> int:
    """Returns the number of FLUSHALL and FLUSHDB calls in INFO commandstats."""
    calls = replies.info(reply) if isinstance(reply, bytes) else {}
    matches = (re.match(r"calls=(\d+)", calls.get(f"cmdstat_{name.lower()}", "")) for name in FLUSH)
    return sum(int(match[1]) for match in matches if match)


def _recent_flushes(reply: Any) -> tuple[SlowCommand, ...]:
    """Returns each FLUSHALL or FLUSHDB that is a client's last command. Its age is the client's idle time."""
    return tuple(
        SlowCommand(name, without_port(c.get("addr", "")), 0.0, float(c.get("idle", 0)))
        for c in _clients(reply)
        if (name := c.get("cmd", "").upper()) in FLUSH
    )


def _longest_latencies(reply: Any) -> dict[str, int]:
    """Returns event -> longest latency in ms. An entry of LATENCY LATEST is: event, time, latest, longest."""
    return {replies.text(e[0]): e[3] for e in _items(reply) if len(_items(e)) >= 4 and isinstance(e[3], int)}


async def _sample_values(client: Client, scanned: Any) -> tuple[tuple[Sample, ...], str]:
    """Reads the first bytes of small strings: those in ``_ATTACK_KEYS``, and those in the reply to ``_SAMPLE``.

    Returns the samples, and the server's error reply if it denies the read commands.
    """
    names: list[bytes | str] = list(_ATTACK_KEYS)
    if len(_items(scanned)) == 2:
        names += [key for key in _items(scanned[1])[:_SAMPLED_KEYS] if isinstance(key, bytes)]
    sizes = await client.pipeline([("STRLEN", name) for name in names])
    small = [
        name
        for name, size in zip(names, sizes, strict=True)
        if isinstance(size, int) and _MIN_VALUE_BYTES <= size <= _MAX_VALUE_BYTES
    ]
    values = await client.pipeline([("GETRANGE", name, 0, _PREFIX_BYTES) for name in small]) if small else []
    prefixes = {
        replies.text(name): replies.text(value)
        for name, value in zip(small, values, strict=True)
        if isinstance(value, bytes)
    }
    # Report a denied or renamed command, but not errors about a key's type or shard.
    errors = (a.what for a in (scanned, *sizes, *values) if isinstance(a, ReplyError))
    refusal = next((e for e in errors if e.startswith(("NOPERM", "ERR unknown command"))), "")
    return tuple(Sample(key, text) for key, text in prefixes.items()), refusal


async def hello_sentinels(client: Client) -> tuple[SentinelHello, ...]:
    """Returns the Sentinels that publish hello messages on this server. Raises ``WireError``.

    The connection cannot be used for anything else afterwards.
    """
    await client.pipeline([NAME_CONNECTION])
    match await client.call("PUBSUB", "NUMSUB", _HELLO_CHANNEL):  # each Sentinel also subscribes
        case [_, int(count)] if count:
            await client.call("SUBSCRIBE", _HELLO_CHANNEL)
        case _:
            return ()
    sentinels: dict[str, SentinelHello] = {}
    deadline = time.monotonic() + _HELLO_SECONDS
    while len(sentinels) < count and (remaining := deadline - time.monotonic()) > 0:
        try:
            message = await client.message(timeout=remaining)
        except NodeUnreachable:
            break
        if len(_items(message)) == 3:
            parts = replies.text(message[2]).split(",")  # IP address, port, run ID, and five more fields
            if len(parts) >= 8 and re.fullmatch("[0-9]{1,5}", parts[1]):
                ip, port, run_id = parts[:3]
                sentinels[run_id] = SentinelHello(Address(ip, int(port)), run_id)
    return tuple(sentinels.values())
