"""A deployment in the lab: its deployment file, and ``redkeep`` and clients on the lab's simulated internet."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from redis import Redis, RedisCluster
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode
from redis.retry import Retry
from redis.sentinel import Sentinel

from tests.cli import Redkeep

from . import Lab

NAME = "shop"
#: Ends a command that hangs. An apply that sets up two hosts and fills a shard needs 50 processor seconds. On a machine
#: half as fast, and beside three other workers, it has taken over 280 s.
_COMMAND_SECONDS = 500


@dataclass
class Site:
    """Runs ``redkeep`` with the lab's SSH settings, and connects as an application on the internet."""

    lab: Lab
    run: Redkeep
    _access: dict[str, Any] = field(default_factory=dict)

    @classmethod
    def at(cls, lab: Lab, folder: Path) -> Site:
        home = folder / "home"
        (home / ".ssh").mkdir(parents=True)
        shutil.copy(lab.ssh.config, home / ".ssh/config")
        shutil.copy(lab.ssh.known_hosts, home / ".ssh/known_hosts")
        run = Redkeep(
            folder, network=lab.network_of(), environment={"HOME": str(home)}, timeout=_COMMAND_SECONDS
        )
        return cls(lab, run)

    def write(self, text: str, *, user: str = "root", only: Collection[str] = (), witness: str = "") -> None:
        """Writes the deployment file: ``text`` plus all hosts (or ``only`` these), each in its own zone."""
        lines = [
            f"  - {{name: {h.name}, ssh: {user}@{h.public}, private: {h.private}, public: {h.public}, "
            f"zone: {'aliyun' if h.cloud == 'a' else 'tencent'}/z{i}{', witness: true' * (h.name == witness)}}}"
            for i, h in enumerate(self.lab.hosts.values())
            if not only or h.name in only
        ]
        self.run.write(f"name: {NAME}\n{text}\nhosts:\n" + "\n".join(lines) + "\n")

    def trust_keys(self) -> None:
        """Trusts the lab's current host keys. Needed after an address changes."""
        shutil.copy(self.lab.ssh.known_hosts, Path(self.run.environment["HOME"]) / ".ssh/known_hosts")
        self._access.clear()

    def apply(self, *options: str) -> dict[str, Any]:
        return dict(self.run("apply", *options, "--yes", "--json").ok().json)

    def status(self) -> dict[str, Any]:
        return dict(self.run("status", "--json").json)

    def wait_ok(self, seconds: float = 240.0) -> dict[str, Any]:
        """Waits until the deployment becomes healthy by itself."""
        began = time.monotonic()
        while (status := self.status())["state"] != "ok":
            waited = time.monotonic() - began
            assert waited < seconds, status
            time.sleep(min(1 + waited / 5, 5))  # each status takes the processor from what is awaited
        return status

    def primaries(self) -> list[dict[str, Any]]:
        return [n for n in self.status()["nodes"] if n["role"] == "primary"]

    def client(self) -> Any:
        """Returns an application's redis-py client for the deployment's mode. Call it in the client's network."""
        access = self.access()
        if access["mode"] == "cluster":
            nodes: Any = [ClusterNode(*pair) for pair in access["servers"]]
            return RedisCluster(startup_nodes=nodes, **access["common"])
        if access["mode"] == "sentinel":
            sentinel: Any = Sentinel(
                access["sentinels"], sentinel_kwargs=access["common"], **access["common"]
            )
            return sentinel.master_for(access["primary_name"])
        host, port = access["servers"][0]
        return Redis(host=host, port=port, retry=Retry(NoBackoff(), 0), **access["common"])

    def access(self) -> dict[str, Any]:
        """The application's connection settings, cached because an application reads them only once."""
        if not self._access:
            urls = self.run("url", "--reveal", "--json").ok().json
            common: dict[str, Any] = {
                "password": urls["password"],
                "socket_timeout": 2.0,
                "socket_connect_timeout": 2.0,
                "decode_responses": True,
            }
            if urls["tls"]:
                common |= {"ssl": True, "ssl_ca_certs": urls["ca"]}
            self._access = {
                "mode": urls["mode"],
                "servers": [_host_and_port(u.rpartition("@")[2]) for u in urls["urls"]],
                "sentinels": [_host_and_port(s) for s in urls["sentinels"]],
                "primary_name": urls["primary_name"],
                "common": common,
            }
        return self._access

    def admin(self, node: str) -> Any:
        """Returns a connection to one server as Redkeep's admin user."""
        urls = self.run("url", "--user", "admin", "--reveal", "--json").ok().json
        host, _, port = node.partition(":")
        common = {**self.access()["common"], "password": urls["password"], "username": urls["user"]}
        return Redis(host=self.lab[host].public, port=int(port), **common)


def _host_and_port(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


def eventually(action: Callable[[], Any], seconds: float = 180.0) -> Any:
    """Retries ``action`` until it raises no exception. After ``seconds``, raises its last exception."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return action()
        except Exception:  # whatever the client library raises
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def unit(port: int, *, sentinel: bool = False) -> str:
    return f"redkeep-{NAME}-{'sentinel-' if sentinel else ''}{port}.service"
