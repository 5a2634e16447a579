"""Counts the round trips of short commands over a long link, beside those of `ssh HOST true`.

    python -m bench.far
    python -m bench.far --mode sentinel --engine package --no-tls --no-backups --user root

The default is a Cluster with TLS and scheduled backups, and a login that needs sudo.
Each command runs on three lab hosts (tests/lab) with and without the delay, in turns. Its round trips are the
difference of the medians, divided by the delay. Work that is done while the command waits therefore lowers the figure.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

from tests.lab import Lab
from tests.lab.site import Site

ENGINES = {"package": "{flavor: redis, source: package}", "bundled": "{source: bundled}"}
SSH = "ssh HOST true"


def seconds(site: Site, argv: Sequence[str], statuses: Sequence[int] = (0,)) -> float:
    """Returns the time of a whole process on the operator's computer."""
    began = time.monotonic()
    result = site.lab.run(
        argv, cwd=site.run.folder, env=site.run.variables(), stdin=subprocess.DEVNULL, timeout=900
    )
    if result.returncode not in statuses:
        sys.exit(f"{' '.join(argv)}: {result.stdout}{result.stderr}")
    return time.monotonic() - began


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mode", choices=("sentinel", "cluster"), default="cluster")
    parser.add_argument("--engine", choices=ENGINES, default="bundled")
    parser.add_argument("--tls", action=argparse.BooleanOptionalAction, default=True)
    parser.add_argument("--backups", action=argparse.BooleanOptionalAction, default=True)
    parser.add_argument("--user", choices=("root", "ops"), default="ops", help="ops needs sudo")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--delay", type=int, default=200, help="round trip to the hosts, in milliseconds")
    options = parser.parse_args()
    lines = [f"mode: {options.mode}", f"engine: {ENGINES[options.engine]}", "accept_risk: true"]
    lines += ["tls: true"] * options.tls + ["backup: {to: /mnt/backups, every: 1h}"] * options.backups
    times: dict[tuple[str, int], list[float]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as folder, Lab(["a11", "a12", "a13"], shared="/mnt/backups") as lab:
        site = Site.at(lab, Path(folder))
        site.write("\n".join(lines), user=options.user)
        site.apply()
        site.run("cli", "set", "greeting", "hello").ok()
        if options.backups:
            site.run("backup", "now").ok()
        commands: dict[str, Sequence[str]] = {
            SSH: ["ssh", "-F", str(lab.ssh.config), f"{options.user}@a11", "true"]
        }
        commands |= {
            c: site.run.argv(*c.split()) for c in ("status", "cli get greeting", "apply --yes", "check")
        }
        for delay in (0, options.delay) * options.runs:
            lab.network.delay(delay)
            for name, argv in commands.items():
                times[name, delay].append(seconds(site, argv, (0, 3) if name == "check" else (0,)))
    print(f"medians of {options.runs} runs\n{'':18}   near     far  round trips  beside ssh")
    trips = {}
    for name in commands:
        near, far = (statistics.median(times[name, delay]) for delay in (0, options.delay))
        trips[name] = (far - near) * 1000 / options.delay
        print(f"{name:18}{near:5.1f} s {far:5.1f} s {trips[name]:12.1f} {trips[name] / trips[SSH]:11.2f}")


if __name__ == "__main__":
    main()
