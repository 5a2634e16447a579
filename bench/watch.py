"""Checks that ``redkeep watch`` reports every outage, raises no false alarm, and measures the same durations as a client.

    python -m bench.watch                  an hour of random faults
    python -m bench.watch --minutes 10 --seed 7 --only hang,cut
    python -m bench.watch --servers 60 --minutes 5    the watch's memory, processor time and page load times

Uses a 3+3 Cluster on three hosts of the test lab. Every few seconds there is a random fault (killed or hung primary,
disconnected host, full memory or disk) or a planned change (switchover, reshard, upgrade). A client writes to each
shard every 20 ms, with one connection per server. The client's measurements are compared with the watch's incidents,
messages and web page. Prints the totals after each fault, and after SIGINT or SIGTERM. Needs root.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import signal
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any
from urllib.request import urlopen

sys.path.insert(0, str(Path(__file__).parents[1]))

from collections import Counter

from redis.asyncio import Redis
from redis.exceptions import RedisError
from tests.lab.errors import LabUnavailable
from tests.lab.lab import Lab
from tests.lab.site import NAME, Site, eventually
from tests.lab.watch.watcher import Watcher
from tests.live.receiver import Receiver
from tests.live.servers import until as wait_until
from tests.writing import tags

from redkeep.watch.alerts.incidents import NEW_OUTAGE_S, NO_WRITES_ALERT_S, Incident, Outage
from redkeep.watch.alerts.texts import ENGLISH
from redkeep.watch.history import store as history
from redkeep.watch.probes.probe import WRITE_TIMEOUT_S

HOSTS = ("a11", "a12", "a13")
DEPLOYMENT_FILE = """mode: cluster
engine: {{{engine}}}
clients: public
tls: false
failover: fast
shards: 3
replicas: 1
accept_risk: true
alerts: {{to: [{{env: SHOP_ALERTS}}]}}"""
DATA_FOLDER = "/var/lib/redkeep"
#: Seconds: the client's write interval, the shortest outage that is compared, and the tolerance for durations.
WRITE_INTERVAL, MIN_OUTAGE, TOLERANCE = 0.02, WRITE_TIMEOUT_S, 0.2
#: Maximum seconds until the page shows an outage, and until the watch has saved the outage in its history.
PAGE_DELAY, SAVE_DELAY = 2.0, 15.0
UNPLANNED, PLANNED = ("kill", "hang", "cut", "memory", "disk"), ("switchover", "reshard", "upgrade")


@dataclass
class Application:
    """Sends a write for each shard to every server, so that the current primary always gets it."""

    servers: list[tuple[str, int]]
    password: str
    #: shard -> time of the last write that was accepted
    last_write: dict[int, float] = field(default_factory=dict)
    #: (shard, start, end) of the periods without an accepted write
    gaps: list[tuple[int, float, float]] = field(default_factory=list)
    #: (shard, time) whenever the page said that the shard takes no writes
    on_page: list[tuple[int, float]] = field(default_factory=list)
    pauses: list[tuple[float, float]] = field(default_factory=list)
    stop: bool = False

    async def run(self) -> None:
        await asyncio.gather(
            *(self._write(*server) for server in self.servers),
            self._record_own_pauses(),
            asyncio.to_thread(self._read_page),
        )

    async def _write(self, host: str, port: int) -> None:
        keys = [f"application:{{{tag}}}" for tag in tags(3).values()]
        timeouts: Any = {"socket_timeout": 0.5, "socket_connect_timeout": 0.5}
        while not self.stop:
            client = Redis(
                host=host, port=port, password=self.password, single_connection_client=True, **timeouts
            )
            with suppress(RedisError, OSError, TimeoutError):
                while not self.stop:
                    pipe = client.pipeline(transaction=False)
                    for key in keys:
                        pipe.set(key, "x" * 100)
                    answers, now = await pipe.execute(raise_on_error=False), time.time()
                    for shard, answer in enumerate(answers, 1):
                        if answer is True:
                            if now - self.last_write.get(shard, now) >= MIN_OUTAGE / 2:
                                self.gaps.append((shard, self.last_write[shard], now))
                            self.last_write[shard] = now
                    await asyncio.sleep(WRITE_INTERVAL)
            with suppress(RedisError, OSError, TimeoutError):
                await client.aclose()
            await asyncio.sleep(WRITE_INTERVAL)

    async def _record_own_pauses(self) -> None:
        """Records pauses of this client on a busy machine. Measurements during these pauses are invalid."""
        while not self.stop:
            before = time.time()
            await asyncio.sleep(0.05)
            if time.time() - before > 0.2:
                self.pauses.append((before, time.time() - before))

    def _read_page(self) -> None:
        while not self.stop:
            with suppress(OSError), urlopen("http://127.0.0.1:7777/state", timeout=5) as answer:
                shards = json.load(answer).get("shards", ())
                self.on_page += [(s["number"], time.time()) for s in shards if not s["writable"]]
            time.sleep(0.5)  # as in page.js


@dataclass
class Faults:
    """Each fault method injects a fault, waits, and undoes it. Planned changes use Redkeep."""

    site: Site
    rng: random.Random
    upgraded: bool = False

    def random_primary(self) -> tuple[str, str]:
        """Returns the primary's host and port."""
        host, _, port = self.rng.choice(self.site.primaries())["name"].partition(":")
        return host, port

    def server_pid(self, host: str, port: str) -> str:
        unit = f"redkeep-{NAME}-{port}.service"
        return str(self.site.lab.exec(host, f"systemctl show -P MainPID {unit}").stdout.strip())

    def kill(self) -> None:
        host, port = self.random_primary()
        self.site.lab.exec(host, f"kill -9 {self.server_pid(host, port)}")

    def hang(self) -> None:
        host, port = self.random_primary()
        pid = self.server_pid(host, port)
        self.site.lab.exec(host, f"kill -STOP {pid}")
        time.sleep(self.rng.uniform(4, 12))
        self.site.lab.exec(host, f"kill -CONT {pid}")

    def cut(self) -> None:
        host = self.random_primary()[0]
        self.site.lab.network.cut(host)
        time.sleep(self.rng.uniform(5, 20))
        self.site.lab.network.heal(host)

    def memory(self) -> None:
        host, port = self.random_primary()
        with self.site.lab.inside("cli"), self.site.admin(f"{host}:{port}") as admin:
            before = admin.config_get("maxmemory")["maxmemory"]
            admin.config_set("maxmemory", "1")
            time.sleep(self.rng.uniform(2, 10))
            admin.config_set("maxmemory", before)

    def disk(self) -> None:
        """The server refuses writes from the first failed snapshot until the next successful one."""
        host, port = self.random_primary()
        with self.site.lab.inside("cli"), self.site.admin(f"{host}:{port}") as admin:
            self.site.lab.disk.fill(host, DATA_FOLDER)
            try:
                eventually(admin.bgsave, 20)
                time.sleep(self.rng.uniform(4, 10))
            finally:
                self.site.lab.disk.free(host, DATA_FOLDER)
            eventually(admin.bgsave, 20)

    def switchover(self) -> None:
        self.site.run("switchover", str(self.rng.randint(1, 3)), "--yes").ok()

    def reshard(self) -> None:
        source, target = self.rng.sample([node["name"] for node in self.site.primaries()], 2)
        self.site.run("reshard", "--from", source, "--to", target, "--slots", "200", "--yes").ok()
        self.site.run("reshard", "--from", target, "--to", source, "--slots", "200", "--yes").ok()

    def upgrade(self) -> None:
        """Upgrades from Redis to Valkey the first time. Later calls do a rolling restart, which has the same steps."""
        if self.upgraded:
            self.site.run("restart", "--yes").ok()
            return
        self.upgraded = True
        self.site.write(DEPLOYMENT_FILE.format(engine="flavor: valkey, source: bundled"), only=HOSTS)
        self.site.apply()


