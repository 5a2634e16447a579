"""A deployment from the file that ``init`` writes, writers on every side of it, and an owner who follows ``status``."""

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field
from datetime import datetime

from redis import Redis, RedisCluster, RedisError
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode
from redis.exceptions import RedisClusterException
from redis.retry import Retry
from redis.sentinel import Sentinel

from redkeep.model.slots import hash_tag
from tests.lab.site import NAME, Site
from tests.live.servers import until
from tests.looks import look_in_lab

#: The failover time and 3 seconds.
LIMIT = 8
#: shape -> its hosts and its mode
SHAPES = {
    "one": (["a11"], "standalone"),
    "two": (["a11", "a12"], "standalone"),
    "witness": (["a11", "a12", "a13"], "sentinel"),
    "three": (["a11", "a12", "a13"], "sentinel"),
    "four": (["a11", "a12", "a13", "a14"], "sentinel"),
    "cluster": (["a11", "a12", "a13"], "cluster"),
}
ENDPOINT_PORT = 6400
#: All writes go to the shard of this hash slot.
TAG = hash_tag(0)
ERRORS = (RedisError, RedisClusterException, OSError)


@dataclass
class Writer:
    """Writes a new key 20 times a second from one host's network. It keeps its connection until an error."""

    host: str
    way: str
    #: key -> the Unix time at which it was confirmed
    confirmed: dict[str, float] = field(default_factory=dict)

    def run(self, lab, connect, stop):
        number = 0
        while not stop.wait(0.1):
            # A host gets a new network at each boot.
            with suppress(*ERRORS), lab.inside(self.host), closing(connect()) as client:
                while lab.is_on(self.host) and not stop.wait(0.05):
                    number += 1
                    client.set(key := f"{{{TAG}}}{self.host}-{self.way}-{number}", "paid")
                    self.confirmed[key] = time.time()


