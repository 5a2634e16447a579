"""A local deployment. Tests change it with the command line, and use its servers with redis-py."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.cli import Redkeep
from tests.live.servers import Binary, until
from tests.ports import free_block

NO_RETRY = Retry(NoBackoff(), 0)

#: redis-py without type checks, because its annotations are incomplete.
CLIENTS: Any = redis


class StoredRequests:
    """The requests of interrupted commands, as stored on a server's host. ``server`` is an admin client."""

    def __init__(self, server: Any) -> None:
        self.file = Path(server.config_get("dir")["dir"]).parents[1] / "unfinished.json"

    @property
    def requests(self) -> dict[str, Any]:
        return dict(json.loads(self.file.read_text())["requests"]) if self.file.exists() else {}

    def put(self, **requests: Any) -> None:
        """Replaces all stored requests."""
        document = json.loads(self.file.read_text())
        newer = {"generation": document["generation"] + 1, "requests": requests}
        self.file.write_text(json.dumps(document | newer))


class Site:
    """A deployment on this machine, with admin access to its servers."""

    def __init__(
        self, folder: Path, mode: str, count: int, *, engine: Binary | None = None, failover: str = ""
    ) -> None:
        """``count`` is the number of servers. The three Sentinels, if any, use the ports after the servers' ports.

        Give ``failover="fast"`` only if the test waits for a failover: any pause of 1.25 s then causes one.
        """
        self.port = free_block(count + 3)
        self.mode = mode
        self.name = f"site-{self.port}"  # unique, because an aborted run may leave its deployment behind
        self.servers = range(self.port, self.port + count)
        self.sentinels = range(self.port + count, self.port + count + 3)
        self.engine = engine
        self.failover = failover
        self.run = Redkeep(folder, environment={"HOME": str(folder)}, timeout=300)

    def write(self, more: str = "") -> None:
        text = f"name: {self.name}\nmode: {self.mode}\nhosts: [local]\nport: {self.port}\n"
        if self.failover:
            text += f"failover: {self.failover}\n"
        if self.mode == "sentinel":
            text += f"sentinel_port: {self.sentinels[0]}\n"
        if self.engine is not None:
            flavor, path = self.engine.engine.flavor, self.engine.path
            text += f"engine: {{flavor: {flavor}, source: binary, path: {path}}}\n"
        self.run.write(text + more)

    def apply(self) -> list[dict[str, Any]]:
        """Runs ``apply`` and returns its steps."""
        result = self.run("apply", "--yes", "--json").ok().json
        assert result["verified"]["ok"], result
        return list(result["steps"])

    def destroy(self) -> None:
        self.run("destroy", "--yes", "--delete-data").ok()

    @property
    def secrets(self) -> dict[str, Any]:
        path = self.run.folder / ".redkeep" / self.name / "secrets.json"
        return dict(json.loads(path.read_text()))

    def password(self, user: str = "app") -> str:
        return str(self.secrets["passwords"][user])

    def admin(self, port: int) -> Any:
        return redis.Redis(
            port=port, username="redkeep", password=self.password("admin"), decode_responses=True
        )

    def app(self, password: str, port: int | None = None) -> redis.Redis:
        return redis.Redis(port=port or self.port, password=password, retry=NO_RETRY, socket_timeout=30)

    def rotate(self, *arguments: str) -> dict[str, Any]:
        ready = ("--applications-ready",) if "--finish" in arguments else ()
        result = self.run("rotate", *arguments, *ready, "--yes", "--json").ok().json
        assert result["verified"]["ok"], result
        return dict(result)

    def processes_and_full_syncs(self):
        """Like ``links``, but a link may break and continue."""
        return [state[:3] for state in self.links()]

    def links(self) -> list[Any]:
        """Returns values that change if a server restarts or a replication link breaks."""
        states: list[Any] = []
        for port in self.servers:
            server = self.admin(port)
            info = server.info()
            replicas = sorted(c["id"] for c in server.client_list(_type="replica"))
            states.append(
                (info["run_id"], info["role"], info["sync_full"], info["sync_partial_ok"], replicas)
            )
        return states

    def refuses(self, password: str, *, port: int | None = None, user: str | None = None) -> bool:
        try:
            with redis.Redis(
                port=port or self.port, username=user, password=password, retry=NO_RETRY, socket_timeout=30
            ) as client:
                client.ping()
        except redis.AuthenticationError:
            return True
        return False

    def client(self) -> Any:
        """Returns an application's client, which finds the primaries and retries by itself."""
        password = self.password()
        if self.mode == "cluster":
            nodes = [CLIENTS.cluster.ClusterNode("127.0.0.1", p) for p in self.servers]
            return CLIENTS.cluster.RedisCluster(startup_nodes=nodes, password=password, socket_timeout=10)
        if self.mode == "sentinel":
            addresses = [("127.0.0.1", p) for p in self.sentinels]
            sentinels = CLIENTS.sentinel.Sentinel(
                addresses, sentinel_kwargs={"password": password}, password=password, socket_timeout=10
            )
            # redis-py's own retries go to the address that failed; the next command asks the Sentinels again
            return sentinels.master_for(self.name, retry=NO_RETRY)
        return redis.Redis(port=self.port, password=password, socket_timeout=10)

    def wait_for_replicas(self) -> None:
        """Waits until all servers have the first one's writes. WAIT covers only the writes of its own connection."""
        offset = self.admin(self.port).info()["master_repl_offset"]
        until(lambda: all(self.admin(port).info()["master_repl_offset"] >= offset for port in self.servers))

    def roles(self) -> dict[int, str]:
        return {port: self.admin(port).info("replication")["role"] for port in self.servers}


class TlsSite(Site):
    def __init__(self, folder: Path, mode: str, count: int, engine: Binary) -> None:
        super().__init__(folder, mode, count, engine=engine)
        self.pki = folder / ".redkeep" / self.name / "pki"

    def admin(self, port: int) -> Any:
        """Accepts any certificate, so that tests can inspect servers in every state."""
        return CLIENTS.Redis(
            port=port,
            username="redkeep",
            password=self.password("admin"),
            decode_responses=True,
            ssl=True,
            ssl_cert_reqs="none",
            ssl_check_hostname=False,
            socket_timeout=30,
            retry=NO_RETRY,
        )

    def application(self, *, ca: Path | None = None, password: str = "") -> Any:
        """Returns an application's client that trusts the deployment's CA."""
        options: dict[str, Any] = {"ssl": True, "ssl_ca_certs": str(ca or self.pki / "ca.crt")}
        options["password"] = password or self.password()
        if self.mode == "cluster":
            return CLIENTS.cluster.RedisCluster(host="127.0.0.1", port=self.port, **options)
        primary = next(p for p, role in self.roles().items() if role == "master")
        return CLIENTS.Redis(port=primary, **options)

    def linked(self) -> bool:
        infos = [self.admin(port).info("replication") for port in self.servers]
        return all(i["role"] == "master" or i["master_link_status"] == "up" for i in infos)

    def cut_links(self) -> None:
        for port in self.servers:
            for kind in ("replica", "master"):
                self.admin(port).client_kill_filter(_type=kind)
