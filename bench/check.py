"""Compares the speed of ``redkeep check`` and ``redis-cli --cluster check`` on Clusters of small real servers.

The tools take turns on the same Cluster, so that other load affects both equally. Each round times the whole command
from a cold start, a second check in a running process (as with ``--watch``), and redis-cli. Prints minimum and
median; ratios are computed per round. Starting 200 nodes from prepared nodes.conf files takes a minute on two cores.

    python bench/check.py                    6, 60 and 200 nodes
    python bench/check.py --nodes 60
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent))

from bench.readymade import readymade

#: nodes -> (maximum ratio of a warm check to redis-cli, maximum milliseconds for the whole command)
GOALS = {60: (3.0, 400.0), 200: (1.5, 600.0)}

#: Times a warm check: the second check in a running process, including the rendering of its text.
_WARM_CHECK_SCRIPT = """
import asyncio, gc, sys, time
from redkeep.cli.checkreport import checked_text
from redkeep.doctor.check import check, parse_targets, source_of_targets
from redkeep.model.typed.targets import Access
gc.disable()  # as the command does
for _ in range(2):
    begun = time.perf_counter()
    text = checked_text(asyncio.run(check(source_of_targets(parse_targets([sys.argv[1]]), Access()))))
print(time.perf_counter() - begun)
"""


@dataclass(frozen=True)
class Times:
    """Seconds for the whole command, for a second check in a running process, and for redis-cli."""

    cold: float
    warm: float
    redis_cli: float


def time_command(command: Sequence[str]) -> float:
    begun = time.perf_counter()
    result = subprocess.run(command, check=False, capture_output=True, text=True, env=environment())
    taken = time.perf_counter() - begun
    if result.returncode not in (0, 3):
        raise SystemExit(f"{command[0]} failed:\n{result.stdout[-1000:]}\n{result.stderr[-1000:]}")
    return taken


def time_warm_check(target: str) -> float:
    command = [sys.executable, "-c", _WARM_CHECK_SCRIPT, target]
    result = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, env=environment())
    return float(result.stdout.split()[-1])


def environment() -> dict[str, str]:
    """Returns the environment with bytecode caching on, as after an installation."""
    return {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"} | {
        "PYTHONPYCACHEPREFIX": str(Path(tempfile.gettempdir()) / "redkeep-bench-pyc")
    }


def count_found_disputes(ports: Sequence[int], cli: str) -> tuple[int, int, int]:
    """Makes each node disagree with the others about the owner of one slot. Returns the number of such slots, and how
    many of them redis-cli and Redkeep find.
    """
    slots = []
    for port, other in zip(ports, (*ports[1:], ports[0]), strict=True):
        owner = run_cli(cli, other, "CLUSTER", "MYID")
        own_line = next(
            line for line in run_cli(cli, port, "CLUSTER", "NODES").splitlines() if "myself" in line
        )
        slot = own_line.split()[8].rpartition("-")[2]  # the readiness test wrote to the first slot
        if run_cli(cli, port, "CLUSTER", "SETSLOT", slot, "NODE", owner) != "OK":
            raise SystemExit(f"slot {slot} could not be made disputed")
        slots.append(slot)
    target, redkeep = f"127.0.0.1:{ports[-1]}", str(Path(sys.executable).with_name("redkeep"))
    cli_result = subprocess.run(
        [cli, "--cluster", "check", target], check=False, capture_output=True, text=True
    )
    redkeep_result = subprocess.run(
        [redkeep, "check", target, "--json"], check=False, capture_output=True, text=True, env=environment()
    )
    subjects = " ".join(
        f["subject"] for f in json.loads(redkeep_result.stdout)["findings"] if f["rule"] == "slots-disputed"
    )
    cli_warnings = [line for line in cli_result.stdout.splitlines() if "ERR" in line or "WARNING" in line]
    return (
        len(slots),
        sum(re.search(rf"\b{slot}\b", " ".join(cli_warnings)) is not None for slot in slots),
        sum(re.search(rf"\b{slot}\b", subjects) is not None for slot in slots),
    )


def run_cli(cli: str, port: int, *words: str) -> str:
    result = subprocess.run([cli, "-p", str(port), *words], check=True, capture_output=True, text=True)
    return result.stdout.strip()


def time_rounds(port: int, cli: str, rounds: int) -> list[Times]:
    target, redkeep = f"127.0.0.1:{port}", str(Path(sys.executable).with_name("redkeep"))
    times = []
    for _ in range(rounds + 1):
        redis_cli = time_command([cli, "--cluster", "check", target])
        cold = time_command([redkeep, "check", target])
        times.append(Times(cold, time_warm_check(target), redis_cli))
    return times[1:]  # the first round fills the bytecode cache


def measure(nodes: int, cli: str, rounds: int) -> tuple[list[Times], tuple[int, int, int]]:
    with tempfile.TemporaryDirectory(prefix="redkeep-bench-") as name, readymade(nodes, Path(name)) as ports:
        return time_rounds(ports[0], cli, rounds), count_found_disputes(ports[:3], cli)


def report(nodes: int, times: list[Times], dispute_counts: tuple[int, int, int]) -> bool:
    max_ratio, max_ms = GOALS.get(nodes, (float("inf"), float("inf")))
    ratio = statistics.median(t.warm / t.redis_cli for t in times)
    best = min(t.warm / t.redis_cli for t in times)
    print(
        f"{nodes:4} nodes   in ms: the shortest, the median of {len(times)} rounds; load {os.getloadavg()[0]:.1f}"
    )
    print(f"     redis-cli --cluster check {_min_and_median_ms([t.redis_cli for t in times])}")
    print(
        f"     redkeep, started already  {_min_and_median_ms([t.warm for t in times])}   ratio {best:.2f}, {ratio:.2f}"
        f"{f' (goal: at most {max_ratio:g})' if nodes in GOALS else ''}"
    )
    print(
        f"     redkeep, from cold start  {_min_and_median_ms([t.cold for t in times])}"
        f"{f'   (goal: {max_ms:g})' if nodes in GOALS else ''}"
    )
    created, found_by_cli, found_by_redkeep = dispute_counts
    print(
        f"     of {created} disputed slots redis-cli names {found_by_cli}, redkeep {found_by_redkeep}",
        flush=True,
    )
    return ratio <= max_ratio and statistics.median(t.cold for t in times) * 1000 <= max_ms


def _min_and_median_ms(seconds: list[float]) -> str:
    return f"{min(seconds) * 1000:7.1f} {statistics.median(seconds) * 1000:7.1f}"


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--nodes", type=int, action="append", help="repeatable (default: 6, 60 and 200)")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    cli = shutil.which("redis-cli")
    if not cli:
        print("no redis-cli here, so nothing to compare with: apt-get install redis-tools")
        return 1
    load = os.getloadavg()[0]
    goals_met = [report(n, *measure(n, cli, arguments.rounds)) for n in arguments.nodes or (6, 60, 200)]
    print(f"load of the machine: {load:.1f} before, {os.getloadavg()[0]:.1f} after, {os.cpu_count()} cores")
    return 0 if all(goals_met) else 3  # make bench tells this from a failure


if __name__ == "__main__":
    sys.exit(main())
