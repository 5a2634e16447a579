"""Checks that ``redkeep watch`` reports every outage, only outages, and the durations that clients measure.

    python -m bench.watch                  an hour of random faults
    python -m bench.watch --minutes 10 --seed 7 --only hang,cut
    python -m bench.watch --servers 60 --minutes 5    memory and processor time of the installed unit, and its page

Uses a 3+3 Cluster on three hosts of the test lab. Every few seconds there is a random fault (killed or hung primary,
disconnected host, full memory or disk) or a planned change (switchover, reshard, upgrade). A client writes to each
shard every 20 ms, with one connection per server. Its measurements are compared with the recorded incidents and the
delivered messages. Needs root.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import random
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any
from urllib.request import urlopen

sys.path.insert(0, str(Path(__file__).parents[1]))

from redis.asyncio import Redis
from redis.exceptions import RedisError
from tests.lab.errors import LabUnavailable
from tests.lab.lab import Lab
from tests.lab.site import NAME, Site, eventually
from tests.lab.watcher import Watcher
from tests.live.receiver import Receiver
from tests.writing import tags

from redkeep.watch import history
from redkeep.watch.incidents import Incident, Outage
from redkeep.watch.probe import WRITE_TIMEOUT

HOSTS = ("a11", "a12", "a13")
FILE = """mode: cluster
engine: {{{engine}}}
clients: public
tls: false
failover: fast
shards: 3
replicas: 1
accept_risk: true
alerts: {{to: [{{env: SHOP_ALERTS}}]}}"""
DATA = "/var/lib/redkeep"
#: Seconds: the client's write interval, the shortest outage that is compared, and the tolerance for durations.
INTERVAL, MIN_OUTAGE, PRECISION = 0.02, WRITE_TIMEOUT, 0.2


@dataclass
class Application:
    """Sends a write for each shard to every server, so that the current primary always gets it."""

    servers: list[tuple[str, int]]
    password: str
    #: shard -> times of writes that were answered
    times: dict[int, list[float]] = field(default_factory=lambda: {1: [], 2: [], 3: []})
    late: list[float] = field(default_factory=list)
    stop: bool = False

    async def run(self) -> None:
        await asyncio.gather(*(self._write(*server) for server in self.servers), self._measure_itself())

    async def _write(self, host: str, port: int) -> None:
        keys = [f"application:{{{tag}}}" for tag in tags(3).values()]
        limits: Any = {"socket_timeout": 0.5, "socket_connect_timeout": 0.5}
        while not self.stop:
            client = Redis(
                host=host, port=port, password=self.password, single_connection_client=True, **limits
            )
            with suppress(RedisError, OSError, TimeoutError):
                while not self.stop:
                    pipe = client.pipeline(transaction=False)
                    for key in keys:
                        pipe.set(key, "x" * 100)
                    answers, now = await pipe.execute(raise_on_error=False), time.time()
                    for shard, answer in enumerate(answers, 1):
                        if answer is True:
                            self.times[shard].append(now)
                    await asyncio.sleep(INTERVAL)
            with suppress(RedisError, OSError, TimeoutError):
                await client.aclose()
            await asyncio.sleep(INTERVAL)

    async def _measure_itself(self) -> None:
        """Records pauses of this client on a busy machine. Measurements during these pauses are invalid."""
        while not self.stop:
            before = time.time()
            await asyncio.sleep(0.05)
            if time.time() - before > 0.2:
                self.late.append(before)

    def silences(self, shard: int) -> list[tuple[float, float]]:
        return [(a, b) for a, b in pairwise(sorted(self.times[shard])) if b - a >= MIN_OUTAGE]


@dataclass
class Faults:
    """Each fault method injects a fault, waits, and undoes it. ``planned`` changes use Redkeep."""

    site: Site
    chance: random.Random
    upgraded: bool = False

    @property
    def planned(self) -> dict[str, Callable[[], None]]:
        return {"switchover": self.switchover, "reshard": self.reshard, "upgrade": self.upgrade}

    @property
    def unplanned(self) -> dict[str, Callable[[], None]]:
        return {
            "kill": self.kill,
            "hang": self.hang,
            "cut": self.cut,
            "memory": self.memory,
            "disk": self.disk,
        }

    def primary(self) -> tuple[str, str]:
        """Returns the host and port of a random primary."""
        host, _, port = self.chance.choice(self.site.primaries())["name"].partition(":")
        return host, port

    def process(self, host: str, port: str) -> str:
        unit = f"redkeep-{NAME}-{port}.service"
        return str(self.site.lab.exec(host, f"systemctl show -P MainPID {unit}").stdout.strip())

    def kill(self) -> None:
        host, port = self.primary()
        self.site.lab.exec(host, f"kill -9 {self.process(host, port)}")

    def hang(self) -> None:
        host, port = self.primary()
        process = self.process(host, port)
        self.site.lab.exec(host, f"kill -STOP {process}")
        time.sleep(self.chance.uniform(4, 12))
        self.site.lab.exec(host, f"kill -CONT {process}")

    def cut(self) -> None:
        host = self.primary()[0]
        self.site.lab.network.cut(host)
        time.sleep(self.chance.uniform(5, 20))
        self.site.lab.network.heal(host)

    def memory(self) -> None:
        host, port = self.primary()
        self.config(host, port, "maxmemory", "1")
        time.sleep(self.chance.uniform(2, 10))
        self.config(host, port, "maxmemory", "0")

    def disk(self) -> None:
        """The server refuses writes from the first failed snapshot until the next successful one."""
        host, port = self.primary()
        self.site.lab.disk.fill(host, DATA)
        for wait in (self.chance.uniform(4, 10), 0):
            self.cli(host, port, "BGSAVE")
            time.sleep(wait)
            self.site.lab.disk.free(host, DATA)

    def switchover(self) -> None:
        self.site.run("switchover", str(self.chance.randint(1, 3)), "--yes").ok()

    def reshard(self) -> None:
        source, target = self.chance.sample([node["name"] for node in self.site.primaries()], 2)
        self.site.run("reshard", "--from", source, "--to", target, "--slots", "200", "--yes").ok()
        self.site.run("reshard", "--from", target, "--to", source, "--slots", "200", "--yes").ok()

    def upgrade(self) -> None:
        """Upgrades from Redis to Valkey the first time. Later calls do a rolling restart, which has the same steps."""
        if self.upgraded:
            self.site.run("restart", "--yes").ok()
            return
        self.upgraded = True
        self.site.write(FILE.format(engine="flavor: valkey, source: bundled"), only=HOSTS)
        self.site.apply()

    def config(self, host: str, port: str, name: str, value: str) -> None:
        self.cli(host, port, f"CONFIG SET {name} '{value}'")

    def cli(self, host: str, port: str, command: str) -> None:
        words = command.replace("'", "").split(" ", 3) if "'" in command else command.split()
        self.site.run("cli", f"{host}:{port}", *words).ok()


def compare(
    app: Application, incidents: list[Incident], since: float, until: float
) -> tuple[int, int, list[float]]:
    """Returns missed outages, false outages, and the differences in duration of the others."""
    missed, false, differences = 0, 0, []
    outages = [o for i in incidents for o in i.outages]
    for shard in app.times:
        seen = [o for o in outages if o.shard == shard]
        silences = [(a, b) for a, b in app.silences(shard) if since < a and b < until]
        for began, ended in silences:
            found = [o for o in seen if o.began < ended and (o.ended or until) > began]
            if found:
                differences.append(sum(o.seconds(until) for o in found) - (ended - began))
                if abs(differences[-1]) > PRECISION:
                    print(
                        f"  {_time(began)} shard {shard}: {ended - began:.2f} s, the watch says {differences[-1]:+.2f} s"
                    )
            elif not _busy(app, began, ended):
                missed += 1
                print(f"  {_time(began)} shard {shard}: {ended - began:.2f} s, MISSED")
        for outage in seen:
            if outage.seconds(until) >= MIN_OUTAGE and not _client_noticed(outage, app, until):
                false += 1
                print(
                    f"  {_time(outage.began)} shard {shard}: {outage.seconds(until):.2f} s, FALSE {outage.errors}"
                )
    return missed, false, differences


def _client_noticed(outage: Outage, app: Application, until: float) -> bool:
    """Returns whether the client got no reply during part of the outage."""
    ended = outage.ended or until
    around = [t for t in app.times[outage.shard] if outage.began - 1 < t < ended + 1]
    return any(
        b - a >= MIN_OUTAGE / 2 and a < ended and b > outage.began for a, b in pairwise(sorted(around))
    )


def _busy(app: Application, began: float, ended: float) -> bool:
    return any(began - 0.1 < late < ended for late in app.late)


def _time(at: float) -> str:
    return time.strftime("%H:%M:%S", time.localtime(at))


def soak(site: Site, options: argparse.Namespace, folder: Path) -> int:
    for host in HOSTS:
        site.lab.disk.shrink(host, DATA, "400M")
    site.write(FILE.format(engine="flavor: redis, source: package"), only=HOSTS)
    receiver = site.lab.call(Receiver)
    site.run.environment = {**site.run.environment, "SHOP_ALERTS": receiver.url}
    site.apply()
    access = site.access()
    app = Application(access["servers"], access["common"]["password"])
    writer = threading.Thread(target=lambda: site.lab.call(lambda: asyncio.run(app.run())))
    writer.start()
    log = folder / "watch.log"
    with log.open("w") as output:
        watch = site.lab.popen(
            site.run.argv("watch"), cwd=folder, env=site.run.variables(), stdout=output, stderr=output
        )
    try:
        while "take writes" not in log.read_text():
            time.sleep(0.5)
        since = time.time()
        faults = Faults(site, random.Random(options.seed))
        done = _inject_faults(faults, options, since + options.minutes * 60)
        time.sleep(2)
        _until_over(site, folder)
        time.sleep(20)  # for the last message
    finally:
        app.stop = True
        writer.join(30)
        watch.send_signal(2)
        with suppress(subprocess.TimeoutExpired):
            watch.wait(30)
        if options.log:
            Path(options.log).write_text(log.read_text())
    return _report(app, history.read(folder / "redkeep.yaml", NAME, 0)[0], receiver, since, done)


def _inject_faults(faults: Faults, options: argparse.Namespace, until: float) -> list[tuple[float, str]]:
    kinds = {**faults.unplanned, **faults.planned}
    chosen = options.only.split(",") if options.only else list(kinds)
    done: list[tuple[float, str]] = []
    order: list[str] = []
    while time.time() < until:
        order = order or faults.chance.sample(chosen, len(chosen))
        kind = order.pop()
        done.append((time.time(), kind))
        print(f"{_time(time.time())} {kind}", flush=True)
        kinds[kind]()
        faults.site.wait_ok()
        time.sleep(faults.chance.uniform(*options.pause))
    return done


def _until_over(site: Site, folder: Path) -> None:
    """The last incident ends when nothing has happened for a while."""
    deadline = time.time() + 900
    while any(not i.ended for i in history.read(folder / "redkeep.yaml", NAME, 0)[0]):
        if time.time() > deadline:
            raise SystemExit("the last incident does not end")
        time.sleep(2)


def _report(
    app: Application,
    incidents: list[Incident],
    receiver: Receiver,
    since: float,
    done: list[tuple[float, str]],
) -> int:
    missed, false, differences = compare(app, incidents, since, time.time())
    delivered = [sum(i.delivered.values()) for i in incidents]
    others = len(receiver.titles) - sum(delivered)
    planned = sum(n for n, i in zip(delivered, incidents, strict=True) if i.planned)
    for incident, count in zip(incidents, delivered, strict=True):
        times = f"{_time(incident.began)} to {_time(incident.ended or 0)}"
        print(f"  {times} {incident.planned or 'incident'}: {count} messages")
    within, largest = sum(abs(d) <= PRECISION for d in differences), max(map(abs, differences), default=0)
    minutes = (time.time() - since) / 60
    print(f"{len(done)} faults and changes in {minutes:.0f} min: {len(incidents)} incidents")
    print(
        f"outages of {MIN_OUTAGE} s and more: {missed} missed, {false} false; {len(differences)} compared, "
        f"{within} within {PRECISION} s, all within {largest:.2f} s"
    )
    print(
        f"messages: at most {max(delivered, default=0)} for one incident, {planned} for planned changes, {others} others"
    )
    print(f"load of the machine in the last 15 minutes: {os.getloadavg()[2]:.1f}")
    return int(missed or false or planned or others or max(delivered, default=0) > 2)


def scale(site: Site, options: argparse.Namespace) -> int:
    """Measures the installed unit with many servers and a month of history."""
    shards = options.servers // 3
    site.write(
        "mode: cluster\nengine: {flavor: valkey, source: bundled}\ntls: false\naccept_risk: true\n"
        f"shards: {shards}\nreplicas: 2",
        only=HOSTS,
    )
    site.apply()
    watcher = Watcher(site.lab, site, "b21")
    _fill(watcher.root / "root/redkeep.yaml", shards)
    watcher.redkeep("watch --install --page 7777")

    def ready() -> None:
        assert "take writes" in watcher.said

    eventually(ready)
    time.sleep(60)
    process = watcher.process
    used = [f"cut -d' ' -f14,15 /proc/{process}/stat", f"grep -E 'VmRSS|VmHWM' /proc/{process}/status"]
    before, began = sum(map(int, watcher.exec(used[0]).split())), time.time()
    time.sleep(options.minutes * 60)
    ticks = sum(map(int, watcher.exec(used[0]).split())) - before
    share = ticks / os.sysconf("SC_CLK_TCK") / (time.time() - began)
    print(
        f"{options.servers} servers, {shards} shards: {share:.1%} of a core", *watcher.exec(used[1]).split()
    )
    for path in ("", "state", "band?hours=1", "band?hours=24", "band?hours=720"):
        times = [site.lab.call(partial(_seconds, path), "b21") for _ in range(5)]
        print(f"/{path}: {times[0] * 1000:.0f} ms, then {sorted(times[1:])[2] * 1000:.0f} ms")
    print(f"load of the machine: {os.getloadavg()[1]:.1f}")
    return 0


def _seconds(path: str) -> float:
    began = time.perf_counter()
    with urlopen(f"http://127.0.0.1:7777/{path}", timeout=60) as answer:
        answer.read()
    return time.perf_counter() - began


def _fill(file: Path, shards: int) -> None:
    """Writes 30 days of history, with a record per minute and an incident per day."""
    written, end = history.History(file, NAME), int(time.time()) // 60 * 60
    written.alive(end - history.RETENTION)
    for day in range(30):
        at = end - day * 86400 - 3600.0
        written.save(Incident(at, at + 20, [Outage(1, at, "a11:6379", at + 4, "a12:6379")]))
    written.close()
    rows = (
        (shard, at, shard * 100, at % 17, 2**28 + at % 2**20)
        for shard in range(1, shards + 1)
        for at in range(end - history.RETENTION, end, 60)
    )
    with closing(sqlite3.connect(history.path(file, NAME))) as database:
        database.executemany("insert into minute values (?, ?, ?, ?, ?)", rows)
        database.commit()


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--only", default="", help="these faults, separated by commas")
    parser.add_argument(
        "--pause", type=float, nargs=2, default=(5, 60), help="minimum and maximum seconds between faults"
    )
    parser.add_argument("--log", help="keep the output of the watch in this file")
    parser.add_argument("--servers", type=int, default=0, help="no faults, but this number of servers")
    options = parser.parse_args()
    if options.servers:
        with tempfile.TemporaryDirectory() as folder, Lab([*HOSTS, "b21"]) as lab:
            return scale(Site.at(lab, Path(folder)), options)
    with tempfile.TemporaryDirectory() as folder, Lab(HOSTS) as lab:
        return soak(Site.at(lab, Path(folder)), options, Path(folder))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except LabUnavailable as reason:
        sys.exit(f"no lab here: {reason}")
