"""Measures a round in the update window: how long it takes, and the longest pause of writes.

    python -m bench.window [--mode sentinel] [--dnf]

Three lab hosts (tests/lab) with TLS get a fixed package, a replaced library and a due reboot. The writers have a
connection to every server, so a pause is the time in which no server of a shard accepts a write. A new client then reads
every acknowledged write.
"""

from __future__ import annotations

import argparse
import itertools
import tempfile
import time
from pathlib import Path

from bench.blackout import TAGS, Writers
from tests.lab import Lab
from tests.lab.alerts.alerted import Alerted
from tests.lab.images.repackaged import FIXED, outdated_processes
from tests.lab.window import windows


def measure(hosts: Alerted, mode: str, text: str, *, dnf: bool) -> str:
    site = hosts.site
    servers = [node["name"] for node in site.status()["nodes"] if node["role"] != "sentinel"]
    site.access()
    windows.make_all_due(hosts, dnf=dnf)
    with Writers(site, servers, TAGS[mode], 0) as writers:
        windows.open_window(hosts, text, reboot=True)
        windows.await_step(hosts, "install")
        began = time.monotonic()
        news = windows.await_message(hosts, "the window")
        ended = time.monotonic()
        assert writers.wait_for_all_shards(60)
    assert len(news) == 1, news
    assert not any(outdated_processes(site.lab, host) for host in site.lab.hosts), news
    times = [sorted(w.acknowledged for w in writers.writes if w.key[1] == tag) for tag in TAGS[mode]]
    pause = max(later - earlier for shard in times for earlier, later in itertools.pairwise(shard))
    with site.lab.inside("cli"), site.client() as client:
        lost = sum(client.get(write.key) is None for write in writers.writes)
    return (
        f"{ended - began:.0f} s, longest pause {pause:.2f} s, "
        f"{lost} of {len(writers.writes)} writes lost\n{news[0]}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mode", choices=["sentinel", "cluster"], action="append")
    parser.add_argument("--dnf", action="store_true", help="hosts like Rocky Linux 8, in place of Debian 12")
    options = parser.parse_args()
    systems = dict.fromkeys(windows.HOSTS, "rocky8" if options.dnf else "bookworm")
    for mode in options.mode or ["sentinel", "cluster"]:
        text = f"mode: {mode}\ntls: true\nengine: {{source: package}}\n"
        with (
            tempfile.TemporaryDirectory() as folder,
            Lab(systems) as lab,
            windows.deployed(lab, Path(folder), text, later=() if options.dnf else (FIXED,)) as hosts,
        ):
            print(f"{mode:9} {measure(hosts, mode, text, dnf=options.dnf)}", flush=True)


if __name__ == "__main__":
    main()
