"""Measures the share of one processor that a backup and its verification take from a busy neighbour.

    python -m bench.neighbour share        on a kernel with cgroup v2, beside the same with only a nice value
    python -m bench.neighbour saturated    whether a backup and an alert arrive

share: the host has a kernel of its own, and one processor (tests/lab/machines/kernel.py). A unit with ``Delegate=yes``
switches the processor controller on, as Docker does. The share is what the neighbour loses, so it includes the server,
its saving child, the other timers and sshd. That kernel is so slow that a fiftieth of it would need an hour for a
backup. So the neighbour rests after each sample, and the samples cover the whole backup.

saturated: an ordinary lab host, all of whose services share one processor with two loops that never rest. It has no
processor controller, so the backup's session gets a low weight as an autogroup (sched(7)).
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.lab import Lab
from tests.lab.alerts.alerted import ALERTS, BASE, Alerted, alerted
from tests.lab.machines.kernel import own_kernel
from tests.lab.site import NAME, unit
from tests.live.servers import until

GOAL_PERCENT = 5
HOST = "a11"
FILE = (
    "mode: standalone\nclients: public\ntls: false\naccept_risk: true\nengine: {source: bundled}\n"
    "backup: {to: /var/backups/redkeep, every: 1h}\n" + ALERTS
)
BACKUP = f"redkeep-{NAME}-backup"
LOOP = "systemd-run -q -u {} sh -c 'while :; do :; done'"
LIKE_DOCKER = """
systemd-run -q -u like-docker -p Delegate=yes sleep infinity
grep -qw cpu /sys/fs/cgroup/system.slice/cgroup.subtree_control
"""
#: Prints the neighbour's microseconds and the host's seconds, before and after ten busy seconds. It starts no process.
SAMPLE = """
cd /sys/fs/cgroup/system.slice/neighbour.service
look() { read -r _ used <cpu.stat; read -r now _ </proc/uptime; echo "$used $now"; }
echo 0 >cgroup.freeze; read -r -t 1 <>/run/quiet; look; read -r -t 10 <>/run/quiet; look; echo 1 >cgroup.freeze
"""
REST_S = 3
ONLY_NICE = f"""
for name in {BACKUP} {BACKUP}-writes; do
    mkdir -p /run/systemd/system/$name.service.d
    printf '[Service]\\nSlice=system.slice\\nCPUWeight=\\n' >/run/systemd/system/$name.service.d/only-nice.conf
done
ln -s /bin/false /usr/local/bin/busctl
systemctl daemon-reload
"""
ONE_PROCESSOR = "for task in /proc/[0-9]*; do taskset -apc 0 ${task#/proc/} >/dev/null 2>&1; done; true"
LOW_SESSION = """
printf '#!/bin/sh\\necho 17 >/proc/self/autogroup\\nexec /usr/bin/renice "$@"\\n' >/usr/local/bin/renice
chmod +x /usr/local/bin/renice
"""
Run = Callable[[str], str]
Work = Callable[[], object]


def share_during(run: Run, work: Work) -> float:
    """Returns the percentage of the processor that the neighbour has not got while it was busy."""
    got = seconds = 0.0
    with ThreadPoolExecutor(1) as thread:
        working = thread.submit(work)
        while not (working.done() and seconds):
            used, began, used_later, ended = map(float, run(SAMPLE).split())
            got, seconds = got + (used_later - used) / 1e6, seconds + ended - began
            time.sleep(REST_S)
        working.result()
    return 100 * (1 - got / seconds)


def seconds_of(work: Work) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def both_ways(hosts: Alerted, run: Run, measure: Callable[[Work], float]) -> dict[str, float]:
    # The timer takes a snapshot if the store has none for this hour.
    anew = f"systemctl stop {BACKUP}; rm -rf /var/backups/redkeep/{NAME}/2* {BASE}/backup/done-*"
    ways: dict[str, tuple[str, Work]] = {
        "timer": (anew, lambda: run(f"systemctl start {BACKUP} || ! journalctl -u {BACKUP}")),
        "over SSH": ("true", lambda: hosts.site.run("backup", "now").ok()),
    }
    figures = {}
    for way, (preparation, work) in ways.items():
        run(f"{preparation}; touch /run/mark")
        figures[way] = measure(work)
        assert run("find /var/backups/redkeep -name '*.proof.json*' -newer /run/mark"), (
            f"no verified backup: {way}"
        )
    return figures


def deploy(hosts: Alerted, run: Run, megabytes: int) -> None:
    site = hosts.site
    site.run.timeout = 1800
    site.write(FILE)
    site.run("apply", "--yes", env=hosts.urls).ok()
    with site.lab.inside("cli"), site.client() as client:
        for batch in range(megabytes):
            client.mset({f"{batch}:{number}": os.urandom(500).hex() for number in range(1000)})
    run(f"systemctl stop {BACKUP}.timer {BACKUP}; systemctl start {BACKUP}-writes")


def share(folder: Path, megabytes: int) -> bool:
    with (
        Lab({HOST: "forky"}, layers=["kernel"]) as lab,
        own_kernel(lab, HOST, folder) as ssh,
        alerted(lab, folder) as hosts,
    ):

        def run(line: str) -> str:
            return str(ssh(HOST, line, timeout=1800).stdout)

        deploy(hosts, run, megabytes)
        run(f"mkfifo /run/quiet; {LOOP.format('neighbour')}; {LIKE_DOCKER}")
        print(f"without a snapshot: {share_during(run, lambda: time.sleep(120)):.1f} %", flush=True)
        ours = both_ways(hosts, run, lambda work: share_during(run, work))
        print(*(f"{way}: {figure:.1f} %" for way, figure in ours.items()), sep="\n", flush=True)
        run(ONLY_NICE)
        for way, figure in both_ways(hosts, run, lambda work: share_during(run, work)).items():
            print(f"{way}, with only nice: {figure:.1f} %")
        return max(ours.values()) <= GOAL_PERCENT


def saturated(folder: Path, megabytes: int) -> bool:
    with Lab([HOST]) as lab, alerted(lab, folder) as hosts:

        def run(line: str) -> str:
            return lab.exec(HOST, line, timeout=1800).stdout

        deploy(hosts, run, megabytes)
        run(ONE_PROCESSOR)
        quiet = both_ways(hosts, run, seconds_of)
        run(f"{LOW_SESSION}{LOOP.format('first')}; {LOOP.format('second')}")
        for way, seconds in both_ways(hosts, run, seconds_of).items():
            print(
                f"{way}: a verified backup after {seconds:.0f} s; without the loops {quiet[way]:.1f} s",
                flush=True,
            )
        # Two alerts are true: this benchmark has stopped the timer, and has deleted backups.
        print("messages so far:", *hosts.news(), sep="\n\n", flush=True)
        run(f"systemctl stop {unit(6379)}")
        seconds = seconds_of(
            lambda: until(lambda: any("6379" in text for text in hosts.news()), seconds=600, what="an alert")
        )
        print(f"the alert for a stopped server: after {seconds:.0f} s")
        return True


def main() -> int:
    cases = {"share": share, "saturated": saturated}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("case", choices=cases)
    parser.add_argument("--mb", type=int, default=50, help="megabytes of data")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        return 0 if cases[options.case](Path(name), options.mb) else 3


if __name__ == "__main__":
    sys.exit(main())