class Deployment:
    def __init__(self, fresh_lab, folder, shape, *, backup=False, more="", **hardware):
        hosts, self.mode = SHAPES[shape]
        self.lab = fresh_lab(hosts, **hardware)
        self.site, self.file = Site.at(self.lab, folder), folder / "redkeep.yaml"
        self.hosts, self.data_hosts = hosts, hosts[:2] if shape == "witness" else hosts
        options = ["--name", NAME, "--mode", self.mode]
        for host in map(self.lab.hosts.get, hosts):
            witness = ",witness=true" * (host.name not in self.data_hosts)
            options += ["--host", f"{host.name}=root@{host.public},private={host.private}{witness}"]
        options += ["--backup", f"sftp:{hosts[-1]}:/var/backups/redkeep"] * backup
        self.site.run("init", *options, "--json").ok()
        if self.mode != "cluster":
            more += f"endpoint: {{port: {ENDPOINT_PORT}, hosts: [{', '.join(self.data_hosts)}]}}\n"
        self.file.write_text(self.file.read_text() + more)
        assert self.site.apply()["verified"]["ok"]
        self.access = dict(self.site.access())
        urls = self.site.run("url", "--user", "admin", "--reveal", "--json").ok().json
        self.admin = {"username": urls["user"], "password": urls["password"]}
        nodes = self.site.status()["nodes"]
        self.servers = [node["name"] for node in nodes if node["role"] != "sentinel"]
        self.sentinel_hosts = [node["host"] for node in nodes if node["role"] == "sentinel"]
        self.writers, self._threads, self._stop = [], [], threading.Event()
        #: what each ``promote`` has said
        self.accepted = []

    # Clients

    def connect(self, way):
        common = self.access["common"] | {"socket_timeout": 1.0, "socket_connect_timeout": 1.0}
        once = common | {"retry": Retry(NoBackoff(), 0)}
        if way == "endpoint":
            return Redis("127.0.0.1", ENDPOINT_PORT, **once)
        if way == "sentinel":
            sentinels = [(self.lab[host].private, 26379) for host in self.sentinel_hosts]
            return Sentinel(sentinels, sentinel_kwargs=once, **once).master_for(NAME)
        nodes = [ClusterNode(*address) for address in self.access["servers"]]
        return RedisCluster(startup_nodes=nodes, require_full_coverage=False, **once)

    def ask(self, node, *command):
        """Asks a server on its own host, as the admin. Returns None without an answer."""
        host, _, port = node.partition(":")
        if not self.lab.is_on(host):
            return None
        options = self.access["common"] | self.admin | {"retry": Retry(NoBackoff(), 0)}
        with self.lab.inside(host), suppress(RedisError), Redis("127.0.0.1", int(port), **options) as client:
            return client.execute_command(*command)
        return None

    def start_writers(self):
        ways = {"standalone": ["endpoint"], "sentinel": ["endpoint", "sentinel"], "cluster": ["cluster"]}
        for host in self.hosts:
            for way in ways[self.mode]:
                if way != "endpoint" or host in self.data_hosts:
                    writer = Writer(host, way)
                    arguments = (self.lab, lambda way=way: self.connect(way), self._stop)
                    self.writers.append(writer)
                    self._threads.append(threading.Thread(target=writer.run, args=arguments, daemon=True))
                    self._threads[-1].start()
        until(lambda: all(len(writer.confirmed) > 20 for writer in self.writers), seconds=30)
        copies = 2 if self.mode == "cluster" else len(self.servers)
        until(lambda: sum(bool(self.keys(node)) for node in self.servers) == copies)
        self.shard = [node for node in self.servers if self.keys(node)]

    def stop_writers(self):
        self._stop.set()
        for thread in self._threads:
            thread.join(30)

    @property
    def confirmed(self):
        return {key: at for writer in self.writers for key, at in [*writer.confirmed.items()]}

    def confirms_since(self, moment):
        return any(at > moment for at in self.confirmed.values())

    def longest_pause(self):
        """The longest time in which no writer got a confirmation."""
        times = sorted(self.confirmed.values())
        return max(b - a for a, b in itertools.pairwise(times))

    # Servers

    def keys(self, node):
        return set(self.ask(node, "KEYS", f"{{{TAG}}}*") or ())

    def primaries(self):
        return [node for node in self.shard if (self.ask(node, "ROLE") or [""])[0] == "master"]

    def roles(self):
        """Returns the primary, then its replicas."""
        (primary,) = self.primaries()
        return [primary, *(node for node in self.shard if node != primary)]

    def on_hosts(self, action, hosts):
        with ThreadPoolExecutor() as pool:
            list(pool.map(action, hosts))

    # The owner

    def advised_promotion(self):
        advice = self.site.status().get("next_argv") or ["", ""]
        return advice[2] if advice[1] == "promote" else None

    def promote(self, node):
        """Accepts what the command says is at stake."""
        before = self.file.read_text()
        self.file.write_text(before + "accept_risk: [lost-writes]\n")
        result = self.site.run("promote", node, "--yes")
        self.file.write_text(before)
        said = " ".join((result.stdout + result.stderr).split())
        if result.status == 0 and "nothing to do" not in said:
            self.accepted.append(said)
        return said

    def end_outage(self, patience):
        """Waits for writes. After ``patience`` seconds, the owner does what ``status`` advises."""
        began, said = time.time(), ""
        while not self.confirms_since(max(began, time.time() - 1)):
            assert time.time() < began + patience + 150, (said, self.site.run("status").stdout)
            if time.time() > began + patience and (node := self.advised_promotion()):
                said = self.promote(node)
            time.sleep(1)

    # The verdict

    def lost(self):
        """Returns key -> time of the confirmed writes that the primary lacks. Call it after ``stop_writers``."""
        (primary,) = until(lambda: len(found := self.primaries()) == 1 and found, seconds=60)
        present = until(lambda: self.keys(primary))
        return {key: at for key, at in self.confirmed.items() if key not in present}

    def has_notice(self, moment):
        look_in_lab(self.lab, self.hosts, NAME, "keep")
        copies = self.site.run("kept", "list", "--json").json["copies"]
        periods = [
            [t and datetime.fromisoformat(t).timestamp() for t in (c["from"], c["until"])] for c in copies
        ]
        return any((since or 0) <= moment + 1 and moment - 1 <= (end or moment) for since, end in periods)


def lost_seconds(lost):
    """Returns the longest period of lost writes. A gap of two seconds ends one."""
    longest, begin, last = 0.0, 0.0, 0.0
    for at in sorted(lost.values()):
        begin = begin if at - last < 2 else at
        longest, last = max(longest, at - begin), at
    return longest


def host_of(node):
    return node.partition(":")[0]
