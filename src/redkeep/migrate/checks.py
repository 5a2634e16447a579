"""Checks before a migration starts, so that it does not fail halfway."""

from __future__ import annotations

from typing import TYPE_CHECKING

from redkeep.errors import RefusedError, ReplyError
from redkeep.model.engine import Capability
from redkeep.wire import replies

if TYPE_CHECKING:
    from redkeep.keys.primaries import Primary
    from redkeep.migrate.migration import Sides
    from redkeep.wire.client import Client

#: Prefix of Redkeep's own test keys; they expire within a minute.
_PROBE_PREFIX = b"redkeep:"
#: Maximum length of an address in ``nodes.conf``. Valkey 9.1 crashes at startup with a longer one.
_MAX_ADDRESS = 45
#: Commands that are useful only with several keys, or that can access any key.
_MULTI_KEY = (
    "mget mset msetnx rename renamenx copy sort move rpoplpush brpoplpush lmove blmove smove bitop pfmerge "
    "sdiff sinter sunion sdiffstore sinterstore sunionstore sintercard zdiff zinter zunion zdiffstore zinterstore "
    "zunionstore zintercard zrangestore georadius geosearchstore lmpop blmpop zmpop bzmpop "
    "eval evalsha fcall select swapdb"
)


async def check(sides: Sides) -> str:
    """Returns why keys must be copied instead of replicated, or an empty string.

    Raises ``RefusedError`` if the migration cannot work. Changes nothing.
    """
    old, new = sides.old, sides.new
    if old.info.get("run_id") == new.info.get("run_id"):
        raise RefusedError("that is the same server", where=old.name, next="name the old server")
    if old.info.get("redis_mode") == "sentinel":
        raise RefusedError(
            "that is a Sentinel",
            where=old.name,
            next=f"redkeep migrate sentinel://{old.name}/NAME (the name under which it watches the primary)",
        )
    if old.info.get("role") != "master":
        raise RefusedError("that is a replica", where=old.name, next="name its primary")
    reason = await _why_no_replication(sides)
    if not reason and sides.cluster and len(sides.old_address.host) > _MAX_ADDRESS:
        raise RefusedError(
            f"for a Cluster, the old server's name can have at most {_MAX_ADDRESS} characters",
            where=old.name,
            next="name its IP address instead",
        )
    await _check_databases(sides)
    await check_empty(sides)
    if not reason:  # copying has its own checks for unsupported values and memory
        await _check_modules(sides)
        _check_memory(sides)
        await _check_sentinels(sides)
    return reason


async def _why_no_replication(sides: Sides) -> str:
    old, new = sides.old.engine, sides.new.engine
    if sides.source.cluster:
        return "it is a Cluster"
    if not old.supports(Capability.REPLICA_NAMES):
        return f"{old.name} is too old"
    if not new.loads_from(old):
        return f"{new.name} cannot read snapshots of {old.name}"
    # Without arguments, these commands only return an error, which shows whether they exist.
    names = ("PSYNC", "REPLICAOF", "CONFIG")
    answers = await sides.old.client.pipeline([(name,) for name in names])
    missing = [n for n, a in zip(names, answers, strict=True) if "unknown command" in str(a).lower()]
    return f"it does not know {' and '.join(missing)}" if missing else ""


async def _check_modules(sides: Sides) -> None:
    try:
        old_modules, new_modules = [
            {str(replies.flat_map(module)["name"]) for module in await node.client.call("MODULE", "LIST")}
            for node in (sides.old, sides.new)
        ]
    except ReplyError:  # not allowed; missing modules will show during the copy
        return
    if missing := sorted(old_modules - new_modules):
        raise RefusedError(
            f"the old server has modules that the new one lacks: {', '.join(missing)}",
            where=sides.old.name,
            next="install them on the new hosts, or, if no key uses them, MODULE UNLOAD on the old server",
        )


async def _check_databases(sides: Sides) -> None:
    new, needed = sides.new, max(sides.source.databases, default=0) + 1
    name = "cluster-databases" if sides.cluster else "databases"  # Valkey 9
    config = replies.flat_map(await new.client.call("CONFIG", "GET", name))
    count = int(config.get(name, 1))
    if needed > count:
        raise RefusedError(
            f"the old server has keys in database {needed - 1}, and the new one has databases 0 to {count - 1}",
            where=str(sides.deployment.file),
            next=f"settings: {{{name}: {needed}}}, then redkeep apply"
            if name in config
            else "a Cluster of this version has database 0 only: move those keys there, or take mode: sentinel",
        )


def _check_memory(sides: Sides) -> None:
    new = sides.new
    used, limit = int(sides.old.info["used_memory"]), int(new.info.get("maxmemory") or 0)
    limit = limit or int(new.info.get("total_system_memory") or 0) // 2
    if limit and used > limit:
        raise RefusedError(
            f"the data takes {used >> 20:,} MB, and the new server has room for {limit >> 20:,} MB",
            where=new.name,
            next="take hosts with more memory, or raise maxmemory in the deployment file",
        )


async def check_empty(sides: Sides) -> None:
    """Raises ``RefusedError`` if the deployment has keys: a full synchronization would delete them."""
    for database in sides.target.databases:
        await sides.target.select(database)
        await _check_empty(sides, sides.new.client)
    if sides.cluster:
        for node in sides.state.desired.servers:
            await _check_empty(sides, await sides.deployment.fleet.client(node))


async def _check_empty(sides: Sides, client: Client) -> None:
    cursor = None
    while cursor != b"0":
        cursor, keys = await client.call("SCAN", cursor or 0, "COUNT", 1000)
        if any(not key.startswith(_PROBE_PREFIX) for key in keys):
            raise RefusedError(
                "the deployment has keys already, which would be lost",
                where=str(sides.deployment.file),
                next="migrate into an empty deployment; redkeep cli, then FLUSHALL, deletes all keys",
            )


async def _check_sentinels(sides: Sides) -> None:
    """Requires a sentinel:// URL if Sentinels monitor the old server: they would fail over after the cutover."""
    if sides.migration.source.startswith("sentinel"):
        return
    clients = replies.text(await sides.old.client.call("CLIENT", "LIST"))
    for line in clients.splitlines():
        client = dict(word.partition("=")[::2] for word in line.split())
        if client.get("name", "").startswith("sentinel-"):
            host = client["addr"].rpartition(":")[0]
            raise RefusedError(
                "Sentinels watch this server, and have to be told of the migration",
                where=sides.old.name,
                next=f"redkeep migrate sentinel://{host}:26379/NAME (the name under which they watch it)",
            )


async def multi_key_commands(old: Primary) -> list[str]:
    """Returns the multi-key commands used on the old server, most frequent first: ``MGET (1,200 calls)``.

    A Cluster refuses them for keys in different hash slots.
    """
    stats = replies.info(await old.client.call("INFO", "commandstats"))
    calls = {name.removeprefix("cmdstat_"): replies.fields(text) for name, text in stats.items()}
    counts = {name: int(calls[name]["calls"]) for name in _MULTI_KEY.split() if name in calls}
    return [f"{name.upper()} ({counts[name]:,} calls)" for name in sorted(counts, key=lambda n: -counts[n])]
