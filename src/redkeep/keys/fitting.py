"""Finds the keys and functions that the target's engine cannot store, before anything is written.

These are hashes whose fields expire, streams with state that only Redis 8.6 and later have, and values of a type that
the target lacks: arrays, vector sets, and the types of modules. Newer series add more (``newer.py``).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Literal, NamedTuple

from redkeep.errors import RefusedError, ReplyError
from redkeep.keys.newer import marked_keys, set_marks, with_unknown_content
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.scanning import for_each_batch
from redkeep.keys.streams import needs_payload, remove_payload_state
from redkeep.keys.values import (
    ELEMENT_EXPIRY,
    READ_COMMANDS,
    KeyInfo,
    ValueFeatures,
    element_names,
    field_expiries,
    key_infos,
    pieces,
    read_values,
)
from redkeep.keys.writing import BAD_PAYLOAD, NO_RESTORE, payload_for, temporary_key
from redkeep.messages import tr
from redkeep.messages.lists import either, listed
from redkeep.model.engine.commands import command_categories
from redkeep.model.engine.versions import Capability
from redkeep.model.keys.typedpatterns import Patterns
from redkeep.model.modules.makersdata import modules_line, unmatched
from redkeep.wire import replies
from redkeep.wire.moduledata import loaded_modules

#: The first RDB version whose streams can have idempotent producers.
_RDB_WITH_PRODUCERS = 13
_TYPE_TEXTS = {"vectorset": tr("{key} is a vector set"), "array": tr("{key} is an array")}
_TYPE_COMMANDS = {"vectorset": "vadd", "array": "arset"}
#: Problem -> what to do about it in the source.
_REMEDIES = {
    "fields": tr("remove the expiry of their fields (HPERSIST)"),
    "members": tr("remove the expiry of their members (SPERSIST)"),
    "mark": tr("remove their marks (BLESS CLEAR)"),
    "unknown": tr("delete them"),
    "stream": tr("claim their released entries (XCLAIM) and stop using XADD IDMP"),
    "type": tr("delete them"),
}


class Misfit(NamedTuple):
    """A key that the target cannot store as it is."""

    database: int
    info: KeyInfo
    problem: Literal["fields", "members", "mark", "unknown", "stream", "type"]

    def __str__(self) -> str:
        if self.problem == "fields":
            return tr("{key} is a hash whose fields expire", key=self.name)
        if self.problem == "members":
            return tr("{key} is a set whose members expire", key=self.name)
        if self.problem == "mark":
            return tr("{key} has a mark of BLESS", key=self.name)
        if self.problem == "unknown":
            return tr("{key} is a {kind} in a form unknown to Redkeep", key=self.name, kind=self.info.kind)
        if self.problem == "stream":
            return tr("{key} is a stream with released entries or idempotent producers", key=self.name)
        other = tr("{key} is a value of the type {kind}")
        if self.info.of_module:
            other = tr("{key} is a value of the module type {kind}")
        return _TYPE_TEXTS.get(self.info.kind, other).format(key=self.name, kind=self.info.kind)

    @property
    def name(self) -> str:
        key = self.info.key[:60].decode(errors="backslashreplace")
        return tr("{key} (database {database})", key=key, database=self.database) if self.database else key


async def require_storable(
    source: Primaries,
    target: Primaries,
    *,
    match: Patterns = "*",
    databases: Iterable[int] | None = None,
    functions: bool = False,
    only: Collection[tuple[int, bytes]] | None = None,
) -> None:
    """Raises ``RefusedError``, which names the keys, if the target cannot store a key that matches ``match``.

    If ``functions`` is true, the target must also be able to store the source's function libraries. ``only``
    has the databases and names of the keys that count. Changes nothing.
    """
    engine = min((node.engine for node in target.nodes), key=lambda each: each.version).name
    other_engine = (
        tr("use a deployment with {engine}", engine=source.nodes[0].engine.name) if source.nodes else ""
    )
    misfits = await find_misfits(source, target, match=match, databases=databases)
    if misfits := [each for each in misfits if only is None or (each.database, each.info.key) in only]:
        more = tr(", nor {count:,} more of the keys", count=len(misfits) - 1) if len(misfits) > 1 else ""
        if any(each.info.of_module for each in misfits):
            other_engine = await _module_advice(source)
        remedies = either(dict.fromkeys(_REMEDIES[misfit.problem] for misfit in misfits))
        raise RefusedError(
            tr("{misfit}, which {engine} cannot store{more}", misfit=misfits[0], engine=engine, more=more),
            where=f"{source.title}: {listed([misfit.name for misfit in misfits])}",
            next=tr(
                "{other_engine}. If these keys are on a running server, you can {remedies}",
                other_engine=other_engine,
                remedies=remedies,
            ),
        )
    if functions and not target.supports(Capability.EXPIRETIME):  # functions came with the same version
        for node in source.nodes:
            (libraries,) = await node.client.pipeline([("FUNCTION", "LIST")])
            if isinstance(libraries, list) and libraries:
                raise RefusedError(
                    tr(
                        "{engine} has no functions, so it cannot store the library {library}",
                        engine=engine,
                        library=replies.text(libraries[0][1]),
                    ),
                    where=source.title,
                    next=tr(
                        "{other_engine}. If the library is on a running server, you can run FUNCTION DELETE",
                        other_engine=other_engine,
                    ),
                )


async def find_misfits(
    source: Primaries, target: Primaries, *, match: Patterns = "*", databases: Iterable[int] | None = None
) -> list[Misfit]:
    """Returns the keys that the target cannot store. Reads no key if the engines and modules show that there is none."""
    if not await might_not_fit(source, target):
        return []
    fields, newer = _lacks_field_expiry(source, target), _has_newer_streams(source, target)
    misfits: list[Misfit] = []
    accepted: dict[str, bool] = {}

    async def check(node: Primary, keys: list[bytes]) -> None:
        infos = [info for info in await key_infos(node, keys) if info]
        if not target.supports(Capability.BLESS):
            misfits.extend(Misfit(node.database, info, "mark") for info in await marked_keys(node, infos))
        if rebuilt := _rebuilds_newer(node, target):
            ordinary = [info for info in infos if info.kind in READ_COMMANDS]
            unknown = await with_unknown_content(node, ordinary)
            misfits.extend(Misfit(node.database, info, "unknown") for info in unknown)
        if rebuilt and not target.supports(Capability.MEMBER_TTL):
            sets = [info for info in infos if info.kind == "set"]
            misfits.extend(
                Misfit(node.database, info, "members") for info in await _expiring_sets(node, sets)
            )
        for info in infos:
            if info.kind == "hash":
                if fields and await _expiring_fields(node, info):
                    misfits.append(Misfit(node.database, info, "fields"))
            elif info.kind == "stream":
                if newer and await needs_payload(node.client, info.key):
                    misfits.append(Misfit(node.database, info, "stream"))
            elif info.kind not in READ_COMMANDS:
                if info.kind not in accepted:
                    accepted[info.kind] = await _accepts(node, target, info)
                if not accepted[info.kind]:
                    misfits.append(Misfit(node.database, info, "type"))

    for database in sorted(source.databases if databases is None else databases):
        await source.select(database)
        await for_each_batch(source, check, match)
    return sorted(misfits, key=lambda misfit: (misfit.database, misfit.info.key))


async def might_not_fit(source: Primaries, target: Primaries) -> bool:
    """Whether the engines and modules allow a key that the target cannot store. Reads no key."""
    await source.refresh()
    if _lacks_field_expiry(source, target) or _has_newer_streams(source, target):
        return True
    for node in source.nodes:
        if _rebuilds_newer(node, target):
            return True
        own = await loaded_modules(node.client)
        for other in target.nodes:
            if own is None or ("vadd" in command_categories(node.engine) and await _lacks_vector_sets(other)):
                return True
            same_flavor = node.engine.flavor == other.engine.flavor
            if own and unmatched(own, await loaded_modules(other.client) or (), same_flavor=same_flavor):
                return True
    return False


def _rebuilds_newer(node: Primary, target: Primaries) -> bool:
    """Whether the node is of a series that no test has run, and the target cannot load its values as they are."""
    return not node.engine.is_tested and not all(
        other.engine.loads_from(node.engine) for other in target.nodes
    )


async def _expiring_sets(node: Primary, sets: Sequence[KeyInfo]) -> list[KeyInfo]:
    """Also asks an engine of which Redkeep does not know whether it has the command."""
    if not sets:
        return []
    features = ValueFeatures(False, False, False, members_expire=True)
    try:
        values = await read_values(node.client, sets, features)
    except ReplyError as error:
        if node.engine.supports(Capability.MEMBER_TTL) or not error.what.startswith(NO_RESTORE):
            raise
        return []
    return [info for info, value in zip(sets, values, strict=True) if value and value.fields_expire]


def _lacks_field_expiry(source: Primaries, target: Primaries) -> bool:
    return source.fields_expire and not target.supports(Capability.FIELD_TTL)


def _has_newer_streams(source: Primaries, target: Primaries) -> bool:
    return any(
        node.engine.flavor == "redis"
        and node.engine.rdb_version >= _RDB_WITH_PRODUCERS
        and not other.engine.loads_from(node.engine)
        for node in source.nodes
        for other in target.nodes
    )


async def make_storable(source: Primaries, misfits: Sequence[Misfit]) -> None:
    """Removes from the source what the target cannot store. The source must be a temporary server."""
    for database, info, problem in misfits:
        await source.select(database)
        node = source.node_of(info.key)
        if problem in ("fields", "members"):
            (_, _, command, word), names = ELEMENT_EXPIRY[info.kind], await _expiring_fields(node, info)
            await node.client.all([(command, info.key, word, 1, name) for name in names])
        elif problem == "mark":
            await set_marks(source, [info], clear=True)
        elif problem == "stream":
            await remove_payload_state(node.client, info.key)
        else:
            await node.client.call("UNLINK", info.key)
    await source.refresh()


async def _lacks_vector_sets(node: Primary) -> bool:
    """Redis 8 can be built without them."""
    (entries,) = await node.client.pipeline([("COMMAND", "INFO", "VADD")])
    return not (isinstance(entries, list) and any(entries))


async def _module_advice(source: Primaries) -> str:
    advice = tr("load the same module on the target, in the same or a newer version")
    if modules := await loaded_modules(source.nodes[0].client):
        advice += tr(
            ". This line of a deployment file loads all modules of the source: `{line}`",
            line=modules_line(modules),
        )
    return advice


async def _expiring_fields(node: Primary, info: KeyInfo) -> list[bytes]:
    names: list[bytes] = []
    async for piece in pieces(node.client, info):
        times = await field_expiries(node.client, info, piece)
        names += [name for name, at in zip(element_names(info.kind, piece), times, strict=False) if at > 0]
    return names


async def _accepts(node: Primary, target: Primaries, info: KeyInfo) -> bool:
    """Whether the target can load this value.

    Given an expiry in the past, RESTORE parses the payload and then discards it (``restoreCommand`` in cluster.c).
    """
    command = _TYPE_COMMANDS.get(info.kind)
    if command and any(command not in command_categories(other.engine) for other in target.nodes):
        return False  # known without RESTORE, which a replica refuses
    dump = await node.client.call("DUMP", info.key)
    if dump is None:
        return True  # deleted meanwhile
    payload = payload_for(dump, node.engine, [other.engine for other in target.nodes])
    if payload is None:
        return False
    name = temporary_key(info.key)
    (answer,) = await target.node_of(name).client.pipeline([("RESTORE", name, 1, payload, "ABSTTL")])
    return not (isinstance(answer, ReplyError) and answer.what.startswith((*BAD_PAYLOAD, *NO_RESTORE)))
