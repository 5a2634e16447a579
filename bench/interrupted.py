"""Kills `redkeep switchover` at a random moment, in half of the runs one server or Sentinel as well, and counts lost writes.

    python -m bench.interrupted                                   every mode and engine, 5 runs each
    python -m bench.interrupted --mode sentinel --engine redis --runs 30 --seed 7

Each run: writers write, the switchover begins, it is killed (-9) up to a second after its first change on a server. Then
nothing is done for 45 s. One `redkeep apply` follows, and it must leave one primary for each shard that accepts writes. Then
an independent reader looks for every acknowledged write.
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
from tests.live.test_switchover import ENGINES, MODES, YES, Deployment

#: Seconds to wait after the kill, before `redkeep apply` runs.
ALONE = 45.0
#: Chance that a server or Sentinel is killed as well.
SECOND_FAULT = 0.5


@dataclass(frozen=True)
class Run:
    what: str
    acknowledged: int
    lost: int
    silence: float  # seconds, the longest time without an acknowledged write
    primaries: int
    applied: str  # the error of `redkeep apply`, or empty

    @property
    def ok(self) -> bool:
        return not self.lost and self.primaries == 1 and not self.applied


def one_run(deployment: Deployment, chance: random.Random) -> Run:
    nodes = deployment.nodes()
    first = deployment.primary()
    delay = chance.choice((0.0, chance.uniform(0, 0.05), chance.uniform(0, 0.4), chance.uniform(0, 1)))
    second, later = "", 0.0
    if chance.random() < SECOND_FAULT:
        second = chance.choice([n["name"] for n in nodes])
        later = chance.choice((0.0, chance.uniform(0, 0.5), chance.uniform(0, 15)))
    process = deployment.admin(second).info("server")["process_id"] if second else 0
    what = f"{first} tool +{delay * 1000:.0f} ms"
    with deployment.writer() as writer:
        writer.interval = 0.004
        writer.wait_for_writes()
        changes = RoleChanges([deployment.admin(n["name"]) for n in nodes if n["role"] != "sentinel"])
        tool = subprocess.Popen(
            deployment.run.argv("switchover", first, *YES),
            cwd=deployment.run.folder,
            env=deployment.run.variables(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        changes.wait(tool)
        time.sleep(delay)
        what += " (over)" if tool.poll() is not None else ""
        if tool.poll() is None:
            os.killpg(tool.pid, signal.SIGKILL)
        tool.wait()
        begun = time.monotonic()
        if second:
            time.sleep(later)
            os.kill(process, signal.SIGKILL)
            what += f", {second} +{later:.1f} s"
        while time.monotonic() < begun + ALONE:  # long enough to detect a late demotion of the old primary
            time.sleep(0.5)
        applied = deployment.run("apply", "--yes")
        failed = "" if applied.status == 0 else applied.stderr.strip()[-300:]
        try:
            writer.wait_for_writes()
        except AssertionError:
            failed += " no server takes writes"
    primaries = len(deployment.nodes("primary")) - (2 if deployment.mode == "cluster" else 0)
    lost = len(writer.lost()) if primaries else -1
    deployment.run("switchover", "--restore", *YES)
    return Run(what, writer.count(), lost, writer.longest_gap(), primaries, failed)


def measure(mode: str, engine: str, options: argparse.Namespace) -> bool:
    chance, results = random.Random(f"{options.seed}{mode}{engine}"), []
    with tempfile.TemporaryDirectory(prefix="redkeep-bench-") as folder:
        # without an append-only file, a plain primary that dies is held until the operator promotes a replica
        more = "persistence: aof\n" if mode == "standalone" else ""
        deployment: Any = Deployment(Path(folder), mode, engine, more)
        try:
            for number in range(options.runs):
                run = one_run(deployment, chance)
                results.append(run)
                print(
                    f"  {number + 1:3} {'ok  ' if run.ok else 'LOST' if run.lost else 'BAD '} {run}",
                    flush=True,
                )
                if not run.primaries:
                    break
        finally:
            deployment.close()
    well = sum(r.ok for r in results)
    print(
        f"{mode:10} {engine:6} {len(results)} runs, {well} well; {sum(r.acknowledged for r in results)} acknowledged, "
        f"{sum(r.lost for r in results)} lost; longest time without writes {max(r.silence for r in results):.1f} s",
        flush=True,
    )
    return well == len(results)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=5, help="for each mode and engine")
    parser.add_argument("--mode", choices=MODES, action="append")
    parser.add_argument("--engine", choices=ENGINES, action="append")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    well = [
        measure(mode, engine, options)
        for mode in options.mode or MODES
        for engine in options.engine or ENGINES
    ]
    sys.exit(0 if all(well) else 1)


if __name__ == "__main__":
    main()
