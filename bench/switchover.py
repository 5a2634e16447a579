"""Compares ``redkeep switchover`` with the engine's own command: the write pause, and lost writes.

    python bench/switchover.py                         three modes, both engines, 5 changes each
    python bench/switchover.py --changes 20 --mode sentinel --engine redis
    python bench/switchover.py --mtu 1500              as root: on a private loopback with a real network's MTU

On a local deployment, Redkeep alternates with the engine's command (Cluster: CLUSTER FAILOVER; plain replication:
FAILOVER TO; Sentinel: SENTINEL FAILOVER). Writers use redis-py without retries or, with --lean, a client that asks
one node for the primary and connects once. The window is the longest time between two acknowledged writes of a
writer. After each switchover, another client reads back every acknowledged write.

``--mtu``: outgoing Cluster bus connections use Nagle's algorithm. With the 64 KiB packets of loopback, the new
primary's announcement waits 40 ms for a delayed ACK. On a real network it fills a packet and gets its ACK at once.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import re
import statistics
import sys
import tempfile
import time
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

from redis.asyncio import Redis

from redkeep.hosts.local import LocalHost
from redkeep.meter.hostclient import connect_from_host
from redkeep.meter.load import AppAccess, Connect, Load, WriteStream, audit, connect
from redkeep.model.slots import hash_tag

ENGINES = {
    "redis": "engine: {flavor: redis, source: binary, path: /usr/bin/redis-server}\n",
    "valkey": "engine: {flavor: valkey, source: bundled}\n",
}
MODES = {
    "cluster": "mode: cluster\nshards: 3\nreplicas: 1\n",
    "sentinel": "mode: sentinel\nreplicas: 2\n",
    "standalone": "mode: standalone\nreplicas: 2\n",
}
WINDOW_GOALS_MS = {"cluster": 50, "sentinel": 250, "standalone": 15}
#: Seconds of writing before and after a switchover.
STEADY_SECONDS = 1.0
#: Each writer sends at most one write per millisecond.
WRITERS = 6


@dataclass
class Results:
    windows: list[float] = field(default_factory=list)
    seconds: list[float] = field(default_factory=list)
    rates: list[float] = field(default_factory=list)
    acknowledged: int = 0
    lost: int = 0


class Bench:
    """A deployment in a folder of its own."""

    def __init__(
        self,
        folder: Path,
        mode: str,
        engine: str,
        port: int,
        text: str = "",
        *,
        lean: bool = False,
        interval: float = 0.0,
    ) -> None:
        """``text``: deployment file lines to use instead of ``failover: fast`` and those in ``MODES``."""
        self.folder, self.mode, self.name = folder, mode, f"bench-{port}"
        self.lean, self.interval = lean, interval
        (folder / "redkeep.yaml").write_text(
            f"name: {self.name}\nhosts: [local]\nport: {port}\nsentinel_port: {port + 8}\n"
            f"{text or f'failover: fast{chr(10)}{MODES[mode]}'}{ENGINES[engine]}"
        )

    async def redkeep(self, *arguments: str) -> Any:
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "redkeep",
            *arguments,
            "--json",
            cwd=self.folder,
            env={**os.environ, "HOME": str(self.folder)},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        out, err = await process.communicate()
        if process.returncode:
            raise SystemExit(f"redkeep {' '.join(arguments)}: {out.decode()} {err.decode()[-800:]}")
        return json.loads(out)

    async def prepare(self) -> None:
        await self.redkeep("apply", "--yes")
        app = await self.redkeep("url", "--reveal")
        admin = await self.redkeep("url", "--user", "admin", "--reveal")
        self.admin_password = admin["password"]
        nodes = (await self.redkeep("status"))["nodes"]
        ports = [(n["role"] == "sentinel", int(n["name"].partition(":")[2])) for n in nodes]
        self.servers = [p for sentinel, p in ports if not sentinel]
        self.sentinels = [p for sentinel, p in ports if sentinel]
        self.access = AppAccess(
            self.mode,
            tuple(("127.0.0.1", p) for p in self.servers),
            tuple(("127.0.0.1", p) for p in self.sentinels),
            self.name,
            app["password"],
        )

    def writer(self) -> Connect:
        """After an error, redis-py creates a whole new client. The lean client asks one node and connects once."""
        if not self.lean:
            return lambda stream: connect(self.access)
        return partial(connect_from_host, access=self.access, from_host=LocalHost(), tls=None)

    def admin(self, port: int) -> Any:
        return Redis(port=port, username="redkeep", password=self.admin_password, decode_responses=True)

    async def primary(self) -> str:
        nodes = (await self.redkeep("status"))["nodes"]
        return str(min(n["name"] for n in nodes if n["role"] == "primary"))

    async def switch_with_redkeep(self, primary: str) -> None:
        await self.redkeep("switchover", primary, "--yes", "--applications-ready")

    async def switch_with_engine(self, primary: str) -> None:
        nodes = (await self.redkeep("status"))["nodes"]
        replica = next(n["name"] for n in nodes if n["primary"] == primary)
        old, new = (int(n.partition(":")[2]) for n in (primary, replica))
        if self.mode == "cluster":
            await self.admin(new).execute_command("CLUSTER", "FAILOVER")
        elif self.mode == "sentinel":
            await self.admin(self.sentinels[0]).execute_command("SENTINEL", "FAILOVER", self.name)
        else:
            await self.admin(old).execute_command("FAILOVER", "TO", "127.0.0.1", new)
        deadline = time.monotonic() + 60
        while (await self.admin(old).info("replication"))["role"] == "master":
            if time.monotonic() > deadline:
                raise SystemExit("the engine's own command did not change the primary")
            await asyncio.sleep(0.05)

    async def settled(self) -> None:
        """Waits until the deployment is healthy, and repairs chained replication that the engine's command left."""
        for _ in range(200):
            status = await self.redkeep("status")
            primaries = {n["name"] for n in status["nodes"] if n["role"] == "primary"}
            replicated_from = {n["primary"] for n in status["nodes"] if n["role"] == "replica"}
            # The engine's command saves no role, and bench.crash edits the scripts. Both count as a difference.
            problems = status["problems"]
            only_differs = problems and all(
                re.search("differs from its file|repair is needed", p) for p in problems
            )
            in_sync = all(n["link"] == "up" for n in status["nodes"] if n["role"] == "replica")
            if (status["state"] == "ok" or (only_differs and in_sync)) and replicated_from <= primaries:
                return
            if self.mode == "standalone" and len(primaries) == 1:
                for node in status["nodes"]:
                    if node["role"] == "replica" and node["primary"] not in primaries:
                        port = int(next(iter(primaries)).partition(":")[2])
                        await self.admin(int(node["name"].partition(":")[2])).replicaof("127.0.0.1", port)
            await asyncio.sleep(0.5)
        raise SystemExit(f"the deployment did not become healthy again: {problems}")

    async def change(self, results: Results, *, with_redkeep: bool) -> None:
        await self.settled()
        primary = await self.primary()
        salt = f"{time.time_ns()}-"
        slots = [0, 8000, 16000] if self.mode == "cluster" else [None] * 3
        tags = {f"lane {i}": hash_tag(slots[i % 3], f"{salt}{i}-") for i in range(WRITERS)}
        load = Load(self.writer(), tags, interval=self.interval)
        await load.start()
        await asyncio.sleep(STEADY_SECONDS)
        begun = time.monotonic()
        await (self.switch_with_redkeep(primary) if with_redkeep else self.switch_with_engine(primary))
        results.seconds.append(time.monotonic() - begun)
        await asyncio.sleep(STEADY_SECONDS)
        await load.stop()
        results.windows.append(
            max(b - a for stream in load.streams for a, b in pairwise(stream.times)) * 1000
        )
        span = max(stream.times[-1] for stream in load.streams) - min(
            stream.times[0] for stream in load.streams
        )
        results.rates.append(sum(len(stream.times) for stream in load.streams) / span)
        if not with_redkeep:
            await asyncio.sleep(12 if self.mode == "sentinel" else 1)  # until the old primary is demoted
        reader = await connect(self.access)

        async def read(stream: WriteStream, keys: list[str]) -> list[Any]:
            return list(await reader.mget(keys))

        audited = await audit(load.streams, read)
        await reader.aclose()
        results.acknowledged += audited.acknowledged
        results.lost += audited.lost


