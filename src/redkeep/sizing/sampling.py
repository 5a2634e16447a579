"""Measures existing data: a sample of a running deployment, or a whole RDB file."""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections import Counter
from math import inf
from pathlib import Path
from statistics import fmean

from redkeep.errors import UsageError
from redkeep.keys.copying import copy_keys
from redkeep.keys.datafiles.imports import remove_imports
from redkeep.keys.moduledata import modules_of
from redkeep.keys.primaries import Primaries, Primary, primaries_at_url
from redkeep.keys.tempserver import Binary, LoadOptions, run_temporary_server
from redkeep.keys.values import KeyInfo, key_infos
from redkeep.messages import tr, tr_in
from redkeep.model.advice import Run
from redkeep.model.events import Approve, Emit, Note, Progress
from redkeep.model.slots import key_slot
from redkeep.model.typed.targets import Access
from redkeep.model.values import Value
from redkeep.run.targethosts import refuse_all
from redkeep.sizing.measuring import MemoryModel, empty_server, fit_model, sample_size, used_memory
from redkeep.wire.client import Client

#: Maximum number of keys whose size is read.
_MAX_SCANNED = 1_000_000
#: Maximum number of keys from which the sample is chosen.
_MAX_CANDIDATES = 40_000
_SCAN_COUNT = 500
#: Larger keys are not copied into the sample. For them, the size that the source reports is used.
_LARGE_BYTES = 1 << 20


class _Key(Value):
    database: int
    node: Primary
    info: KeyInfo


async def measure_deployment(
    url: str, access: Access, binary: Binary, emit: Emit, approve: Approve = refuse_all
) -> tuple[int, MemoryModel]:
    """Returns the number of keys, and the memory that they need in the server program ``binary``.

    The keys are sorted by size, and the sample takes keys at equal distances from that list. If a few keys are very
    large, the sample probably misses them. So the result is corrected by the difference between the mean size of all
    keys and that of the sample.
    """
    async with primaries_at_url(url, access, approve=approve) as source:
        await source.refresh()
        total = sum(source.databases.values())
        if total < 2:
            raise UsageError(tr("the deployment has no keys to measure"), where=url, next=_describe_instead())
        _warn_of_databases(source, emit)
        candidates, mean_bytes, largest_slot = await _scan_keys(source, total, emit)
        if any(k.info.of_module for k in candidates) or await modules_of(source):
            emit(
                Note(
                    tr(
                        "warning  keys of modules count with the size that the source reports, and indexes are not counted"
                    )
                )
            )
            candidates = [k for k in candidates if not k.info.of_module]
            if len(candidates) < 2:
                fixed = int(source.nodes[0].info.get("used_memory_startup", 0))
                return total, MemoryModel(fixed, mean_bytes, min(total, _MAX_SCANNED), largest_slot)
        candidates.sort(key=lambda k: k.info.memory)
        # Keep the two smallest keys even if they are large: each of the two samples needs a key.
        small = candidates[:2] + [k for k in candidates[2:] if k.info.memory <= _LARGE_BYTES]
        keys_per_sample = min(sample_size(total, fmean(k.info.memory for k in small)), len(small) // 2)
        chosen = [
            small[int((i + 0.5) * len(small) / (2 * keys_per_sample))] for i in range(2 * keys_per_sample)
        ]
        # ``fit_model`` loads two samples. It asks ``fill`` for each by the index of the sample's first key.
        samples = {0: chosen[::2], keys_per_sample: chosen[1::2]}
        async with empty_server(binary, emit) as engine:
            target = await engine.primaries()

            async def fill(client: Client, first: int, last: int) -> None:
                for database in source.databases:
                    await source.select(database)
                    await target.select(database)
                    for node in source.nodes:
                        batch = [
                            k.info.key for k in samples[first] if (k.database, k.node) == (database, node)
                        ]
                        await copy_keys(source, target, node, batch)

            model = await fit_model(engine, keys_per_sample, fill)
        correction = mean_bytes - fmean(k.info.memory for k in samples[keys_per_sample])
        return total, MemoryModel(model.fixed, model.per_key + correction, model.sample, largest_slot)


async def _scan_keys(source: Primaries, total: int, emit: Emit) -> tuple[list[_Key], float, int]:
    """Returns random keys (SCAN yields them in hash order), the mean bytes per key, and the bytes of the largest slot."""
    candidates, count, bytes_by_slot = [], 0, Counter[int]()
    for database in source.databases:
        await source.select(database)
        for node in source.nodes:
            share = node.keyspace.get(database, {}).get("keys", 0) / total
            cursor, scanned = b"0", 0
            while scanned < _MAX_SCANNED * share:
                cursor, keys = await node.client.call("SCAN", cursor, "COUNT", _SCAN_COUNT)
                infos = [info for info in await key_infos(node, keys) if info]
                if scanned < _MAX_CANDIDATES * share:
                    candidates += [_Key(database, node, info) for info in infos]
                for info in infos:
                    bytes_by_slot[key_slot(info.key)] += info.memory
                count += len(infos)
                scanned += len(keys)
                emit(Progress(tr("reading sizes"), count, min(total, _MAX_SCANNED), tr_in("unit", "keys")))
                if cursor == b"0":
                    break
    mean, largest_slot = bytes_by_slot.total() / count, max(bytes_by_slot.values())
    if total <= _MAX_SCANNED:
        return candidates, mean, largest_slot
    # The partial scan might miss a huge key, or give one too much weight. The totals from INFO limit both errors.
    lower_bound, upper_bound = (
        sum(int(node.info.get(field, 0)) for node in source.nodes) / total
        for field in ("used_memory_dataset", "used_memory")
    )
    return candidates, min(max(mean, lower_bound), upper_bound or inf), largest_slot


async def measure_rdb(file: Path, binary: Binary, emit: Emit) -> tuple[int, MemoryModel]:
    """Loads the whole file into the server program ``binary``. Returns the number of keys, and their memory."""
    with tempfile.TemporaryDirectory(prefix="redkeep-size-") as folder:
        try:
            with file.open("rb") as stream:
                if not stream.read(6).startswith((b"REDIS", b"VALKEY")):
                    hint = tr("give a dump.rdb, or the URL of a running server")
                    raise UsageError(tr("this is not an RDB file"), where=str(file), next=hint)
            shutil.copyfile(file, Path(folder) / "dump.rdb")
        except OSError as error:
            raise UsageError(
                tr("cannot read this file: {reason}", reason=error.strerror),
                where=str(file),
                next=tr("check the path"),
            ) from None
        await asyncio.to_thread(remove_imports, Path(folder) / "dump.rdb", with_keys=False)
        async with run_temporary_server(Path(folder), binary, LoadOptions(), emit) as engine:
            loaded = await engine.primaries()
            _warn_of_databases(loaded, emit)
            node = loaded.nodes[0]
            total = sum(counts["keys"] for counts in node.keyspace.values())
            if not total:
                raise UsageError(tr("the file has no keys"), where=str(file), next=_describe_instead())
            fixed = int(node.info["used_memory_startup"])
            return total, MemoryModel(fixed, (await used_memory(node.client, 0) - fixed) / total, total)


def _warn_of_databases(source: Primaries, emit: Emit) -> None:
    if highest := max(source.databases, default=0):
        emit(
            Note(
                tr(
                    "warning: database {number} has keys. Before Valkey 9, a Cluster has only database 0.",
                    number=highest,
                )
            )
        )


def _describe_instead() -> str:
    return tr("describe your keys instead: {size}", size=Run("size", "--keys", "10M", "--value", "200B"))
