"""Measures how often `redkeep bench compare` is right, if two servers are equal or one needs 10% more CPU time.

    python bench/compare.py --comparisons 10

A preloaded library makes the slower server wait in each `read` (compiling it needs cc).
Prints Markdown for docs/size.md.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent))

from tests.live.servers import available, running

from redkeep.bench.compare import BenchComparison, compare
from redkeep.bench.target import BenchOptions, open_target
from redkeep.model.events import ignore
from redkeep.model.typed.targets import Access

EXTRA_CPU_FRACTION = 0.1
#: Busy-waits, because a sleeping server would leave the CPU free for other work.
SLOW_READ_SOURCE = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
ssize_t read(int fd, void *to, size_t size) {
    static ssize_t (*original)(int, void *, size_t);
    static long wait;
    struct timespec a, b;
    if (!original) { original = dlsym(RTLD_NEXT, "read"); wait = atol(getenv("WAIT_NS")); }
    clock_gettime(CLOCK_MONOTONIC, &a);
    do clock_gettime(CLOCK_MONOTONIC, &b);
    while ((b.tv_sec - a.tv_sec) * 1000000000L + b.tv_nsec - a.tv_nsec < wait);
    return original(fd, to, size);
}
"""


async def compare_servers(port_a: int, port_b: int) -> BenchComparison:
    async def yes(_: object) -> bool:
        return True

    options = BenchOptions(Access())
    async with (
        open_target(f"127.0.0.1:{port_a}", "", options, yes, ignore) as first,
        open_target(f"127.0.0.1:{port_b}", "", options, yes, ignore) as second,
    ):
        return await compare(first, second, ignore)


def main(comparisons: int, only_equal: bool) -> None:
    binary = available()[-1]
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "wait.c").write_text(SLOW_READ_SOURCE)
        library = folder / "wait.so"
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, folder / "wait.c"], check=True)
        script = folder / "slower"
        slower = replace(binary, path=str(script))
        print(f"{binary.engine}, {os.cpu_count()} vCPU\n")
        print(
            "| B | a | b | equal | undecided | median seconds | load average |\n|---|---|---|---|---|---|---|"
        )
        median_cpu_us = 0.0
        for title, second in (("equal", binary), ("a tenth slower", slower))[: 1 if only_equal else 2]:
            wait_ns = round(median_cpu_us * 1000 * EXTRA_CPU_FRACTION)
            script.write_text(f'#!/bin/sh\nWAIT_NS={wait_ns} LD_PRELOAD={library} exec {binary.path} "$@"\n')
            script.chmod(0o755)
            verdicts, seconds, loads, cpu_times = Counter[str](), [], [], []
            for _ in range(comparisons):
                with running(binary, folder / "a") as a, running(second, folder / "b") as b:
                    began = time.monotonic()
                    comparison = asyncio.run(compare_servers(a.port, b.port))
                seconds.append(time.monotonic() - began)
                loads.append(os.getloadavg()[0])
                cpu_times.append(comparison.median_of("a", "cpu_us"))
                verdicts[comparison.decision[0]] += 1
                print(f"{title}: {comparison.sentence}", file=sys.stderr, flush=True)
            median_cpu_us = sorted(cpu_times)[len(cpu_times) // 2]
            counts = " | ".join(str(verdicts[v]) for v in ("a", "b", "equal", "undecided"))
            median_seconds = sorted(seconds)[len(seconds) // 2]
            print(
                f"| {title} | {counts} | {median_seconds:.0f} | {min(loads):.0f} to {max(loads):.0f} |",
                flush=True,
            )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--comparisons", type=int, default=5, help="number of comparisons of each kind")
    parser.add_argument("--only-equal", action="store_true")
    main(**vars(parser.parse_args()))
