"""The part of a restore that one machine does: it loads some snapshots, examines them, and copies their keys."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path

from redkeep.backup.backups import Backup, ShardSnapshot
from redkeep.backup.download import download_snapshot, snapshot_server
from redkeep.backup.expired import KeyCounts, append_script, take_counts
from redkeep.backup.reading import Script
from redkeep.backup.restore.guards import Examination
from redkeep.backup.restore.request import Copied, RestoreOptions
from redkeep.keys.comparing import compare
from redkeep.keys.copying import copy, copy_functions
from redkeep.keys.moduledata import module_types, types_outside_keys
from redkeep.keys.newer import warn_if_untested
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.savedvalues import SavedValues
from redkeep.keys.tempserver import Binary, TemporaryServer, free_memory
from redkeep.messages import tr
from redkeep.model.events import Emit
from redkeep.model.keys.typedpatterns import Patterns, each_pattern, pattern_bytes, prefix_bytes
from redkeep.run.progress import ProgressMeter


async def download_all(
    chosen: Backup,
    folders: Mapping[ShardSnapshot, Path],
    script_for: Callable[[ShardSnapshot], Script],
    emit: Emit,
) -> None:
    progress = ProgressMeter(tr("downloading"), sum(snapshot.bytes for snapshot in folders), emit)
    await asyncio.gather(
        *(
            download_snapshot(script_for(each), chosen, each, folder, progress, emit)
            for each, folder in folders.items()
        )
    )
    progress.end()


class Part:
    """Call ``examine``, then ``copy``, and always ``unload``. Each folder has a downloaded snapshot."""

    def __init__(
        self, folders: list[Path], binary: Binary, target: Primaries, options: RestoreOptions, emit: Emit
    ) -> None:
        self.folders, self.binary, self._target = folders, binary, target
        self._options, self._emit = options, emit
        self._servers = contextlib.AsyncExitStack()
        #: the temporary servers that run, by their folder
        self._loaded: dict[Path, tuple[TemporaryServer, Primaries, KeyCounts]] = {}
        #: the bytes of memory that the largest snapshot needs
        self.largest = 0
        self._prepared: set[Path] = set()
        #: if set, the only values that ``copy`` may overwrite
        self.saved: SavedValues | None = None

    async def examine(self, primaries: Mapping[str, str] | None = None) -> Examination:
        """Loads every snapshot into a temporary server, for the guards. Changes nothing in the target.

        ``primaries`` has, by the name of each snapshot, the primary that has exactly its hash slots. If it is given,
        other snapshots are left out.
        """
        only = self._target.nodes[0].name if len(self._target.nodes) == 1 else ""
        options, found = self._options, Examination()
        folders = [folder for folder in self.folders if not primaries or folder.name in primaries]
        unloaded_bytes = {f: sum(p.stat().st_size for p in f.rglob("*.*")) for f in folders}
        for folder in folders:
            async with contextlib.AsyncExitStack() as server:
                temporary, source, counts = await server.enter_async_context(self._load(folder))
                primary = primaries[folder.name] if primaries else only
                await found.examine(source, counts, self._target, options, primary)
                if not primaries and folder == folders[0]:
                    warn_if_untested(source, self._emit)
                self.largest = max(self.largest, source.memory)
                del unloaded_bytes[folder]
                # Keep the server running only if enough memory remains. The other snapshots need up to three times
                # their file size. The fork that backs up the current keys might need as much as all snapshots here too.
                if free_memory() > 3 * sum(unloaded_bytes.values()) + found.memory:
                    self._loaded[folder] = temporary, source, counts
                    self._servers.push_async_exit(server.pop_all())
        return found

    async def lost_by_copying(self) -> set[str]:
        """Returns the types of modules with data that ``copy`` would not carry."""
        types: set[str] = set()
        for folder in self.folders if self.binary.modules else ():
            async with contextlib.AsyncExitStack() as stack:
                loaded = self._loaded.get(folder)
                server, source, _ = (
                    loaded if loaded is not None else await stack.enter_async_context(self._load(folder))
                )
                types |= await module_types(source, self._options.pattern, only_linked=True)
                if self._options.replaces_all:
                    types |= await types_outside_keys(server)
        return types

    async def unload(self) -> None:
        """Stops the temporary servers. ``copy`` then loads one snapshot after the other."""
        self._loaded.clear()
        await self._servers.aclose()

    async def copy(self) -> Copied:
        """Copies the keys into the target, and compares them."""
        copied = Copied()
        if nodes := [node for _, source, _ in self._loaded.values() for node in source.nodes]:
            copied += await self._copy_and_compare(Primaries(tr("the backup"), nodes))
        others = [folder for folder in self.folders if folder not in self._loaded]
        await self.unload()
        for folder in others:
            async with self._load(folder) as (_, source, _):
                copied += await self._copy_and_compare(source)
        return copied

    async def save(self, folder: Path, into: Path) -> KeyCounts:
        """Writes the keys of one snapshot as a plain RDB file, with any later writes."""
        async with contextlib.AsyncExitStack() as stack:
            loaded = self._loaded.get(folder)
            server, source, counts = (
                loaded if loaded is not None else await stack.enter_async_context(self._load(folder))
            )
            await source.nodes[0].client.call("CONFIG", "SET", "rdbcompression", "no")  # it is read only once
            await server.save(into)
            return counts

    @contextlib.asynccontextmanager
    async def _load(self, folder: Path) -> AsyncIterator[tuple[TemporaryServer, Primaries, KeyCounts]]:
        """Yields a temporary server that has the keys under the names that they get in the target."""
        if folder not in self._prepared:
            append_script(folder, self._options.match or "*", self._options.expired_lifetime_ms)
            self._prepared.add(folder)
        async with snapshot_server(folder, self.binary, self._emit) as server:
            source = await server.primaries()
            counts = await take_counts(source)
            if self._options.prefix:
                await _add_prefix(source, self._options)
            yield server, source, counts

    async def _copy_and_compare(self, source: Primaries) -> Copied:
        target, options, emit = self._target, self._options, self._emit
        libraries = {} if options.match else await copy_functions(source, target, replace=True)
        replace = options.replace or not options.prefix
        copied = await copy(
            source, target, match=options.pattern, replace=replace, saved=self.saved, emit=emit
        )
        # RESTORE has verified the checksum of each value of a module.
        compared = await compare(
            source, target, match=options.pattern, extra=False, module_values=False, emit=emit
        )
        return Copied(
            keys=compared.equal + compared.different,
            different=compared.different,
            existing=copied.replaced + copied.same + copied.kept,
            overwritten=copied.replaced,
            differences=tuple(compared.differences),
            refused_libraries={name: refused for name, refused in libraries.items() if refused},
        )


async def _add_prefix(source: Primaries, options: RestoreOptions) -> None:
    """Renames the matching keys in the temporary servers. First deletes other keys that match ``options.pattern``."""
    prefix = prefix_bytes(options.prefix)

    async def matching(node: Primary, patterns: Patterns) -> set[bytes]:
        found = await node.client.all([("KEYS", pattern_bytes(each)) for each in each_pattern(patterns)])
        return {key for keys in found for key in keys}

    for database in source.databases:
        await source.select(database)
        for node in source.nodes:
            keys, prefixed = await matching(node, options.match), await matching(node, options.pattern)
            await node.client.all([("UNLINK", key) for key in prefixed - keys])
            # Rename long keys first: the new name of one key may be the old name of a longer one.
            ordered = sorted(keys, key=len, reverse=True)
            # RENAME fails for a key that has expired meanwhile, so errors are ignored.
            await node.client.pipeline([("RENAME", key, prefix + key) for key in ordered])
