"""A local deployment, created by ``redkeep apply``, whose primaries can be killed, frozen or switched over."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Literal

from redis import Redis
from redis.exceptions import RedisError

from redkeep.clients.libraries import find
from redkeep.model.slots import key_slot
from tests.cli import Redkeep
from tests.ports import free_block

Mode = Literal["standalone", "sentinel", "cluster"]
Fault = Literal["kill", "freeze", "switchover"]

#: Default timeout in seconds, long enough for a busy machine.
TIMEOUT = 120.0

#: ``crash_failover`` is off, because it ends an outage before a client library notices. These tests need the slow failover
#: that follows the loss of a host.
_TEXT = """\
name: {name}
mode: {mode}
hosts: [local]
port: {port}
sentinel_port: {sentinel_port}
crash_failover: false
drills: allowed
"""
#: ``url`` and ``client`` choose the only account. A library that omits its name or its database is refused.
VARIANTS = {
    "": "",
    "tls": "tls: true\n",
    "prefix": 'application: {enabled: false}\naccounts: {shop: {keys: ["shop:*"], channels: ["*"]}}\n',
    "account": "application: {enabled: false}\naccounts: {shop: {database: 2}}\n",
}


class Stage:
    def __init__(self, mode: Mode, folder: Path, more: str = "") -> None:
        self.mode: Mode = mode
        self.run = Redkeep(folder, environment={"HOME": str(folder)}, timeout=300)
        first = free_block(10)
        self.name = f"clients-{mode}-{first}"
        more += "" if "failover:" in more else "failover: fast\n"
        self.run.write(_TEXT.format(name=self.name, mode=mode, port=first, sentinel_port=first + 6) + more)
        self.password = ""
        #: the ports of the processes that are frozen now
        self.frozen_ports: tuple[int, ...] = ()
        self.nodes: list[tuple[str, int]] = []
        self.sentinels: list[str] = []
        self.tls: dict[str, Any] = {}

    def create(self) -> None:
        applied = self.run("apply", "--yes", "--json").ok().json
        assert applied["verified"]["ok"], applied
        admin_access = self.run("url", "--user", "admin", "--reveal", "--json").ok().json
        self._admin_password = admin_access["password"]
        self.tls = {"ssl": True, "ssl_ca_certs": admin_access["ca"]} if admin_access["tls"] else {}
        self.password = self.run("url", "--reveal", "--json").ok().json["password"]
        endpoints = [(e["kind"], e["address"].rpartition(":")) for e in applied["endpoints"]]
        self.nodes = [(host, int(port)) for kind, (host, _, port) in endpoints if kind == "server"]
        self.sentinels = [f"{host}:{port}" for kind, (host, _, port) in endpoints if kind == "sentinel"]

    def suits(self, library: str) -> bool:
        return find(library).sends_user_name or "accounts:" not in self.run.file.read_text()

    def printed(self, library: str, *options: str) -> dict[str, str]:
        """Returns the files that ``redkeep client`` prints for the library."""
        document = self.run("client", library, *options, "--json").ok().json
        assert document["mode"] == self.mode
        return {file["name"]: file["text"] for file in document["files"]}

    def environment(self) -> dict[str, str]:
        nodes = self.sentinels if self.mode == "sentinel" else [f"{h}:{p}" for h, p in self.nodes]
        return {
            **os.environ,
            "REDIS_PASSWORD": self.password,
            "LOAD_MODE": self.mode,
            "LOAD_TAGS": ",".join(self.tags),
            "LOAD_WORKERS": "2",
            "LOAD_NODES": ",".join(nodes),
            "LOAD_NAME": self.name,
        }

    @property
    def tags(self) -> tuple[str, ...]:
        """One hash tag for each shard. A new Cluster has three shards with a third of the slots each."""
        if self.mode != "cluster":
            return ("0",)
        slot_ranges = ((0, 5460), (5461, 10922), (10923, 16383))
        return tuple(
            next(str(i) for i in range(1000) if first <= key_slot(str(i).encode()) <= last)
            for first, last in slot_ranges
        )

    def admin(self, port: int, **options: Any) -> Any:
        return Redis(
            port=port,
            username="redkeep",
            password=self._admin_password,
            decode_responses=True,
            **self.tls,
            **({"socket_timeout": 5} | options),
        )

    def primary(self, tag: str) -> int:
        """Returns the port of the primary for this hash tag."""
        ports: list[int] = []

        def ready() -> bool:
            ports[:] = [port for _, port in self.nodes if self._is_primary_of(port, tag)]
            return len(ports) == 1

        until(ready, "one primary")
        return ports[0]

    def _is_primary_of(self, port: int, tag: str) -> bool:
        try:
            with self.admin(port) as server:
                if server.role()[0] != "master":
                    return False
                if self.mode != "cluster":
                    return True
                slot, node_id = key_slot(tag.encode()), str(server.execute_command("CLUSTER", "MYID"))
                return any(
                    start <= slot <= end and node_id in [str(n[2]) for n in owners[:1]]
                    for start, end, *owners in server.execute_command("CLUSTER", "SLOTS")
                )
        except RedisError, OSError:
            return False

    @contextmanager
    def fault(self, kind: Fault, tag: str) -> Iterator[None]:
        """Applies the fault to the primary of ``tag``. After the block, waits until the deployment is healthy."""
        port = self.primary(tag)
        if kind == "switchover":
            self.run("switchover", f"local:{port}", "--yes").ok()
            yield
            self.wait_healthy()
            return
        if kind == "freeze":
            with self.frozen(port):
                yield
            return
        os.kill(self._pid(port), signal.SIGKILL)
        try:
            yield
        finally:
            self.wait_healthy()

    @contextmanager
    def frozen(self, *ports: int) -> Iterator[None]:
        """Stops these servers or Sentinels. The kernel still accepts their connections and data."""
        pids = [self._pid(port) for port in ports]
        self.frozen_ports = ports
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            yield
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
            self.frozen_ports = ()
            self.wait_healthy()

    def _pid(self, port: int) -> int:
        with self.admin(port) as server:
            return int(server.info("server")["process_id"])

    def wait_healthy(self) -> None:
        """Waits until all servers answer, all replication links are up, and all Sentinels or Cluster nodes agree."""

        def ready() -> bool:
            roles = []
            for _, port in self.nodes:
                with self.admin(port) as server:
                    info = server.info("replication")
                    roles.append(info["role"])
                    if info["role"] == "slave" and info["master_link_status"] != "up":
                        return False
                    if self.mode == "cluster" and "cluster_state:ok" not in _info_text(
                        server.execute_command("CLUSTER", "INFO")
                    ):
                        return False
            if roles.count("master") != (3 if self.mode == "cluster" else 1):
                return False
            return all(self._sentinel_is_healthy(sentinel) for sentinel in self.sentinels)

        until(ready, "healthy deployment")

    def _sentinel_is_healthy(self, sentinel: str) -> bool:
        with self.admin(int(sentinel.rpartition(":")[2])) as server:
            info = server.sentinel_master(self.name)
            return bool(info["num-slaves"] == 2 and not info["is_sdown"] and not info["is_odown"])

    def destroy(self) -> None:
        self.run("destroy", "--yes", "--delete-data").ok()


def _info_text(info: Any) -> str:
    """Returns CLUSTER INFO as text, even if redis-py has parsed it."""
    return "\n".join(f"{k}:{v}" for k, v in info.items()) if isinstance(info, dict) else str(info)


@contextmanager
def staged(mode: Mode, folder: Path, more: str = "") -> Iterator[Stage]:
    stage = Stage(mode, folder, more)
    try:
        stage.create()
        yield stage
    finally:
        stage.destroy()


def until(condition: Callable[[], bool], what: str | Callable[[], str], seconds: float = TIMEOUT) -> None:
    """Waits for the condition, ignoring connection and server errors. Raises ``AssertionError`` on timeout."""
    deadline = time.monotonic() + seconds
    last: Exception | None = None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (RedisError, OSError) as error:
            last = error
        time.sleep(0.1)
    raise AssertionError(f"no {what if isinstance(what, str) else what()} within {seconds:.0f} s: {last}")