async def measure(mode: str, engine: str, options: argparse.Namespace) -> bool:
    with tempfile.TemporaryDirectory(prefix="redkeep-bench-") as folder:
        bench = Bench(Path(folder), mode, engine, options.port, lean=options.lean, interval=options.interval)
        redkeep_results, engine_results = Results(), Results()
        try:
            await bench.prepare()
            for _ in range(options.changes):
                await bench.change(redkeep_results, with_redkeep=True)
                await bench.change(engine_results, with_redkeep=False)
        finally:
            await bench.redkeep("destroy", "--yes", "--delete-data")
    for name, results in (("redkeep switchover", redkeep_results), ("the engine's command", engine_results)):
        print(
            f"{mode:10} {engine:6} {name:20} window {statistics.median(results.windows):6.0f} ms "
            f"({min(results.windows):.0f} to {max(results.windows):.0f}), {statistics.median(results.rates):6.0f} writes/s, "
            f"{results.acknowledged} acknowledged, {results.lost} lost; {statistics.median(results.seconds):.1f} s in all",
            flush=True,
        )
    print(f"{'':17} goal {WINDOW_GOALS_MS[mode]} ms, nothing lost", flush=True)
    return redkeep_results.lost == 0


def main() -> None:
    network = argparse.ArgumentParser(add_help=False)
    network.add_argument("--mtu", type=int, help="MTU in bytes of a private loopback interface")
    _, others = network.parse_known_args()
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, parents=[network]
    )
    parser.add_argument("--changes", type=int, default=5, help="switchovers for each mode, engine and tool")
    parser.add_argument("--mode", choices=MODES, action="append")
    parser.add_argument("--engine", choices=ENGINES, action="append")
    parser.add_argument("--port", type=int, default=18_400)
    parser.add_argument("--lean", action="store_true", help="write with a lean client instead of redis-py")
    parser.add_argument("--interval", type=float, default=0.0, help="seconds between two writes of a writer")
    options = parser.parse_args()
    if options.mtu:
        set_mtu = f'ip link set lo mtu {options.mtu} up && exec "$@"'
        os.execvp(
            "unshare", ["unshare", "--net", "sh", "-c", set_mtu, "sh", sys.executable, __file__, *others]
        )
    nothing_lost = [
        asyncio.run(measure(mode, engine, options))
        for mode in options.mode or MODES
        for engine in options.engine or ENGINES
    ]
    sys.exit(0 if all(nothing_lost) else 1)


if __name__ == "__main__":
    main()
