"""Migrates mixed keys from Redis 7.0 on one host of the lab into a Valkey Cluster of three shards on another host.

    python -m bench.migratelab pause                         by copy: the pause with 100,000 and with 1,000,000 keys
    python -m bench.migratelab speed --redis-shake PATH      1,000,000 keys, beside redis-cli and RedisShake 4
    python -m bench.migratelab size --mb 5000                by copy: 5 GB and 500 MB in random values of 10 kB

The operator's link has 40 ms of round trip. For the pause, an application writes 5,000 times a second to 10,000 keys.
The other tools run in the network of the new host, and compare nothing. Needs root.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis
from bench.migrate import BATCHES_PER_SECOND, CONFIRM, WRITES_PER_BATCH, WRITTEN_KEYS
from tests.lab import Lab
from tests.lab.site import NAME, Site
from tests.live.servers import available, running

OLD_HOST, NEW_HOST, PASSWORD = "a11", "a12", "old"
DEPLOYMENT = "mode: cluster\nengine: {flavor: valkey, source: bundled}\nreplicas: 0\naccept_risk: true\n"
#: The keys of ``bench.migrate.fill``, written by a script.
FILL = """
for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do
  local key, kind = 'key:' .. i, i % 6
  if kind == 0 then redis.call('SET', key, string.rep('value ' .. i, 4))
  elseif kind == 1 then redis.call('HSET', key, 'name', 'user ' .. i, 'age', i % 90)
  elseif kind == 2 then redis.call('RPUSH', key, i, i + 1, i + 2)
  elseif kind == 3 then redis.call('SADD', key, i, 'member ' .. i)
  elseif kind == 4 then redis.call('ZADD', key, i / 7, 'a', i, 'b')
  else redis.call('XADD', key, '*', 'number', i) end
  if i % 3 == 0 then redis.call('EXPIRE', key, 86400) end
