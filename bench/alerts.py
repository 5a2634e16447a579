"""Counts the hosts' alerts in the lab, with their real timers and without a watch. Needs root.

python -m bench.alerts trouble sentinel     # causes and ends each kind of trouble; about 35 minutes
python -m bench.alerts planned cluster      # half an hour of planned changes on the poor lab
python -m bench.alerts cost cluster         # the processor time of one look, with TLS and a heartbeat
"""

from __future__ import annotations

import argparse
import itertools
import re
import ssl
import statistics
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from redis.exceptions import OutOfMemoryError
from tests.histories.resp import Login
from tests.lab import Lab, ballast
from tests.lab.alerted import BASE, Alerted, alerted
from tests.lab.site import unit
from tests.lab.test_backup_lab import BACKUP, CREDENTIALS, s3_server
from tests.lab.test_host_alerts import WITH_HEARTBEAT

_MODES = {"standalone": "replicas: 1\n", "sentinel": "", "cluster": "shards: 3\nreplicas: 1\n"}
#: A message that is later than this is missed.
_LIMIT_S = 120
#: Each step begins at this second of a minute, just after a look. That gives the longest delay.
_WORST_SECOND = 38
_MISSING = "writes may be missing|notice of missing writes"
_TAKE_BACKUPS = "systemctl start redkeep-shop-backup.service"


class _Score:
    def __init__(self, shop: Alerted) -> None:
        self.shop, self.counts, self.delays = shop, Counter[str](), list[float]()

    def step(self, title: str, action: Callable[[], object], expected: str, *, allowed: int = 1) -> None:
        """Listens for two minutes. Messages that are only about missing writes have a count of their own."""
        time.sleep((_WORST_SECOND - time.time()) % 60)
        print(f"{time.strftime('%T')} {title}", flush=True)
        action()
        began, matches = time.monotonic(), 0
        while time.monotonic() - began < _LIMIT_S:
            if matches and time.monotonic() - began > 90 and int(time.time() % 60) == _WORST_SECOND - 1:
                break
            time.sleep(0.2)
            for text in self.shop.news():
                print(f"  after {time.monotonic() - began:.0f} s: {text!r}", flush=True)
                if re.search(expected, text, re.DOTALL):
                    self.delays += [] if matches else [time.monotonic() - began]
                    matches += 1
                elif re.search(_MISSING, text.partition("\n")[0]):
                    self.counts["about missing writes"] += 1
                else:
                    self.counts["false"] += 1
        self.counts.update(steps=1, missed=not matches, double=max(0, matches - allowed))


def _trouble(shop: Alerted, mode: str) -> None:
    site, lab, score = shop.site, shop.site.lab, _Score(shop)
    step, back = score.step, "^shop: recovered"

    def node(role: str) -> tuple[str, int]:
        host, port = next(n["name"] for n in site.wait_ok()["nodes"] if n["role"] == role).split(":")
        return host, int(port)

    def fill_memory() -> None:
        with lab.inside("cli"):
            client = site.client()
            for number in range(200):
                try:
                    client.set(f"{{full}}{number}", b"x" * 900_000)
                except OutOfMemoryError:
                    break

    def free_memory() -> None:
        with lab.inside("cli"):
            site.client().delete(*(f"{{full}}{number}" for number in range(200)))

    def age_backups() -> None:
        shop.on_all(
            "nft 'table inet store { chain out { type filter hook output priority 0; tcp dport 9000 reject; }; }'"
        )
        shop.on_all(f"cd {BASE}/backup && echo $(($(date +%s) - 7300)) >proved")

    (host, port), (primary, _) = node("replica"), node("primary")
    step(
        "a replica stops",
        lambda: lab.exec(host, f"systemctl stop {unit(port)}"),
        f"{host}:{port} is not running",
    )
    step("it starts", lambda: lab.exec(host, f"systemctl start {unit(port)}"), back)
    step("the memory is full", fill_memory, "memory of .* full")
    step("keys are deleted", free_memory, back)
    step("a disk is full", lambda: lab.disk.fill_system(host), f"disk of {host} is nearly full|cannot save")
    step("it has room", lambda: lab.disk.free_system(host), back)
    step("the store is away, and the backup two hours old", age_backups, "overdue")
    step("the store is back", lambda: shop.on_all(f"nft delete table inet store; {_TAKE_BACKUPS}"), back)
    step(
        "the bucket is emptied",
        lambda: (_empty(shop), shop.on_all(f"{BASE}/bin/backup look")),
        "has lost a verified",
    )
    step("the timers take a new backup", lambda: [shop.on_all(_TAKE_BACKUPS) for _ in range(2)], back)
    effect = "takes no writes" if mode == "standalone" else "took over"
    step(
        "a primary's host loses power",
        lambda: lab.power_cut(primary),
        f"{effect}.*host {primary} does not answer",
    )
    step("it returns", lambda: lab.power_on(primary), "Answering again")
    others = [name for name in lab.hosts if name != primary]
    step("all other hosts freeze", lambda: [*map(lab.freeze, others)], "does not answer")
    step("they go on", lambda: [*map(lab.thaw, others)], "Answering again")
    step("the clouds are cut", lab.network.cut_clouds, "does not answer", allowed=2)
    step("they are joined", lab.network.heal_clouds, "Answering again", allowed=2)
    records = site.status()["kept"]
    print(f"records of missing writes: {[record['id'] for record in records]}")
    if records:
        step(
            "they are dismissed",
            lambda: [site.run("kept", "dismiss", r["id"], "--yes").ok() for r in records],
            back,
        )
    print(f"{mode}: {dict(score.counts)}; longest delay {max(score.delays):.0f} s")


