"""Checks before a migration starts, to keep it from failing halfway."""

from __future__ import annotations

from redkeep.errors import RefusedError, ReplyError
from redkeep.keys.primaries import primaries_of
from redkeep.migrate.migration import Sides, config_get
from redkeep.model.engine import Capability
from redkeep.wire import replies
from redkeep.wire.client import Client

#: Prefix of Redkeep's own test keys. They expire within a minute.
_PROBE_PREFIX = b"redkeep:"
#: Maximum length of an address in ``nodes.conf``. Valkey 9.1 crashes at startup with a longer one.
_MAX_ADDRESS_LENGTH = 45


async def check_before_start(sides: Sides) -> str:
    """Returns why keys must be copied one by one, or an empty string if replication can be used.

    Raises ``RefusedError`` if the migration cannot work. Changes nothing.
    """
    old, new = sides.old, sides.new
    if old.info.get("run_id") == new.info.get("run_id"):
        raise RefusedError(
            "this address leads to the new server, not the old one",
            where=old.name,
            next="give the address of the old server",
        )
    if old.info.get("redis_mode") == "sentinel":
        raise RefusedError(
            "the node at this address is a Sentinel",
            where=old.name,
            next=f"redkeep migrate sentinel://{old.name}/NAME (NAME: the primary's name in SENTINEL MASTERS)",
        )
    if old.info.get("role") != "master":
        raise RefusedError(
            "the old server is a replica", where=old.name, next="give the address of its primary"
        )
    copy_reason = await _why_no_replication(sides) or _check_memory(sides)
    if not copy_reason and sides.into_cluster and len(sides.old_address.host) > _MAX_ADDRESS_LENGTH:
        raise RefusedError(
            f"for a Cluster, the old server's name can have at most {_MAX_ADDRESS_LENGTH} characters",
            where=old.name,
            next="give its IP address instead",
        )
    await _check_databases(sides)
    await check_empty(sides)
    await _check_modules(sides, by_copy=bool(copy_reason))
    if not copy_reason:
        await _check_sentinels(sides)
    return copy_reason


async def _why_no_replication(sides: Sides) -> str:
    """Returns why the new server cannot replicate from the old server, or an empty string."""
    old, new = sides.old.engine, sides.new.engine
    if sides.old_primaries.cluster:
        return "it is a Cluster"
    if not old.supports(Capability.REPLICA_NAMES):
        return f"{old.name} is too old"
    if not new.loads_from(old):
        return f"{new.name} cannot read snapshots of {old.name}"
    # Without arguments, these commands change nothing. The error reply shows whether they exist.
    names = ("PSYNC", "REPLICAOF", "CONFIG")
    answers = await sides.old.client.pipeline([(name,) for name in names])
    missing = [n for n, a in zip(names, answers, strict=True) if "unknown command" in str(a).lower()]
    return f"it does not have {' and '.join(missing)}" if missing else ""


async def _check_modules(sides: Sides, *, by_copy: bool) -> None:
    try:
        old_modules, new_modules = [
            {str(replies.flat_map(module)["name"]) for module in await node.client.call("MODULE", "LIST")}
            for node in (sides.old, sides.new)
        ]
    except ReplyError:  # MODULE LIST is not allowed; the copy will fail if a module is missing
        return
    if "vectorset" in old_modules - new_modules:
        await _check_no_vector_sets(sides)
    # Redis 8 and Valkey 9.1 list built-in parts as modules. If keys are copied, the copy reports each key
    # whose module is missing.
    if not by_copy and (missing := sorted(old_modules - new_modules - {"vectorset", "lua"})):
        raise RefusedError(
            f"the old server has modules that the new one lacks: {', '.join(missing)}",
            where=sides.old.name,
            next="install them on the new hosts, or, if no key uses them, run MODULE UNLOAD on the old server",
        )


async def _check_no_vector_sets(sides: Sides) -> None:
    for database in sides.old_primaries.databases:
        await sides.old_primaries.select(database)
        for node in sides.old_primaries.nodes:
            cursor = None
            while cursor != b"0":
                cursor, keys = await node.client.call("SCAN", cursor or 0, "COUNT", 5000, "TYPE", "vectorset")
                if keys:
                    raise RefusedError(
                        f"{replies.text(keys[0])} is a vector set, which {sides.new.engine.name} cannot store",
                        where=node.name,
                        next="use Redis 8 for the new deployment, or delete the vector sets",
                    )


async def _check_databases(sides: Sides) -> None:
    needed = max(sides.old_primaries.databases, default=0) + 1
    name = "cluster-databases" if sides.into_cluster else "databases"  # cluster-databases: since Valkey 9
    config = await config_get(sides.new.client, [name])
    count = int(config.get(name, 1))
    if needed > count:
        raise RefusedError(
            f"the old server has keys in database {needed - 1}, and the new one has databases 0 to {count - 1}",
            where=str(sides.deployment.file),
            next=f"add `settings: {{{name}: {needed}}}` to the deployment file, then run redkeep apply"
            if name in config
            else "a Cluster of this version has database 0 only: move those keys there, or use `mode: sentinel`",
        )


def _check_memory(sides: Sides) -> str:
    """Returns a reason to copy keys if the data is too big for one shard, or else an empty string.

    Raises ``RefusedError`` if the data is too big for the whole deployment.
    """
    new, used = sides.new, sides.old_primaries.memory
    limit = int(new.info.get("maxmemory") or 0) or int(new.info.get("total_system_memory") or 0) // 2
    if not limit or used <= limit:
        return ""
    if used > (total := limit * len(primaries_of(sides.state))):
        raise RefusedError(
            f"the data takes {used >> 20:,} MB, and the deployment has room for {total >> 20:,} MB",
            where=str(sides.deployment.file),
            next="use hosts with more memory, or raise maxmemory in the deployment file",
        )
    return f"its {used >> 20:,} MB do not fit on one new server ({limit >> 20:,} MB)"


async def check_empty(sides: Sides) -> None:
    """Raises ``RefusedError`` if the deployment has keys: a full synchronization would delete them."""
    for database in sides.new_primaries.databases:
        await sides.new_primaries.select(database)
        await _check_no_keys(sides, sides.new.client)
    if sides.into_cluster:
        for node in sides.state.desired.servers:
            await _check_no_keys(sides, await sides.deployment.fleet.client(node))


async def _check_no_keys(sides: Sides, client: Client) -> None:
    cursor = None
    while cursor != b"0":
        cursor, keys = await client.call("SCAN", cursor or 0, "COUNT", 1000)
        if any(not key.startswith(_PROBE_PREFIX) for key in keys):
            raise RefusedError(
                "the deployment has keys already, which would be lost",
                where=str(sides.deployment.file),
                next="migrate into an empty deployment. To delete all keys of a primary: redkeep cli NODE FLUSHALL",
            )


async def _check_sentinels(sides: Sides) -> None:
    """Requires a sentinel:// URL if Sentinels monitor the old server: they would start a failover after the cutover."""
    if sides.migration.source.startswith("sentinel"):
        return
    clients = replies.text(await sides.old.client.call("CLIENT", "LIST"))
    for line in clients.splitlines():
        client = replies.client_fields(line)
        if client.get("name", "").startswith("sentinel-"):
            host = client["addr"].rpartition(":")[0]
            raise RefusedError(
                "Sentinels watch this server, so the migration needs their address",
                where=sides.old.name,
                next=f"redkeep migrate sentinel://{host}:26379/NAME (NAME: the primary's name in SENTINEL MASTERS)",
            )