@dataclass
class Report:
    """Compares the history and the messages with the client's measurements."""

    app: Application
    receiver: Receiver
    file: Path
    since: float = field(default_factory=time.time)
    #: (start, end, name) of each fault and change
    injected: list[tuple[float, float, str]] = field(default_factory=list)
    notes: set[tuple[str, float, int]] = field(default_factory=set)
    #: start of an incident -> when this report first saw that it had ended; its last message can arrive later
    _ended: dict[float, float] = field(default_factory=dict)

    def note(self, kind: str, at: float, text: str, shard: int = 0) -> None:
        """Prints a deviation once."""
        if (kind, at, shard) not in self.notes:
            self.notes.add((kind, at, shard))
            print(f"  {_clock_time(at)} {kind}: {f'shard {shard}: ' if shard else ''}{text}")

    def show(self) -> None:
        """Prints new deviations and the totals. Leaves out the last seconds, which might not be saved yet."""
        until, incidents = time.time() - SAVE_DELAY, history.read(self.file, NAME, 0)[0]
        outages = [o for i in incidents for o in i.outages]
        differences, delays = [], []
        for shard, began, ended in list(self.app.gaps):
            if (length := ended - began) < MIN_OUTAGE or began < self.since or ended > until:
                continue
            if matching := [
                o for o in outages if o.shard == shard and o.began < ended and (o.ended or until) > began
            ]:
                differences.append(abs(difference := sum(o.seconds(until) for o in matching) - length))
                if differences[-1] > TOLERANCE:
                    self.note("inexact", began, f"{length:.2f} s, the watch says {difference:+.2f} s", shard)
            elif length > MIN_OUTAGE + TOLERANCE:
                paused = sum(seconds for at, seconds in self.app.pauses if began - 0.1 < at < ended)
                self.note(
                    "client paused" if length - paused < MIN_OUTAGE else "MISSED",
                    began,
                    f"{length:.2f} s",
                    shard,
                )
            if length > PAGE_DELAY:
                delays.append(
                    next((t for s, t in self.app.on_page if s == shard and began < t < ended), ended) - began
                )
        for o in outages:
            measured = any(s == o.shard and a < (o.ended or 0) and b > o.began for s, a, b in self.app.gaps)
            if o.ended and o.began + MIN_OUTAGE <= o.ended < until and not measured:
                self.note("FALSE", o.began, f"{o.seconds(0):.2f} s {o.errors}", o.shard)
        for incident in incidents:
            self._check_messages(incident, until)
        print(
            f"  after {(time.time() - self.since) / 60:.0f} min and {len(self.injected)} faults and changes: "
            f"{len(incidents)} incidents, {len(self.receiver.titles)} messages; "
            f"{sum(d <= TOLERANCE for d in differences)} of {len(differences)} outages within {TOLERANCE} s "
            f"(worst {max(differences, default=0):.2f} s); {sum(d <= PAGE_DELAY for d in delays)} of {len(delays)} "
            f"on the page within {PAGE_DELAY} s (worst {max(delays, default=0):.1f} s); "
            f"deviations: {dict(Counter(note[0] for note in self.notes)) or 'none'}; load {os.getloadavg()[0]:.1f}"
        )

    def _check_messages(self, incident: Incident, until: float) -> None:
        count, text = sum(incident.delivered.values()), ENGLISH.summary(incident)
        planned = any(a < incident.began < b for a, b, kind in self.injected if kind in PLANNED)
        faults = [
            o
            for o in incident.outages
            if any(a < o.began < b for a, b, kind in self.injected if kind not in PLANNED)
        ]
        # Each alert, the recovery, and for each outage that lasted a repeated alert and one with the next step.
        repeats = sum(o.seconds(until) >= NEW_OUTAGE_S for o in incident.outages * 2)
        if count > (0 if planned and not faults else len(incident.announced) + 1 + repeats):
            self.note("TOO MANY MESSAGES", incident.began, f"{count} for: {text}")
        alert_due = any(o.failover or o.seconds(until) > NO_WRITES_ALERT_S for o in faults)
        if (
            alert_due
            and not count
            and incident.ended
            and self._ended.setdefault(incident.began, time.time()) < until
        ):
            self.note("NO MESSAGE", incident.began, text)


