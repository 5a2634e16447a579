"""Measures existing data: a sample of a running deployment, or a whole RDB file."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from redkeep.errors import UsageError
from redkeep.keys.copying import copy_keys
from redkeep.keys.engine import Binary, LoadOptions, run_engine
from redkeep.keys.primaries import Primaries, Primary, primaries_at_url
from redkeep.keys.values import KeyInfo, key_infos
from redkeep.model.events import Emit
from redkeep.model.values import Value
from redkeep.sizing.measuring import MemoryModel, empty_engine, fit_model, sample_size, used_memory

if TYPE_CHECKING:
    from redkeep.model.targets import Access
    from redkeep.wire.client import Client

#: Number of keys whose size is read, over all databases, and keys per SCAN.
_SCAN_KEYS, _BATCH = 40_000, 500


class _Key(Value):
    database: int
    node: Primary
    head: KeyInfo


async def measure_deployment(url: str, access: Access, binary: Binary, emit: Emit) -> tuple[int, MemoryModel]:
    """The number of keys, and their memory in that engine.

    The sample is taken evenly by size from up to 40,000 keys: otherwise it would miss most of the few large ones.
    """
    async with primaries_at_url(url, access) as source:
        await source.refresh()
        total = sum(source.databases.values())
        if total < 2:
            raise UsageError(
                "no keys there to measure", where=url, next="describe them: --keys 10M --value 200B"
            )
        scanned = sorted(await _scan_keys(source, total), key=lambda k: k.head.memory)
        keys = min(sample_size(total, sum(k.head.memory for k in scanned) / len(scanned)), len(scanned) // 2)
        chosen = [scanned[int((i + 0.5) * len(scanned) / (2 * keys))] for i in range(2 * keys)]
        samples = {0: chosen[::2], keys: chosen[1::2]}
        async with empty_engine(binary, emit) as engine:
            target = await engine.primaries()

            async def fill(client: Client, first: int, last: int) -> None:
                for database in source.databases:
                    await source.select(database)
                    await target.select(database)
                    for node in source.nodes:
                        batch = [
                            k.head.key for k in samples[first] if (k.database, k.node) == (database, node)
                        ]
                        await copy_keys(source, target, node, batch)

            return total, await fit_model(engine, keys, fill)


async def _scan_keys(source: Primaries, total: int) -> list[_Key]:
    """Returns a random sample of keys: SCAN yields them in hash order."""
    sample = []
    for database in source.databases:
        await source.select(database)
        for node in source.nodes:
            quota = _SCAN_KEYS * node.keyspace.get(database, {}).get("keys", 0) / total
            cursor, scanned = b"0", 0
            while scanned < quota:
                cursor, keys = await node.client.call("SCAN", cursor, "COUNT", _BATCH)
                sample += [_Key(database, node, head) for head in await key_infos(node, keys) if head]
                scanned += len(keys)
                if cursor == b"0":
                    break
    return sample


async def measure_rdb(file: Path, binary: Binary, emit: Emit) -> tuple[int, MemoryModel]:
    """The number of keys, and the memory of all of them, loaded into that engine."""
    with tempfile.TemporaryDirectory(prefix="redkeep-size-") as folder:
        try:
            shutil.copyfile(file, Path(folder) / "dump.rdb")
        except OSError as error:
            raise UsageError(
                f"cannot read it: {error.strerror}", where=str(file), next="check the path"
            ) from None
        async with run_engine(Path(folder), binary, LoadOptions(), emit) as engine:
            node = (await engine.primaries()).nodes[0]
            total = sum(counts["keys"] for counts in node.keyspace.values())
            if not total:
                raise UsageError(
                    "no keys in it", where=str(file), next="describe them: --keys 10M --value 200B"
                )
            fixed = int(node.info["used_memory_startup"])
            return total, MemoryModel(fixed, (await used_memory(node.client, 0) - fixed) / total, total)
