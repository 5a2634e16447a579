"""Measures the longest pause of writes in each change of mode and TLS, beside that of a Sentinel switchover.

One local deployment with almost no keys goes through the changes, while redis-py writes every 5 ms to each of three
hash tags. The change to a Cluster has two clients: one tries each server, and one keeps the primary's address. The
second waits for a restart, so its pause grows with the data. The exit status is 3 if any pause misses the goal.

    python -m bench.growth [--flavor valkey]
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Any

from tests.live.endpoint.test_endpoint import READY
from tests.live.growth.test_to_cluster import deployed, one_address
from tests.live.growth.test_to_tls import application
from tests.live.servers import available
from tests.live.site import Site
from tests.live.writer import Writer

#: A change may pause writes for this multiple of a switchover's pause.
GOAL = 2
SWITCHOVER = "Sentinel switchover"
Clients = dict[str, Callable[[], Any]]


def measure(site: Site) -> dict[str, float]:
    pauses: dict[str, float] = {}

    def run(command: str, clients: Clients, reader: Callable[[], Any] | None = None) -> None:
        with ExitStack() as stack:
            writers = {n: stack.enter_context(Writer(c, "abc", interval=0.005)) for n, c in clients.items()}
            site.run(command, *READY).ok()
            for writer in writers.values():
                writer.wait_for_writes(20)
        for name, writer in writers.items():
            if lost := writer.lost(reader):
                raise SystemExit(f"{name}: {len(lost)} acknowledged writes are lost")
            pauses[name] = writer.longest_gap()

    def change(mode: str, text: str, clients: Clients, reader: Callable[[], Any] | None = None) -> None:
        site.mode = mode
        site.write(f"replicas: 1\n{text}\n")
        run("apply", clients, reader)

    clear, encrypted = partial(application, site, tls=False), partial(application, site, tls=True)
    change("sentinel", "", {"standalone to Sentinel": one_address(site)})
    run("switchover", {SWITCHOVER: clear})
    change("sentinel", "tls: both", {"Sentinel, tls: both": clear})
    change("sentinel", "", {"Sentinel, back to clear text": clear})
    primary = one_address(site, port=site.servers[1])
    each = cycle([primary, one_address(site)])
    clients = {"to one shard, any address": lambda: next(each)(), "to one shard, one address": primary}
    change("cluster", "shards: 1", clients, primary)
    change("cluster", "", {"to three shards": clear})
    change("cluster", "tls: both", {"Cluster, tls: both": clear})
    change("cluster", "tls: true", {"Cluster, tls: true": encrypted})
    return pauses


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--flavor", choices=("redis", "valkey"), default="redis")
    flavor = parser.parse_args().flavor
    engine = next(binary for binary in available() if binary.engine.flavor == flavor)
    with (
        tempfile.TemporaryDirectory(prefix="redkeep-bench-") as folder,
        deployed(Site(Path(folder), "standalone", 6, engine=engine)) as site,
    ):
        pauses = measure(site)
    print(f"{engine}: longest pause, and its ratio to a switchover (goal: {GOAL}); no write was lost")
    for name, seconds in pauses.items():
        print(f"{name:30} {seconds * 1000:6.0f} ms {seconds / pauses[SWITCHOVER]:6.1f}")
    return 0 if max(pauses.values()) <= GOAL * pauses[SWITCHOVER] else 3


if __name__ == "__main__":
    sys.exit(main())
