"""Measures restores in the lab, with 40 ms between the operator and the hosts. Needs root.

    python -m bench.restore same --mb 1000      # into the same Cluster: beside a plain load, and the release 993a3e85
    python -m bench.restore other --mb 1000     # into one server, beside that release

The Cluster has 3 primaries and 3 replicas, and its values have 1,000 bytes. The release deploys it
and takes the backup. Each restore writes into empty servers. The lab's disks are in memory, so this needs about ten
times ``--mb`` of memory.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from tests.lab import Lab
from tests.lab.backup.test_backup_lab import CREDENTIALS
from tests.lab.site import NAME, Site
from tests.live.servers import downloaded
from tests.releases.released import FORMAT_1, Released

_HOSTS, _SINGLE, _STORE = ("a11", "a12", "a13"), "a21", "a31"
_SETTINGS = "engine: {flavor: redis, source: package}\nclients: public\nport: 7000\naccept_risk: true\n"
#: Writes those of a range of keys that this primary owns: 1,000 bytes each, half of them random.
FILL = """
local zeros = string.rep('0', 500)
for i = tonumber(ARGV[1]), ARGV[1] + 9999 do
  if type(redis.pcall('EXISTS', 'key:' .. i)) == 'number' then
    local at = math.random(#ARGV[2] - 500)
    redis.call('SET', 'key:' .. i, string.sub(ARGV[2], at, at + 499) .. zeros)
  end
end"""
#: Downloads the snapshots that this host has taken, and lets a server load each.
_LOAD = """
backup=/var/lib/redkeep/{name}/bin/backup
for name in $($backup list | grep -v proved | grep -o '"name": "[^"]*{host}-[0-9]*' | cut -d '"' -f 4); do
  mkdir /tmp/$name && $backup fetch {id} $name | gzip -dc >/tmp/$name/dump.rdb
  redis-server --port 0 --unixsocket /tmp/$name/s --dir /tmp/$name --save '' >/dev/null &
  until redis-cli -s /tmp/$name/s PING 2>&1 | grep -q PONG; do sleep 0.05; done
  redis-cli -s /tmp/$name/s DBSIZE
  kill -9 $!; rm -r /tmp/$name
done"""


def busy_seconds(lab: Lab) -> float:
    """The processor time that the hosts have used, without the store, the operator's computer and ``lab.exec``."""
    return sum(map(lab.processor_seconds, lab.hosts))


def link_bytes(lab: Lab) -> int:
    lines = lab.call(Path("/proc/thread-self/net/dev").read_text).splitlines()[2:]
    rows = [line.replace(":", " ").split() for line in lines]
    return sum(int(row[1]) + int(row[9]) for row in rows if row[0] != "lo")


def own_memory(folder: Path) -> tuple[int, int]:
    """The peak memory in kB of the commands that run below ``folder``, and of the jobs of a restore on the hosts."""
    command = job = 0
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError, IndexError):
            if "python" not in (process / "comm").read_text():
                continue
            place = str((process / "cwd").readlink())
            peak = int((process / "status").read_text().split("VmHWM:")[1].split()[0])
            command = max(command, peak * place.startswith(str(folder)))
            job = max(job, peak * (f"/{NAME}/jobs/restore" in place))
    return command, job


def measure(lab: Lab, folder: Path, what: str, work: Callable[[], Any]) -> None:
    peaks, done = [(0, 0)], threading.Event()

    def watch_memory() -> None:
        while not done.wait(1):
            peaks.append(own_memory(folder))

    threading.Thread(target=watch_memory, daemon=True).start()
    sent, busy, begun = link_bytes(lab), busy_seconds(lab), time.perf_counter()
    work()
    seconds, busy, sent = time.perf_counter() - begun, busy_seconds(lab) - busy, link_bytes(lab) - sent
    done.set()
    memory = " | ".join(f"{max(each) / 1000:.0f} MB" for each in zip(*peaks, strict=True))
    load = os.getloadavg()[0]
    print(
        f"| {what} | {seconds:.1f} s | {busy:.0f} s | {sent / 1e6:.1f} MB | {memory} | {load:.0f} |",
        flush=True,
    )


def compare(lab: Lab, folder: Path, case: str, keys: int) -> None:
    cluster, single = Site.at(lab, folder / "cluster"), Site.at(lab, folder / "single")
    cluster.run.environment = {**cluster.run.environment, **CREDENTIALS}
    store = f"{{to: 's3:http://{lab[_STORE].private}:9000/backups', environment: [{', '.join(CREDENTIALS)}]}}"
    cluster.write(f"mode: cluster\n{_SETTINGS}backup: {store}\n", only=_HOSTS)
    cluster.run.timeout = 3600
    released = Released.like(cluster.run, FORMAT_1)
    released("apply", "--yes").ok()
    into: tuple[str, ...] = ()
    if case == "other":
        single.write(f"mode: standalone\n{_SETTINGS}", only=[_SINGLE])
        Released.like(single.run, FORMAT_1)("apply", "--yes").ok()
        into = ("--into", str(single.run.file))
    with lab.inside("cli"):
        primaries, pool = [cluster.admin(node["name"]) for node in cluster.primaries()], os.urandom(1 << 20)
        everyone = [*primaries, *([single.admin(f"{_SINGLE}:7000")] if into else [])]
        for server in everyone:
            server.connection_pool.connection_kwargs["socket_timeout"] = 600
        for start in range(0, keys, 10_000):
            for server in primaries:
                server.eval(FILL, 0, start, pool)
    lab.network.delay(40)
    timed, backup = partial(measure, lab, folder), {}

    def load() -> None:
        with ThreadPoolExecutor() as threads:
            results = threads.map(lambda h: lab.exec(h, _LOAD.format(name=NAME, host=h, **backup)), _HOSTS)
            assert sum(int(count) for result in results for count in result.stdout.split()) == keys

    def restore(title: str, run: Any) -> None:
        def work() -> None:
            result = run("restore", backup["id"], *into, "--yes", "--json").ok()
            assert (result.json["compared"], result.json["different"]) == (keys, 0), result.transcript
            assert "warning" not in result.stderr, result.transcript
            assert run is released or result.json["loaded_files"] == (not into and keys >= 300_000)

        with lab.inside("cli"):
            for server in everyone:
                server.flushall()
        timed(f"restore, {title}", work)

    print(
        "| | time | hosts' processor | operator's link | command | job | load |\n|---|---|---|---|---|---|---|"
    )
    timed(
        f"backup, {FORMAT_1}", lambda: backup.update(id=released("backup", "now", "--json").ok().json["id"])
    )
    if case == "same":
        timed("download, and let servers load the files", load)
    restore(FORMAT_1, released)
    cluster.apply()
    if into:
        single.apply()
    restore("this version", cluster.run)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("case", choices=["same", "other"])
    parser.add_argument("--mb", type=int, default=1000, help="a multiple of 10")
    options = parser.parse_args()
    hosts = dict.fromkeys((*_HOSTS, _STORE, *[_SINGLE] * (options.case == "other")), "bookworm")
    with tempfile.TemporaryDirectory() as name, Lab(hosts, layers=["redis"]) as lab:
        Path(name, "store/backups").mkdir(parents=True)
        serve = ["serve", "s3", "--auth-key", ",".join(CREDENTIALS.values()), "--addr", ":9000"]
        store = lab.popen([downloaded("rclone"), *serve, f"{name}/store", "--log-level", "ERROR"], _STORE)
        try:
            compare(lab, Path(name), options.case, options.mb * 1000)
        finally:
            store.kill()
            store.wait()


if __name__ == "__main__":
    main()
