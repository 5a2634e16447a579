"""Finds the data of modules in files and servers, and the part of it that DUMP and RESTORE do not carry."""

from __future__ import annotations

import asyncio
import hashlib
import math
import mmap
import re
import tempfile
from pathlib import Path

from redkeep.keys.datafiles.content import chunks, local_file
from redkeep.keys.datafiles.rdb import RdbRecord, read_rdb
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.scanning import for_each_batch
from redkeep.keys.tempserver import LoadOptions, TemporaryServer, run_temporary_server
from redkeep.keys.values import key_infos
from redkeep.model.events import ignore
from redkeep.model.keys.typedpatterns import Patterns
from redkeep.model.modules.installed import BUILT_IN, LoadedModule
from redkeep.wire import replies
from redkeep.wire.moduledata import loaded_modules

#: Modules name their commands like JSON.SET.
_COMMAND = re.compile(rb"\r\n\*\d+\r\n\$\d+\r\n(\w{2,}\.[\w.]+)\r\n")
#: An index of RediSearch 1 consists of keys of these types, which refer to each other.
_INDEX_TYPES = frozenset({"ft_index0", "ft_invidx", "ft_tagidx", "numericdx"})
_TIME_SERIES = "TSDB-TYPE"


async def modules_of(side: Primaries) -> list[LoadedModule]:
    return [module for node in side.nodes for module in await loaded_modules(node.client) or ()]


def traces_in_files(snapshot: Path, commands: Path | None) -> set[str]:
    """Returns the types of modules in an RDB file, and the first command of a module in an append-only file."""
    with local_file(snapshot) as content:
        found = read_rdb(content, seconds=math.inf, find_suspects=False).modules - BUILT_IN
    if commands and commands.stat().st_size:
        with commands.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            if command := _COMMAND.search(data):
                found.add(command[1].decode())
    return found


async def module_types(side: Primaries, match: Patterns, *, only_linked: bool = False) -> set[str]:
    """Returns the types of modules among the matching keys.

    ``only_linked`` asks for keys that refer to others. RESTORE removes the compaction rules of a time series.
    """
    found: set[str] = set()

    async def look(node: Primary, keys: list[bytes]) -> None:
        infos = [info for info in await key_infos(node, keys) if info and info.of_module]
        found.update(info.kind for info in infos if not only_linked or info.kind in _INDEX_TYPES)
        series = [("TS.INFO", info.key) for info in infos if info.kind in {_TIME_SERIES} - found]
        for reply in await node.client.pipeline(series) if series else ():
            pairs = zip(reply[::2], reply[1::2], strict=True) if isinstance(reply, list) else ()
            if any(value and replies.text(name) in ("rules", "sourceKey") for name, value in pairs):
                found.add(_TIME_SERIES)

    await side.refresh()
    for database in sorted(side.databases):
        await side.select(database)
        await for_each_batch(side, look, match)
    return found


async def types_outside_keys(server: TemporaryServer) -> set[str]:
    """Returns the types that have data outside keys. Some modules always save a record, so an empty server is compared."""
    with tempfile.TemporaryDirectory(dir=server.folder.parent) as name:
        folder, full, empty = (Path(name, each) for each in ("server", "full.rdb", "empty.rdb"))
        folder.mkdir(mode=0o700)
        async with run_temporary_server(folder, server.binary, LoadOptions(), ignore) as blank:
            await blank.save(empty)
        await server.save(full)
        records = await asyncio.to_thread(records_outside_keys, full) - records_outside_keys(empty)
    return {kind for kind, _ in records}


def records_outside_keys(snapshot: Path) -> set[tuple[str, str]]:
    """Returns the type and the digest of each. An unreadable rest of the file counts as a record that equals no other."""
    found: set[tuple[str, str]] = set()

    def note(record: RdbRecord) -> None:
        if record.kind == "module":
            digest = hashlib.sha256()
            for piece in chunks(content, record.begin, record.end):
                digest.update(piece)
            found.add((record.name.decode(), digest.hexdigest()))

    with local_file(snapshot) as content:
        rdb = read_rdb(content, seconds=math.inf, find_suspects=False, on_record=note)
    return found if rdb.reached_end else found | {(rdb.problem, str(snapshot))}
