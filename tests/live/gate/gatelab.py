"""Real local servers that start through the gate, without the rest of Redkeep. Scenarios run a few at a time."""

from __future__ import annotations

import hashlib
import os
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar

import hiredis
import pytest

from redkeep.hostscripts import script
from redkeep.model.deploymentfile.spec import Mode, Persistence
from redkeep.model.engine.versions import Engine
from redkeep.model.topology import Address
from redkeep.planning.hostfiles.gate import (
    GateSettings,
    gate_acl_rules,
    gate_env,
)
from tests import traces
from tests.live.servers import available
from tests.ports import free_block

HOST = "127.0.0.1"
APP_PASSWORD, LINK_PASSWORD, ADMIN_PASSWORD = "app", "link", "admin"
#: The gate's password, full of special characters.
GATE_PASSWORD = 'it\'s "a" #päss $HOME\\n'
WRITES = 200


@dataclass(frozen=True)
class Installed:
    """An engine on this machine. If ``cli`` is set, the gate uses it."""

    engine: Engine
    server: str
    cli: str | None


def _installed() -> dict[str, Installed]:
    bundled = next(b for b in available() if b.engine.flavor == "valkey")
    engines = {"bundled": Installed(bundled.engine, bundled.path, None)}
    # Further engines to try: folders with redis-server and redis-cli.
    for folder in ("/usr/bin", *filter(None, os.environ.get("REDKEEP_TEST_ENGINES", "").split(":"))):
        server, cli = shutil.which("redis-server", path=folder), shutil.which("redis-cli", path=folder)
        if server and cli:
            banner = subprocess.run([server, "--version"], capture_output=True, text=True, check=True).stdout
            engine = Engine.from_banner(banner)
            engines[str(engine).replace(" ", "-")] = Installed(engine, server, cli)
    return engines


@dataclass(frozen=True)
class Scenario:
    """A test body for one engine, with its own ``Lab``."""

    body: Callable[..., None]
    arguments: tuple[Any, ...]

    def run(self, base: Path) -> None:
        lab = Lab(base)
        try:
            self.body(lab, *self.arguments)
        finally:
            lab.close()


class Outcomes:
    """Runs the scenarios of all selected tests, a few in parallel, because they mostly wait."""

    def __init__(self, scenarios: dict[str, Scenario], base: Path) -> None:
        self.pool = ThreadPoolExecutor(4)
        self.folders = {name: base / str(i) for i, name in enumerate(scenarios)}
        self.futures = {
            name: self.pool.submit(each.run, self.folders[name]) for name, each in scenarios.items()
        }


@pytest.fixture(scope="module")
def outcomes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Outcomes]:
    scenarios: dict[str, Scenario] = {}
    for item in request.session.items:
        if isinstance(item, pytest.Function) and item.module is request.module and hasattr(item, "callspec"):
            scenario = item.callspec.params["scenario"]
            assert isinstance(scenario, Scenario)
            scenarios[item.name] = scenario
    results = Outcomes(scenarios, tmp_path_factory.mktemp("gate"))
    yield results
    results.pool.shutdown(cancel_futures=True)


def on_engines(*variants: tuple[Any, ...], engines: dict[str, Installed] | None = None) -> Callable[..., Any]:
    """Runs a test on every engine, once for each variant (extra arguments)."""

    def decorate(body: Callable[..., None]) -> Callable[..., None]:
        parameters = [
            pytest.param(Scenario(body, (installed, *variant)), id="-".join([name, *map(str, variant)]))
            for name, installed in (engines or ENGINES).items()
            for variant in variants or ((),)
        ]

        def test(scenario: Scenario, outcomes: Outcomes, request: pytest.FixtureRequest) -> None:
            traces.note_folder(outcomes.folders[request.node.name])
            outcomes.futures[request.node.name].result()

        test.__name__, test.__doc__ = body.__name__, body.__doc__
        return pytest.mark.parametrize("scenario", parameters)(test)

    return decorate


ENGINES = _installed()
BUNDLED = {"bundled": ENGINES["bundled"]}


