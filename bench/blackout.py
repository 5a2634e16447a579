"""Switches all hosts of a lab deployment (tests/lab) off and on again, and looks for lost writes and second primaries.

    python -m bench.blackout                                      5 runs for each mode and engine
    python -m bench.blackout --mode sentinel --engine valkey --runs 25 --seed 7

The hosts have 1 GB, and disks that lose what was not synced. A canary file counts the runs in which one did.
The three hosts lose power or shut down, in random order and with random pauses, and return in the same way. In half
of the runs, one or two data files are cut off or damaged meanwhile. All the time, one client for each server
tries to write to each shard. Redkeep is only asked for its status: the readers here use no code of it.

A run is wrong if two servers accept writes for one shard, if the deployment does not recover, if a write that
was on a disk is neither readable nor in a kept copy that the status names, or if a lost write is outside the times
that the status names.
"""

from __future__ import annotations

import argparse
import itertools
import random
import re
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from redis import Redis, RedisError
from redis.backoff import NoBackoff
from redis.retry import Retry
from tests.lab import Lab
from tests.lab.machines.hardware import best_available
from tests.lab.site import NAME, Site

HOSTS = ("a11", "a12", "a13")
MODES = {"sentinel": "mode: sentinel\nreplicas: 2", "cluster": "mode: cluster\nreplicas: 1"}
ENGINES = {"redis": "{flavor: redis, source: package}", "valkey": "{flavor: valkey, source: bundled}"}
#: Hash tags of the three shards of a Cluster.
TAGS = {"sentinel": "b", "cluster": "bca"}
#: A whole write in an append-only file or in a snapshot. Snapshots do not compress keys this short.
STORED = re.compile(rb"(\{[abc]\}\d+\.\d+)(?:\r\n\$1\r\nx\r\n|\x01x)")
DAMAGES = ("halved", "cut after a command", "zeros appended", "zeros in the middle")
#: Seconds in which a deployment must recover.
RECOVERY_LIMIT = 180


@dataclass(frozen=True)
class Write:
    key: str
    server: str
    sent: float
    acknowledged: float


class Writers:
    """One thread for each server, so that a second primary gets writes too."""

    def __init__(self, site: Site, servers: Iterable[str], tags: str, run: int) -> None:
        self.site, self.tags, self.run = site, tags, run
        self.writes: list[Write] = []
        self.numbers = iter(range(10**9))
        self.stop = threading.Event()
        self.threads = [threading.Thread(target=self._write, args=(server,)) for server in servers]

    def __enter__(self) -> Writers:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop.set()
        for thread in self.threads:
            thread.join()

    def _write(self, server: str) -> None:
        with self.site.lab.inside("cli"), connect(self.site, server, timeout=0.7) as client:
            while not self.stop.is_set():
                pause = 0.15
                for tag in self.tags:
                    key, sent = f"{{{tag}}}{self.run}.{next(self.numbers)}", time.time()
                    try:
                        client.set(key, "x")
                    except RedisError, OSError:
                        continue
                    self.writes.append(Write(key, server, sent, time.time()))
                    pause = 0.03
                time.sleep(pause)

    def wait_for_all_shards(self, seconds: float) -> bool:
        begin, first = time.monotonic(), len(self.writes)
        while {write.key[1] for write in self.writes[first:]} != set(self.tags):
            if time.monotonic() - begin > seconds:
                return False
            time.sleep(0.2)
        return True


def connect(site: Site, server: str, timeout: float) -> Any:
    host, _, port = server.partition(":")
    options = site.access()["common"] | {"socket_timeout": timeout, "socket_connect_timeout": timeout}
    return Redis(host=site.lab[host].public, port=int(port), retry=Retry(NoBackoff(), 0), **options)


def had_two_primaries(writes: list[Write]) -> bool:
    """Whether two servers took turns in acknowledging writes of one shard: A, B, A, B within a second.

    A, B, A alone also happens when two hosts shut down, and each switches over to the other.
    """
    for tag in {write.key[1] for write in writes}:
        shard = sorted((w for w in writes if w.key[1] == tag), key=lambda w: w.acknowledged)
        changes = [(a, b) for a, b in itertools.pairwise(shard) if a.server != b.server]
        for (first, _), (_, last) in zip(changes, changes[2:], strict=False):
            if last.acknowledged < first.acknowledged + 1:
                return True
    return False