def _clock_time(at: float) -> str:
    return time.strftime("%H:%M:%S", time.localtime(at))


def run_with_faults(site: Site, options: argparse.Namespace, folder: Path) -> int:
    for host in HOSTS:
        site.lab.disk.shrink(host, DATA_FOLDER, "400M")
    site.write(DEPLOYMENT_FILE.format(engine="flavor: redis, source: package"), only=HOSTS)
    receiver = site.lab.call(Receiver)
    site.run.environment = {**site.run.environment, "SHOP_ALERTS": receiver.url}
    site.apply()
    access = site.access()
    app = Application(access["servers"], access["common"]["password"])
    writer = threading.Thread(target=lambda: site.lab.call(lambda: asyncio.run(app.run())))
    writer.start()
    log = Path(options.log or folder / "watch.log")
    with log.open("w") as output:
        watch = site.lab.popen(
            site.run.argv("watch", "--page", "7777"),
            cwd=folder,
            env=site.run.variables(),
            stdout=output,
            stderr=output,
        )
    report = Report(app, receiver, site.run.file)
    try:
        eventually(lambda: log.read_text().index("take writes"))
        report.since = time.time()
        _inject_faults(Faults(site, random.Random(options.seed)), options, report)
        print("waiting for the end of the last incident")
        wait_until(
            lambda: all(i.ended for i in history.read(report.file, NAME, 0)[0]),
            seconds=900,
            what="the end of the last incident",
        )
        report.show()
        time.sleep(SAVE_DELAY + 5)
    except KeyboardInterrupt:
        print("interrupted")
    finally:
        app.stop = True
        if watch.poll():
            report.note("WATCH CRASHED", time.time(), log.read_text()[-2000:])
        watch.terminate()
        print("messages:", *receiver.titles, sep="\n  ")
        print("faults and changes:", dict(Counter(kind for _, _, kind in report.injected)))
        report.show()
        writer.join(30)
        watch.wait(30)
    return int(any(note[0].isupper() for note in report.notes))


