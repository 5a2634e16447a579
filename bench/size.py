"""Compares the memory that `redkeep size` estimates from 1 % of the keys with the memory that all keys use.

    python bench/size.py --scale 0.2        # a fifth of the keys

This file generates the full data from random bytes, independently of the code that makes the sample.
Prints one row for each case; docs/measurements.md has the range of the errors.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import random
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parent.parent))

from tests.live.servers import available, running
from tests.live.sizing.test_size import fill_heavy_tail

from redkeep.keys.tempserver import Binary, TemporaryServer
from redkeep.model.events import ignore
from redkeep.model.typed.targets import Access
from redkeep.sizing.measuring import (
    MemoryModel,
    cluster_node,
    cluster_overhead,
    empty_server,
    measure_shapes,
    used_memory,
)
from redkeep.sizing.sampling import measure_deployment
from redkeep.sizing.shapes import Shape, parse

CASES = (
    ("200k", "100B"),
    ("50k", "hash:10x20B"),
    ("10k", "set:50x16B"),
    ("10k", "zset:50x16B"),
    ("4k", "list:100x100B"),
    ("4k", "stream:100x40B"),
)


def fill_commands(shape: Shape) -> Iterator[tuple[Any, ...]]:
    rng = random.Random(1)
    for number in range(shape.keys):
        key = b"%020d" % (number * 7919)
        length = shape.size
        data = rng.randbytes(length * shape.elements)
        elements = [data[i : i + length] for i in range(0, len(data), length)]
        if shape.kind == "string":
            yield ("SET", key, elements[0])
        elif shape.kind == "hash":
            yield ("HSET", key, *(w for i, word in enumerate(elements) for w in (b"name-%05d" % i, word)))
        elif shape.kind == "set":
            yield ("SADD", key, *elements)
        elif shape.kind == "zset":
            yield (
                "ZADD",
                key,
                *(w for word in elements for w in (1_700_000_000 + rng.randrange(10**8), word)),
            )
        elif shape.kind == "list":
            yield ("RPUSH", key, *elements)
        else:
            start = rng.randrange(10**12)
            for i, word in enumerate(elements):
                yield ("XADD", key, f"{start + 9 * i}-0", b"data", word)


async def fill_and_measure(server: TemporaryServer, shape: Shape) -> int:
    batch: list[tuple[Any, ...]] = []
    with contextlib.closing(await server.client()) as client:
        for command in fill_commands(shape):
            batch.append(command)
            if len(batch) == 500:
                await client.all(batch)
                batch.clear()
        await client.all(batch)
    return await used_memory(await server.client(), shape.keys)


async def main(scale: float, only: str) -> None:
    """Compares each case for each engine, on a standalone server and on a Cluster node."""
    worst_error = 0.0
    print("| keys | server | 1 % of the keys | all keys | difference |\n|---|---|---|---|---|", flush=True)
    for (keys, value), program in ((c, b) for c in CASES for b in available()):
        if only not in value:
            continue
        binary, shape = Binary(Path(program.path), program.engine), parse(keys, value)
        shape = replace(shape, keys=round(shape.keys * scale))
        async with empty_server(binary, ignore) as server:
            standalone = await measure_shapes(server, [shape], max_keys=shape.keys // 200)
        for start, name in ((empty_server, ""), (cluster_node, ", Cluster")):
            extra = await cluster_overhead(binary, ignore, shape.keys, 1) if name else MemoryModel(0, 0, 0)
            estimate = standalone.fixed + extra.fixed + (standalone.per_key + extra.per_key) * shape.keys
            async with start(binary, ignore) as server:
                used = await fill_and_measure(server, shape)
            error = estimate / used - 1
            worst_error = max(worst_error, abs(error))
            sizes = f"{estimate / 2**20:.1f} MiB | {used / 2**20:.1f} MiB"
            print(
                f"| {shape.keys:,} x {value} | {binary.engine}{name} | {sizes} | {error:+.1%} |", flush=True
            )
    print(f"\nworst: {worst_error:.1%}; goal: 2 %")


async def heavy_tails(scale: float) -> None:
    """Compares on a running server where a few keys hold most elements (Pareto distribution, shape 1.2)."""
    print("\n| keys | server | estimate | all keys | difference |\n|---|---|---|---|---|", flush=True)
    count = round(100_000 * scale)
    for kind, program in product(("hash", "zset", "list"), available()):
        with tempfile.TemporaryDirectory() as folder, running(program, Path(folder), 'save ""\n') as server:
            fill_heavy_tail(server, kind, count)
            binary = Binary(Path(program.path), program.engine)
            _, model = await measure_deployment(f"127.0.0.1:{server.port}", Access(), binary, ignore)
            estimate, used = (
                model.fixed + model.per_key * count,
                server.client().info("memory")["used_memory"],
            )
        sizes = f"{estimate / 2**20:.1f} MiB | {used / 2**20:.1f} MiB | {estimate / used - 1:+.1%}"
        print(f"| {count:,} x {kind} | {program.engine} | {sizes} |", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=float, default=1.0)
    parser.add_argument("--only", default="", help="a kind, such as hash, or tails")
    options = parser.parse_args()
    if options.only != "tails":
        asyncio.run(main(options.scale, options.only))
    if options.only in ("", "tails"):
        asyncio.run(heavy_tails(options.scale))
