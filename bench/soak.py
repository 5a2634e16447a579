"""Counts the false failovers of a failover profile under load, and measures its safety margin.

    python -m bench.soak                              an hour of `failover: fast`
    python -m bench.soak --minutes 5 --profile 1500   five minutes with a timeout of 1500 ms

Runs a local Cluster (3+3), and a primary with two replicas and three Sentinels. The load is a writer on each shard, a
snapshot (fork) every few seconds, large hashes, and a process that uses a whole core for 30 s of each minute. No
fault is injected, so every failover is false.

The margin compares the timeout with the maximum age of the last ping reply, sampled 20 times a second:
- Cluster: ``pong-recv`` of CLUSTER NODES, for links that are up. A node is pinged at least every half node timeout.
- Sentinel: ``last-ok-ping-reply``. Sentinels ping every second, or every down-after-milliseconds if that is less.
  The timeout counts from an unanswered ping, so this age can exceed the timeout by a second.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import random
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

from bench.switchover import Bench
from redis.exceptions import RedisError

from redkeep.hosts.ports import free_block
from redkeep.meter.load import Load, connect
from redkeep.model.slots import hash_tag
from redkeep.wire.replies import text

MODES = {"cluster": "mode: cluster\nshards: 3\nreplicas: 1\n", "sentinel": "mode: sentinel\nreplicas: 2\n"}
SAMPLE_SECONDS = 0.05
_BUSY_LOOP = "import time\nend = time.time() + 30\nwhile time.time() < end: pass"


@dataclass
class SoakResult:
    """``suspicions`` counts how often a node was seen in PFAIL or SDOWN."""

    timeout_ms: int = 0
    max_age_ms: int = 0
    failovers: int = 0
    suspicions: int = 0
    samples: int = 0
    slowest_sample: float = 0.0
    failover_log: list[str] = field(default_factory=list)


async def watch_cluster(bench: Bench, result: SoakResult, deadline: float) -> None:
    clients = {port: bench.admin(port) for port in bench.servers}
    result.timeout_ms = int(
        (await clients[bench.servers[0]].config_get("cluster-node-timeout"))["cluster-node-timeout"]
    )
    owners: dict[str, str] = {}
    while (started := time.monotonic()) < deadline:
        for port, client in clients.items():
            now = time.time() * 1000
            nodes = await client.execute_command("CLUSTER", "NODES")  # two words: redis-py returns raw text
            for line in nodes.splitlines():
                name, _, flags, _, _, pong, _, link, *slots = line.split()
                if "myself" not in flags and link == "connected":
                    result.max_age_ms = max(result.max_age_ms, int(now) - int(pong))
                result.suspicions += "fail?" in flags
                if "myself" in flags and slots:
                    if owners.get(slots[0], name) != name:
                        result.failovers += 1
                        result.failover_log.append(f"{time.strftime('%H:%M:%S')} {port} took {slots[0]}")
                    owners[slots[0]] = name
        await _finish_sample(result, started)


async def watch_sentinels(bench: Bench, result: SoakResult, deadline: float) -> None:
    clients = {port: bench.admin(port) for port in bench.sentinels}
    primary = ""
    while (started := time.monotonic()) < deadline:
        for client in clients.values():
            primaries = await client.execute_command("SENTINEL", "MASTERS", NEVER_DECODE=True)
            fields = {text(k): text(v) for k, v in primaries[0].items()}
            result.timeout_ms = int(fields["down-after-milliseconds"])
            result.max_age_ms = max(result.max_age_ms, int(fields["last-ok-ping-reply"]))
            result.suspicions += "_down" in fields["flags"]
            address = f"{fields['ip']}:{fields['port']}"
            if primary not in ("", address):
                result.failovers += 1
                result.failover_log.append(f"{time.strftime('%H:%M:%S')} {address} is the primary")
            primary = address
        await _finish_sample(result, started)


async def _finish_sample(result: SoakResult, started: float) -> None:
    result.samples += 1
    result.slowest_sample = max(result.slowest_sample, time.monotonic() - started)
    await asyncio.sleep(max(0.0, SAMPLE_SECONDS - (time.monotonic() - started)))


async def snapshots(bench: Bench, deadline: float) -> None:
    """Starts BGSAVE on a random server every four seconds."""
    while time.monotonic() < deadline:
        with contextlib.suppress(RedisError):
            await bench.admin(random.choice(bench.servers)).bgsave()  # fails if a save is already running
        await asyncio.sleep(4)


async def large_keys(bench: Bench, deadline: float) -> None:
    """Writes a hash of 50,000 fields in small batches, reads it whole, and deletes it."""
    stream = Load(lambda _: connect(bench.access), {"large": hash_tag(7)}).streams[0]
    client = await connect(bench.access)
    while time.monotonic() < deadline:
        with contextlib.suppress(RedisError, TimeoutError, OSError):
            for start in range(0, 50_000, 2_000):
                await client.hset(
                    f"large:{{{stream.tag}}}",
                    mapping={f"f{n}": "v" * 50 for n in range(start, start + 2_000)},
                )
            await client.hgetall(f"large:{{{stream.tag}}}")
            await client.delete(f"large:{{{stream.tag}}}")
        await asyncio.sleep(2)
    await client.aclose()


async def cpu_hog(deadline: float) -> None:
    """Runs a process that uses a whole core for 30 s of each minute."""
    while time.monotonic() < deadline:
        process = await asyncio.create_subprocess_exec(sys.executable, "-c", _BUSY_LOOP)
        await process.wait()
        await asyncio.sleep(30)


async def soak(bench: Bench, result: SoakResult, minutes: float) -> None:
    await bench.prepare()
    for port in bench.servers:  # add keys, so that snapshots are not empty
        with contextlib.suppress(RedisError):
            await bench.admin(port).execute_command("DEBUG", "POPULATE", 50_000)
    deadline = time.monotonic() + minutes * 60
    tags = {f"shard {n}": hash_tag(n * 5462 + 9) for n in range(3)}
    load = Load(lambda _: connect(bench.access), tags, interval=0.005)
    await load.start()
    watch = watch_cluster if bench.mode == "cluster" else watch_sentinels
    await asyncio.gather(
        watch(bench, result, deadline), snapshots(bench, deadline), large_keys(bench, deadline)
    )
    await load.stop()
    errors = sum(len(stream.errors) for stream in load.streams)
    written = sum(len(stream.acknowledged) for stream in load.streams)
    print(
        f"{bench.mode:9} {minutes:g} min, timeout {result.timeout_ms} ms: {result.failovers} false failovers, largest gap "
        f"{result.max_age_ms} ms, suspected at {result.suspicions} of {result.samples} samples "
        f"(the slowest took {result.slowest_sample * 1000:.0f} ms), "
        f"{written:,} writes, {errors} failed",
        flush=True,
    )
    for line in result.failover_log:
        print(f"          {line}")


async def main_async(options: argparse.Namespace, folder: Path) -> int:
    results: dict[str, SoakResult] = {}
    benches = []
    for mode in options.mode.split(","):
        (folder / mode).mkdir()
        file = f"{MODES[mode]}failover: {options.profile}\naccept_risk: true\n"
        benches.append(Bench(folder / mode, mode, options.engine, free_block(20), file))
        results[mode] = SoakResult()
    busy = asyncio.create_task(cpu_hog(time.monotonic() + options.minutes * 60))
    try:
        await asyncio.gather(*(soak(b, results[b.mode], options.minutes) for b in benches))
    finally:
        busy.cancel()
        for bench in benches:
            await bench.redkeep("destroy", "--yes", "--delete-data")
    print(f"load of the machine in the last 15 minutes: {os.getloadavg()[2]:.1f}, {os.cpu_count()} cores")
    return int(any(result.failovers for result in results.values()))


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--profile", default="fast", help="fast, balanced, patient, or milliseconds")
    parser.add_argument("--engine", choices=("valkey", "redis"), default="valkey")
    parser.add_argument("--mode", default="cluster,sentinel")
    with tempfile.TemporaryDirectory(prefix="redkeep-soak-") as name:
        return asyncio.run(main_async(parser.parse_args(), Path(name)))


if __name__ == "__main__":
    sys.exit(main())
