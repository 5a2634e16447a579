"""Estimates the memory of a data set by loading a sample into the server version that will be deployed.

Two samples of equal size are loaded one after the other. The second one shows the cost per key, without fixed costs.
For N keys, a sample has N / 2^k keys: hash tables grow by doubling, so the sample fills its table to the same
percentage as all N keys would.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from itertools import count
from pathlib import Path
from typing import Any

from redkeep.keys.tempserver import Binary, LoadOptions, TemporaryServer, run_temporary_server
from redkeep.messages import tr
from redkeep.model.engine.versions import Capability
from redkeep.model.events import Emit
from redkeep.model.slots import SLOTS, key_slot
from redkeep.model.values import Value
from redkeep.run.waiting import wait_for, wait_or_fail
from redkeep.sizing.shapes import Shape
from redkeep.wire import replies
from redkeep.wire.client import Client

#: The limits of one sample: enough keys for a stable mean, and few enough bytes to load quickly.
_SAMPLE_KEYS, _SAMPLE_BYTES = 8192, 8 << 20
#: Maximum number of commands, and of bytes, in one pipeline.
_BATCH_COMMANDS, _BATCH_BYTES = 1000, 4 << 20


class MemoryModel(Value):
    """The memory of a server is ``fixed`` bytes, plus ``per_key`` bytes for each key."""

    fixed: float
    per_key: float
    #: the number of keys that were loaded to measure this
    sample: int
    #: bytes in the fullest hash slot, or 0 if unknown
    largest_slot: int = 0


#: A function (client, first, end) that writes the sample keys with the numbers in range(first, end).
Loader = Callable[[Client, int, int], Awaitable[None]]


@contextlib.asynccontextmanager
async def empty_server(binary: Binary, emit: Emit, *settings: str) -> AsyncIterator[TemporaryServer]:
    with tempfile.TemporaryDirectory(prefix="redkeep-size-") as folder:
        async with run_temporary_server(Path(folder), binary, LoadOptions(settings=settings), emit) as server:
            yield server


@contextlib.asynccontextmanager
async def cluster_node(binary: Binary, emit: Emit) -> AsyncIterator[TemporaryServer]:
    """Runs an empty temporary Cluster node that owns all hash slots."""
    settings = ["cluster-enabled yes"]
    if binary.engine.supports(Capability.BUS_PROTECTED_MODE):
        settings.append("cluster-bus-port-protected-mode no")
    if binary.engine.supports(Capability.PROTECTED_CONFIGS):  # ``cluster-port`` came in the same version
        with socket.socket() as sock:
            sock.bind(("127.0.0.1", 0))
            port = sock.getsockname()[1]
        # The hyphen makes the address optional: if Redkeep runs as root, the server runs without a network.
        settings += [f"cluster-port {port}", "bind -127.0.0.1"]
    async with empty_server(binary, emit, *settings) as server:
        client = await server.client()
        await client.call("CLUSTER", "ADDSLOTS", *range(SLOTS))

        async def is_up() -> bool:
            return "cluster_state:ok" in replies.text(await client.call("CLUSTER", "INFO"))

        # A new server accepts writes only after two seconds (cluster.c: CLUSTER_WRITABLE_DELAY).
        await wait_or_fail(
            tr("the temporary server to be ready"),
            is_up,
            stalled_after=60,
            where="CLUSTER INFO",
            next=tr("try again"),
            must_answer=True,
        )
        yield server


async def fit_model(server: TemporaryServer, key_count: int, fill: Loader) -> MemoryModel:
    """Fits a memory model to two samples of ``key_count`` keys each."""
    client = await server.client()
    await client.call("FLUSHALL")
    await used_memory(client, key_count)  # warm-up: the first call allocates command statistics and buffers
    used = []
    for first in (0, key_count):
        with contextlib.closing(await server.client()) as load_client:
            await fill(load_client, first, first + key_count)
        used.append(await used_memory(client, 2 * key_count))
    client.close()
    per_key = (used[1] - used[0]) / key_count
    return MemoryModel(used[0] - per_key * key_count, per_key, 2 * key_count)


async def used_memory(client: Client, key_count: int) -> int:
    """Returns the server's ``used_memory`` after rehashing has finished and other connections have closed.

    Each key access advances the rehashing (dict.c: _dictRehashStep; hashtable.c: rehashStepOnReadIfNeeded). So this
    function first makes two accesses for each key on the server.
    """
    for _ in range(0, 2 * key_count, 100):
        await client.pipeline([("EXISTS", "none")] * 100)
    used = 0

    async def is_stable() -> bool:  # the loading connection is freed, and our own buffers no longer change
        nonlocal used
        before, used = used, int(replies.info(await client.call("INFO", "memory"))["used_memory"])
        return used == before

    # The server's cron runs every 0.1 s.
    await wait_for(
        tr("the temporary server to be ready"), is_stable, stalled_after=60, poll=0.15, must_answer=True
    )
    return used


def sample_size(total: int, bytes_per_key: float, max_keys: int = _SAMPLE_KEYS) -> int:
    """Returns the number of keys for a sample: ``total``, halved once or more until it is within the sample limits."""
    keys = total / 2
    while keys > 8 and (keys > max_keys or keys * bytes_per_key > _SAMPLE_BYTES):
        keys /= 2
    return max(1, round(keys))


async def measure_shapes(
    server: TemporaryServer, shapes: Sequence[Shape], *, max_keys: int = _SAMPLE_KEYS
) -> MemoryModel:
    """Measures a sample of each shape (kind of key). In the result, ``per_key`` is the mean over all keys."""
    total_keys = sum(s.keys for s in shapes)
    fixed, memory, keys_loaded = 0.0, 0.0, 0
    for shape in shapes:
        # For huge keys, sample the elements of one key.
        if shape.approximate_bytes * 8 > _SAMPLE_BYTES and shape.elements > 1:
            elements = sample_size(shape.elements, shape.approximate_bytes / shape.elements)
            model = await fit_model(server, elements, _element_loader(shape))
            per_key = model.per_key * shape.elements
            keys_loaded += 1
        else:
            keys = sample_size(total_keys, shape.approximate_bytes, max_keys)
            model = await fit_model(server, keys, _key_loader(shape))
            per_key = model.per_key
            keys_loaded += model.sample
        fixed = max(fixed, model.fixed)
        memory += per_key * shape.keys
    return MemoryModel(fixed, memory / total_keys, keys_loaded)


async def cluster_overhead(binary: Binary, emit: Emit, keys: int, shards: int) -> MemoryModel:
    """Returns the extra memory of a Cluster over a standalone server, per shard and per key.

    Cluster nodes keep a table per hash slot, or extra data per key. Neither depends on the values of the keys.
    """
    shape = Shape("string", keys, 1, 20, 24)
    sample_keys = sample_size(keys // shards, shape.approximate_bytes)

    async def in_standalone() -> MemoryModel:
        async with empty_server(binary, emit) as server:
            return await fit_model(server, sample_size(keys, shape.approximate_bytes), _key_loader(shape))

    async def in_cluster() -> MemoryModel:
        async with cluster_node(binary, emit) as server:
            # Same number of keys per slot as in the full data set.
            return await fit_model(
                server, sample_keys, _key_loader(shape, max(1, round(SLOTS * sample_keys / keys)))
            )

    standalone, clustered = await asyncio.gather(in_standalone(), in_cluster())
    return MemoryModel(
        clustered.fixed - standalone.fixed, clustered.per_key - standalone.per_key, clustered.sample
    )


def _key_loader(shape: Shape, slots: int = 0) -> Loader:
    """Returns a loader for keys of a shape. If ``slots`` is not 0, each sample gets that number of hash slots."""
    tag_of_slot: dict[int, bytes] = {}
    all_tags = (b"{%x}" % number for number in count())
    while len(tag_of_slot) < min(2 * slots, SLOTS):
        tag = next(all_tags)
        tag_of_slot.setdefault(key_slot(tag), tag)
    tags = list(tag_of_slot.values())

    async def fill(client: Client, first: int, end: int) -> None:
        rng = random.Random(first)
        sample_tags = tags[:slots] if not first else tags[-slots:]
        commands: list[tuple[Any, ...]] = []
        batch_bytes = 0
        for number in range(first, end):
            commands += shape.commands(shape.key(number, rng.choice(sample_tags) if sample_tags else b""))
            batch_bytes += shape.approximate_bytes
            if len(commands) >= _BATCH_COMMANDS or batch_bytes >= _BATCH_BYTES:
                await client.all(commands)
                commands, batch_bytes = [], 0
        await client.all(commands)

    return fill


def _element_loader(shape: Shape) -> Loader:
    """Returns a loader that adds elements to one key, for a shape whose keys are too large to load several of them."""

    async def fill(client: Client, first: int, end: int) -> None:
        for start in range(first, end, 10 * _BATCH_COMMANDS):
            await client.all(
                list(shape.commands(shape.key(0), start, min(end - start, 10 * _BATCH_COMMANDS)))
            )

    return fill
