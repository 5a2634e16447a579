"""Measures what running costs on three hosts in two clouds.

    python -m bench.poor                            Sentinel and Cluster, 200 MB
    python -m bench.poor --released                 the same beside the last release
    python -m bench.poor --mode cluster --mb 0      without the restart
    python -m bench.poor --mode standalone --mb 20 --minutes 2

Each deployment has its own lab (tests/lab), Valkey with TLS, an append-only file, backups to a bucket (``rclone serve s3``),
and alerts from the hosts.

1. At rest: the bytes that all hosts send to each other in a minute, as GB per month, beside the figure of `plan`.
2. With three writes a second: the processor time of the servers and Sentinels, and that of all else on the hosts.
   The day's scheduled backup runs before, and counts with a minute's part of it.
3. With --mb of random data and --mbit for each host: the bytes between the hosts, and the time, of `redkeep restart`.
   The timers of the backups are off meanwhile. These runs are in turn; the first two parts run in all labs at once.
"""

from __future__ import annotations

import argparse
import itertools
import ssl
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

from tests.histories.resp import Login, address_of
from tests.lab import Lab
from tests.lab.alerts.alerted import ALERTS, alerted
from tests.lab.backup.test_backup_lab import CREDENTIALS, s3_server
from tests.lab.workloads import ballast
from tests.releases.released import RELEASES, Released

from redkeep.planning.network.traffic import MONTH_S

FILE = """mode: {mode}
replicas: {replicas}
clients: public
persistence: rdb+aof
engine: {{flavor: valkey, source: bundled}}
accept_risk: [engine-flaw]
backup: {{to: 's3:http://198.51.100.200:9000/shop-backups', every: 24h, environment: [{keys}]}}
"""


class Side:
    def __init__(self, mode: str, commit: str, stack: ExitStack) -> None:
        self.name, self.shards = f"{mode:10} {commit or 'this':8}", 3 if mode == "cluster" else 1
        self.lab = stack.enter_context(Lab(["a11", "a12", "b13"]))
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.enter_context(s3_server(self.lab, folder))
        hosts = stack.enter_context(alerted(self.lab, folder))
        self.site = hosts.site
        self.site.run.environment = {**self.site.run.environment, **CREDENTIALS, **hosts.urls}
        if commit:
            self.site.run = Released.like(self.site.run, commit)
        replicas = 1 if mode == "cluster" else 2
        self.site.write(FILE.format(mode=mode, replicas=replicas, keys=", ".join(CREDENTIALS)) + ALERTS)
        self.planned = self.site.run("plan", "--json").json.get("traffic_per_month")
        self.site.apply()
        self.site.run("backup", "now").ok()
        with self.lab.inside():
            self.client = stack.enter_context(closing(self.site.client()))

    def sent(self) -> int:
        return sum(self.lab.network.sent(host).hosts for host in self.lab.hosts)

    def processor_seconds(self) -> tuple[float, float]:
        """Returns those of the nodes' units, and those of everything else."""
        nodes = sum(
            self.lab.processor_seconds(host, "system.slice/redkeep-*[0-9].service") for host in self.lab.hosts
        )
        return nodes, sum(map(self.lab.processor_seconds, self.lab.hosts)) - nodes

    def take_daily_backup(self) -> float:
        """Returns its processor seconds on a host. Left to its timer, it would fall into some runs and not into others."""
        before = sum(self.processor_seconds())
        for host in self.lab.hosts:
            self.lab.exec(host, "systemctl start redkeep-shop-backup.service", timeout=600)
        return (sum(self.processor_seconds()) - before) / len(self.lab.hosts)

    def restart(self, megabytes: float, mbit: float) -> tuple[int, float]:
        run = self.site.run
        run.write(run.file.read_text().replace(", every: 24h", ""))
        self.site.apply()
        url = self.site.run("url", "--user", "admin", "--reveal", "--json").ok().json
        login = Login(url["password"], url["user"], ssl.create_default_context(cafile=url["ca"]))
        servers = [address_of(n["announced"]) for n in self.site.status()["nodes"] if n["role"] != "sentinel"]
        with self.lab.inside():
            ballast.load(self.lab, servers, login, megabytes / self.shards)
        self.lab.network.limit(mbit)
        before, began = self.sent(), time.monotonic()
        self.site.run("restart", "--yes", "--applications-ready", timeout=7200).ok()
        return self.sent() - before, time.monotonic() - began


def write_for(sides: list[Side], seconds: float) -> None:
    began = time.monotonic()
    for number in range(int(3 * seconds)):
        for side in sides:
            with side.lab.inside():
                side.client.set(f"key:{number}", began)
        time.sleep(max(0, began + (number + 1) / 3 - time.monotonic()))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mode", choices=["sentinel", "cluster", "standalone"], action="append")
    parser.add_argument("--released", action="store_true")
    parser.add_argument("--minutes", type=int, default=5)
    parser.add_argument("--mb", type=float, default=200)
    parser.add_argument("--mbit", type=float, default=100)
    options = parser.parse_args()
    with ExitStack() as stack:
        cases = itertools.product(
            options.mode or ["sentinel", "cluster"], [RELEASES[-1]] * options.released + [""]
        )
        sides = [Side(mode, commit, stack) for mode, commit in cases]
        daily = [side.take_daily_backup() for side in sides]
        write_for(sides, 70)  # until the scripts of the start have ended, and the chains have begun
        sent = [side.sent() for side in sides]
        time.sleep(60)
        for side, before in zip(sides, sent, strict=True):
            planned = f" (plan: {side.planned / 1e9:.1f})" if side.planned else ""
            print(
                f"{side.name} at rest: {(side.sent() - before) / 60 * MONTH_S / 1e9:.1f} GB a month{planned}",
                flush=True,
            )
        used = [side.processor_seconds() for side in sides]
        write_for(sides, 60 * options.minutes)
        for side, earlier, once in zip(sides, used, daily, strict=True):
            nodes, rest = (
                (b - a) / 3 / options.minutes for a, b in zip(earlier, side.processor_seconds(), strict=True)
            )
            rest += once / (24 * 60)
            print(
                f"{side.name} a host's minute: nodes {nodes:.2f} s, all else {rest:.2f} s, {rest / nodes:.2f} times "
                f"(with its part of the daily backup's {once:.1f} s)",
                flush=True,
            )
        for side in sides if options.mb else ():
            size, seconds = side.restart(options.mb, options.mbit)
            print(
                f"{side.name} restart: {size / 1e6:.1f} MB, {size / 1e6 / options.mb:.1%} of the data, {seconds:.0f} s",
                flush=True,
            )


if __name__ == "__main__":
    main()