def data_folder(site: Site, server: str) -> Path:
    host, _, port = server.partition(":")
    return site.lab.root_of(host) / f"var/lib/redkeep/{NAME}/{port}/data"


def stored_in(folder: Path) -> set[str]:
    files = [*folder.glob("dump.rdb"), *folder.glob("appendonlydir/appendonly.aof.*")]
    return {key.decode() for file in files for key in STORED.findall(file.read_bytes())}


def damage(folder: Path, kind: str) -> None:
    file = max(
        folder.glob("appendonlydir/*.incr.aof"),
        key=lambda f: int(f.name.split(".")[2]),
        default=folder / "dump.rdb",
    )
    if not file.exists():
        return
    data = file.read_bytes()
    half = len(data) // 2
    if kind == "halved":
        data = data[:half]
    elif kind == "cut after a command":
        data = data[: max(data.rfind(b"*3\r\n", 0, half), 0)]
    elif kind == "zeros appended":
        data += bytes(4096)
    else:
        data = data[:half] + bytes(40) + data[half + 40 :]
    file.write_bytes(data)


def switch_off(site: Site, rng: random.Random) -> list[str]:
    steps, stopping = [], []
    for host in rng.sample(HOSTS, len(HOSTS)):
        clean, pause = rng.random() < 0.4, rng.choice((0, 0, 0, 1, 3, 9)) if steps else 0
        time.sleep(pause)
        steps.append(f"+{pause} s {host} {'shuts down' if clean else 'loses power'}")
        if clean:
            stopping.append(threading.Thread(target=site.lab.shut_down, args=(host,)))
            stopping[-1].start()
        else:
            site.lab.power_cut(host)
    for thread in stopping:
        thread.join()
    return steps


def switch_on(site: Site, rng: random.Random) -> list[str]:
    steps, starting = [], []
    for host in rng.sample(HOSTS, len(HOSTS)):
        pause = rng.choice((0, 0, 2, 5, 12)) if steps else 0
        time.sleep(pause)
        steps.append(f"+{pause} s {host} on")
        starting.append(threading.Thread(target=site.lab.power_on, args=(host,)))
        starting[-1].start()
    for thread in starting:
        thread.join()
    return steps


def readable(site: Site, status: dict[str, Any], run: int) -> set[str]:
    keys = set()
    with site.lab.inside("cli"):
        for node in status["nodes"]:
            if node["role"] == "primary":
                with connect(site, node["name"], timeout=20) as client:
                    keys |= set(client.scan_iter(f"{{?}}{run}.*", count=5000))
    return keys


def is_named(write: Write, kept: list[dict[str, Any]]) -> bool:
    """Whether the status says that writes at this time may be missing. Its times are whole seconds."""
    return any(
        (not copy["from"] or datetime.fromisoformat(copy["from"]).timestamp() <= write.acknowledged)
        and write.sent <= datetime.fromisoformat(copy["until"]).timestamp() + 1
        for copy in kept
    )


