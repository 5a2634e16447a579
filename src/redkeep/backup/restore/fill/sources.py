"""Makes the files that one host's primaries load. No step needs memory for two copies of the keys.

A verified snapshot is such a file already. Stored writes and ``--keep-expired`` need a temporary server, which writes
the file. On a full host it runs after the present keys are saved and deleted, in the memory that they had.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from redkeep.backup.backups import ShardSnapshot
from redkeep.backup.expired import KeyCounts, remove_end_mark
from redkeep.backup.restore.fill.keys import Part
from redkeep.backup.restore.guards import Examination
from redkeep.backup.restore.request import RestorePlan
from redkeep.errors import EngineError
from redkeep.keys.checker import check_snapshot
from redkeep.keys.memoryguard import available_memory
from redkeep.keys.moduledata import traces_in_files
from redkeep.keys.primaries import Primaries
from redkeep.messages import tr
from redkeep.planning.memory.budget import load_needs


def memory_of(snapshot: ShardSnapshot, used: int) -> int:
    """Estimates the memory of the keys. ``used`` is that of the server which wrote the snapshot, with its buffers."""
    # A small key needs up to twice the bytes of the command that made it.
    used += 2 * snapshot.chain.pieces[-1][0] if snapshot.chain else 0
    return min(used, snapshot.maxmemory or used)


@dataclass
class Sources:
    part: Part
    plan: RestorePlan
    target: Primaries
    #: by the name of each snapshot: its primary, and the memory that its server used
    primaries: Mapping[str, str]
    used: Mapping[str, int]
    #: the folders whose file can be made only after the deletion -> the memory for that
    late: dict[Path, int] = field(default_factory=dict)
    #: the folders whose snapshot is loaded as it is
    _plain: dict[Path, KeyCounts] = field(default_factory=dict)

    @property
    def has_same_engine(self) -> bool:
        """Only the program that runs a primary can show that it reads a snapshot."""
        own, names = self.part.binary.engine, {self.primaries[each.name] for each in self.part.folders}
        engines = (node.engine for node in self.target.nodes if node.name in names)
        return all((each.flavor, each.version) == (own.flavor, own.version) for each in engines)

    async def examine(self) -> Examination:
        """Like ``Part.examine``. Raises ``EngineError`` if only a machine with more memory can tell whether the keys fit."""
        snapshots = {each.name: each for each in self.plan.backup.snapshots}
        checks = await asyncio.gather(*(self._check(f, snapshots[f.name]) for f in self.part.folders))
        found = sum(filter(None, checks), Examination())
        others = (folder.name for folder, check in zip(self.part.folders, checks, strict=True) if not check)
        if to_load := {name: self.primaries[name] for name in others}:
            found += await self.part.examine(to_load)
        return found

    async def _check(self, folder: Path, snapshot: ShardSnapshot) -> Examination | None:
        """Returns ``None`` if a temporary server has to examine the snapshot."""
        node = next(each for each in self.target.nodes if each.name == self.primaries[snapshot.name])
        memory = memory_of(snapshot, self.used[snapshot.name])
        limit = int(self.plan.settings.get("maxmemory") or node.info["maxmemory"])
        has_room, fits = load_needs(memory) <= available_memory(), not limit or memory <= limit
        if has_room and (snapshot.keys is None or snapshot.modules or not fits):
            return None
        if not fits:
            raise EngineError(tr("there is no memory to find out whether the keys fit below maxmemory"))
        name = "appendonlydir/base.rdb" if snapshot.chain else "dump.rdb"
        remove_end_mark(folder / name)
        # The checker accepts the data of any module, also of one that was loaded by hand and is in no receipt.
        if not snapshot.modules and (snapshot.loaded_with_modules or not snapshot.loaded):
            commands = folder / "appendonlydir/commands.aof" if snapshot.chain else None
            if traces := await asyncio.to_thread(traces_in_files, folder / name, commands):
                if has_room:
                    return None
                raise EngineError(
                    tr(
                        "there is no memory to find out whether the servers have the modules for {types}",
                        types=", ".join(sorted(traces)),
                    )
                )
        checked = await check_snapshot(folder, name, self.part.binary)
        counts = KeyCounts(checked.keys, checked.expired)
        if not (snapshot.chain or (counts.expired and self.plan.options.expired_lifetime_ms)):
            self._plain[folder] = counts
        elif has_room:
            return None
        else:
            self.late[folder] = memory
        self.part.largest = max(self.part.largest, memory)
        found = Examination(KeyCounts() if snapshot.chain else counts, incoming=memory)
        found.uncounted, found.databases = bool(snapshot.chain), sorted(checked.databases)
        return found

    async def make(self, folder: Path, file: Path) -> KeyCounts:
        """Creates ``file``, and returns what the snapshot has."""
        if folder not in self._plain:
            return await self.part.save(folder, file)
        os.link(folder / "dump.rdb", file, follow_symlinks=False)  # the keys might still have to be copied
        return self._plain[folder]
