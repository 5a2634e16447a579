"""Measures the pauses of one server with ``updates.outage``, and whether they lose writes.

    python -m bench.outage [--rounds 10] [--cut-in install]

One lab host (tests/lab) with 1 GB, a real disk and a backup store has ``persistence: rdb+aof``. Small strings and hashes
fill two thirds of what ``maxmemory: auto`` allows. Each round publishes a new revision of the package in place of the
last one, while a client writes. The package of round 2 passes the trial, and does not start as a service. In round 3,
the power is cut for five seconds, which can lose the last two seconds of writes.
"""

from __future__ import annotations

import argparse
import json
import tempfile
import time
from contextlib import AbstractContextManager
from pathlib import Path

from tests.lab import Lab
from tests.lab.alerts.alerted import BASE, Alerted
from tests.lab.images.repackaged import FIXED, PICKY, publish, revision
from tests.lab.site import Site, eventually
from tests.lab.window import windows

HOST = "a11"
#: Writes 5,000 strings of 200 bytes with a time to live, and 1,000 hashes of five fields.
_FILL = """
for n = ARGV[1] * 5000, ARGV[1] * 5000 + 4999 do
    local words = {}
    for i = 1, 5 do words[i] = redis.sha1hex(n .. ':' .. i) end
    redis.call('SET', 'session:' .. n, table.concat(words), 'EX', 86400)
    if n % 5 == 0 then
        redis.call('HSET', 'user:' .. n, 'a', words[1], 'b', words[2], 'c', words[3], 'd', words[4], 'e', words[5])
    end
end
"""


def deployed(lab: Lab, folder: Path, packages: list[int]) -> AbstractContextManager[Alerted]:
    """The store is on the host's own disk, because the lab's shared one is too small."""
    lab.exec(HOST, f"mkdir -p {windows.STORE}")
    return windows.deployed(lab, folder, windows.ONE_SERVER, later=packages)


def fill(site: Site) -> str:
    admin = site.admin(f"{HOST}:6379")
    with site.lab.inside("cli"), admin:
        batch = 0
        while (memory := admin.info("memory"))["used_memory"] < memory["maxmemory"] * 2 / 3:
            eventually(lambda: admin.eval(_FILL, 0, batch))  # noqa: B023
            batch += 1
        return f"{admin.dbsize():,} keys in {memory['used_memory'] >> 20} of {memory['maxmemory'] >> 20} MiB"


def cut_power(hosts: Alerted, moment: str) -> None:
    """``install``: while dpkg replaces the programs. ``stop``: while the server saves at its stop."""
    lab = hosts.site.lab
    root = lab.root_of(HOST)

    def has_come() -> bool:
        if moment == "install":
            return any((root / "var/lib/dpkg/updates").iterdir())
        turn = json.loads((root / BASE[1:] / "window/memory.json").read_text())["turn"]
        return bool(turn and turn["stopped_at"])

    windows.await_step(hosts, "install")
    deadline = time.monotonic() + 300
    while not has_come():
        assert time.monotonic() < deadline, windows.logs(hosts)
        time.sleep(0.01)
    time.sleep(0.1 if moment == "install" else 1)
    lab.power_cut(HOST)
    time.sleep(5)
    lab.power_on(HOST)


def play(hosts: Alerted, number: int, package: int, cut_in: str) -> None:
    site = hosts.site
    expected = site.run("plan", "--json").json["expected_pause"]["restart_seconds"]
    publish(site.lab, [HOST], package)
    with windows.Writer(site, f"round-{number}") as writer:
        windows.next_window(hosts, windows.ONE_SERVER, number, outage=True)
        if cut_in:
            cut_power(hosts, cut_in)
        news = windows.await_message(hosts, "the window")
    kind = "power cut" if cut_in else "broken" if package == PICKY else "fix"
    print(
        f"{number:5}  {kind:9}  {writer.longest_pause:6.1f}  {windows.pause_in(news[-1]) or '-':>7}  {expected:4}  "
        f"{writer.lost()} of {len(writer.written)}",
        flush=True,
    )
    if kind == "fix":
        assert revision(site.lab, HOST) == package, news
    if kind != "fix" or len(news) > 1:  # the alert of the power cut waits while turns follow each other
        print("".join(f"       {line}\n" for line in "\n".join(news).splitlines()), end="", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--cut-in", choices=["stop", "install"], default="stop", help="the moment of the cut")
    options = parser.parse_args()
    packages = [FIXED, *range(PICKY, PICKY + options.rounds - 1)]
    with (
        tempfile.TemporaryDirectory() as folder,
        Lab({HOST: "bookworm"}, memory=973 << 20) as lab,
        deployed(lab, Path(folder), packages) as hosts,
    ):
        print(fill(hosts.site), flush=True)
        windows.open_window(hosts, windows.ONE_SERVER, opens_in=600, outage=True)
        print("                  pause in seconds\nround  kind       writer  message  plan  lost writes")
        for number, package in enumerate(packages, start=1):
            play(hosts, number, package, options.cut_in if number == 3 else "")


if __name__ == "__main__":
    main()