def one_run(site: Site, mode: str, run: int, rng: random.Random) -> tuple[Counter[str], str]:
    """Returns the counts of one run, and what was done. The names of faults are in capitals."""
    nodes = [n for n in site.status()["nodes"] if n["role"] != "sentinel"]
    servers = [node["name"] for node in nodes]
    counts: Counter[str] = Counter(runs=1)
    for host in HOSTS:
        site.lab.exec(host, f"rm -rf /var/lib/redkeep/{NAME}/*/data/kept/[0-9]*; sync -f /var/lib")
    with Writers(site, servers, TAGS[mode], run) as writers:
        assert writers.wait_for_all_shards(60)
        time.sleep(3)
        steps = [f"primaries {' '.join(n['name'] for n in nodes if n['role'] == 'primary')}"]
        for host in HOSTS:
            (site.lab.root_of(host) / f"root/canary-{run}").write_text("not synced")
        steps += switch_off(site, rng)
        canaries = [site.lab.root_of(host) / f"root/canary-{run}" for host in HOSTS]
        counts["lost a canary"] = int(not all(each.exists() and each.read_text() for each in canaries))
        for server in rng.sample(servers, rng.choice((0, 0, 0, 1, 1, 2))):
            steps.append(f"{server} {(kind := rng.choice(DAMAGES))}")
            damage(data_folder(site, server), kind)
            counts["with damage"] = 1
        on_disks = set().union(*(stored_in(data_folder(site, server)) for server in servers))
        steps += switch_on(site, rng)
        begin = time.monotonic()
        if not writers.wait_for_all_shards(RECOVERY_LIMIT / 2):
            # If no copy of a shard can be loaded, the status names a command that gives up the damaged part.
            for command in re.findall(r"redkeep (salvage \S+:\d+)", str(site.status()["problems"]))[:1]:
                steps.append(f"{command}: exit status {site.run(*command.split(), '--yes').status}")
                counts["needed salvage"] = 1
        recovered = writers.wait_for_all_shards(RECOVERY_LIMIT / 2)
        steps.append(f"writes after {time.monotonic() - begin:.0f} s")
        time.sleep(3)
        while (status := site.status())["state"] != "ok" and time.monotonic() - begin < RECOVERY_LIMIT:
            time.sleep(3)
    if not recovered or status["state"] != "ok":
        return counts + Counter({"NOT RECOVERED": 1}), f"{', '.join(steps)}: {status['problems']}"
    time.sleep(5)  # a host writes its record a moment after the sync
    present, kept = readable(site, status, run), site.status().get("kept", [])
    in_copies = set().union(*(stored_in(site.lab.root_of(c["host"]) / c["path"][1:]) for c in kept))
    missing = [write for write in writers.writes if write.key not in present]
    counts += Counter(
        {
            "acknowledged": len(writers.writes),
            "only in a kept copy": sum(w.key in in_copies for w in missing),
            "on no disk": sum(w.key not in on_disks and w.key not in in_copies for w in missing),
            "OVERWRITTEN": sum(w.key in on_disks and w.key not in in_copies for w in missing),
            "NOT NAMED": sum(not is_named(w, kept) for w in missing),
            "TWO PRIMARIES": had_two_primaries(writers.writes),
        }
    )
    return counts, ", ".join(steps)


def measure(mode: str, engine: str, options: argparse.Namespace) -> Counter[str]:
    total: Counter[str] = Counter()
    with (
        tempfile.TemporaryDirectory(prefix="redkeep-bench-") as folder,
        Lab(list(HOSTS), **best_available()) as lab,
    ):
        site = Site.at(lab, Path(folder))
        site.write(
            f"{MODES[mode]}\nengine: {ENGINES[engine]}\npersistence: {options.persistence}\n"
            "clients: public\ntls: false\naccept_risk: true"
        )
        site.apply()
        site.access()
        for run in range(options.runs):
            counts, steps = one_run(site, mode, run, random.Random(f"{options.seed} {mode} {engine} {run}"))
            total += counts
            print(f"{mode} {engine} {run}: {steps}\n    {dict(counts)}", flush=True)
            if options.logs and any(name.isupper() for name in counts):
                save_logs(site, options.logs / f"{mode}-{engine}-{options.seed}-{run}")
            if counts["NOT RECOVERED"]:
                break
    return total


def save_logs(site: Site, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    data = f"/var/lib/redkeep/{NAME}/*/data"
    for host in HOSTS:
        command = f"journalctl -n 600 -o short-precise -u 'redkeep-*'; tail -n 150 {data}/server.log {data}/kept/*/record"
        (folder / host).write_text(site.lab.exec(host, command, check=False).stdout)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=5, help="for each mode and engine")
    parser.add_argument("--mode", choices=MODES, action="append")
    parser.add_argument("--engine", choices=ENGINES, action="append")
    parser.add_argument("--persistence", choices=("rdb+aof", "aof", "rdb"), default="rdb+aof")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--logs", type=Path, help="folder for the hosts' logs of wrong runs")
    options = parser.parse_args()
    total: Counter[str] = Counter()
    for mode in options.mode or MODES:
        for engine in options.engine or ENGINES:
            total += measure(mode, engine, options)
    print(f"total: {dict(total)}")
    return int(any(name.isupper() for name in total))


if __name__ == "__main__":
    sys.exit(main())
