"""Measures the write outage after a primary's process dies.

    python -m bench.crash                      Cluster and Sentinel, both engines
    python -m bench.crash --mode cluster --engine redis --crashes 9

Uses a local deployment with the engine's default timeouts (cluster-node-timeout 15 s, down-after-milliseconds 30 s).
Kills a primary with kill -9 in three setups: with the crash hook, which starts a failover at once; with a supervisor
that only restarts the server; and without a restart, where the timeout applies. The printed window lasts from the
kill to the next acknowledged write on that shard.

Writers use redis-py without retries, write every millisecond, and create a new client after an error. With --lean,
a minimal client replaces redis-py: it asks one node for the slots and connects once.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import statistics
import sys
import tempfile
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from bench.switchover import ENGINES, Bench
from redis.exceptions import RedisError

from redkeep.meter.load import Load, audit, connect
from redkeep.model.slots import hash_tag

MODES = {
    "cluster": "mode: cluster\nshards: 3\nreplicas: 1\nfailover: patient\n",
    "sentinel": "mode: sentinel\nreplicas: 2\nfailover: patient\ncrash_failover: true\n",
}
#: The Sentinel goal assumes a client that asks the Sentinels again, as redis-py does.
GOAL_WINDOW_MS = {"cluster": 100, "sentinel": 1300}
#: Seconds of writing before and after a crash.
STEADY_SECONDS = 1.0


@dataclass(frozen=True)
class CrashResult:
    """Milliseconds from the kill to the next acknowledged write (``window``), and to the promotion of a replica
    (``promoted``, ``None`` if there was none).
    """

    window: float
    promoted: float | None
    acknowledged: int
    lost: int


class CrashBench(Bench):
    @property
    def base(self) -> Path:
        home = Path("/var/lib/redkeep") if os.geteuid() == 0 else self.folder / ".local/share/redkeep"
        return home / self.name

    async def kill(self, shard: int, *, supervised: bool) -> CrashResult:
        slots = [0, 8000, 16000] if self.mode == "cluster" else [None]
        shard %= len(slots)
        salt = f"{time.time_ns()}-"
        load = Load(self.writer(), {"lane": hash_tag(slots[shard], salt)})
        await load.start()
        await asyncio.sleep(STEADY_SECONDS)
        stream = load.streams[0]
        port = await self._primary_port(slots[shard])
        pid = (await self.admin(port).info("server"))["process_id"]
        if not supervised:
            os.kill(int((self.base / str(port) / "data/supervisor.pid").read_text()), signal.SIGKILL)
        others = [self.admin(p) for p in self.servers if p != port]
        roles = [(await other.role())[0] for other in others]
        replicas = [o for o, role in zip(others, roles, strict=True) if role == "slave"]
        killed_at = time.monotonic()
        os.kill(pid, signal.SIGKILL)
        promotion = asyncio.create_task(_promotion_time(replicas))
        await asyncio.sleep(0.01)  # replies in flight belong to writes before the crash
        after_crash = time.monotonic()
        while not (stream.times and stream.times[-1] > after_crash):
            if time.monotonic() - killed_at > 120:
                raise SystemExit("writes did not come back")
            await asyncio.sleep(0.05)
        await asyncio.sleep(STEADY_SECONDS)
        await load.stop()
        window = stream.outage_seconds(killed_at) * 1000
        if promotion.done():
            promoted = (promotion.result() - killed_at) * 1000
        else:
            promoted = None  # the old primary restarted
            promotion.cancel()
        if not supervised:
            await self.redkeep("apply", "--yes")
        reader = await connect(self.access)

        async def read(_: Any, keys: list[str]) -> list[Any]:
            deadline = time.monotonic() + 60
            while True:  # other nodes might still report the Cluster as down
                try:
                    return list(await reader.mget(keys))
                except RedisError:
                    if time.monotonic() > deadline:
                        raise
                    await asyncio.sleep(0.1)

        audited = await audit(load.streams, read)
        await reader.aclose()
        return CrashResult(window, promoted, audited.acknowledged, audited.lost)

    async def _primary_port(self, slot: int | None) -> int:
        for port in self.servers:
            info = await self.admin(port).info("replication")
            if info["role"] != "master":
                continue
            if slot is None:
                return port
            nodes = str(await self.admin(port).execute_command("CLUSTER", "NODES"))
            slot_ranges = next(line.split()[8:] for line in nodes.splitlines() if "myself" in line)
            if any(int(r.split("-")[0]) <= slot <= int(r.split("-")[-1]) for r in slot_ranges):
                return port
        raise SystemExit("no server is the primary")

    def disable_hooks(self) -> None:
        """Makes the supervisor only restart the server, until the next apply."""
        for name in ("gate", "crashed"):
            path = self.base / "bin" / name
            path.unlink()
            path.write_text("#!/bin/sh\nexit 0\n")
            path.chmod(0o755)


async def measure(mode: str, engine: str, crashes: int, port: int, lean: bool) -> None:
    with tempfile.TemporaryDirectory(prefix="redkeep-bench-") as folder:
        bench = CrashBench(Path(folder), mode, engine, port, MODES[mode], lean=lean)
        show = partial(_show, mode, engine)
        try:
            await bench.prepare()
            (bench.base / "drill-until").write_text(f"{int(time.time()) + 7200}\n")
            # Crash the shards in turn: a primary votes for the same shard only once within twice the node timeout.
            with_hook = []
            for number in range(crashes):
                await bench.settled()
                if mode == "sentinel" or (number and number % 3 == 0):
                    await asyncio.sleep(31)
                with_hook.append(await bench.kill(number, supervised=True))
            show("with the crash hook", with_hook)
            await asyncio.sleep(31)
            await bench.settled()
            bench.disable_hooks()
            restarts = []
            for number in range(min(3, crashes)):
                restarts.append(await bench.kill(number, supervised=True))
                await bench.settled()
            await bench.redkeep("apply", "--yes")
            show("a plain restart", restarts)
            await bench.settled()
            show("the engine's timeout", [await bench.kill(0, supervised=False)])
        finally:
            await bench.redkeep("destroy", "--yes", "--delete-data")
        print(f"{'':17} goal {GOAL_WINDOW_MS[mode]} ms", flush=True)


async def _promotion_time(replicas: list[Any]) -> float:
    """Returns the time at which a replica reports that it is the primary. Polls every 5 ms."""
    while True:
        for replica in replicas:
            if (await replica.role())[0] == "master":
                return time.monotonic()
        await asyncio.sleep(0.005)


def _show(mode: str, engine: str, setup: str, runs: list[CrashResult]) -> None:
    windows = [r.window for r in runs]
    promoted = [r.promoted for r in runs if r.promoted is not None]
    promotion = f", a new primary after {statistics.median(promoted):.0f} ms" if promoted else ""
    print(
        f"{mode:10} {engine:6} {setup:27} window {statistics.median(windows):7.0f} ms ({min(windows):.0f} to "
        f"{max(windows):.0f}, {len(windows)} crashes){promotion}, {sum(r.acknowledged for r in runs)} acknowledged, "
        f"{sum(r.lost for r in runs)} lost, load {os.getloadavg()[0]:.0f}",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--crashes", type=int, default=6)
    parser.add_argument("--mode", choices=MODES, action="append")
    parser.add_argument("--engine", choices=ENGINES, action="append")
    parser.add_argument("--port", type=int, default=18_500)
    parser.add_argument("--lean", action="store_true", help="write with a lean client instead of redis-py")
    options = parser.parse_args()
    for mode in options.mode or MODES:
        for engine in options.engine or ENGINES:
            asyncio.run(measure(mode, engine, options.crashes, options.port, options.lean))
    sys.exit(0)


if __name__ == "__main__":
    main()