# ---------------------------------------------------------------- a server and its files


class ErrorReply(Exception):
    """The server answered with an error."""


def call(port: int, *words: object, user: str = "default", password: str = APP_PASSWORD) -> Any:
    return call_all(port, words, user=user, password=password)[-1]


def _encode_command(words: tuple[object, ...]) -> bytes:
    encoded = [str(word).encode() for word in words]
    return b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in encoded)


def call_all(
    port: int, *commands: tuple[object, ...], user: str = "default", password: str = APP_PASSWORD
) -> list[Any]:
    with socket.create_connection((HOST, port), timeout=60) as connection:
        login = [("AUTH", user, password)] if password else []
        sent = [*login, *commands]
        connection.sendall(b"".join(map(_encode_command, sent)))
        reader, replies = hiredis.Reader(encoding="utf-8", errors="replace"), list[Any]()
        while len(replies) < len(sent):
            data = connection.recv(1 << 16)
            if not data:
                raise ConnectionError("closed")
            reader.feed(data)
            while (reply := reader.gets()) is not False:
                if isinstance(reply, hiredis.ReplyError):
                    raise ErrorReply(str(reply))
                replies.append(reply)
        return replies[len(login) :]


def until(condition: Callable[[], object], seconds: float = 90.0) -> float:
    """Waits for the condition, ignoring errors. Returns the elapsed seconds."""
    begin = time.monotonic()
    while True:
        with suppress(OSError, ErrorReply, KeyError, StopIteration):
            if condition():
                return time.monotonic() - begin
        waited = time.monotonic() - begin
        assert waited < seconds, "did not become true in time"
        time.sleep(0.02)


def info(port: int) -> dict[str, str]:
    return dict(line.split(":", 1) for line in call(port, "INFO").splitlines() if ":" in line)


