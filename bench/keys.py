"""Measures how fast keys of all types are copied and compared, from a server to another server or a Cluster.

    python bench/keys.py --keys 1000000

Processor time covers this process, the source and the target. Unlike elapsed time, it ignores other load.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import resource
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parent.parent))

from tests.live.fleets import fleet
from tests.live.servers import Server, running
from tests.rescue.redisruns import redis_7_0, url, valkey

from redkeep.keys.comparing import compare
from redkeep.keys.copying import copy
from redkeep.keys.primaries import Primaries, primaries_at_url
from redkeep.model.typed.targets import Access


def key_commands(count: int) -> Iterator[tuple[Any, ...]]:
    """Yields commands for keys of all types. Half of the keys are strings, and a third expires."""
    rng = random.Random(1)
    expiry_ms = int(time.time() * 1000) + 10**9
    for i in range(count):
        key = b"key:%d" % i
        words = [b"%016x" % rng.getrandbits(64) for _ in range(10)]
        if i % 10 < 5:
            yield ("SET", key, b"".join(words[: 1 + i % 7]))
        elif i % 10 < 7:
            yield ("HSET", key, *words)
        elif i % 10 < 8:
            yield ("SADD", key, *words)
        elif i % 10 < 9:
            yield ("ZADD", key, *(w for j, word in enumerate(words) for w in (i * 0.1 + j, word)))
        elif i % 20 < 19:
            yield ("RPUSH", key, *words)
        else:
            yield ("XADD", key, "1-1", *words)
        if i % 3 == 0:
            yield ("PEXPIREAT", key, expiry_ms + i)


async def fill(target: Primaries, count: int) -> None:
    batch = []
    for command in key_commands(count):
        batch.append(command)
        if len(batch) == 5000:
            await target.nodes[0].client.all(batch)
            batch.clear()
    await target.nodes[0].client.all(batch)


async def measured(
    label: str, keys: int, deployments: list[Primaries], work: Callable[[], Awaitable[Any]]
) -> Any:
    async def cpu_seconds() -> float:
        own = resource.getrusage(resource.RUSAGE_SELF)
        total = own.ru_utime + own.ru_stime
        for deployment in deployments:
            await deployment.refresh()
            total += sum(
                float(n.info["used_cpu_user"]) + float(n.info["used_cpu_sys"]) for n in deployment.nodes
            )
        return total

    before, began = await cpu_seconds(), time.monotonic()
    result = await work()
    seconds, cpu_used = time.monotonic() - began, await cpu_seconds() - before
    peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
    print(
        f"{label:44} {seconds:7.1f} s {keys / seconds:9,.0f} keys/s   processor {cpu_used:6.1f} s "
        f"{keys / cpu_used:9,.0f} keys/s   {peak_mb} MB",
        flush=True,
    )
    return result


async def run(source: Server, targets: dict[str, Server], keys: int) -> None:
    async with primaries_at_url(url(source), Access()) as source_nodes:
        await fill(source_nodes, keys)
        for name, server in targets.items():
            async with primaries_at_url(url(server), Access(), write=True) as target_nodes:
                both = [source_nodes, target_nodes]
                title = f"{source.binary} -> {name}"
                copied = await measured(
                    f"{title}: copy", keys, both, lambda: copy(source_nodes, target_nodes)
                )
                assert copied.written == keys, copied
                compared = await measured(
                    f"{title}: compare", keys, both, lambda: compare(source_nodes, target_nodes)
                )
                assert compared.equal == keys, compared


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument(
        "--source", choices=["valkey", "redis"], default="redis", help="the bundled Valkey, or Redis 7.0"
    )
    parser.add_argument("--cluster", action="store_true", help="also copy into a Cluster of three shards")
    parser.add_argument("--targets", type=int, default=2, help="1: copy into Valkey; 2: also into Redis 7.0")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        here = Path(folder)
        source = stack.enter_context(
            running({"valkey": valkey, "redis": redis_7_0}[options.source](), here / "source")
        )
        targets = {}
        for binary in (valkey(), redis_7_0())[: options.targets]:
            targets[str(binary)] = stack.enter_context(running(binary, here / str(binary)))
        if options.cluster:
            targets["cluster"] = stack.enter_context(
                fleet(valkey(), here / "cluster", timeout=15000)
            ).primaries[0]
        asyncio.run(run(source, targets, options.keys))


if __name__ == "__main__":
    main()
