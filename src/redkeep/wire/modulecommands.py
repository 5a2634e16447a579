"""Asks a server of version 7.0 or later which commands its modules have, and what they do."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from redkeep.model.modules.installed import (
    ADMINISTERS,
    CLAIMS_WRITES,
    COMMAND,
    DANGEROUS,
    READS,
    UNCATEGORIZED,
    UNCHECKED_KEYS,
    WRITES,
)
from redkeep.wire.client import Client
from redkeep.wire.replies import text

#: Commands of the makers whose flags are wrong for Redkeep -> whether they manage the server. Libraries need FT._LIST.
_ADMINISTERS = {"ft._list": False} | dict.fromkeys(
    ("ft.config", "_ft.config", "ft.debug", "_ft.debug", "json.debug|keytable-corrupt"), True
)
#: With these, the modules of several servers connect to each other: timeseries.CLUSTERSET.
_BETWEEN_SERVERS = ("timeseries.", "search.")
#: Search 2.10 flags these as read-only, although they change aliases and dictionaries.
_WRITE_UNFLAGGED = frozenset(
    f"ft.{name}"
    for name in ("aliasadd", "aliasupdate", "aliasdel", "_aliasaddifnx", "_aliasdelifx", "dictadd", "dictdel")
)
#: These use several keys, and some versions declare only the first.
_WITH_MORE_KEYS = frozenset(("json.mget", "cms.merge", "tdigest.merge", "ts.createrule", "ts.deleterule"))


async def module_commands(client: Client, modules: Sequence[str]) -> tuple[dict[str, str], ...]:
    """Returns command -> its traits (``model/modules/installed.py``) for each module. Raises ``WireError``."""
    lists = await client.all([("COMMAND", "LIST", "FILTERBY", "MODULE", name) for name in modules])
    # Without any name, COMMAND INFO describes all commands.
    answers = await client.all(
        [("COMMAND", "INFO", "", *(n for n in names if b"|" not in n)) for names in lists]
    )
    return tuple(dict(_commands(entries)) for entries in answers)


async def writes_among(client: Client, names: Sequence[str]) -> list[str]:
    """Returns the commands that write. Returns all if the server does not tell."""
    (entries,) = await client.pipeline([("COMMAND", "INFO", *names)]) if names else [[]]
    if not isinstance(entries, list):
        return list(names)
    return [
        name
        for name, entry in zip(names, entries, strict=True)
        if entry and ("write" in map(text, entry[2]) or name.lower() in _WRITE_UNFLAGGED)
    ]


def _commands(entries: Sequence[Any]) -> Iterator[tuple[str, str]]:
    """A command with subcommands is described by those, unless it manages the server."""
    for entry in filter(None, entries):
        name, subcommands = text(entry[0]).lower(), entry[9]
        if not COMMAND.fullmatch(name):
            continue
        if subcommands and ADMINISTERS in _traits(name, entry):
            yield name, ADMINISTERS + UNCATEGORIZED  # its categories do not cover its subcommands
        elif subcommands:
            yield from _commands(subcommands)
        else:
            yield name, _traits(name, entry)


def _traits(name: str, entry: Sequence[Any]) -> str:
    _, _, flags, first_key, last_key, _, categories, _, key_specs, *_ = entry
    words = {text(word) for word in (*flags, *categories)}
    writes = bool(words & {"write", "@write"}) or name in _WRITE_UNFLAGGED
    reads = bool(words & {"readonly", "@read"}) and not writes
    administers = bool(words & {"admin", "@admin"}) or ("@dangerous" in words and not (reads or writes))
    key_flags = {text(flag) for spec in key_specs for flag in spec[[*map(_label, spec)].index("flags") + 1]}
    traits = {
        WRITES: writes,
        READS: reads,
        ADMINISTERS: _ADMINISTERS.get(name, administers or name.startswith(_BETWEEN_SERVERS)),
        DANGEROUS: "@dangerous" in words,
        UNCATEGORIZED: ("@write" if writes else "@read") not in words,
        UNCHECKED_KEYS: "movablekeys" not in words
        and (not first_key or (name in _WITH_MORE_KEYS and last_key == first_key)),
        CLAIMS_WRITES: reads and "update" in key_flags,
    }
    return "".join(trait for trait, holds in traits.items() if holds)


def _label(item: Any) -> str:
    return "" if isinstance(item, list) else text(item)
