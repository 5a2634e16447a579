"""Migrates a million mixed keys from one server to a Cluster of three shards, while an application writes 5,000 keys
a second.

    python -m bench.migrate                        redkeep migrate, and then redis-cli --cluster import of the same data
    python -m bench.migrate --keys 100000 --runs 5
    python -m bench.migrate --keys 20000 --cut-overs 50    repeated --cut-over and --back
    python -m bench.migrate --keys 20000 --killed 100      kills these at a random moment (in half of the runs also the
                                                           script on the host), then recovers with one command

The application runs in a separate process, and switches when the old server refuses writes. It records acknowledged
writes and its longest wait in each phase. It does not run during the import by redis-cli, which blocks the old server
with MIGRATE, copies no later writes, and verifies nothing.
"""

from __future__ import annotations

import argparse
import multiprocessing as mp
import os
import random
import signal
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from statistics import median
from subprocess import PIPE
from typing import Any

import redis
from tests.live.servers import Server, available, running
from tests.live.site import Site

#: Writes in one batch, and batches a second.
BATCH, RATE = 25, 200
STRINGS = 40


def fill(client: Any, count: int) -> None:
    """Strings, hashes, lists, sets, sorted sets and streams in turn; a third expires."""
    for first in range(0, count, 1000):
        pipe = client.pipeline(transaction=False)
        for i in range(first, min(first + 1000, count)):
            key = f"key:{i}"
            match i % 6:
                case 0:
                    pipe.set(key, f"value {i}" * 4)
                case 1:
                    pipe.hset(key, mapping={"name": f"user {i}", "age": i % 90})
                case 2:
                    pipe.rpush(key, i, i + 1, i + 2)
                case 3:
                    pipe.sadd(key, i, f"member {i}")
                case 4:
                    pipe.zadd(key, {"a": i / 7, "b": i})
                case _:
                    pipe.xadd(key, {"number": i})
            if i % 3 == 0:
                pipe.expire(key, 86400)
        pipe.execute()


