"""Restores random points in time with ``restore --at``, and compares each with a client's record of its writes.

    python -m bench.instants --count 50 --mode cluster --server redis

The period includes an AOF rewrite, a switchover, a crash of a primary, and a full resync of the replicas. It ends
with a FLUSHALL. The first restore goes to one second before it. The store is a real S3 server.
"""

from __future__ import annotations

import argparse
import os
import random
import signal
import tempfile
import time
from pathlib import Path

from tests.live.backup.test_backup import Store, configure_backups, flush, run_backup_script
from tests.live.backup.test_backup_writes import Writes, keys, resync_replicas, shards_of, timestamp
from tests.live.servers import available
from tests.live.site import Site


def rewrite(site: Site) -> None:
    for port in site.servers:
        site.admin(port).bgrewriteaof()


def switch(site: Site) -> None:
    site.run("switchover", *(["1"] if site.mode == "cluster" else []), "--yes").ok()


def crash(site: Site) -> None:
    port = next(port for port, role in site.roles().items() if role == "master")
    os.kill(site.admin(port).info()["process_id"], signal.SIGKILL)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=50)
    parser.add_argument("--mode", choices=["cluster", "sentinel"], default="cluster")
    parser.add_argument("--server", choices=["redis", "valkey"], default="redis")
    parser.add_argument(
        "--pause", type=float, default=10, help="seconds of writes before and after each event"
    )
    options = parser.parse_args()
    engine = next(b for b in available() if b.engine.flavor == options.server)
    with tempfile.TemporaryDirectory() as name:
        store = Store(Path(name) / "store")
        site = Site(Path(name) / "site", options.mode, 6 if options.mode == "cluster" else 3, engine=engine)
        site.run.folder.mkdir()
        configure_backups(site, store)
        events = [(time.time(), "start")]
        try:
            site.apply()
            run_backup_script(site, "writes")
            writes = Writes(site)
            with writes.running():
                run_backup_script(site, "writes")  # writes are stored from the second run on
                begun = time.time()
                for event in (rewrite, switch, resync_replicas, crash):
                    time.sleep(options.pause)
                    run_backup_script(site, "writes")
                    events.append((time.time(), event.__name__))
                    event(site)
                    events.append((time.time(), f"{event.__name__} ended"))
                    for _ in range(2):
                        time.sleep(options.pause)
                        run_backup_script(site, "writes")
            before_flush = int(time.time()) - 1
            events.append((time.time(), "FLUSHALL"))
            flush(site)
            time.sleep(5)
            while (backup_run := run_backup_script(site, "writes")).returncode:
                print(backup_run.stderr.strip(), flush=True)
                time.sleep(1)
            print(f"{len(writes.log):,} writes of {engine} in {time.time() - begun:.0f} s", flush=True)
            seconds = range(int(writes.log[50][1]) + 1, before_flush)
            counts = {"equal": 0, "WRONG": 0, "not stored": 0}
            for second in [before_flush, *sorted(random.sample(seconds, options.count))]:
                flush(site)  # otherwise each restore would make a backup first
                restored = site.run("restore", "--at", timestamp(second), "--yes")
                result = "equal"
                if restored.status:
                    result = "not stored"
                    print(restored.stderr.strip())
                else:
                    try:
                        writes.check(second, keys(site), shards_of(site))
                    except AssertionError as error:
                        result = f"WRONG: {str(error)[:300]}"
                counts[result.partition(":")[0]] += 1
                previous_event = max(e for e in events if e[0] <= second + 1)
                print(
                    f"{timestamp(second)}  {second - previous_event[0]:+.0f} s after {previous_event[1]}: {result}",
                    flush=True,
                )
            print(counts)
        finally:
            site.run("destroy", "--yes", "--delete-data")
            store.stop()


if __name__ == "__main__":
    main()