@dataclass
class Node:
    """A node's folder and its processes. ``start`` runs the gate and then the server, as a service would."""

    base: Path
    installed: Installed
    settings: GateSettings
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    @property
    def port(self) -> int:
        return self.settings.port

    @property
    def folder(self) -> Path:
        return self.base / str(self.port)

    @property
    def data(self) -> Path:
        return self.folder / "data"

    @property
    def command(self) -> list[str]:
        return [
            self.installed.server,
            str(self.data / "node.conf"),
            "--include",
            str(self.folder / "conf/managed.conf"),
            "--include",
            str(self.data / "start.conf"),
        ]

    @property
    def journal(self) -> str:
        """The gate's messages."""
        log = self.folder / "journal"
        return log.read_text() if log.exists() else ""

    def prepare(self, replica_of: int = 0) -> None:
        self.data.mkdir(parents=True)
        (self.data / "start.conf").touch()
        (self.folder / "conf").mkdir()
        cluster = f"cluster-enabled yes\ncluster-node-timeout {NODE_TIMEOUT}\n"
        (self.folder / "conf/managed.conf").write_text(
            f'port {self.port}\nbind {HOST}\ndir "{self.data}"\nlogfile "{self.data}/server.log"\n'
            f'aclfile "{self.folder}/conf/users.acl"\nmasteruser link\nmasterauth {LINK_PASSWORD}\n'
            f'save ""\n{"save 3600 1" if "rdb" in self.settings.persistence else ""}\n'
            f"appendonly {'yes' if 'aof' in self.settings.persistence else 'no'}\nrepl-diskless-sync-delay 0\n"
            f"appendfsync {self.settings.appendfsync}\nmin-replicas-to-write 0\n"
            f"{cluster if self.settings.mode == 'cluster' else ''}"
        )
        (self.folder / "conf/users.acl").write_text(
            f"user default on {digest(APP_PASSWORD)} ~* &* +@all\nuser link on {digest(LINK_PASSWORD)} ~* &* +@all\n"
            f"user redkeep on {digest(ADMIN_PASSWORD)} ~* &* +@all\n"
            f"user gate on {digest(GATE_PASSWORD)} "
            f"{gate_acl_rules(self.installed.engine, self.settings.mode)}\n"
        )
        (self.folder / "conf/gate.env").write_text(gate_env(self.settings))
        (self.data / "node.conf").write_text(
            f"# the server's own\nreplicaof {HOST} {replica_of}\n" if replica_of else "#\n"
        )

    def start_gate(self) -> subprocess.Popen[bytes]:
        with (self.folder / "journal").open("ab") as journal:
            process = subprocess.Popen([self.base / "bin/gate", self.folder], stderr=journal)
        self.processes.append(process)
        return process

    def start_without_gate(self) -> None:
        self.processes.append(subprocess.Popen(self.command, cwd=self.data, stdout=subprocess.DEVNULL))

    def start(self) -> None:
        """Starts the gate and then the server, without waiting."""
        after = '{ "$0" --after "$1" & "${0%/*}/keep" --started "$1" & }'
        script = f'"$0" "$1" && {after} && shift && cd "$1" && shift && exec "$@"'
        with (self.folder / "journal").open("ab") as journal:
            words = [str(self.base / "bin/gate"), str(self.folder), str(self.data), *self.command]
            process = subprocess.Popen(
                ["bash", "-c", script, *words],
                stderr=journal,
                stdout=subprocess.DEVNULL,
                start_new_session=True,
            )
        self.processes.append(process)

    def restart_if_ended(self) -> None:
        """Starts the node again if its server has exited, as a service would."""
        if all(process.poll() is not None for process in self.processes):
            self.kill()
            self.start()

    def start_and_wait(self) -> float:
        self.start()
        return self.wait_up()

    def wait_up(self, seconds: float = 90.0) -> float:
        """Waits until the server has loaded its data, and is no longer held (hostscripts/gate/hold.sh)."""
        return until(
            lambda: (i := info(self.port))["loading"] == "0" and i.get("master_port") != "2", seconds
        )

    def kill(self, signum: signal.Signals = signal.SIGKILL) -> None:
        """Signals the node's processes and waits for their exit. After ``start``, the server has the shell's PID."""
        for process in self.processes:
            if process.poll() is None:
                process.send_signal(signum)
            with suppress(ProcessLookupError):  # the gate runs both before and alongside the server
                os.killpg(process.pid, signal.SIGKILL if signum == signal.SIGKILL else 0)
        for process in self.processes:
            process.wait(60)
            with suppress(ProcessLookupError):  # as systemd does with what is left of a service
                os.killpg(process.pid, signal.SIGKILL)
        self.processes.clear()


def digest(password: str) -> str:
    return "#" + hashlib.sha256(password.encode()).hexdigest()


def kill_at_once(*nodes: Node) -> None:
    for node in nodes:
        for process in node.processes:
            process.kill()
    for node in nodes:
        node.kill()


NODE_TIMEOUT = 1000


class Lab:
    def __init__(self, base: Path) -> None:
        self.base = base
        self.nodes: list[Node] = []
        self.cleanups: list[Callable[[], None]] = []
        (base / "bin").mkdir(parents=True)
        for name in ("gate", "keep", "supervise", "switchover"):
            # Another thread's child could inherit a file that this process writes, and make it "Text file busy".
            subprocess.run(
                ["install", "/dev/stdin", base / "bin" / name], input=script(name).encode(), check=True
            )

    _allocating: ClassVar[threading.Lock] = threading.Lock()  # scenarios run in threads

    def ports(self, count: int) -> list[int]:
        with self._allocating:
            first = free_block(count)
        return list(range(first, first + count))

    def servers(
        self, installed: Installed, mode: Mode, count: int, persistence: Persistence, **gate_options: Any
    ) -> list[Node]:
        ports = self.ports(count)
        addresses = [Address(HOST, port) for port in ports]
        for address in addresses:
            settings = GateSettings(
                mode,
                HOST,
                address.port,
                peers=tuple(a for a in addresses if a != address),
                server=installed.server,
                cli=installed.cli,
                user="gate",
                password=GATE_PASSWORD,
                admin_password=ADMIN_PASSWORD,
                persistence=persistence,
                **{"wait_peers_seconds": 2, **gate_options},
            )
            self.nodes.append(Node(self.base, installed, settings))
        return self.nodes[-count:]

    def close(self) -> None:
        for close in self.cleanups:
            close()
        for node in self.nodes:
            for process in node.processes:
                if process.poll() is None:
                    process.kill()
            voter = node.data / "voter.pid"
            assert not voter.exists() or not Path(f"/proc/{voter.read_text().strip()}/cwd").exists()
        for node in self.nodes:
            node.kill()


