"""Measures acknowledged, lost and failed writes, and the longest pause, while a deployment changes.

Uses the test lab (simulated Debian 12 hosts). redis-py sends ``--streams`` streams of writes to all hash slots, over
public addresses. It retries unless ``--no-retries`` is given. A write has failed if redis-py raises. After each change,
another client reads back every acknowledged write. Needs root.

    python bench/change.py                           a Cluster of 3 shards with a replica each
    python bench/change.py --mode sentinel           a primary, two replicas, three Sentinels
    python bench/change.py --flavor valkey --only restart,switchover
"""

from __future__ import annotations

import argparse
import os
import random
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1]))

from tests.lab.errors import LabUnavailable
from tests.lab.lab import Lab
from tests.lab.site import Site
from tests.writing import Writing, access_of, application, writing

from redkeep.meter.load import connect

HOSTS = ("a11", "a12", "a13", "a14", "a15", "a16")
INITIAL_HOSTS, HOSTS_AFTER_REPLACEMENT = HOSTS[:5], (*HOSTS[:4], HOSTS[5])
CLUSTER_FILE = """mode: cluster
engine: {{flavor: {flavor}, source: {source}}}
clients: public
tls: false
failover: fast
shards: {shards}
replicas: {replicas}
accept_risk: true
"""

SENTINEL_FILE = """mode: sentinel
engine: {{flavor: {flavor}, source: {source}}}
clients: public
tls: false
failover: fast
replicas: {replicas}
accept_risk: true
"""

#: An action that runs while the application writes.
Change = Callable[[], None]


def changes(site: Site, mode: str, flavor: str) -> dict[str, Change]:
    """Returns the changes in the order in which they must run. The upgrade cannot be undone."""

    hosts = INITIAL_HOSTS
    size: dict[str, Any] = {"shards": 3, "replicas": 1} if mode == "cluster" else {"replicas": 2}

    def apply_with(engine: tuple[str, str] = (flavor, "package"), **values: int) -> Change:
        text = CLUSTER_FILE if mode == "cluster" else SENTINEL_FILE
        text = text.format(flavor=engine[0], source=engine[1], **values)

        def apply() -> None:
            site.write(text, only=hosts)
            applied = site.apply()
            if not applied["verified"]["ok"]:
                raise SystemExit(f"{applied['verified']}")

        return apply

    def replace_host() -> None:
        nonlocal hosts
        hosts = HOSTS_AFTER_REPLACEMENT
        apply_with(**size)()

    def command(*arguments: str) -> Change:
        return lambda: discard(site.run(*arguments, "--yes").ok())

    def switchovers() -> None:
        for _ in range(20):
            shard = str(random.randrange(1, 4)) if mode == "cluster" else "1"
            site.run("switchover", shard, "--yes").ok()

    users = ["admin", "replication", "gate", *(["sentinel"] if mode == "sentinel" else [])]
    common: dict[str, Change] = {
        "restart": command("restart"),
        "rotate": command("rotate", *users),
        "rotate-finish": command("rotate", "--finish", "--applications-ready", *users),
        "rotate-app": command("rotate", "app"),
        "rotate-app-end": command("rotate", "--finish", "--applications-ready", "app"),
        "switchover": switchovers,
    }
    if flavor == "redis":
        common["upgrade"] = apply_with(("valkey", "bundled"), **size)
    if mode == "sentinel":
        return {
            "begin": apply_with(**size),
            "replica-more": apply_with(replicas=3),
            "replica-less": apply_with(**size),
            "host-replaced": replace_host,
            **common,
        }
    return {
        "begin": apply_with(**size),
        "3-to-5-shards": apply_with(shards=5, replicas=1),
        "5-to-3-shards": apply_with(**size),
        "replica-more": apply_with(shards=3, replicas=2),
        "replica-less": apply_with(**size),
        "host-replaced": replace_host,
        **common,
    }


def discard(_: object) -> None:
    """Lets a lambda return ``None``, as ``Change`` requires."""


def measure(site: Site, title: str, change: Change, options: argparse.Namespace) -> bool:
    """Prints one result line. Returns whether no write was lost."""
    client = connect if options.no_retries else application
    with writing(
        access_of(site.run),
        streams=options.streams,
        interval=options.interval,
        call=site.lab.call,
        client=client,
    ) as load:
        begun = time.monotonic()
        change()
        seconds = time.monotonic() - begun
    lost = load.lost()
    rate = load.acknowledged / _seconds_of_writing(load)
    errors = Counter(text for stream in load.streams for _, text in stream.errors)
    print(
        f"{title:<14} {seconds:6.1f} s  {rate:7,.0f} writes/s  {load.acknowledged:9,} acknowledged  {lost} lost  "
        f"{errors.total()} failed  longest pause of a stream {load.longest_gap * 1000:5.0f} ms",
        flush=True,
    )
    for text, count in errors.most_common(5):
        print(f"{'':14} {count} x {text[:100]}", flush=True)
    return lost == 0


def _seconds_of_writing(load: Writing) -> float:
    times = [t for stream in load.streams for t in (stream.times[0], stream.times[-1])]
    return max(times) - min(times)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mode", choices=("cluster", "sentinel"), default="cluster")
    parser.add_argument("--flavor", choices=("redis", "valkey"), default="redis")
    parser.add_argument("--streams", type=int, default=24, help="number of parallel streams of writes")
    parser.add_argument(
        "--interval", type=float, default=0.002, help="seconds between two writes of a stream"
    )
    parser.add_argument("--no-retries", action="store_true", help="use a client that does not retry")
    parser.add_argument("--only", default="", help="comma-separated names of the changes to run")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, Lab(HOSTS) as lab:
        site = Site.at(lab, Path(folder))
        all_changes = changes(site, options.mode, options.flavor)
        all_changes.pop("begin")()
        nothing_lost = [
            measure(site, title, change, options)
            for title, change in all_changes.items()
            if not options.only or title in options.only.split(",")
        ]
    load_average = os.getloadavg()
    print(f"load of the machine in the last 15 minutes: {load_average[2]:.1f}, {os.cpu_count()} cores")
    return 0 if all(nothing_lost) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except LabUnavailable as reason:
        sys.exit(f"no lab here: {reason}")
