"""A Cluster for resharding tests, created by ``redkeep apply``, with keys of every type and their expected values."""

from __future__ import annotations

import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from redis import Redis
from redis.cluster import ClusterNode, RedisCluster

from redkeep.model.slots import SLOTS, key_slot
from tests.cli import Redkeep
from tests.ports import free_block

#: The ``engine:`` values of the two engines under test.
ENGINES = {
    "redis-7.0": "{flavor: redis, source: package}",
    "valkey-9.1": "{flavor: valkey, source: bundled}",
}


@dataclass
class Cluster:
    """``first`` is the first primary's port. ``model`` holds the expected value of every key."""

    run: Redkeep
    first: int
    shards: int
    model: dict[str, Any] = field(default_factory=dict)
    admin_password: str = ""
    app_password: str = ""

    @property
    def ports(self) -> list[int]:
        return [self.first + i for i in range(self.shards)]

    def name(self, index: int) -> str:
        return f"local:{self.first + index}"

    def admin(self, index: int) -> Any:
        return Redis(
            port=self.first + index, username="redkeep", password=self.admin_password, decode_responses=True
        )

    def ids(self) -> list[str]:
        return [str(self.admin(i).execute_command("CLUSTER", "MYID")) for i in range(self.shards)]

    def client(self) -> Any:
        nodes: list[Any] = [ClusterNode("127.0.0.1", port) for port in self.ports]
        return RedisCluster(
            startup_nodes=nodes, password=self.app_password, decode_responses=True, socket_timeout=30
        )

    def fill(self, count: int) -> None:
        """Writes ``count`` strings, some with a TTL, and one key of each other type for every ten strings."""
        client = self.client()
        for n in range(count):
            self.model[f"s:{n}"] = str(n)
            client.set(f"s:{n}", n, ex=100_000 if n % 3 == 0 else None)
            if n % 10 == 0:
                client.hset(f"h:{n}", mapping={"a": n, "b": "x" * 50})
                client.rpush(f"l:{n}", *range(5))
                client.zadd(f"z:{n}", {"m": n})
                client.sadd(f"e:{n}", n)
                self.model |= {f"h:{n}": {"a": str(n), "b": "x" * 50}, f"l:{n}": list("01234")}
                self.model |= {f"z:{n}": [("m", float(n))], f"e:{n}": {str(n)}}
        client.close()

    def assert_keys(self) -> None:
        """Asserts that the Cluster has exactly the keys and values of the model."""
        client = self.client()
        read_by_prefix: dict[str, Any] = {
            "s": lambda k: client.get(k),
            "h": lambda k: client.hgetall(k),
            "l": lambda k: client.lrange(k, 0, -1),
            "z": lambda k: [tuple(pair) for pair in client.zrange(k, 0, -1, withscores=True)],
            "e": lambda k: set(client.smembers(k)),
        }
        wrong = {}
        for key, value in self.model.items():
            actual = read_by_prefix[key[0]](key)
            if actual != value:
                wrong[key] = (actual, value)
        client.close()
        assert not wrong, (len(wrong), list(wrong.items())[:5])
        total = sum(int(self.admin(i).dbsize()) for i in range(self.shards))
        assert total == len(self.model), "the Cluster has unexpected or duplicate keys"

    def views_agree(self) -> bool:
        """Returns whether all nodes agree on the owners of the slots, and no slot is open (migrating or importing)."""
        try:
            self.owners()
        except AssertionError:
            return False
        return True

    def owners(self) -> list[set[int]]:
        """Returns the slots that each primary claims. Asserts that no slot is open and that all nodes agree."""
        views, claimed = [], []
        for index in range(self.shards):
            text = str(self._nodes(index))
            assert not {"->-", "-<-"} & {w[w.find("-") :][:3] for w in text.split() if w.startswith("[")}, (
                text
            )
            slots: dict[str, set[int]] = {}
            for line in text.splitlines():
                words = line.split()
                slots[words[0]] = {
                    s
                    for part in words[8:]
                    for s in range(int(part.split("-")[0]), int(part.split("-")[-1]) + 1)
                }
                if "myself" in words[2]:
                    claimed.append(slots[words[0]])
            views.append({node: owned for node, owned in slots.items() if owned})
        assert all(view == views[0] for view in views), "views differ"
        assert sum(map(len, claimed)) == SLOTS
        return claimed

    def claimed_slots(self) -> list[set[int]]:
        """Returns the slots that each primary claims, ignoring open slots."""
        claimed = []
        for index in range(self.shards):
            line = next(line for line in self._nodes(index).splitlines() if "myself" in line)
            parts = [part.split("-") for part in line.split()[8:] if not part.startswith("[")]
            claimed.append({s for part in parts for s in range(int(part[0]), int(part[-1]) + 1)})
        return claimed

    def _nodes(self, index: int) -> str:
        # redis-py would parse the answer of CLUSTER NODES
        raw: Any = Redis(port=self.first + index, username="redkeep", password=self.admin_password)
        raw.response_callbacks.clear()
        return str(raw.execute_command("CLUSTER", "NODES").decode())

    def owner_of(self, slot: int) -> int:
        return next(i for i, own in enumerate(self.owners()) if slot in own)

    def reshard(self, *arguments: str) -> dict[str, Any]:
        result = self.run("reshard", *arguments, "--yes", "--json").ok().json
        assert result["verified"]["ok"], result
        return dict(result)

    def start_reshard(self, *arguments: str) -> subprocess.Popen[str]:
        """Starts ``redkeep reshard`` in the background, with a pipe for its standard error."""
        return subprocess.Popen(
            list(self.run.argv("reshard", *arguments)),
            cwd=self.run.folder,
            env=self.run.variables(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        )


@contextmanager
def deployed_cluster(
    folder: Path, engine: str, *, shards: int = 3, keys: int = 1500, persistence: str = "none"
) -> Iterator[Cluster]:
    """``engine`` is a key of ``ENGINES``, or an ``engine:`` value for the deployment file."""
    first = free_block(shards)
    run = Redkeep(folder, environment={"HOME": str(folder)})
    run.write(
        f"name: slots-{first}\nmode: cluster\nengine: {ENGINES.get(engine, engine)}\nhosts: [local]\nport: {first}\n"
        f"shards: {shards}\nreplicas: 0\npersistence: {persistence}\naccept_risk: true\n"
    )
    try:
        run("apply", "--yes").ok()
        deployed = Cluster(run, first, shards)
        deployed.admin_password = run("url", "--user", "admin", "--reveal", "--json").ok().json["password"]
        deployed.app_password = run("url", "--reveal", "--json").ok().json["password"]
        for index in range(shards):  # an emptied shard must stay a primary for later tests
            deployed.admin(index).config_set("cluster-allow-replica-migration", "no")
        deployed.fill(keys)
        yield deployed
    finally:
        run("destroy", "--yes", "--delete-data")


def key_in_slot(slot: int, prefix: str = "s:x") -> str:
    number = 0
    while key_slot(f"{prefix}{{{number}}}".encode()) != slot:
        number += 1
    return f"{prefix}{{{number}}}"


class ModelWriter:
    """Writes continuously, and records acknowledged writes in the model."""

    def __init__(self, cluster: Cluster, *, keys: int = 200) -> None:
        self._cluster, self._keys = cluster, keys
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._write)
        self.errors: list[str] = []
        self.writes = 0

    def __enter__(self) -> ModelWriter:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(60)

    def _write(self) -> None:
        client = self._cluster.client()
        number = 0
        while not self._stop.is_set():
            number += 1
            key = f"s:w{number % self._keys}"
            try:
                client.set(key, number)
            except Exception as error:  # any error that the client library does not retry
                self.errors.append(f"{type(error).__name__}: {error}")
                self._read_back(client, key)
                continue
            self._cluster.model[key] = str(number)
            self.writes += 1
        client.close()

    def _read_back(self, client: Any, key: str) -> None:
        """Reads the key into the model, because a failed write might have been applied."""
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            try:
                value = client.get(key)
            except Exception:  # still failing
                time.sleep(0.05)
                continue
            if value is not None:
                self._cluster.model[key] = value
            return
