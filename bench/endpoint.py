"""Compares outages through `endpoint:` with those of a Sentinel client, on hosts of the lab (tests/lab).

    python -m bench.endpoint                          every event once, without TLS
    python -m bench.endpoint --tls --runs 3 --event crash --event hang
    python -m bench.endpoint --latency --runs 5       the latency of GET, directly and through the proxy

Three applications write 50 times a second on one host, and none retries: PHP's session handler and redis-py with one
address through the proxy, and redis-py's Sentinel client with a timeout of 0.5 s. An outage is the longest time between
two acknowledged writes. In the partition, the primary's host loses its peers for 12 s, and the applications reach all.

The latency is measured with redis-benchmark on the application host. Both ways take turns, and use no TLS.
"""

from __future__ import annotations

import argparse
import csv
import os
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any

from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel
from tests.lab import Lab
from tests.lab.site import Site
from tests.lab.workloads.application import HOST, HostWriter, Sessions, one_address, write_file

EVENTS = ("switchover", "crash", "hang", "power-cut", "partition", "replacement", "rotate")
CLIENTS = ("Sentinel client", "one address", "PHP sessions")


class Stage:
    def __init__(self, lab: Lab, folder: Path, *, tls: bool) -> None:
        self.lab, self.site = lab, Site.at(lab, folder)
        self.servers, self.spare = ["a11", "a12", "a13"], "a14"
        self.text = f"mode: sentinel\nfailover: 1500\ntls: {str(tls).lower()}\nengine: {{source: bundled}}"
        self.apply()

    def apply(self) -> None:
        write_file(self.site, self.text, self.servers)
        self.site.apply()

    def sentinel_client(self) -> Any:
        access = self.site.access()
        options = access["common"] | {"socket_timeout": 0.5, "socket_connect_timeout": 0.5}
        options["retry"] = Retry(NoBackoff(), 0)
        sentinels: Any = Sentinel(access["sentinels"], sentinel_kwargs=options, **options)
        return sentinels.master_for(access["primary_name"])

    def cause(self, event: str, host: str) -> Callable[[], object]:
        """Returns what undoes the event."""
        lab, unit = self.lab, "redkeep-shop-6379"
        if event == "switchover":
            self.site.run("switchover", host, "--yes").ok()
        elif event == "crash":
            lab.exec(host, f"kill -9 $(systemctl show -p MainPID --value {unit})")
        elif event == "hang":
            lab.exec(host, f"kill -STOP $(systemctl show -p MainPID --value {unit})")
            return lambda: lab.exec(host, f"systemctl kill -s CONT {unit}")
        elif event == "power-cut":
            lab.power_cut(host)
            return lambda: lab.power_on(host)
        elif event == "partition":
            peers = [peer for peer in self.servers if peer != host]
            for peer in peers:
                lab.network.cut_pair(host, peer)
            time.sleep(12)
            for peer in peers:
                lab.network.heal_pair(host, peer)
            self.site.wait_ok()
        elif event == "replacement":
            self.servers[self.servers.index(host)], self.spare = self.spare, host
            self.apply()
        else:
            self.site.run("rotate", "all", "--yes").ok()
        return lambda: None

    def measure(self, event: str) -> list[tuple[float, int, int]]:
        """Returns the outage in seconds, the errors and the lost writes of each client."""
        self.site.trust_keys()  # also makes the applications read their settings again
        password = self.site.access()["common"]["password"]
        host = self.site.primaries()[0]["host"]
        writers = [
            HostWriter(self.site, self.sentinel_client),
            HostWriter(self.site, lambda: one_address(password)),
            Sessions(self.site, password),
        ]
        with ExitStack() as stack:
            for writer in writers:
                stack.enter_context(writer)
            time.sleep(1)
            undo = self.cause(event, host)
            for writer in writers:
                writer.wait_for_writes(50)
            undo()
            self.site.wait_ok()
        results = [(w.longest_gap(), len(w.errors), len(w.lost())) for w in writers]
        if event == "rotate":
            self.site.run("rotate", "--finish", "--yes", "--applications-ready").ok()
        time.sleep(11)  # Sentinels begin no failover so soon after the last one
        return results

    def latency(self, runs: int) -> None:
        password = self.site.access()["common"]["password"]
        ways = {
            "direct": (self.lab[self.site.primaries()[0]["host"]].private, 6379),
            "through the proxy": ("127.0.0.1", 6400),
        }
        for clients, requests in ((1, 10_000), (50, 50_000)):
            rows: dict[str, list[dict[str, str]]] = {way: [] for way in ways}
            before = self._proxy_seconds()
            for _ in range(runs):
                for way, (host, port) in ways.items():
                    options = f"-h {host} -p {port} -a {password} -c {clients} -n {requests} -t get --csv"
                    with self.lab.inside(HOST):
                        output = subprocess.check_output(
                            ["redis-benchmark", *options.split()], text=True, stderr=subprocess.DEVNULL
                        )
                    rows[way] += csv.DictReader(output.splitlines())
            microseconds = (self._proxy_seconds() - before) / (runs * requests) * 1e6
            for way, results in rows.items():
                p50, p99, rate = (
                    median(float(row[name]) for row in results)
                    for name in ("p50_latency_ms", "p99_latency_ms", "rps")
                )
                print(
                    f"{clients:2} clients  {way:18} median {p50:.3f} ms  p99 {p99:.3f} ms  {rate:,.0f} per second"
                )
            print(
                f"    HAProxy's processor time: {microseconds:.0f} µs a command; load {os.getloadavg()[0]:.1f}"
            )

    def _proxy_seconds(self) -> float:
        script = "for pid in $(ps -o pid= -C haproxy); do cut -d ' ' -f 14,15 /proc/$pid/stat; done"
        return sum(map(int, self.lab.exec(HOST, script).stdout.split())) / os.sysconf("SC_CLK_TCK")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=1, help="for each event")
    parser.add_argument("--event", choices=EVENTS, action="append")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--tls", action="store_true")
    kind.add_argument("--latency", action="store_true", help="measure the latency instead of outages")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="redkeep-bench-") as folder,
        Lab(["a11", "a12", "a13", "a14", HOST], layers=["php"]) as lab,
    ):
        stage = Stage(lab, Path(folder), tls=options.tls)
        if options.latency:
            stage.latency(options.runs)
            return
        print(f"{'':12}" + "".join(f"{name:36}" for name in CLIENTS) + "load")
        for event in options.event or EVENTS:
            runs = [stage.measure(event) for _ in range(options.runs)]
            cells = []
            for client in zip(*runs, strict=True):
                outages, errors, lost = zip(*client, strict=True)
                cells.append(
                    f"{median(outages):.2f} s ({max(outages):.2f}), {sum(errors)} errors, {sum(lost)} lost"
                )
            print(
                f"{event:12}" + "".join(f"{cell:36}" for cell in cells) + f"{os.getloadavg()[0]:.1f}",
                flush=True,
            )
        print("Outages are medians, with the longest in brackets. Errors and lost writes are sums.")


if __name__ == "__main__":
    main()