def save(node: Node) -> None:
    """Takes a new snapshot. Retries while the server is writing a snapshot for a replica."""
    until(lambda: call(node.port, "SAVE") == "OK")


def write_confirmed(port: int, prefix: str = "k", slot_tag: str = "") -> list[str]:
    """Writes keys, waits until the replica confirms them, and returns them."""
    keys = [f"{prefix}{i}{slot_tag}" for i in range(WRITES)]
    replies = call_all(port, *(("SET", key, key) for key in keys), ("WAIT", 1, 50_000))
    assert replies[-1] >= 1
    return keys


def count_missing(port: int, keys: list[str]) -> int:
    return sum(value is None for value in call_all(port, *(("GET", key) for key in keys)))


# ---------------------------------------------------------------- Cluster


@dataclass
class Cluster:
    """Three primaries (``nodes[:3]``) and their replicas (``nodes[3:]``). One hash tag for each shard."""

    nodes: list[Node]
    tags: tuple[str, ...] = ("{b}", "{c}", "{a}")  # slots 3300, 7365, 15495

    @classmethod
    def create(cls, lab: Lab, installed: Installed, persistence: Persistence, **gate_options: Any) -> Cluster:
        nodes = lab.servers(installed, "cluster", 6, persistence, **gate_options)
        for node in nodes:
            node.prepare()
            node.start()
        for node in nodes:
            node.wait_up()
        first_slots = (0, 5461, 10923, 16384)
        for i, node in enumerate(nodes):
            call(node.port, "CLUSTER", "SET-CONFIG-EPOCH", i + 1)
            if i < 3:
                call(node.port, "CLUSTER", "ADDSLOTS", *range(first_slots[i], first_slots[i + 1]))
        for node in nodes:
            for other in nodes:
                call(node.port, "CLUSTER", "MEET", HOST, other.port)
        until(lambda: all(call(n.port, "CLUSTER", "NODES").count("connected") == 6 for n in nodes))
        for primary, replica in zip(nodes[:3], nodes[3:], strict=True):
            primary_id = call(primary.port, "CLUSTER", "MYID")
            until(lambda p=replica.port, i=primary_id: call(p, "CLUSTER", "REPLICATE", i))  # type: ignore[misc]
        cluster = cls(nodes)
        cluster.wait_healthy()
        return cluster

    def with_long_timeout(self) -> Cluster:
        """Prevents a failover when this machine is too busy to restart a server quickly."""
        for node in self.nodes:
            call(node.port, "CONFIG", "SET", "cluster-node-timeout", 30_000)
        return self

    def ok(self, node: Node) -> bool:
        return "cluster_state:ok" in call(node.port, "CLUSTER", "INFO")

    def wait_healthy(self, seconds: float = 120.0) -> float:
        """Waits until all nodes report ok, and each of the three primaries has a connected replica."""

        def healthy() -> bool:
            replicas = [i for i in (info(n.port) for n in self.nodes) if i["role"] == "slave"]
            return (
                len(replicas) == 3
                and all(r["master_link_status"] == "up" for r in replicas)
                and all(self.ok(n) for n in self.nodes)
                and all(call(n.port, "CLUSTER", "NODES").count("slave") == 3 for n in self.nodes)
                # A primary writes its replicas to nodes.conf a moment later.
                and all((n.data / "nodes.conf").read_text().count("slave") == 3 for n in self.nodes)
            )

        return until(healthy, seconds)

    def primary_of(self, shard: int) -> Node:
        pair = (self.nodes[shard], self.nodes[shard + 3])
        return next(n for n in pair if n.processes and info(n.port)["role"] == "master")


