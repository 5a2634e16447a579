"""Measures backups and restores of local servers, with a folder as the store. Values have 1,000 bytes, half of them random.

python -m bench.backupspeed over --mb 200       # a backup of a Cluster, and a restore over its keys
python -m bench.backupspeed empty --mb 1000     # its backup, and its restore beside a plain load
python -m bench.backupspeed memory --mb 1000    # the memory for a backup of one server that only the checker verifies
"""

from __future__ import annotations

import argparse
import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import redis
from bench.restore import FILL
from tests.live.backup.test_backup import deployment_folder
from tests.live.everykind.engines import DEBIAN
from tests.live.site import Site

#: Seconds between two tries of the application.
_POLL_S = 0.05
#: Downloads a snapshot, and lets a server load it. The arguments are the script, the backup and the snapshot.
_LOAD = """
"$0" fetch "$1" "$2" | gzip -dc >dump.rdb
redis-server --port 0 --unixsocket s --save '' >/dev/null &
until redis-cli -s s PING 2>&1 | grep -q PONG; do sleep 0.05; done
redis-cli -s s DBSIZE; kill -9 $!"""


def timed(title: str, work: Callable[..., Any], *words: str) -> Any:
    began = time.perf_counter()
    result = work(*words)
    print(f"| {title} | {time.perf_counter() - began:.1f} s |", flush=True)
    return result


def fill(site: Site, keys: int) -> list[Any]:
    primaries = [site.admin(port) for port, role in site.roles().items() if role == "master"]
    pool = os.urandom(1 << 20)
    for start in range(0, keys, 10_000):
        for server in primaries:
            server.eval(FILL, 0, start, pool)
    time.sleep(2)
    return primaries


def compare(site: Site, case: str, keys: int) -> None:
    site.apply()
    primaries = fill(site, keys)
    backup = timed("verified backup", site.run, "backup", "now", "--json").ok().json
    assert backup["keys"] == keys
    if case == "over":
        result = timed("restore with its undo", site.run, "restore", "--yes", "--json").ok().json
        assert (result["keys"], bool(result["kept"])) == (keys, True)
        return
    for server in primaries:
        server.flushall()
    script = deployment_folder(site) / "bin/backup"

    def load(shard: dict[str, Any]) -> int:
        with tempfile.TemporaryDirectory() as folder:
            words = [script, backup["id"], f"{backup['owner']}.{shard['node']}"]
            return int(subprocess.check_output(["sh", "-c", _LOAD, *words], cwd=folder))

    roles, began = site.roles(), time.perf_counter()
    with ThreadPoolExecutor(6) as threads:
        loaded = timed("download, and six servers load", lambda: sum(threads.map(load, backup["shards"] * 2)))
    bare = time.perf_counter() - began
    assert loaded == 2 * keys
    with ThreadPoolExecutor(1) as thread:
        began = time.perf_counter()
        restoring = thread.submit(site.run, "restore", "--yes", "--json")
        ports = [port for port, role in roles.items() if role == "master"]
        wait_until_writable(site, ports, restoring.done)
        writable = time.perf_counter() - began
        assert restoring.result().ok().json["keys"] == keys
    print(
        f"| restore into empty servers, until an application has written to each shard | {writable:.1f} s |"
    )
    print(f"| until the command ends | {time.perf_counter() - began:.1f} s |")
    print(f"| until it has written, beside the download and load | {writable / bare:.2f} times |")


def wait_until_writable(site: Site, ports: list[int], has_ended: Callable[[], bool]) -> None:
    """Only reads until the restore refuses applications, because a restore saves any key that it finds."""
    password, keys = site.password(), [f"probe:{number}" for number in range(30)]

    def accepts(port: int, *command: str) -> bool:
        with contextlib.suppress(redis.RedisError), site.app(password, port) as client:
            for key in keys:
                with contextlib.suppress(redis.exceptions.MovedError):
                    client.execute_command(command[0], key, *command[1:])
                    return True
        return False

    for port in ports:
        while accepts(port, "EXISTS"):
            assert not has_ended(), "the restore has never refused applications"
            time.sleep(_POLL_S)
    for port in ports:
        had_ended = False
        while not accepts(port, "SET", "1"):
            assert not had_ended, f"the restore has ended, and {port} refuses writes"
            had_ended = has_ended()
            time.sleep(_POLL_S)


def session_kb(leader: int) -> int:
    """The sum of the resident memory of a session's processes. Shared pages count in each."""
    total = 0
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError, IndexError):
            if os.getsid(int(process.name)) == leader:
                total += int((process / "status").read_text().split("VmRSS:")[1].split()[0])
    return total


def measure_memory(site: Site, keys: int) -> None:
    site.apply()
    fill(site, keys)
    base, id_ = deployment_folder(site), "20260101-000001"
    for words in (("take", id_, base / str(site.port), "now", "h-1"), ("prove", id_, "h-1", "only-check")):
        peak = 0
        with subprocess.Popen([base / "bin/backup", *words], start_new_session=True) as process:
            while process.poll() is None:
                peak = max(peak, session_kb(process.pid))
                time.sleep(0.2)
        assert process.returncode == 0
        print(f"| {words[0]} | {peak * 1024 / 1e6:.0f} MB |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("case", choices=["over", "empty", "memory"])
    parser.add_argument("--mb", type=int, default=1000, help="a multiple of 10")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        shape = ("standalone", 1) if options.case == "memory" else ("cluster", 6)
        site = Site(Path(name), *shape, engine=DEBIAN.binary)
        site.write(f"backup: {{to: {name}/store}}\n" + "persistence: none\n" * (options.case == "memory"))
        site.run.timeout = 1800
        try:
            if options.case == "memory":
                measure_memory(site, options.mb * 1000)
            else:
                compare(site, options.case, options.mb * 1000)
        finally:
            site.destroy()


if __name__ == "__main__":
    main()
