"""Measures the share of one processor that a backup and its verification take from a busy neighbour.

    python -m bench.neighbour [--mb 20]

The host has a kernel of its own with cgroup v2 and one processor (tests/lab/kernel.py). A unit with ``Delegate=yes``
switches the processor controller on, as Docker does. The share is what the neighbour loses while the backup runs, so it
includes the server's saving child and sshd. The other side is the same backup with only a nice value.
On the saturated host, a stopped server must then cause an alert.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from tests.lab import Lab
from tests.lab.alerted import ALERTS, BASE, Alerted, alerted
from tests.lab.kernel import own_kernel
from tests.lab.site import NAME, unit
from tests.live.servers import until

GOAL_PERCENT = 5
HOST = "a11"
FILE = (
    "mode: standalone\nclients: public\ntls: false\naccept_risk: true\nengine: {source: bundled}\n"
    "backup: {to: /var/backups/redkeep, every: 1h}\n" + ALERTS
)
BACKUP = f"redkeep-{NAME}-backup"
START_NEIGHBOUR = """
systemd-run -q -u like-docker -p Delegate=yes sleep infinity
systemd-run -q -u neighbour sh -c 'while :; do :; done'
grep -qw cpu /sys/fs/cgroup/system.slice/cgroup.subtree_control
"""
#: Microseconds of the neighbour, and of the whole host.
USAGE = "awk '/^usage_usec/ { print $2 }' /sys/fs/cgroup/system.slice/neighbour.service/cpu.stat /sys/fs/cgroup/cpu.stat"
ONLY_NICE = f"""
for name in {BACKUP} {BACKUP}-writes; do
    mkdir -p /run/systemd/system/$name.service.d
    printf '[Service]\\nSlice=system.slice\\nCPUWeight=\\n' >/run/systemd/system/$name.service.d/only-nice.conf
done
ln -s /bin/false /usr/local/bin/busctl
systemctl daemon-reload
"""
Run = Callable[[str], str]


def share_during(run: Run, work: Callable[[], object]) -> tuple[float, float]:
    """Returns the percentage of the processor that the neighbour has not got, and the seconds."""
    before, began = run(USAGE).split(), time.monotonic()
    work()
    neighbour, total = (int(new) - int(old) for old, new in zip(before, run(USAGE).split(), strict=True))
    return 100 * (1 - neighbour / total), time.monotonic() - began


def both_ways(hosts: Alerted, run: Run) -> dict[str, tuple[float, float]]:
    def proofs() -> int:
        return int(run("find /var/backups/redkeep -name '*.proof.json*' -newer /run/mark | wc -l"))

    # The timer takes a snapshot if the store has none for this hour.
    anew = f"systemctl stop {BACKUP}; rm -rf /var/backups/redkeep/{NAME}/2* {BASE}/backup/done-*"
    ways: dict[str, tuple[str, Callable[[], object]]] = {
        "timer": (anew, lambda: run(f"systemctl start {BACKUP} || ! journalctl -u {BACKUP}")),
        "over SSH": ("true", lambda: hosts.site.run("backup", "now").ok()),
    }
    figures = {}
    for way, (preparation, work) in ways.items():
        run(f"{preparation}; touch /run/mark")
        figures[way] = share_during(run, work)
        assert proofs(), f"no verified backup has arrived: {way}"
    return figures


def measure(hosts: Alerted, run: Run, megabytes: int) -> bool:
    site = hosts.site
    with site.lab.inside("cli"), site.client() as client:
        for batch in range(megabytes):
            client.mset({f"{batch}:{number}": os.urandom(500).hex() for number in range(1000)})
    run(f"systemctl stop {BACKUP}.timer {BACKUP}; systemctl start {BACKUP}-writes; {START_NEIGHBOUR}")
    idle, _ = share_during(run, lambda: time.sleep(60))
    print(f"without a snapshot, the servers, timers and system take {idle:.1f} %", flush=True)
    ours = both_ways(hosts, run)
    hosts.news()
    run(f"systemctl stop {unit(6379)}")
    began = time.monotonic()
    until(lambda: any("6379" in text for text in hosts.news()), seconds=600, what="an alert")
    print(f"the alert for a stopped server arrived after {time.monotonic() - began:.0f} s", flush=True)
    run(f"systemctl start {unit(6379)}; {ONLY_NICE}")
    site.run("cli", "PING")
    for way, (share, seconds) in both_ways(hosts, run).items():
        print(
            f"{way}: {ours[way][0]:.1f} % for {ours[way][1]:.0f} s; with only nice {share:.1f} % for {seconds:.0f} s"
        )
    return all(share <= GOAL_PERCENT for share, _ in ours.values())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mb", type=int, default=20, help="megabytes of data")
    megabytes = parser.parse_args().mb
    with tempfile.TemporaryDirectory() as name, Lab({HOST: "forky"}, layers=["kernel"]) as lab:
        folder = Path(name)
        with own_kernel(lab, HOST, folder) as ssh, alerted(lab, folder) as hosts:
            hosts.site.run.timeout = 1800
            hosts.site.write(FILE)
            hosts.site.run("apply", "--yes", env=hosts.urls).ok()
            return 0 if measure(hosts, lambda line: ssh(HOST, line, timeout=1800).stdout, megabytes) else 3


if __name__ == "__main__":
    sys.exit(main())
