"""Checks before a migration starts, to keep it from failing halfway."""

from __future__ import annotations

import shlex
from pathlib import Path

from redkeep.errors import RefusedError
from redkeep.keys.entrysizes import key_with_such_value
from redkeep.keys.newer import warn_if_untested
from redkeep.keys.primaries import Primary, primaries_of
from redkeep.messages import tr
from redkeep.messages.lists import all_of, listed
from redkeep.migrate.checks.modules import (
    module_obstacle,
    require_no_indexes,
    require_only_keys,
)
from redkeep.migrate.control import config_get
from redkeep.migrate.copy.keywork import require_storable
from redkeep.migrate.oldserver import optional, renamed_writes, replication_refusal, watching_sentinel
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.model.engine.versions import Capability
from redkeep.model.typed.sizes import human
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.wire import replies
from redkeep.wire.client import Client

#: Prefix of Redkeep's own test keys. They expire within a minute.
PROBE_PREFIX = b"redkeep:"
#: Maximum length of an address in ``nodes.conf``. Valkey 9.1 crashes at startup with a longer one.
_MAX_ADDRESS_LENGTH = 45
#: A server counts as full from this share of its ``maxmemory``: a cache stays a little below the limit.
_FULL = 0.9


def check_address(sides: Sides) -> None:
    """Raises ``RefusedError`` if the address is not that of an old primary."""
    old, new = sides.old, sides.new
    if old.info.get("run_id") == new.info.get("run_id"):
        raise RefusedError(
            tr("this address leads to the new server, not the old one"),
            where=old.name,
            next=tr("give the address of the old server"),
        )
    if old.info.get("redis_mode") == "sentinel":
        raise RefusedError(
            tr("the node at this address is a Sentinel"),
            where=old.name,
            next=tr(
                "{migrate} (NAME: the primary's name in SENTINEL MASTERS)",
                migrate=Run("migrate", f"sentinel://{old.name}/NAME"),
            ),
        )
    if old.info.get("role") == "slave":
        raise RefusedError(
            tr("the old server is a replica"), where=old.name, next=tr("give the address of its primary")
        )


async def check_still_primary(sides: Sides) -> None:
    """Raises ``RefusedError`` if an old primary has become a replica: a cutover would not stop its primary's writes."""
    await sides.old_primaries.refresh()
    for node in sides.old_primaries.nodes:
        primary = f"{node.info.get('master_host')}:{node.info.get('master_port')}"
        own_fence = (
            primary == str(NOWHERE) and sides.migration.reverts
        )  # of an interrupted run, on Redis 4 or 5
        if node.info.get("role") == "slave" and not own_fence:
            sides.unsure = True
            finds_primary = sides.old_primaries.cluster or sides.migration.has_sentinels
            raise RefusedError(
                tr(
                    "the old server has become a replica of {primary}, so applications write to another server",
                    primary=primary,
                ),
                where=node.name,
                next=tr("repeat the command")
                if finds_primary
                else tr(
                    "make it the primary again; or run {cancel}, and migrate from its primary",
                    cancel=Run("migrate", "--cancel").conditional,
                ),
            )


async def check_no_open_slots(sides: Sides) -> None:
    """Raises ``RefusedError`` if the old Cluster is moving a hash slot, whose keys are then on two primaries."""
    for node in sides.old_primaries.nodes if sides.old_primaries.cluster else ():
        for line in replies.cluster_nodes(await node.client.call("CLUSTER", "NODES")):
            if slots := sorted({*line.migrating, *line.importing}):
                raise RefusedError(
                    tr(
                        "the old Cluster has hash slots whose move is not complete: {slots}",
                        slots=listed(slots),
                    ),
                    where=node.name,
                    next=tr(
                        "wait until its resharding has ended, and repeat the command. "
                        "If it was interrupted: redis-cli --cluster fix {node}",
                        node=node.name,
                    ),
                )


