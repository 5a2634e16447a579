"""Migration by copying keys, where replication is impossible.

This is needed if the old server is a Cluster or a managed service, has an incompatible version, or has too much data
for one new server. Keys are copied while applications write. ``redkeep migrate --cut-over`` then makes the old
server refuse writes, and copies the last changes. If that is interrupted, ``unfence.sh`` on a host lets the old server
accept writes again.
"""

from __future__ import annotations

import contextlib
import shlex
import time
from collections.abc import AsyncIterator, Mapping

from redkeep.errors import RedkeepError, RefusedError, ReplyError
from redkeep.hosts.facts import OPERATOR_LOCK
from redkeep.hostscripts import script
from redkeep.keys.comparing import CompareResult
from redkeep.keys.copying import copy, copy_functions, copy_keys
from redkeep.keys.primaries import Primaries, primaries_of_file
from redkeep.keys.saving import not_saved, save_snapshots
from redkeep.migrate.migration import (
    REFUSE_WRITES,
    Sides,
    config_get,
    config_set,
    delete_all,
    replication_info,
)
from redkeep.migrate.verify import compare_all, diff_keys
from redkeep.model.events import Note
from redkeep.model.files import RemoteFile
from redkeep.model.targets import parse_target
from redkeep.model.topology import Address
from redkeep.planning.hostfiles.gate import shell_variables
from redkeep.wire import replies
from redkeep.wire.client import Client

#: The final comparison is repeated if a write happened during it.
_MAX_COMPARISONS = 3


def _open_new_primaries(sides: Sides) -> contextlib.AbstractAsyncContextManager[Primaries]:
    return primaries_of_file(sides.deployment.spec, sides.deployment.file, sides.approve)


async def copy_all(sides: Sides) -> tuple[CompareResult, float]:
    """Copies all missing or changed keys. Returns the result of comparing all keys, and the seconds that comparing took."""
    async with _open_new_primaries(sides) as target:
        source_keys, target_keys = (sum(side.databases.values()) for side in (sides.old_primaries, target))
        if target_keys < source_keys / 2:  # otherwise an earlier run has copied most keys
            await copy(sides.old_primaries, target, emit=sides.emit)
        started = time.monotonic()
        result = await _sync_differences(sides, target)
        return result, time.monotonic() - started


async def stop_writes_and_copy(sides: Sides) -> tuple[CompareResult, int]:
    """Stops writes to the old server and copies the changes. Returns the comparison and the write pause in ms.

    Raises ``RefusedError``, and allows writes again, if keys still differ or writes could not be stopped.
    """
    started = time.monotonic()
    await _stop_writes(sides)
    async with _open_new_primaries(sides) as target:
        for _ in range(_MAX_COMPARISONS):
            before = await _write_counters(sides.old_primaries)
            result = await _sync_differences(sides, target)
            if before == await _write_counters(sides.old_primaries):
                break
        else:
            await allow_writes(sides)
            raise RefusedError(
                "applications still write to the old server, and Redkeep cannot block those writes",
                where=sides.old.name,
                next="stop your applications, then try again",
            )
    if result.different:
        await allow_writes(sides)
        examples = "; ".join(f"{d.key.decode(errors='replace')}: {d.what}" for d in result.differences[:10])
        raise RefusedError(
            f"{result.different:,} keys cannot be copied exactly",
            where=examples,
            next="write these keys again on the old server, or delete them, then try again",
        )
    if sides.migration.settings:
        # Cancel unfence.sh. This fails if that script has already begun to allow writes again.
        folder = _unfence_folder(sides)
        cancelled = await sides.new_host.run(f"rm {folder}/settings && rm -r {folder}", check=False)
        if not cancelled.ok:
            raise RefusedError(
                "the connection to a host was lost, so the old server accepts writes again",
                where=sides.new_node.host,
                next="redkeep migrate --cut-over",
            )
        await _configure_old_servers(sides, REFUSE_WRITES)
    return result, int((time.monotonic() - started) * 1000)


async def save_copy(sides: Sides) -> None:
    """Makes the new servers save the copied keys. A failure is only a warning."""
    try:
        async with _open_new_primaries(sides) as target:
            await save_snapshots(target, sides.emit)
    except RedkeepError as error:
        sides.emit(not_saved(sides.deployment.spec.name, error))


async def delete_copy(sides: Sides) -> None:
    async with _open_new_primaries(sides) as target:
        for node in target.nodes:
            await delete_all(node.client)


async def _sync_differences(sides: Sides, target: Primaries) -> CompareResult:
    """Compares all keys, and copies those that differ. Returns the remaining differences."""
    for name, refused in (await copy_functions(sides.old_primaries, target, replace=True)).items():
        if refused:
            sides.emit(Note(f"the new servers refuse the function library {name}: {refused}"))
    return await compare_all(sides.old_primaries, target, sides.emit, _copy_again)


