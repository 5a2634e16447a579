"""Tours: sequences of commands on real servers and disks, which show what a version of Redkeep offers to programs.

``record.py`` runs them with a release, and ``test_offered.py`` with today's code. Both get lines such as:

    exit cluster/status: 0
    json cluster/status: nodes[].role str
    value cluster/status: nodes[].role = primary
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.cli import CliResult, Redkeep
from tests.live.servers import available, downloaded, running, until
from tests.live.site import Site
from tests.ports import free_block
from tests.rescue import databases, olddisk

#: Keys whose values are words that a program compares with.
_ENUMERATED = re.compile(r".*\b(role|mode|kind|form|flavor|fault|key_state|lang|state|intrusion\[\]\.rule)")
_ROUTES = ("/", "/state", "/band", "/metrics", "/page.css", "/page.js")


def shape(value: Any, path: str = "") -> Iterator[str]:
    """Yields a line for each key in a JSON value. A key that is data, such as the name of a node, becomes ``*``."""
    if isinstance(value, dict):
        for key, inner in value.items():
            name = key if re.fullmatch(r"[a-z][a-z0-9_]*", key) else "*"
            yield from shape(inner, f"{path}.{name}" if path else name)
    elif isinstance(value, list):
        for inner in value:
            yield from shape(inner, f"{path}[]")
    if not path:
        return
    yield f"json {{}}: {path}"
    if value is not None:
        yield f"json {{}}: {path} {'number' if type(value) in (int, float) else type(value).__name__}"
    if isinstance(value, str) and value and _ENUMERATED.fullmatch(path):
        yield f"value {{}}: {path} = {value}"


class Tour:
    """Runs commands with ``--json``, and collects the lines that describe their results."""

    def __init__(self, name: str, run: Redkeep) -> None:
        self.name, self.run, self.folder = name, run, run.folder
        self.lines: set[str] = set()
        self.results: dict[str, CliResult] = {}

    def __call__(self, label: str, *arguments: object, **variables: str) -> Any:
        result = self.run(*map(str, arguments), "--json", env=variables)
        label = f"{self.name}/{label}"
        self.results[label] = result
        if result.status == 2 and re.search(
            "No such (command|option)|unexpected extra argument", result.stdout
        ):
            return None  # this release does not have the command
        self.lines.add(f"exit {label}: {result.status}")
        self.describe(label, result.json)
        return result.json

    def describe(self, label: str, document: Any) -> None:
        self.lines |= {line.replace("{}", label, 1) for line in shape(document)}

    @contextmanager
    def deployed(self, mode: str, servers: int, more: str) -> Iterator[Site]:
        # The lines in offered.txt were recorded with this failover time.
        site = Site(self.folder, mode, servers, engine=available()[0], failover="fast")
        site.run = self.run
        site.write(more)
        try:
            self("status-before", "status")
            self("plan", "plan")
            self("apply-unconfirmed", "apply")
            self("apply", "apply", "--yes")
            yield site
        finally:
            self("destroy", "destroy", "--yes", "--delete-data")


def offline(tour: Tour) -> None:
    tour("no-file", "plan")
    tour("init", "init", "--host", "local", "--mode", "cluster")
    tour("init-again", "init", "--host", "local", "--mode", "cluster")
    tour("client", "client")
    tour("client-unknown", "client", "nothing")
    tour("explain", "explain")
    tour("explain-page", "explain", "no-password", "--lang", "zh")
    tour("explain-unknown", "explain", "nothing")
    for topic in ("slots", "gossip", "election", "quorum", "consistency", "consistent-hashing"):
        tour(f"explain-{topic}", "explain", topic)
    tour("runbook", "rescue", "runbook", "--cloud", "tencent")
    tour("log", "log")
    tour("drills", "drill", "--history")
    tour("status-nobody", "status", f"127.0.0.1:{free_block(1)}")
    tour("check-nobody", "check", f"127.0.0.1:{free_block(1)}")
    tour.run.write("mode: cluster\nhosts: [local]\nshard: 3\n")
    tour("bad-file", "plan")


def _look(tour: Tour, site: Site) -> None:
    tour("plan-again", "plan")
    tour("status", "status")
    tour("url", "url", "--reveal")
    tour("client", "client", "spring-boot")
    tour("check", "check")
    tour("log", "log")
    address, password = f"redis://127.0.0.1:{site.port}", site.password()
    tour("check-url", "check", address, REDISCLI_AUTH=password)


def standalone(tour: Tour) -> None:
    with tour.deployed(
        "standalone", 2, "replicas: 1\nsuppress: [{rule: no-replica, because: test}]\n"
    ) as site:
        _look(tour, site)
        tour("switchover", "switchover", "--to", f"local:{site.port + 1}", "--yes")
        tour("recover", "recover")
        tour("rotate", "rotate", "app", "--yes")
        tour("rotate-finish", "rotate", "--finish", "--yes")
        tour("rotate-ready", "rotate", "--finish", "--applications-ready", "--yes")
        tour("check-fix", "check", "--fix", "--yes")
        tour("restart", "restart", "--yes")


def adopted(tour: Tour) -> None:
    """A server that Redkeep did not create."""
    with running(available()[0], tour.folder, "requirepass short\n") as server:
        address = f"redis://127.0.0.1:{server.port}"
        tour("check", "check", address, REDKEEP_PASSWORD="short")
        tour("init", "init", "--from", address, REDISCLI_AUTH="short")
        tour("status", "status", REDKEEP_PASSWORD="short")
        tour("apply", "apply", "--yes", REDKEEP_PASSWORD="short")
        tour("fix", "check", "--fix", "--yes", REDKEEP_PASSWORD="short")


def sentinel(tour: Tour) -> None:
    with tour.deployed("sentinel", 3, "drills: allowed\n") as site:
        _look(tour, site)
        tour("switchover", "switchover", "--probe", "--yes")
        tour("restore-roles", "switchover", "--restore", "--yes")
        tour("drill", "drill", "primary-kill", "--yes")
        tour("drills", "drill", "--history")


def cluster(tour: Tour) -> None:
    with tour.deployed("cluster", 6, "") as site:
        _look(tour, site)
        tour("explain-slots", "explain", "slots")
        tour("switchover", "switchover", "1", "--yes")
        tour("rebalance", "reshard", "--rebalance", "--by", "slots", "--yes")
        tour("abandon", "reshard", "--abandon", "--yes")
        olddisk.put(tour.folder, "dump.rdb", olddisk.rdb({b"a": b"1"}))
        tour(
            "rescue-into",
            "rescue",
            "redis",
            "dump.rdb",
            "--server",
            downloaded("valkey"),
            "--into",
            "redkeep.yaml",
        )


def demo(tour: Tour) -> None:
    tour("demo", "demo", "--once", "--mode", "sentinel")


def backups(tour: Tour) -> None:
    with tour.deployed("standalone", 1, f"backup: {{to: {tour.folder / 'store'}}}\n") as site:
        site.client().set("a", "1")
        tour("now", "backup", "now")
        tour("list", "backup", "list")
        tour("verify", "backup", "verify")
        tour("restore-file", "restore", "--out", "restored.rdb")
        tour("restore", "restore", "--yes")
        tour("size", "size", "--keys", "1M", "--value", "200B")


def watch(tour: Tour) -> None:
    with tour.deployed("standalone", 2, "replicas: 1\n"):
        if tour("once", "watch", "--once") is None:
            return
        port = free_block(1)

        def get(route: str) -> str:
            with (
                suppress(OSError),
                urllib.request.urlopen(f"http://127.0.0.1:{port}{route}", timeout=30) as reply,
            ):
                return str(reply.read().decode())
            return ""

        arguments = tour.run.argv("watch", "--page", str(port))
        with subprocess.Popen(arguments, cwd=tour.folder, env=tour.run.variables()) as process:
            try:
                until(lambda: "redkeep_shard_writable" in get("/metrics"), what="the first metrics")
                until(
                    lambda: json.loads(get("/state") or "{}").get("state") == "ok",
                    seconds=40,
                    what="the first judgement of health",
                )
                until(
                    lambda: not re.search(r'"evictions": ?null', get("/state")),
                    seconds=40,
                    what="the second sample, which a rate needs",
                )
                for route in _ROUTES:
                    if text := get(route):
                        tour.lines.add(f"route watch/page: {route}")
                        if route in ("/state", "/band"):
                            tour.describe(f"watch/page{route}", json.loads(text))
                for name, labels in re.findall(r"^(\w+)\{(.*)\}", get("/metrics"), re.MULTILINE):
                    tour.lines |= {
                        f"metric watch/page: {name} {label}" for label in re.findall(r'(\w+)="', labels)
                    }
            finally:
                process.terminate()
        tour("history", "history")


def rescue(tour: Tour) -> None:
    for root in (olddisk.clean(tour.folder / "clean"), olddisk.infected(olddisk.clean(tour.folder / "disk"))):
        olddisk.put(root, "/etc/nginx/conf.d/plain.conf", "server { listen 80; root /data/upload; }\n")
    tour("inspect-clean", "rescue", "inspect", "clean")
    tour("inspect", "rescue", "inspect", "disk")
    tour("inspect-reveal", "rescue", "inspect", "clean", "--reveal")
    tour("extract", "rescue", "extract", "disk", "bundle")
    tour("extract-sites", "rescue", "extract", "disk", "sites", "--only", "sites,uploads")
    tour("plan", "rescue", "plan", "clean")
    tour("plan-bundle", "rescue", "plan", "bundle", "--out", "second")
    tour("runbook", "rescue", "runbook", "disk", "--cloud", "alibaba")
    server = ("--server", downloaded("valkey"))
    tour("redis", "rescue", "redis", "clean", "/var/lib/redis/dump.rdb", *server, "--work", "rdb")
    aof = ("rescue", "redis", "disk", "/var/lib/redis/appendonly.aof", *server)
    tour("redis-flushed", *aof, "--work", "flushed")
    tour("redis-before-flush", *aof, "--work", "before", "--before-flush", "--without-intruders")


def mysql(tour: Tour) -> None:
    for state in ("clean", "crashed"):
        tour(
            state,
            "rescue",
            "mysql",
            databases.mysql55_data(state, tour.folder / state),
            "--out",
            f"{state}.out",
        )


TOURS: dict[str, Callable[[Tour], None]] = {
    tour.__name__: tour
    for tour in (offline, standalone, adopted, sentinel, cluster, demo, backups, watch, rescue, mysql)
}


def tour_of(line: str) -> str:
    """Returns the name of the tour that gives this line, or "" if the line comes from ``offers.py``."""
    match = re.match(r"(?:exit|json|value|route|metric) (\w+)/", line)
    return match[1] if match else ""


def environment(folder: Path) -> dict[str, str]:
    """A home folder of its own, but the shared cache of downloaded servers."""
    return {
        "HOME": str(folder),
        "XDG_CACHE_HOME": os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache"),
    }