def _inject_faults(faults: Faults, options: argparse.Namespace, report: Report) -> None:
    chosen = options.only.split(",") if options.only else [*UNPLANNED, *PLANNED]
    order: list[str] = []
    while (began := time.time()) < report.since + options.minutes * 60:
        order = order or faults.rng.sample(chosen, len(chosen))
        kind = order.pop()
        print(f"{_clock_time(began)} {kind}")
        try:
            getattr(faults, kind)()
            faults.site.wait_ok(120)
        except Exception as error:  # one failed step must not end the whole run
            report.note("STEP FAILED", began, str(error)[-1500:])
            kind = f"failed {kind}"
            with suppress(AssertionError, subprocess.TimeoutExpired):
                faults.site.apply()
        report.injected.append((began, time.time(), kind))
        time.sleep(faults.rng.uniform(*options.pause))
        report.show()


def measure_resources(site: Site, options: argparse.Namespace) -> int:
    """Measures the watch as a systemd service, with many servers and a month of history."""
    shards = options.servers // 3
    site.write(
        "mode: cluster\nengine: {flavor: valkey, source: bundled}\ntls: false\naccept_risk: true\n"
        f"shards: {shards}\nreplicas: 2",
        only=HOSTS,
    )
    site.apply()
    print("deployed; installing the watch")
    _fill_history(site.run.file, shards)
    watcher = Watcher(site.lab, site, "b21")
    watcher.redkeep("watch --install --page 7777")

    def ready() -> None:
        assert "take writes" in watcher.output

    eventually(ready)
    pid = watcher.pid
    # The hourly redkeep check first runs in the second minute. Wait for it, so that its memory use counts.
    eventually(lambda: len(json.loads(site.lab.call(partial(_fetch_page, "state"), "b21"))["findings"]), 240)
    memory = f"grep -E 'VmRSS|VmHWM|RssAnon' /proc/{pid}/status"

    def cpu_seconds() -> tuple[float, float]:
        """Processor time of the watch, and of its finished subprocesses."""
        ticks = [int(n) for n in watcher.exec(f"cut -d' ' -f14-17 /proc/{pid}/stat").split()]
        return sum(ticks[:2]) / os.sysconf("SC_CLK_TCK"), sum(ticks[2:]) / os.sysconf("SC_CLK_TCK")

    before, began = cpu_seconds(), time.time()
    time.sleep(options.minutes * 60)
    own, others = ((b - a) / (time.time() - began) for a, b in zip(before, cpu_seconds(), strict=True))
    print(f"{options.servers} servers, {shards} shards: {own:.1%} of a core, subprocesses {others:.1%}")
    print(f"subprocesses for the start and the first redkeep check: {before[1]:.1f} s of processor time")
    print("memory:", *watcher.exec(memory).split())
    for path in ("", "state", "band?hours=1", "band?hours=24", "band?hours=720"):
        times = [site.lab.call(partial(_load_seconds, path), "b21") for _ in range(5)]
        print(f"/{path}: {times[0] * 1000:.0f} ms, then {sorted(times[1:])[2] * 1000:.0f} ms")
    print("after the page was read:", *watcher.exec(memory).split())
    print(f"load of the machine: {os.getloadavg()[1]:.1f}")
    return 0