async def _copy_again(source: Primaries, target: Primaries, keys: list[bytes]) -> dict[bytes, str]:
    """Deletes these keys from the target and copies them again. Returns key -> difference for those that still differ."""
    for node, indexes in target.by_node(keys):
        await node.client.all([("UNLINK", keys[i]) for i in indexes])
    for node, indexes in source.by_node(keys):
        await copy_keys(source, target, node, [keys[i] for i in indexes])
    return await diff_keys(source, target, keys)


async def _write_counters(source: Primaries) -> list[tuple[str | None, ...]]:
    """Returns counters that change with every write."""
    infos = [replies.info(await node.client.call("INFO", "persistence")) for node in source.nodes]
    return [(i.get("rdb_changes_since_last_save"), i.get("rdb_last_save_time")) for i in infos]


async def _stop_writes(sides: Sides) -> None:
    """Makes the old server refuse writes, and starts ``unfence.sh``, which undoes that if Redkeep is interrupted.

    Does nothing if the server lacks the settings in ``REFUSE_WRITES``. Managed services and Redis 4 lack them.
    """
    if not sides.migration.settings:
        original: dict[str, str] = {}
        with contextlib.suppress(ReplyError):
            original = await config_get(sides.old.client, REFUSE_WRITES)
        if not original:
            return
        await sides.store(settings=original)
    migration, folder = sides.migration, _unfence_folder(sides)
    servers = [address async for address, _ in _each_old_server(sides, warn=True)]
    settings = {
        "SERVERS": " ".join(f"{host},{port}" for host, port in servers),
        "GATE_USER": migration.user if migration.user != "default" else "",
        "GATE_PASSWORD": migration.password,
        "TLS": "yes" if sides.old_uses_tls else "",
        # unfence.sh needs the command-line client only for TLS.
        "CLI": (sides.state.installed[sides.new_node.host].cli or "") if sides.old_uses_tls else "",
        "MIN_REPLICAS": migration.settings["min-replicas-to-write"],
        "MAX_LAG": migration.settings["min-replicas-max-lag"],
    }
    texts = {
        **migration.certificates,
        "settings": shell_variables(settings),
        "unfence": script("migrate/unfence"),
    }
    await sides.new_host.run(f"rm -rf {folder}")  # makes the unfence.sh of an earlier run exit
    await sides.new_host.write(
        [RemoteFile(f"{folder}/{n}", text.encode(), 0o600) for n, text in texts.items()]
    )
    lock = shlex.quote(f"{sides.deployment.layout.base}/{OPERATOR_LOCK}")
    await sides.new_host.run(f"cd {folder} && setsid -f bash ./unfence {lock} </dev/null >/dev/null 2>&1")
    # Do not save these settings yet: until the copy is complete, a restart should allow writes again.
    await _configure_old_servers(sides, REFUSE_WRITES, save=False)


def _unfence_folder(sides: Sides) -> str:
    return f"{sides.deployment.layout.base}/unfence"


async def allow_writes(sides: Sides) -> None:
    """Restores the old server's settings, so that it accepts writes again."""
    await _configure_old_servers(sides, sides.migration.settings)
    await sides.new_host.run(f"rm -rf {_unfence_folder(sides)}")
    await sides.store(phase="following", settings={})


async def _configure_old_servers(sides: Sides, settings: Mapping[str, str], *, save: bool = True) -> None:
    """Applies settings to all old servers. If ``save`` is true, also writes them to their configuration files."""
    if not settings:
        return
    async for _, client in _each_old_server(sides):
        await config_set(client, settings)
        if save:
            await client.pipeline([("CONFIG", "REWRITE")])


async def _each_old_server(sides: Sides, *, warn: bool = False) -> AsyncIterator[tuple[Address, Client]]:
    """Yields connections to the old primaries, and then to their replicas, which a failover can promote."""
    replicas = []
    for node in sides.old_primaries.nodes:
        yield parse_target(node.name).address, node.client
        replicas += [line.address for line in replies.replica_lines(await replication_info(node))]
    visitor = sides.visitor(sides.migration.source)
    for address in replicas:
        visitor.named |= {address}  # allows sending the password to this address
        with contextlib.suppress(RefusedError):  # raised for a loopback address of another host
            async with visitor.connect(address, from_trusted=True) as contact:
                if contact.client and contact.visit.login not in ("refused", "withheld"):
                    yield address, contact.client
                    continue
        if warn:
            sides.emit(
                Note(f"warning: cannot log in to the old replica {address}; if promoted, it accepts writes")
            )