def _empty(shop: Alerted) -> None:
    """Through S3, because the server caches its folder."""
    shop.site.lab.exec(
        "a11", f'cd {BASE}/backup && . ./settings && . ./credentials && "$RCLONE" delete store:shop-backups'
    )


def _planned(shop: Alerted, mode: str) -> None:
    site, lab = shop.site, shop.site.lab
    admin = site.run("url", "--user", "admin", "--reveal", "--json").ok().json
    servers = [n["name"].split(":") for n in site.status()["nodes"] if n["role"] != "sentinel"]
    with lab.inside("cli"):
        ballast.load(
            lab,
            [(lab[host].public, int(port)) for host, port in servers],
            Login(admin["password"], admin["user"], ssl.create_default_context(cafile=admin["ca"])),
        )
    commands = [
        "switchover {primary}",
        "restart",
        "rotate watch admin",
        "restart --reboot",
        "backup now",
        "restore",
        "apply",
    ]
    deadline, count, messages = time.monotonic() + 1800, 0, 0
    for command in itertools.cycle(commands):
        if time.monotonic() > deadline:
            break
        words = command.format(primary=site.primaries()[0]["name"]).split()
        if command == "apply":
            site.run.write(re.sub(r"maxmemory: \d+", f"maxmemory: {100 + count}", site.run.file.read_text()))
        done = site.run(*words, *([] if command == "backup now" else ["--yes"]), timeout=1500)
        time.sleep(20)
        count, messages = count + 1, messages + len(news := shop.news())
        print(
            time.strftime("%T"),
            *words,
            done.status,
            done.stderr[-300:] if done.status else "",
            news,
            flush=True,
        )
    time.sleep(_LIMIT_S)
    print(f"{mode}: {count} commands, {messages + len(news := shop.news())} messages", *news)


def _cost(shop: Alerted, mode: str) -> None:
    # A look that finds another one running ends at once.
    shop.on_all("systemctl stop redkeep-shop-keep.timer redkeep-shop-alerts.service")
    for host in shop.site.lab.hosts:
        command = f"TIMEFORMAT='%U %S'; for i in $(seq 20); do time {BASE}/bin/alerts; done"
        seconds = [
            sum(map(float, line.split())) for line in shop.site.lab.exec(host, command).stderr.splitlines()
        ]
        print(f"{mode}, {host}: median {statistics.median(seconds):.3f} s, at most {max(seconds):.3f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("what", choices=["trouble", "planned", "cost"])
    parser.add_argument("mode", choices=_MODES)
    options = parser.parse_args()
    mode, poor = options.mode, options.what == "planned"
    hosts = ["a11", "b13"] if mode == "standalone" else ["a11", "a12", "b13"]
    with (
        TemporaryDirectory() as folder,
        Lab(hosts, poor=poor) as lab,
        alerted(lab, Path(folder)) as shop,
        s3_server(lab, Path(folder)),
    ):
        shop.site.write(
            f"mode: {mode}\n{_MODES[mode]}engine: {{flavor: redis, source: package}}\nclients: public\n"
            f"maxmemory: 64mb\n{BACKUP}{WITH_HEARTBEAT}"
        )
        shop.site.run("apply", "--yes", env=CREDENTIALS | shop.urls, timeout=900).ok()
        shop.site.run("backup", "now").ok()
        with lab.inside("cli"):
            client = shop.site.client()
            for number in range(30):
                client.set(f"key:{number}", number)
        print(f"test messages: {len(shop.news())}", flush=True)
        {"trouble": _trouble, "planned": _planned, "cost": _cost}[options.what](shop, mode)


if __name__ == "__main__":
    main()
