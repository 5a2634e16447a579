"""Measures short commands: ``--help`` and three others, each beside the last release.

The two sides alternate, so that other load affects both equally. Processor time includes the scripts on the host, which
is this machine: a Sentinel deployment that the last release created.
"""

from __future__ import annotations

import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent))

from tests.live.site import Site
from tests.releases.released import WITH_UPDATE, Released

ROUNDS = 15
#: Seconds that a command may take longer than in that release. For --help, this only covers the noise.
MAX_HELP_EXTRA_S, MAX_COMMAND_EXTRA_S = 0.005, 0.25


def processor_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def compare(title: str, clock: Callable[[], float], sides: Sequence[Callable[[], object]]) -> float:
    """Prints the medians of our side and the other, and returns their difference."""

    def seconds(side: Callable[[], object]) -> float:
        began = clock()
        side()
        return clock() - began

    rounds = [list(map(seconds, sides)) for _ in range(ROUNDS + 1)][1:]  # the first fills the bytecode cache
    ours, other = map(statistics.median, zip(*rounds, strict=True))
    print(f"{title:44} {ours * 1000:4.0f} ms {other * 1000:4.0f} ms", flush=True)
    return ours - other


def main() -> int:
    with tempfile.TemporaryDirectory() as folder:
        site = Site(Path(folder), "sentinel", 3)
        released = Released.like(site.run, WITH_UPDATE)
        run = partial(subprocess.run, check=True, capture_output=True, cwd=site.run.folder)

        def sides(command: str) -> list[Callable[[], object]]:
            return [partial(run, r.argv(*command.split()), env=r.variables()) for r in (site.run, released)]

        met = (
            compare(f"--help: time, beside {WITH_UPDATE}", time.perf_counter, sides("--help"))
            <= MAX_HELP_EXTRA_S
        )
        site.write()
        try:
            released("apply", "--yes").ok()
            for command in ("status", "url", "cli get a"):
                title = f"{command}: processor time, beside {WITH_UPDATE}"
                met &= compare(title, processor_seconds, sides(command)) <= MAX_COMMAND_EXTRA_S
        finally:
            site.destroy()
    return 0 if met else 3  # make bench tells this from a failure


if __name__ == "__main__":
    sys.exit(main())
