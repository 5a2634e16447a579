"""Kills `redkeep switchover` at a random moment, and counts lost writes.

    python -m bench.interrupted                                   every mode and engine, 5 runs each
    python -m bench.interrupted --mode sentinel --engine redis --runs 30 --seed 7

While clients write, the switchover is killed (-9) up to a second after its first change on a server. In half of the
runs, a server or Sentinel is killed too. After 45 s, one `redkeep apply` must leave each shard with one primary that
accepts writes. Then an independent reader checks every acknowledged write.
"""

from __future__ import annotations

import argparse
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.killed import RoleChanges
from tests.live.failover.test_switchover import ENGINES, MODES, YES, Deployment

#: Seconds to wait after the kill, before `redkeep apply` runs.
WAIT_SECONDS = 45.0
#: The second fault kills a server or Sentinel.
SECOND_FAULT_CHANCE = 0.5


@dataclass(frozen=True)
class Run:
    what: str  # what was killed, and when
    acknowledged: int
    lost: int
    longest_pause: float  # seconds, the longest time without an acknowledged write
    primaries: int  # in the shard of the switchover
    apply_error: str  # the error of `redkeep apply`, or empty

    @property
    def ok(self) -> bool:
        return not self.lost and self.primaries == 1 and not self.apply_error


def one_run(deployment: Deployment, rng: random.Random) -> Run:
    nodes = deployment.nodes()
    primary = deployment.primary()
    delay = rng.choice((0.0, rng.uniform(0, 0.05), rng.uniform(0, 0.4), rng.uniform(0, 1)))
    killed_node, kill_delay = "", 0.0
    if rng.random() < SECOND_FAULT_CHANCE:
        killed_node = rng.choice([n["name"] for n in nodes])
        kill_delay = rng.choice((0.0, rng.uniform(0, 0.5), rng.uniform(0, 15)))
    pid = deployment.admin(killed_node).info("server")["process_id"] if killed_node else 0
    what = f"{primary} tool +{delay * 1000:.0f} ms"
    with deployment.writer() as writer:
        writer.interval = 0.004
        writer.wait_for_writes()
        changes = RoleChanges([deployment.admin(n["name"]) for n in nodes if n["role"] != "sentinel"])
        process = subprocess.Popen(
            deployment.run.argv("switchover", primary, *YES),
            cwd=deployment.run.folder,
            env=deployment.run.variables(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        changes.wait(process)
        time.sleep(delay)
        what += " (over)" if process.poll() is not None else ""
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        killed_at = time.monotonic()
        if killed_node:
            time.sleep(kill_delay)
            os.kill(pid, signal.SIGKILL)
            what += f", {killed_node} +{kill_delay:.1f} s"
        # long enough to detect a late demotion of the old primary
        while time.monotonic() < killed_at + WAIT_SECONDS:
            time.sleep(0.5)
        applied = deployment.run("apply", "--yes")
        apply_error = "" if applied.status == 0 else applied.stderr.strip()[-300:]
        try:
            writer.wait_for_writes()
        except AssertionError:
            apply_error += " no server takes writes"
    primaries = len(deployment.nodes("primary")) - (2 if deployment.mode == "cluster" else 0)
    lost = len(writer.lost()) if primaries else -1
    deployment.run("switchover", "--restore", *YES)
    return Run(what, writer.count(), lost, writer.longest_gap(), primaries, apply_error)


def measure(mode: str, engine: str, options: argparse.Namespace) -> bool:
    rng, results = random.Random(f"{options.seed}{mode}{engine}"), []
    with tempfile.TemporaryDirectory(prefix="redkeep-bench-") as folder:
        # without an append-only file, a standalone primary that dies stays down until the operator promotes a replica
        persistence = "persistence: aof\n" if mode == "standalone" else ""
        deployment: Any = Deployment(Path(folder), mode, engine, persistence)
        try:
            for number in range(options.runs):
                run = one_run(deployment, rng)
                results.append(run)
                print(
                    f"  {number + 1:3} {'ok  ' if run.ok else 'LOST' if run.lost else 'BAD '} {run}",
                    flush=True,
                )
                if not run.primaries:
                    break
        finally:
            deployment.close()
    passed = sum(r.ok for r in results)
    print(
        f"{mode:10} {engine:6} {len(results)} runs, {passed} passed; {sum(r.acknowledged for r in results)} acknowledged, "
        f"{sum(r.lost for r in results)} lost; longest time without writes {max(r.longest_pause for r in results):.1f} s",
        flush=True,
    )
    return passed == len(results)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=5, help="for each mode and engine")
    parser.add_argument("--mode", choices=MODES, action="append")
    parser.add_argument("--engine", choices=ENGINES, action="append")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    passed = [
        measure(mode, engine, options)
        for mode in options.mode or MODES
        for engine in options.engine or ENGINES
    ]
    sys.exit(0 if all(passed) else 1)


if __name__ == "__main__":
    main()
