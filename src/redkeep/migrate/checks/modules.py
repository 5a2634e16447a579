"""Modules in a migration. Replication carries all their data, but needs them on both sides. A copy carries only keys."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import replace

from redkeep.errors import RefusedError, ReplyError
from redkeep.keys.moduledata import modules_of
from redkeep.keys.primaries import Primary
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.migrate.oldserver import command_calls, optional
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.modules.makersdata import ONLY_KEYS, SEARCH, modules_line, unmatched
from redkeep.wire import replies
from redkeep.wire.moduledata import keys_of_type, loaded_modules, search_indexes, series_with_rules

#: Other modules of Redis Stack -> the command that lists their data.
_LISTINGS = {"redisgears_2": ("TFUNCTION", "LIST"), "graph": ("GRAPH.LIST",)}


async def missing_modules(sides: Sides) -> list[str]:
    """Returns the modules that only the old server has."""
    new = {module.name for module in await modules_of(sides.new_primaries)}
    return sorted({module.name for module in await modules_of(sides.old_primaries)} - new)


async def module_obstacle(sides: Sides) -> str:
    """Returns why the modules forbid replication, if they do. A module can write into snapshots although it is unused."""
    if names := await missing_modules(sides):
        return tr("the old server has modules that the new one lacks: {modules}", modules=", ".join(names))
    old, new = await modules_of(sides.old_primaries), await modules_of(sides.new_primaries)
    if names := unmatched(old, new, same_flavor=sides.old.engine.flavor == sides.new.engine.flavor):
        return tr(
            "the new server has these modules in an older version, or from another maker: {modules}",
            modules=", ".join(names),
        )
    return ""


async def require_modules(sides: Sides) -> None:
    """Raises ``RefusedError`` if the modules of a side have changed, so that the new server must not replicate."""
    if why := await module_obstacle(sides):
        what = tr("the new server cannot replicate from the old server: {why}", why=why)
        raise RefusedError(what, where=sides.old.name, next=await _way_to_replicate(sides))


async def require_no_indexes(sides: Sides) -> None:
    """A full synchronization deletes the deployment's indexes, and so does --cancel."""
    names = {module.name for module in await modules_of(sides.new_primaries)}
    await sides.new_primaries.select(0)
    if indexes := await search_indexes(sides.new.client, names):
        raise RefusedError(
            tr("the deployment has indexes already, which would be lost: {indexes}", indexes=listed(indexes)),
            where=str(sides.deployment.file),
            next=tr(
                "migrate into an empty deployment. To delete an index: {command}",
                command=Run("cli", sides.new.name, "FT.DROPINDEX", indexes[0]).conditional,
            ),
        )


async def require_only_keys(sides: Sides, why_copied: str = "", *, scan: bool = True) -> None:
    """Raises ``RefusedError`` if a copy of the keys would leave data behind, unless the first step has accepted that.

    Without ``scan``, the keys of Bloom and time series are not searched: that takes too long while writes are stopped.
    """
    old, found = sides.old_primaries, dict[str, str]()
    modules = await asyncio.gather(*(loaded_modules(node.client) for node in old.nodes))
    if all(each == () for each in modules):
        return
    await old.refresh()
    for database in sorted({0, *old.databases}, reverse=True):
        await old.select(database)
        for node, loaded in zip(old.nodes, modules, strict=True):
            if scan and any(module.name == "bf" for module in loaded or ()):
                await _refuse_top_k(sides, node)
            found |= {name: text async for name, text in _beyond_keys(node, loaded, scan=scan)}
    if found and sides.accept_loss and sides.choices.goal == "start":
        sides.migration = replace(sides.migration, left_behind=sorted(found))
    refused = [text for name, text in found.items() if name not in sides.migration.left_behind]
    what = tr("a copy of the keys does not carry {data}", data=listed(refused or found.values()))
    if refused:
        if why_copied:
            what += tr(". Replication is not used: {reason}", reason=why_copied)
        accept = Run("migrate", sides.migration.source, "--copy", "--accept-loss").conditional
        hint = tr(". To copy only the keys, and create the rest again yourself: {command}", command=accept)
        raise RefusedError(what, where=sides.old.name, next=await _way_to_replicate(sides) + hint)
    if found and scan:
        sides.warn(what)


async def _beyond_keys(
    node: Primary, modules: Sequence[LoadedModule] | None, *, scan: bool
) -> AsyncIterator[tuple[str, str]]:
    """Yields a name for ``Migration.left_behind``, and a description."""
    names = {module.name for module in modules or ()}
    unknown = names - ONLY_KEYS - SEARCH
    try:
        for index in await search_indexes(node.client, None if modules is None else names):
            yield f"index {index}", tr("the index {name}", name=index)
        if scan and "timeseries" in names and (series := await series_with_rules(node.client)):
            yield (
                "rules",
                tr("the compaction rules of time series such as {key}", key=replies.text(series[0])),
            )
    except ReplyError:
        unknown |= names & {*SEARCH, "timeseries"}
    if names & SEARCH and (await command_calls(node) or {}).get("ft.dictadd"):  # no command lists them
        yield "dictionaries", tr("the dictionaries of FT.DICTADD")
    for name in sorted(unknown):
        if name not in _LISTINGS or await optional(node.client, *_LISTINGS[name]) != []:
            yield f"module {name}", tr("any data that the module {module} has outside keys", module=name)


async def _refuse_top_k(sides: Sides, node: Primary) -> None:
    """The dump of a Top-K has memory addresses, so the last copy would fail after it has stopped the writes."""
    with suppress(ReplyError):
        async for keys in keys_of_type(node.client, "TopK-TYPE"):
            raise RefusedError(
                tr("{key} is a Top-K, whose copy cannot be verified", key=replies.text(keys[0])),
                where=node.name,
                next=await _way_to_replicate(sides) + tr(". Or delete the keys of this type"),
            )


async def _way_to_replicate(sides: Sides) -> str:
    old, present = await modules_of(sides.old_primaries), sides.state.desired.modules
    hint = tr("migrate by replication: without --copy, from a server that allows it and is no Cluster")
    if await module_obstacle(sides) and not sides.old_primaries.cluster:
        added = (module for module in old if all(module.name != each.name for each in present))
        hint = tr(
            "for replication, the new hosts need {engine} and its modules ({versions}), or later versions. "
            "Write `{line}` into the deployment file, run {apply}, and migrate without --copy",
            engine=sides.old.engine.name,
            versions=", ".join(f"{module.name} {module.version}" for module in old),
            line=modules_line(added, (module.entry for module in present)),
            apply=Run("apply").conditional,
        )
        if sides.into_cluster and any(module.name in SEARCH for module in old):
            hint += tr(". Search needs a deployment that is no Cluster")
    cancel = Run("migrate", "--cancel").conditional
    return tr("{cancel}; before you start again: {hint}", hint=hint, cancel=cancel) if sides.resumed else hint
