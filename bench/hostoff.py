"""Measures `cli get`, `url` and the first line of `status` with all three hosts on, and with one of them off.

    python -m bench.hostoff
    python -m bench.hostoff --mode cluster --runs 20 --delay 40

One lab (tests/lab) has two equal deployments, and a replica's host of the second is off. The commands take turns.
The exit status is 1 if a median with a host off is more than 1.5 times that with all hosts on.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.lab import Lab
from tests.lab.health.hostoff import MODES, servers
from tests.lab.site import Site, eventually

LIMIT = 1.5
SIDES = {"all on": ("a11", "a12", "a13"), "one off": ("a21", "a22", "a23")}
#: command -> a word of its first line
COMMANDS = {"cli get greeting": "hello", "url": "PASSWORD", "status": "shop:"}


def seconds(site: Site, command: str) -> float:
    """Returns the time until the command ends; for `status`, until its first line."""
    run, began = site.run, time.monotonic()
    with site.lab.popen(
        run.argv(*command.split()),
        cwd=run.folder,
        env=run.variables(),
        text=True,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as process:
        line, first = process.stdout.readline(), time.monotonic()
        _, errors = process.communicate()
    if process.returncode or COMMANDS[command] not in line:
        sys.exit(f"{command}: {line}{errors}")
    return (first if command == "status" else time.monotonic()) - began


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mode", choices=MODES, default="sentinel")
    parser.add_argument("--runs", type=int, default=9)
    parser.add_argument("--delay", type=int, default=0, help="round trip to the hosts, in milliseconds")
    options = parser.parse_args()
    times: dict[tuple[str, str], list[float]] = {(c, side): [] for c in COMMANDS for side in SIDES}
    with (
        tempfile.TemporaryDirectory() as folder,
        Lab([h for hosts in SIDES.values() for h in hosts]) as lab,
    ):
        sites = {side: Site.at(lab, Path(folder, hosts[0])) for side, hosts in SIDES.items()}
        for side, site in sites.items():
            site.write(
                MODES[options.mode] + "engine: {flavor: redis, source: package}\naccept_risk: true",
                only=SIDES[side],
            )
            site.apply()
            site.run("cli", "set", "greeting", "hello").ok()
        lab.power_cut(servers(sites["one off"], "replica")[0]["host"])
        eventually(lambda: sites["one off"].run("status").ok())  # a Cluster fails over
        if options.delay:
            lab.network.delay(options.delay)
        for number in range(options.runs):
            for command in COMMANDS:
                for side in sorted(SIDES, reverse=bool(number % 2)):
                    times[command, side].append(seconds(sites[side], command))
    print(f"{options.mode}, medians of {options.runs} runs\n{'':18}  all on  one off  ratio")
    ratios = []
    for command in COMMANDS:
        on, off = (statistics.median(times[command, side]) for side in SIDES)
        ratios.append(off / on)
        print(f"{command:18} {on:5.2f} s  {off:5.2f} s  {off / on:5.2f}")
    return int(max(ratios) > LIMIT)


if __name__ == "__main__":
    sys.exit(main())