# ---------------------------------------------------------------- replication, plain and with Sentinels


def start_replication(
    lab: Lab, installed: Installed, persistence: Persistence, replicas: int = 1, **gate_options: Any
) -> list[Node]:
    mode: Mode = "sentinel" if "primary_name" in gate_options else "standalone"
    nodes = lab.servers(installed, mode, 1 + replicas, persistence, **gate_options)
    for i, node in enumerate(nodes):
        node.prepare(replica_of=nodes[0].port if i else 0)
        node.start()
    for node in nodes:
        node.wait_up()
    until(lambda: all(info(n.port)["master_link_status"] == "up" for n in nodes[1:]))
    return nodes


@dataclass
class Sentinels:
    """One primary (``nodes[0]``), two replicas and three Sentinels. The gate sees them as three hosts."""

    nodes: list[Node]
    ports: list[int]
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)
    base: Path = Path()

    @classmethod
    def create(
        cls,
        lab: Lab,
        installed: Installed,
        persistence: Persistence,
        down_after: int = 1500,
        **gate_options: Any,
    ) -> Sentinels:
        ports = lab.ports(3)
        addresses = tuple(Address(f"127.0.0.{i}", port) for i, port in enumerate(ports, 1))
        nodes = start_replication(
            lab, installed, persistence, 2, sentinels=addresses, primary_name="main", **gate_options
        )
        deployment = cls(nodes, ports, base=lab.base)
        for port in ports:
            folder = lab.base / f"sentinel-{port}" / "data"
            folder.mkdir(parents=True)
            (folder / "sentinel.conf").write_text(
                f'port {port}\ndir "{folder}"\nlogfile "{folder}/server.log"\n'
                f"user default on {digest(APP_PASSWORD)} ~* &* +@all\n"
                f"user gate on {digest(GATE_PASSWORD)} {gate_acl_rules(installed.engine, 'sentinel', sentinel=True)}\n"
                f"sentinel sentinel-user default\nsentinel sentinel-pass {APP_PASSWORD}\n"
                f"sentinel monitor main {HOST} {nodes[0].port} 2\nsentinel auth-user main link\n"
                f"sentinel auth-pass main {LINK_PASSWORD}\nsentinel down-after-milliseconds main {down_after}\n"
                f"sentinel failover-timeout main 4000\n"
            )
        lab.cleanups.append(deployment.kill)
        deployment.start(installed.server)
        until(deployment.discovery_is_complete)
        return deployment

    def start(self, server: str, count: int = 3) -> None:
        for port in self.ports[:count]:
            conf = self.base / f"sentinel-{port}" / "data/sentinel.conf"
            self.processes.append(subprocess.Popen([server, conf, "--sentinel"], stdout=subprocess.DEVNULL))

    def discovery_is_complete(self) -> bool:
        for port in self.ports:
            reply = call(port, "SENTINEL", "MASTER", "main")
            entry = dict(zip(reply[::2], reply[1::2], strict=True))
            if (entry["num-other-sentinels"], entry["num-slaves"], entry["flags"]) != ("2", "2", "master"):
                return False
        return True

    def kill(self, keep: int = 0) -> None:
        for process in self.processes[keep:]:
            process.kill()
            process.wait()
        del self.processes[keep:]

    def primary(self) -> Node:
        return next(n for n in self.nodes if n.processes and info(n.port)["role"] == "master")

    def wait_healthy(self, seconds: float = 120.0) -> None:
        def healthy() -> bool:
            primary = self.primary()
            replicas = [info(n.port) for n in self.nodes if n is not primary]
            return all(r["role"] == "slave" and r["master_link_status"] == "up" for r in replicas) and all(
                call(p, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main") == [HOST, str(primary.port)]
                for p in self.ports
            )

        until(healthy, seconds)