def _fetch_page(path: str) -> bytes:
    with urlopen(f"http://127.0.0.1:7777/{path}", timeout=60) as answer:
        return bytes(answer.read())


def _load_seconds(path: str) -> float:
    began = time.perf_counter()
    _fetch_page(path)
    return time.perf_counter() - began


def _fill_history(file: Path, shards: int) -> None:
    """Writes 30 days of history, with a record per minute and an incident per day."""
    writer, end = history.History(file, NAME), int(time.time()) // 60 * 60
    writer.save_alive(end - history.RETENTION_S)
    for day in range(30):
        at = end - day * 86400 - 3600.0
        writer.save(Incident(at, at + 20, [Outage(1, at, "a11:6379", at + 4, "a12:6379")]))
    writer.close()
    rows = (
        (shard, at, shard * 100, at % 17, 2**28 + at % 2**20)
        for shard in range(1, shards + 1)
        for at in range(end - history.RETENTION_S, end, 60)
    )
    with closing(sqlite3.connect(history.database_path(file, NAME))) as database:
        database.executemany("insert into minute values (?, ?, ?, ?, ?)", rows)
        database.commit()


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--only", default="", help="inject only these faults, separated by commas")
    parser.add_argument(
        "--pause", type=float, nargs=2, default=(5, 60), help="minimum and maximum seconds between faults"
    )
    parser.add_argument("--log", help="keep the output of the watch in this file")
    parser.add_argument("--servers", type=int, default=0, help="number of servers: measure resource use")
    options = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    for number in (signal.SIGINT, signal.SIGTERM):  # a shell starts background jobs with SIGINT ignored
        signal.signal(number, signal.default_int_handler)
    if options.servers:
        with tempfile.TemporaryDirectory() as folder, Lab([*HOSTS, "b21"]) as lab:
            return measure_resources(Site.at(lab, Path(folder)), options)
    with tempfile.TemporaryDirectory() as folder, Lab(HOSTS) as lab:
        return run_with_faults(Site.at(lab, Path(folder)), options, Path(folder))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except LabUnavailable as reason:
        sys.exit(f"no lab here: {reason}")