async def check_room(sides: Sides, *, back: bool) -> None:
    """Raises ``RefusedError`` if the replica that is to be promoted is above its ``maxmemory``.

    A replica ignores that limit. As a primary, it would at once evict keys, or refuse writes. That is no change for
    applications if the current primary is full too, and its limit is no higher.
    """

    async def memory(node: Primary) -> tuple[int, int, str]:
        info = replies.info(await node.client.call("INFO", "memory"))
        used = int(info.get("used_memory", 0)) - int(info.get("mem_not_counted_for_evict", 0))
        return used, int(info.get("maxmemory", 0)), info.get("maxmemory_policy", "")

    primary, replica = (sides.new, sides.old) if back else (sides.old, sides.new)
    used, limit, policy = await memory(replica)
    current_used, current_limit, _ = await memory(primary)
    full_already = 0 < current_limit <= limit and current_used >= current_limit * _FULL
    if sides.accept_loss or full_already or not 0 < limit < used:
        return
    server = tr("the old server") if back else tr("the new server")
    effect = tr("refuse writes") if policy == "noeviction" else tr("evict keys")
    hint = (
        tr(
            "if it has the memory, send it CONFIG SET maxmemory {size}mb, and repeat the command",
            size=(used * 5 // 4 >> 20) + 1,
        )
        if back
        else tr(
            "{cancel}, raise maxmemory in the deployment file, run {apply}, and start again",
            cancel=Run("migrate", "--cancel"),
            apply=Run("apply"),
        )
    )
    raise RefusedError(
        tr(
            "{server} would {effect} as the primary: it needs {used}, and its maxmemory is {limit}",
            server=server,
            effect=effect,
            used=human(used),
            limit=human(limit),
        ),
        where=replica.name,
        next=tr("{hint}. To go on with this limit, add --accept-loss", hint=hint),
    )


async def check_before_start(sides: Sides, *, by_copy: bool) -> str:
    """Returns why keys must be copied one by one, or an empty string if replication can be used.

    Raises ``RefusedError`` if the migration cannot work. Changes nothing.
    """
    old = sides.old
    copy_reason = tr("you gave --copy") if by_copy else await _why_no_replication(sides)
    copy_reason = copy_reason or _check_memory(sides)
    if not copy_reason and sides.into_cluster and len(sides.old_address.host) > _MAX_ADDRESS_LENGTH:
        raise RefusedError(
            tr(
                "for a Cluster, the old server's name can have at most {limit} characters",
                limit=_MAX_ADDRESS_LENGTH,
            ),
            where=old.name,
            next=tr("give its IP address instead"),
        )
    await check_databases(sides)
    await check_empty(sides)
    if copy_reason:
        await require_only_keys(sides, copy_reason)
    await require_storable(sides, sides.new_primaries)
    if copy_reason:
        warn_if_untested(sides.old_primaries, sides.emit)
    else:
        await _check_sentinels(sides)
    return copy_reason


async def _why_no_replication(sides: Sides) -> str:
    """Returns why the new server cannot replicate from the old server, or an empty string."""
    old, new = sides.old.engine, sides.new.engine
    if sides.old_primaries.cluster:
        return tr("it is a Cluster")
    if not old.supports(Capability.REPLICA_NAMES):
        return tr("{engine} is too old", engine=old.name)
    if not new.reads_format_of(old):
        return tr("{new} cannot read snapshots of {old}", new=new.name, old=old.name)
    if obstacle := await module_obstacle(sides):
        return obstacle
    if renamed := await renamed_writes(sides.old):
        return tr(
            "clients write with renamed commands ({commands}), which the new server would skip",
            commands=listed(renamed).upper(),
        )
    if refusal := await replication_refusal(sides.old):
        return refusal
    return await _why_misread(sides)


async def _why_misread(sides: Sides) -> str:
    old, new = sides.old.engine, sides.new.engine
    if new.misreads(old) and await key_with_such_value(sides.old_primaries) is not None:
        return new.why_misread(old)
    return ""


async def require_readable(sides: Sides) -> None:
    """A value that the first step did not find can have come with a later snapshot."""
    if why := await _why_misread(sides):
        hint = tr(
            "{cancel}, and start again: the keys are then copied one by one",
            cancel=Run("migrate", "--cancel"),
        )
        raise RefusedError(why, where=sides.old.name, next=hint)


async def check_databases(sides: Sides) -> None:
    needed = max(sides.old_primaries.databases, default=0) + 1
    name = "cluster-databases" if sides.into_cluster else "databases"  # cluster-databases: since Valkey 9
    config = await config_get(sides.new.client, [name])
    count = int(config.get(name, 1))
    if needed > count:
        await sides.old_primaries.select(needed - 1)
        keys = [await optional(node.client, "RANDOMKEY") for node in sides.old_primaries.nodes]
        example = next((tr(", such as {text}", text=replies.text(key)) for key in keys if key), "")
        hint = (
            tr("a Cluster has database 0 only: move those keys there, or use `mode: sentinel`")
            if sides.into_cluster
            else tr(
                "add `settings: {{{name}: {needed}}}` to the deployment file, then run {apply}",
                name=name,
                needed=needed,
                apply=Run("apply"),
            )
        )
        raise RefusedError(
            tr(
                "the old server has keys in database {database}{example}, and the new one has databases 0 to {last}",
                database=needed - 1,
                example=example,
                last=count - 1,
            ),
            where=str(sides.deployment.file),
            next=tr("{cancel}; before you start again: {hint}", hint=hint, cancel=Run("migrate", "--cancel"))
            if sides.resumed
            else hint,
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
            tr(
                "the data takes {used:,} MB, and the deployment has room for {total:,} MB",
                used=used >> 20,
                total=total >> 20,
            ),
            where=str(sides.deployment.file),
            next=tr("use hosts with more memory, or raise maxmemory in the deployment file"),
        )
    return tr(
        "its {used:,} MB do not fit on one new server ({limit:,} MB)", used=used >> 20, limit=limit >> 20
    )


async def check_empty(sides: Sides) -> None:
    """Raises ``RefusedError`` if the deployment has keys: a full synchronization would delete them."""
    for database in sides.new_primaries.databases:
        await sides.new_primaries.select(database)
        await _check_no_keys(sides, sides.new.name, sides.new.client)
    if sides.into_cluster:
        for node in primaries_of(sides.state):
            await _check_no_keys(sides, node.name, await sides.deployment.fleet.client(node))
    await require_no_indexes(sides)


async def _check_no_keys(sides: Sides, name: str, client: Client) -> None:
    file, cursor = str(sides.deployment.file), None
    flush = Run("cli", name, "FLUSHALL", file=file).conditional
    while cursor != b"0":
        cursor, keys = await client.call("SCAN", cursor or 0, "COUNT", 1000)
        if any(not key.startswith(PROBE_PREFIX) for key in keys):
            saves = _snapshot_commands(sides)
            adds = [Run("rescue redis", name, "--into", Path(file)).conditional for name in saves]
            raise RefusedError(
                tr("the deployment has keys already, which would be lost"),
                where=file,
                next=tr(
                    "migrate into an empty deployment. Or add the keys of a snapshot to this one, without later "
                    "writes: save one from the old server with {save}, then {add}. To delete all "
                    "keys of {node} instead: {command}",
                    save=" && ".join(saves.values()),
                    add=all_of(adds),
                    node=name,
                    command=flush,
                ),
            )


def _snapshot_commands(sides: Sides) -> dict[str, str]:
    """Returns file name -> the command that saves it. Each primary of a Cluster has only its own keys."""
    if relay := sides.migration.relay:  # it ends with this command
        words = ["docker", "exec", "-e", "REDISCLI_AUTH", relay.container, "redis-cli", "--rdb", "-"]
        return {"old.rdb": f"{shlex.join(words)} >old.rdb"}
    primaries, user, commands = sides.old_primaries.nodes, sides.migration.user, {}
    for number, node in enumerate(primaries, 1):
        host, _, port = node.name.rpartition(":")
        file = f"old-{number}.rdb" if len(primaries) > 1 else "old.rdb"
        words = ["redis-cli", "-h", host.strip("[]"), "-p", port, *["--tls"] * sides.old_uses_tls]
        words += ["--user", user] * bool(user) + ["--askpass"] * bool(sides.migration.password)
        commands[file] = shlex.join([*words, "--rdb", file])
    return commands


async def _check_sentinels(sides: Sides) -> None:
    """Requires a sentinel:// URL if Sentinels monitor the old server: they would start a failover after the cutover."""
    if not sides.migration.has_sentinels and (host := await watching_sentinel(sides.old)):
        raise RefusedError(
            tr("Sentinels watch this server, so the migration needs their address"),
            where=sides.old.name,
            next=tr(
                "{migrate} (NAME: the primary's name in SENTINEL MASTERS)",
                migrate=Run("migrate", f"sentinel://{host}:26379/NAME"),
            ),
        )
