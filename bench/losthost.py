"""Counts lost writes when a lab host (tests/lab) loses power or its network during `redkeep switchover`.

    python -m bench.losthost                                      every mode, 4 runs each
    python -m bench.losthost --mode sentinel --runs 20 --seed 7

Clients write from the lab's simulated internet. One host fails up to a second after the switchover first changes a server.
After 45 s the host returns, `redkeep apply` runs, and a reader checks every acknowledged write. Every third run has
the same fault without a switchover, because asynchronous replication alone can lose writes too.
"""

from __future__ import annotations

import argparse
import random
import subprocess
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from redis import Redis
from tests.killed import RoleChanges
from tests.lab import Lab
from tests.lab.site import Site
from tests.live.writer import Writer

from redkeep.model.slots import hash_tag

#: Seconds to wait after the fault, before the host returns.
WAIT_SECONDS = 45.0
MODES = {
    "cluster": "mode: cluster\nreplicas: 1\nfailover: fast",
    "sentinel": "mode: sentinel\nreplicas: 2\nfailover: fast",
    # without an append-only file, a standalone primary whose host failed stays down until the operator promotes a replica
    "standalone": "mode: standalone\nreplicas: 2\npersistence: aof",
}
HOSTS = {
    "cluster": ["a11", "a12", "a13", "a14"],
    "sentinel": ["a11", "a12", "a13"],
    "standalone": ["a11", "a12", "a13"],
}


@dataclass(frozen=True)
class Run:
    what: str  # the primary, the failed host, and the delay of the fault
    switchover: bool
    acknowledged: int
    lost: int
    longest_pause: float  # seconds, the longest time without an acknowledged write
    apply_error: str  # the error of `redkeep apply`, or empty


class LabWriter(Writer):
    """A writer whose threads run on the lab's internet."""

    def __init__(self, site: Site) -> None:
        self.site, self.access = site, site.access()
        cluster = self.access["mode"] == "cluster"
        tags = tuple(hash_tag(slot) for slot in (0, 8000, 16000)) if cluster else ("a",)
        super().__init__(self.connected, tags, interval=0.004)

    def connected(self) -> Any:
        if self.access["mode"] != "standalone":
            return self.site.client()
        for host in self.site.lab.hosts.values():
            client = Redis(host=host.public, port=6379, **self.access["common"])
            try:
                if client.execute_command("ROLE")[0] == "master":
                    return client
            except OSError:
                pass
            client.close()
        raise ConnectionError("no primary")

    def _write(self, tag: str) -> None:
        with self.site.lab.inside("cli"):
            super()._write(tag)


def one_run(site: Site, rng: random.Random, *, switchover: bool) -> Run:
    lab = site.lab
    primary = str(rng.choice(site.primaries())["name"])
    host = primary.partition(":")[0] if rng.random() < 0.5 else rng.choice(list(lab.hosts))
    cut_network = rng.random() < 0.5
    delay = rng.choice((0.0, rng.uniform(0, 0.1), rng.uniform(0, 1)))
    what = f"{primary}, {host} {'cut off' if cut_network else 'switched off'} +{delay * 1000:.0f} ms"
    servers = [n["name"] for n in site.status()["nodes"] if n["role"] != "sentinel"]
    with LabWriter(site) as writer:
        writer.wait_for_writes()
        process = None
        if switchover:
            with lab.inside("cli"):
                changes = RoleChanges([site.admin(name) for name in servers])
                process = lab.popen(
                    list(site.run.argv("switchover", primary, "--yes")),
                    cwd=site.run.folder,
                    env=site.run.variables(),
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                )
                changes.wait(process)
        time.sleep(delay)
        what += " (over)" if process and process.poll() is not None else ""
        if cut_network:
            lab.network.cut(host)
        else:
            lab.power_cut(host)
        time.sleep(WAIT_SECONDS)
        if cut_network:
            lab.network.heal(host)
        else:
            lab.power_on(host)
            lab.wait_ready(host)
        if process:
            process.wait(300)
        applied = site.run("apply", "--yes")
        apply_error = "" if applied.status == 0 else applied.stderr.strip()[-300:]
        try:
            writer.wait_for_writes()
        except AssertionError:
            apply_error += " no server takes writes"
    with lab.inside("cli"):
        lost = len(writer.lost())
    site.run("switchover", "--restore", "--yes")
    return Run(what, switchover, writer.count(), lost, writer.longest_gap(), apply_error)


def measure(mode: str, options: argparse.Namespace) -> None:
    rng, results = random.Random(f"{options.seed}{mode}"), []
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="redkeep-bench-"))
        site = Site.at(stack.enter_context(Lab(HOSTS[mode])), Path(folder))
        site.write(f"{MODES[mode]}\nclients: public\naccept_risk: true")
        site.apply()
        for number in range(options.runs):
            run = one_run(site, rng, switchover=number % 3 != 2)
            results.append(run)
            print(f"  {number + 1:3} {run}", flush=True)
    for switchover in (True, False):
        runs = [r for r in results if r.switchover is switchover]
        lost, acknowledged = sum(r.lost for r in runs), sum(r.acknowledged for r in runs)
        print(
            f"{mode:10} {'with' if switchover else 'without'} a switchover: {len(runs)} runs, {lost} of {acknowledged} "
            f"acknowledged writes lost, apply failed {sum(bool(r.apply_error) for r in runs)} times",
            flush=True,
        )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=4, help="for each mode")
    parser.add_argument("--mode", choices=MODES, action="append")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    for mode in options.mode or MODES:
        measure(mode, options)


if __name__ == "__main__":
    main()
