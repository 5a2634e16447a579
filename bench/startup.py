"""Compares the startup time of ``redkeep --help`` with that of a bare Python.

The goal is a ratio of at most 10. The two commands alternate, so that other load affects both equally.
"""

from __future__ import annotations

import statistics
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

ROUNDS = 20
MAX_RATIO = 10.0


def seconds_to_run(command: Sequence[str]) -> float:
    start = time.perf_counter()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return time.perf_counter() - start


def measure(rounds: int = ROUNDS) -> tuple[float, float]:
    """Medians in seconds: a bare Python, and ``redkeep --help``."""
    bare = [sys.executable, "-c", "pass"]
    command = [str(Path(sys.executable).with_name("redkeep")), "--help"]
    seconds_to_run(command)  # fills the bytecode cache
    pairs = [(seconds_to_run(bare), seconds_to_run(command)) for _ in range(rounds)]
    return statistics.median(pair[0] for pair in pairs), statistics.median(pair[1] for pair in pairs)


def main() -> int:
    bare, command = measure()
    ratio = command / bare
    print(f"python -c pass  {bare * 1000:6.1f} ms")
    print(f"redkeep --help  {command * 1000:6.1f} ms")
    print(f"ratio           {ratio:6.1f}    (goal: at most {MAX_RATIO:g})")
    return 0 if ratio <= MAX_RATIO else 3  # make bench tells this from a failure


if __name__ == "__main__":
    sys.exit(main())