class Application:
    """A process that sets consecutive bits in a few strings, on whichever deployment accepts writes. Records its
    longest wait in each phase.
    """

    def __init__(self, old: int, site: Site) -> None:
        self.old, self.new, self.password = old, site.port, site.password()
        self.phase: Any = mp.Value("i", 0)
        self.answers: Any = mp.SimpleQueue()
        self.process = mp.Process(target=self.run)
        self.acknowledged: list[int] = []
        self.waits: dict[int, float] = {}

    def __enter__(self) -> Application:
        self.process.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.phase.value = -1
        self.acknowledged, self.waits = self.answers.get()
        self.process.join()

    def run(self) -> None:
        client: Any = redis.Redis(port=self.old)
        done: list[int] = []
        waits: dict[int, float] = {}
        last, number = time.monotonic(), 0
        due = last
        while (phase := self.phase.value) >= 0:
            due = max(due + 1 / RATE, time.monotonic() - 1)
            time.sleep(max(0.0, due - time.monotonic()))
            left = list(range(number, number + BATCH))
            number += BATCH
            while left:
                try:
                    pipe = client.pipeline(transaction=False)
                    for n in left:
                        pipe.setbit(f"w:{n % STRINGS}", n // STRINGS, 1)
                    replies = pipe.execute(raise_on_error=False)
                except redis.RedisError as error:
                    replies = [error] * len(left)
                good = {n for n, reply in zip(left, replies, strict=True) if reply in (0, 1)}
                done += good
                now = time.monotonic()
                if good:
                    waits[phase], last = max(waits.get(phase, 0.0), now - last), now
                left = [n for n in left if n not in good]
                if left:
                    client = self.primary()
        self.answers.put((done, waits))

    def primary(self) -> Any:
        old: Any = redis.Redis(port=self.old, socket_timeout=5)
        if old.info("replication")["role"] == "master":
            return old
        with suppress(redis.RedisError):
            return redis.RedisCluster(
                host="127.0.0.1", port=self.new, password=self.password, socket_timeout=5
            )
        return old

    def lost(self) -> int:
        """Returns the number of acknowledged writes that are missing."""
        client = self.primary()
        bits = [client.get(f"w:{i}") or b"" for i in range(STRINGS)]
        places = ((bits[n % STRINGS], n // STRINGS) for n in self.acknowledged)
        return sum(len(text) <= n // 8 or not text[n // 8] & 128 >> n % 8 for text, n in places)


READY = ("--yes", "--applications-ready")
PHASES = ("before", "copy and compare", "cut-over", "join", "reshard", "after")


@contextmanager
def deployments(keys: int) -> Iterator[tuple[Site, Server]]:
    """An empty Cluster of 3 + 3, and the old server with its keys."""
    with tempfile.TemporaryDirectory() as folder:
        site = Site(Path(folder), "cluster", 6, engine=available()[-1])
        site.write("replicas: 1\n")
        site.apply()
        try:
            with running(available()[0], Path(folder) / "old", 'save ""\n') as old:
                fill(old.client(), keys)
                yield site, old
        finally:
            site.destroy()


def ours(keys: int) -> None:
    times = []
    with deployments(keys) as (site, old):
        with Application(old.port, site) as application:
            for phase, commands in enumerate(
                (
                    (),
                    (("migrate", f"127.0.0.1:{old.port}", *READY),),
                    (("migrate", "--cut-over", *READY),),
                    (("migrate", "--finish", *READY), ("apply", "--yes")),
                    (("reshard", "--rebalance", "--yes"),),
                    (),
                )
            ):
                application.phase.value = phase
                begun = time.monotonic()
                for command in commands:
                    print(site.run(*command).ok().stdout.partition("\n")[0])
                times.append(time.monotonic() - begun)
                time.sleep(2)
        print(f"\n{'phase':18} {'seconds':>8} {'longest wait, ms':>17}")
        for phase, name in enumerate(PHASES):
            print(f"{name:18} {times[phase]:8.1f} {application.waits.get(phase, 0) * 1000:17.0f}")
        print(f"acknowledged writes: {len(application.acknowledged):,}; lost: {application.lost()}")


def repeat_cut_overs(keys: int, count: int) -> None:
    held = []
    with deployments(keys) as (site, old):
        with Application(old.port, site) as application:
            site.run("migrate", f"127.0.0.1:{old.port}", *READY).ok()
            for number in range(1, count + 1):
                application.phase.value = number
                held.append(site.run("migrate", "--cut-over", *READY, "--json").ok().json["writes_held_ms"])
                application.phase.value = 0
                site.run("migrate", "--back", *READY).ok()
        waits = sorted(application.waits[number] * 1000 for number in range(1, count + 1))
        print(f"{count} cut-overs: writes stopped for {median(held):.0f} ms (median), at most {max(held)} ms")
        print(f"longest wait of the application: {median(waits):.0f} ms (median), at most {waits[-1]:.0f} ms")
        print(f"acknowledged writes: {len(application.acknowledged):,}; lost: {application.lost()}")


def kill_cut_overs(keys: int, count: int) -> None:
    ends: Counter[str] = Counter()
    with deployments(keys) as (site, old):
        with Application(old.port, site) as application:
            site.run("migrate", f"127.0.0.1:{old.port}", *READY).ok()
            longest = 0.0
            for way in ("--cut-over", "--back"):
                begun = time.monotonic()
                site.run("migrate", way, *READY).ok()
                longest = max(longest, time.monotonic() - begun)
            forward = True
            for number in range(count):
                command = site.run.argv("migrate", "--cut-over" if forward else "--back", *READY)
                with subprocess.Popen(
                    command, cwd=site.run.folder, env=site.run.variables(), stdout=PIPE, stderr=PIPE
                ) as process:
                    time.sleep(random.uniform(0, longest))
                    process.kill()
                if number % 2:
                    kill_script(site)
                forward = random.random() < 0.5
                done = site.run("migrate", "--cut-over" if forward else "--back", *READY, "--json")
                ends["as wished" if done.status == 0 else done.json["error"]["what"]] += 1
                forward = old.client().info("replication")["role"] == "master"
        print(f"{count} killed runs, and one command after each: {dict(ends)}")
        print(f"acknowledged writes: {len(application.acknowledged):,}; lost: {application.lost()}")


def kill_script(site: Site) -> None:
    """Kills ``cutover.sh``, as a crash of the host would."""
    for found in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if f"{site.name}/bin/cutover" in found.read_text():
                os.kill(int(found.parent.name), signal.SIGKILL)


def theirs(keys: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        site = Site(Path(folder), "cluster", 3, engine=available()[-1])
        site.write("replicas: 0\n")
        site.apply()
        try:
            with running(available()[0], Path(folder) / "old", 'save ""\n') as old:
                fill(old.client(), keys)
                command = ["redis-cli", "--cluster", "import", f"127.0.0.1:{site.port}", "--cluster-copy"]
                command += [
                    "--cluster-from",
                    f"127.0.0.1:{old.port}",
                    "-a",
                    site.password("admin"),
                    "--user",
                    "redkeep",
                ]
                begun = time.monotonic()
                ended = subprocess.run(command, capture_output=True, text=True, check=False)
                copied = sum(site.admin(port).dbsize() for port in site.servers)
                print(
                    f"redis-cli --cluster import: {time.monotonic() - begun:.1f} s, {copied:,} of {keys:,} keys"
                )
                if ended.returncode:
                    print(ended.stdout[-500:], ended.stderr[-500:])
        finally:
            site.destroy()


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument("--only", choices=["redkeep", "redis-cli"])
    parser.add_argument("--cut-overs", type=int, default=0)
    parser.add_argument("--killed", type=int, default=0)
    options = parser.parse_args()
    if options.cut_overs:
        repeat_cut_overs(options.keys, options.cut_overs)
    if options.killed:
        kill_cut_overs(options.keys, options.killed)
    if options.cut_overs or options.killed:
        return
    for _ in range(options.runs):
        if options.only != "redis-cli":
            ours(options.keys)
        if options.only != "redkeep":
            theirs(options.keys)


if __name__ == "__main__":
    main()