end"""
VALUE_BYTES = 10_000
#: Prints the peak memory of the migration's job in kB, and its processor time in hundredths of a second.
JOB_USAGE = f"""cd /proc/$(cat /var/lib/redkeep/{NAME}/jobs/migrate/pid) &&
awk '/^VmHWM/ {{print $2}}' status && awk '{{print $14 + $15}}' stat"""
SUM = """
local sum = 0
for _, key in ipairs(redis.call('KEYS', 'w:*')) do sum = sum + redis.call('GET', key) end
return sum"""


@dataclass
class Setup:
    lab: Lab
    site: Site
    address: str
    #: a connection to the old server
    old: Any
    #: when the last cut-over said that applications can use the deployment
    usable: float = 0
    #: when the last command began and ended
    began: float = 0
    ended: float = 0

    @property
    def url(self) -> str:
        return f"redis://:{PASSWORD}@{self.address}"

    def start_over(self, keys: int) -> None:
        """Empties the deployment, and gives the old server this many keys."""
        self.old.config_set("min-replicas-to-write", 0)
        self.old.flushall()
        for first in range(0, keys, 20_000):
            self.old.eval(FILL, 0, first, min(first + 20_000, keys) - 1)
        self.on_each_shard("FLUSHALL")

    def on_each_shard(self, *command: str) -> list[Any]:
        login = self.admin_login()
        with self.lab.inside(NEW_HOST):
            host = self.lab[NEW_HOST].private
            servers = [redis.Redis(host, port, **login) for _, port in self.site.access()["servers"]]
            return [server.execute_command(*command) for server in servers]

    def admin_login(self) -> dict[str, str]:
        urls = self.site.run("url", "--user", "admin", "--reveal", "--json").ok().json
        return {"username": urls["user"], "password": urls["password"]}

    def operator_bytes(self) -> int:
        rows = [line.split() for line in self.lab.run(["cat", "/proc/net/dev"]).stdout.splitlines()[2:]]
        return sum(int(row[1]) + int(row[9]) for row in rows if row[0] != "lo:")

    def server_seconds(self) -> float:
        with self.lab.inside(OLD_HOST):
            self.old.connection.disconnect()  # a cut-over has closed it
            old = self.old.info("cpu")
        infos = [old, *self.on_each_shard("INFO")]
        return sum(info["used_cpu_user"] + info["used_cpu_sys"] for info in infos)

    def migrate(self, title: str, *arguments: str) -> dict[str, Any]:
        run, size, servers = self.site.run, self.old.info("memory")["used_memory"], self.server_seconds()
        command, errors = run.argv("migrate", *arguments, *CONFIRM, "--json"), ""
        sent, self.began = self.operator_bytes(), time.monotonic()
        with (
            job_usage(self.lab) as job,
            tempfile.TemporaryFile() as output,
            self.lab.popen(
                command, cwd=run.folder, env=run.variables(), stdout=output, stderr=subprocess.PIPE, text=True
            ) as process,
        ):
            for line in process.stderr:
                errors += line
                if "applications can use it" in line:
                    self.usable = time.monotonic()
            _, status, usage = os.wait4(process.pid, 0)
            self.ended, sent = time.monotonic(), self.operator_bytes() - sent
            output.seek(0)
            result = dict(json.load(output))
        if status:
            raise SystemExit(f"{errors}{result}")
        report(
            title,
            self.ended - self.began,
            f"{result['compared']:,} keys compared; {sent / 1e6:.2f} MB over the operator's link, {size / 1e6:.0f} MB "
            f"of data; servers {self.server_seconds() - servers:.1f} s; job {job[1] / 100:.1f} s, {job[0] >> 10} MB; "
            f"command {usage.ru_utime + usage.ru_stime:.1f} s, {usage.ru_maxrss >> 10} MB",
        )
        return result


@contextmanager
def job_usage(lab: Lab) -> Iterator[list[int]]:
    """Yields the last result of ``JOB_USAGE``, which is read once a second."""
    usage, ended = [0, 0], threading.Event()

    def read() -> None:
        while not ended.wait(1):
            if len(words := lab.exec(NEW_HOST, f"{JOB_USAGE} || true").stdout.split()) == 2:
                usage[:] = map(int, words)

    thread = threading.Thread(target=read)
    thread.start()
    try:
        yield usage
    finally:
        ended.set()
        thread.join()


@contextmanager
def time_until_copied(setup: Setup, keys: int) -> Iterator[None]:
    login, ports = setup.admin_login(), [port for _, port in setup.site.access()["servers"]]
    servers = [redis.Redis(setup.lab[NEW_HOST].private, port, **login) for port in ports]
    ended = threading.Event()

    def count() -> None:
        while not ended.wait(0.2):
            if sum(server.dbsize() for server in servers) >= keys:
                return report("redkeep, until copied", time.monotonic() - setup.began, f"{keys:,} keys")
        return None

    with setup.lab.inside(NEW_HOST):
        thread = threading.Thread(target=count)
        thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def report(title: str, seconds: float, detail: str) -> None:
    print(f"{title:24} {seconds:6.1f} s  {detail}; load {os.getloadavg()[0]:.0f}", flush=True)


@contextmanager
def set_up(rtt: float) -> Iterator[Setup]:
    with Lab([OLD_HOST, NEW_HOST]) as lab, tempfile.TemporaryDirectory() as folder:
        site, private = Site.at(lab, Path(folder)), lab[OLD_HOST].private
        site.write(DEPLOYMENT, only=[NEW_HOST])
        site.apply()
        config = f"bind 127.0.0.1 {private}\nrequirepass {PASSWORD}\nrepl-diskless-sync-delay 0\n"
        with running(available()[0], Path(folder, "old"), config, network=lab.network_of(OLD_HOST)) as old:
            with lab.inside(OLD_HOST):
                client = old.client(password=PASSWORD, single_connection_client=True, socket_timeout=300)
            setup = Setup(lab, site, f"{private}:{old.port}", client)
            setup.migrate("first job on the host", setup.url, "--copy")  # brings Python there
            site.run("migrate", "--cancel", *CONFIRM).ok()
            lab.network.delay(rtt)
            yield setup


@contextmanager
def application(setup: Setup) -> Iterator[list[float]]:
    """Increments counters on the old server until it refuses. Yields the time of each acknowledged write."""
    acknowledged: list[float] = []
    ended = threading.Event()

    def write() -> None:
        client = redis.Redis(port=int(setup.address.rpartition(":")[2]), password=PASSWORD)
        due = time.monotonic()
        while not ended.wait(max(0.0, due - time.monotonic())):
            due = max(due + 1 / BATCHES_PER_SECOND, time.monotonic() - 1)
            pipe = client.pipeline(transaction=False)
            for number in range(WRITES_PER_BATCH):
                pipe.incr(f"w:{(len(acknowledged) + number) % WRITTEN_KEYS}")
            accepted = [reply for reply in pipe.execute(raise_on_error=False) if isinstance(reply, int)]
            acknowledged.extend([time.monotonic()] * len(accepted))
            if len(accepted) < WRITES_PER_BATCH:
                return

    with setup.lab.inside(OLD_HOST):
        thread = threading.Thread(target=write)
        thread.start()
    try:
        yield acknowledged
    finally:
        ended.set()
        thread.join()


def measure_pause(setup: Setup, keys: int) -> None:
    setup.start_over(keys)
    with application(setup) as acknowledged:
        announced = setup.migrate(f"copy of {keys:,}", setup.url, "--copy")["behind_ms"]
        reported = setup.migrate("cut-over", "--cut-over")["writes_held_ms"]
    lost = len(acknowledged) - sum(setup.on_each_shard("EVAL", SUM, "0"))
    rate = len(acknowledged) / (acknowledged[-1] - acknowledged[0])
    report(
        "pause",
        setup.usable - acknowledged[-1],
        f"announced {announced / 1000:.1f} s, reported {reported / 1000:.1f} s; {setup.ended - acknowledged[-1]:.1f} s "
        f"until the command had ended; {lost} of {len(acknowledged):,} writes lost, {rate:,.0f} a second",
    )
    setup.site.run("migrate", "--finish", *CONFIRM).ok()


def measure_speed(setup: Setup, keys: int, redis_shake: Path | None, limit: float) -> None:
    setup.start_over(keys)
    login, folder = setup.admin_login(), setup.site.run.folder
    target = f"{setup.lab[NEW_HOST].private}:{setup.site.access()['servers'][0][1]}"
    cli = ["redis-cli", "--cluster", "import", target, "--cluster-copy", "--cluster-from", setup.address]
    tools = [[*cli, "--cluster-from-pass", PASSWORD, "--user", login["username"], "-a", login["password"]]]
    if redis_shake:
        (folder / "shake.toml").write_text(
            f'[sync_reader]\naddress = "{setup.address}"\npassword = "{PASSWORD}"\nsync_aof = false\n'
            f'[redis_writer]\ncluster = true\naddress = "{target}"\n'
            f'username = "{login["username"]}"\npassword = "{login["password"]}"\n'
        )
        tools.append([str(redis_shake.resolve()), "shake.toml"])
    for command in tools:
        servers, before, began = setup.server_seconds(), os.times(), time.monotonic()
        with suppress(subprocess.TimeoutExpired):
            timeout = limit if command is tools[0] else None
            setup.lab.run(command, NEW_HOST, timeout=timeout, cwd=folder)
        seconds, own = time.monotonic() - began, sum(os.times()[2:4]) - sum(before[2:4])
        detail = f"servers {setup.server_seconds() - servers:.1f} s; tool {own:.1f} s"
        report(
            Path(command[0]).name, seconds, f"{sum(setup.on_each_shard('DBSIZE')):,} keys copied; {detail}"
        )
        setup.on_each_shard("FLUSHALL")
    with time_until_copied(setup, keys):
        setup.migrate("redkeep, by copy", setup.url, "--copy")
    setup.site.run("migrate", "--cancel", *CONFIRM).ok()
    setup.migrate("redkeep, by replication", setup.url)


def measure_size(setup: Setup, megabytes: int) -> None:
    setup.start_over(0)
    for first in range(0, megabytes * 10**6 // VALUE_BYTES, 100):
        setup.old.mset({f"key:{first + number}": os.urandom(VALUE_BYTES) for number in range(100)})
    setup.migrate(f"copy of {megabytes:,} MB", setup.url, "--copy")
    setup.site.run("migrate", "--cancel", *CONFIRM).ok()


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("what", choices=["pause", "size", "speed"], nargs="+")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--mb", type=int, default=5000)
    parser.add_argument("--rtt", type=float, default=40, help="milliseconds between operator and hosts")
    parser.add_argument("--redis-shake", type=Path, metavar="PATH")
    parser.add_argument("--import-seconds", type=float, default=30, help="when to stop redis-cli")
    options = parser.parse_args()
    with set_up(options.rtt) as setup:
        for keys in (options.keys // 10, options.keys) if "pause" in options.what else ():
            measure_pause(setup, keys)
        for megabytes in (options.mb // 10, options.mb) if "size" in options.what else ():
            measure_size(setup, megabytes)
        if "speed" in options.what:
            measure_speed(setup, options.keys, options.redis_shake, options.import_seconds)


if __name__ == "__main__":
    main()
