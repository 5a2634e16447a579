"""One running history: the place, the operator, the application, and what has been done to the deployment."""

from __future__ import annotations

import math
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import yaml

from tests.preloaded import Process

from .alerts import Watch
from .application import Application
from .catalogue import KINDS, Setup, is_poor
from .computer import REFUSED, Computer, Result
from .ledger import Ledger
from .oldserver import OldServer
from .places import Place
from .probes import Probes
from .resp import Address, Connection, Login, Refused, address_of, ask, info
from .routing import Access
from .script import FIRST_EFFECT, Step
from .setups import SECRETS, File
from .verdicts import NotNow, Violation, require

SIGNALS = {"kill-9": signal.SIGKILL, "ctrl-c": signal.SIGINT}
#: The commands that ask questions, and what answers them.
_ANSWERS = {
    **dict.fromkeys(
        ["apply", "migrate", "switchover", "restart", "rotate"], ("--yes", "--applications-ready")
    ),
    **dict.fromkeys(["reshard", "release", "destroy", "drill", "promote", "salvage", "restore"], ("--yes",)),
    **dict.fromkeys(
        ["backup claim", "backup key --replace", "kept restore", "kept dismiss", "check --fix"], ("--yes",)
    ),
}


@dataclass(frozen=True)
class Node:
    name: str
    host: str
    address: Address
    sentinel: bool

    @property
    def port(self) -> int:
        return int(self.name.rpartition(":")[2])


@dataclass
class Trouble:
    """A fault, or a command that did not finish. It counts until ``status`` is rightly ok again."""

    name: str
    #: ``""``: it loses no write. ``orderly``: only together with another trouble. ``crash``: the last writes before it.
    #: ``disk``: any write before it. ``split``: also writes during it, and two servers may accept writes.
    loses: str = ""
    end: Callable[[], object] | None = None
    #: Redkeep's own question named the loss, or the files are gone for good, so that no host can report it.
    told: bool = False
    #: the seconds by which a host's clock is ahead
    shift: int = 0
    began: float = field(default_factory=time.time)
    ended: float = math.inf
    settled: float = math.inf


class World:
    def __init__(
        self, setup: Setup, place: Place, folder: Path, stack: ExitStack, log: Callable[[str], None]
    ) -> None:
        self.setup, self.place, self.folder, self.stack, self.log = setup, place, folder, stack, log
        self.computer = Computer(place, folder, log, "")
        self.computer.variables |= SECRETS
        self.computer.secrets |= set(SECRETS.values())
        #: the commit under test; the computer may still run a release
        self.commit = ""
        self.ledger, self.probes = Ledger(), Probes()
        self.app = Application(Access((), Login()), self.ledger)
        stack.callback(self.probes.close)
        stack.callback(self.app.close)
        self.access, self.admin = self.app.access, Login()
        self.watch: Watch | None = None
        self.old: OldServer | None = None
        self.nodes: list[Node] = []
        self.troubles: list[Trouble] = []
        #: hosts that are off, or frozen
        self.down: set[str] = set()
        #: every notice about lost writes that ``status`` has shown
        self.notices: dict[str, Any] = {}
        #: ID -> the command that took the backup, for the present store
        self.backups: dict[str, Result] = {}
        #: the JSON of each restore that has ended well
        self.restores: list[Any] = []
        #: since when the deployment has the application's data, and the present store may have its writes
        self.data_since = self.store_since = 0.0
        #: the last command that was interrupted or failed, until it has been repeated
        self.unfinished: tuple[str, ...] = ()
        self.status_seconds = 1.0
        #: the step whose ``meanwhile`` has not happened yet, and whether that of the present step has happened
        self.pending: Step | None = None
        self.interrupted = False
        self.released = False

    # --- the deployment file

    @property
    def file(self) -> File:
        return yaml.safe_load(self.computer.file.read_text())

    def save(self, file: File) -> None:
        self.computer.file.write_text(yaml.safe_dump(file, sort_keys=False))

    # --- troubles

    @property
    def open_troubles(self) -> list[Trouble]:
        return [trouble for trouble in self.troubles if trouble.settled == math.inf]

    @property
    def calm(self) -> bool:
        return not self.open_troubles

    @property
    def lasting(self) -> list[Trouble]:
        return [trouble for trouble in self.troubles if trouble.end]

    def trouble(
        self, name: str, loses: str = "", end: Callable[[], object] | None = None, **more: Any
    ) -> Trouble:
        """Call it before the fault. ``end`` undoes a fault that lasts."""
        self.troubles.append(Trouble(name, loses, end, **more))
        if not end:
            self.troubles[-1].ended = time.time()
        return self.troubles[-1]

    def mend(self, trouble: Trouble) -> None:
        end, trouble.end = trouble.end, None
        self.log(f"the end of {trouble.name}")
        end()
        trouble.ended = time.time()

    # --- commands

    def type(self, *words: str, may_fail: bool = False) -> Result:
        """Types a command that changes something, and answers yes. Interrupts it if the step says so."""
        step, self.pending = self.pending, None
        answers = next(
            (a for start, a in _ANSWERS.items() if f"{' '.join(words)} ".startswith(f"{start} ")), ()
        )
        was_calm = self.calm
        before = self._fingerprint() if was_calm else None
        meanwhile = (lambda process: self._interrupt(process, step)) if step else None
        if words[0] == "apply":  # it may add replicas, so their number is unknown until status says ok
            self.app.replicas = 0
        result = self.computer.run(
            *words, *(a for a in answers if a not in words), "--json", meanwhile=meanwhile
        )
        require(not result.unknown)
        if result.status in REFUSED:
            if self.calm and was_calm and before != (after := self._fingerprint()):
                raise Violation("refusal-changed", f"{result}\nbefore {before}\nafter {after}")
        elif result.status not in (0, 3):
            if self.calm and was_calm and result.status == 1 and not may_fail:
                raise Violation("needless-failure", str(result))
            self.trouble(f"unfinished {words[0]}")
            self.unfinished = words if result.status != 1 or not may_fail else self.unfinished
        else:
            self.unfinished = () if words == self.unfinished else self.unfinished
        self._notice(words, result)
        return result

    def _notice(self, words: tuple[str, ...], result: Result) -> None:
        """Does what the operator does after a command, whether a step typed it or the advice did."""
        if result.status in REFUSED:
            return
        if words[0] in ("promote", "salvage") or "--lost" in words or "--accept-loss" in words:
            needs_notice = words[0] == "promote" and is_poor(self.setup)  # when the old primary is back
            self.trouble(words[0], "split", told=not needs_notice, began=result.began)
        if words[0] == "restore" and result.ok:
            self.restores.append(result.json)
        if words[0] == "migrate" and self.old:
            self.old.notice(words, result.ok)
            if result.ok and self.app.access is self.old.access and not self.old.in_use:
                self.data_since = time.time()
        if words[0] in ("apply", "switchover", "restart", "rotate", "promote", "migrate", "reshard"):
            self.read_access()

    def read_access(self) -> None:
        """Gives the application the present addresses, password and CA."""
        account = ["--account", "shop"] if "accounts" in self.setup else []
        urls = self.computer.run("url", *account, "--reveal", "--json")
        if urls.ok and urls.json["urls"]:
            self.access = Access.from_urls(urls.json, self.file.get("sentinel_auth") == "none")
            self.computer.secrets |= {self.access.login.password} - {""}
            if not self.admin.password or not any(info(a, self.admin) for a in self.access.servers[:2]):
                admin = self.computer.run("url", "--user", "admin", "--reveal", "--json").json
                if admin.get("password"):
                    self.admin = Login(admin["password"], admin["user"], self.access.login.tls)
                    self.computer.secrets.add(self.admin.password)
        self.app.access = self.old.access if self.on_old_server else self.access
        if urls.ok and "endpoint" in urls.json and not self.on_old_server:
            address, login = address_of(urls.json["endpoint"]["url"]), replace(self.access.login, tls=None)
            self.app.access = Access((address,), login, network=self.place.on_application_host)
        self._aim_probes()

    @property
    def on_old_server(self) -> bool:
        return bool(self.old and self.old.in_use)

    @property
    def migrating(self) -> bool:
        return bool(self.old and self.old.phase != "--finish")

    def status(self) -> dict[str, Any]:
        """Returns the JSON of ``status``. The state is ``error`` if the command failed."""
        result = self.computer.run("status", "--json")
        status = {"state": "error", "nodes": [], "problems": [], "suggestions": []} | result.json
        if status["nodes"]:
            self.nodes = [
                Node(n["name"], n["host"], address_of(n["announced"]), self._is_sentinel(n))
                for n in status["nodes"]
                if n["announced"]
            ]
            self._aim_probes()
        if status["state"] == "ok":
            self.status_seconds = result.ended - result.began
            shards = sum(node["role"] == "primary" for node in status["nodes"])
            self.app.replicas = (
                math.ceil(len(self.servers) / shards) - 1 if shards and not self.migrating else 0
            )
        self.notices |= {notice["id"]: notice for notice in status.get("kept", [])}
        return status

    def _is_sentinel(self, node: dict[str, Any]) -> bool:
        return int(node["name"].rpartition(":")[2]) >= self.file.get("sentinel_port", 26379)

    def _aim_probes(self) -> None:
        logins = (
            {} if self.on_old_server else {node.address: lambda: self.access.login for node in self.servers}
        )
        if self.old:
            logins[self.old.address] = lambda: self.old.access.login
        self.probes.follow(logins)

    # --- the servers, as they say themselves

    @property
    def servers(self) -> list[Node]:
        return [node for node in self.nodes if not node.sentinel]

    def infos(self) -> dict[Node, dict[str, str]]:
        """INFO of the servers that answer."""
        nodes = [node for node in self.servers if node.host not in self.down]
        with ThreadPoolExecutor(12) as pool:
            replies = pool.map(lambda node: info(node.address, self.admin), nodes)
            return {node: reply for node, reply in zip(nodes, replies, strict=True) if reply}

    def with_role(self, role: str) -> list[Node]:
        if role == "sentinel":
            return [node for node in self.nodes if node.sentinel and node.host not in self.down]
        wanted = {"primary": "master", "replica": "slave"}[role]
        return [node for node, reply in self.infos().items() if reply["role"] == wanted]

    def pick(self, choice: str) -> Node:
        """``primary``, ``replica2`` or ``sentinel``: a running node with that role. The number tells them apart."""
        nodes = self.with_role(choice.rstrip("0123456789"))
        if not nodes and choice.startswith("primary") and self.on_old_server:
            port = str(self.old.address[1])  # until the cut-over, the primary replicates the old server
            nodes = [node for node, reply in self.infos().items() if reply.get("master_port") == port]
        require(nodes)
        return nodes[(int(choice[-1]) - 1 if choice[-1].isdigit() else 0) % len(nodes)]

    def name_in_command(self, choice: str) -> Node:
        """Like ``pick``. During a fault, an operator also names a server that does not run."""
        if self.calm or self.with_role(choice.rstrip("0123456789")):
            return self.pick(choice)
        return self.servers[0 if choice == "primary" else -1]

    def ask(self, node: Node, *words: object) -> Any:
        """Sends a command as the administrator. Leaves the step out if the server does not take it."""
        try:
            return ask(node.address, self.admin, *words)
        except (OSError, Refused) as error:
            self.log(f"{node.name} {words[:3]}: {error}")
            raise NotNow from error

    def data_folder(self, node: Node) -> str:
        return f"{self.place.base}/{'sentinel-' * node.sentinel}{node.port}/data"

    def _fingerprint(self) -> dict[str, tuple[str, ...]]:
        fields = ("run_id", "role", "master_port", "maxmemory", "maxmemory_policy", "aof_enabled")
        return {node.name: tuple(reply.get(f, "") for f in fields) for node, reply in self.infos().items()}

    # --- interruptions

    def _interrupt(self, process: Process, step: Step) -> None:
        moments = (
            self._until_first_effect() if step.moment == FIRST_EFFECT else self._until(float(step.moment))
        )
        for _ in moments:
            if process.poll() is not None:
                return
        self.log(f"meanwhile: {step.meanwhile}")
        with suppress(NotNow):
            if step.meanwhile.name in SIGNALS:
                process.send_signal(SIGNALS[step.meanwhile.name])
            else:
                KINDS[step.meanwhile.name].function(self, **step.meanwhile.options)
            self.interrupted = True

    def _until(self, factor: float) -> Iterator[None]:
        deadline = time.monotonic() + factor * self.status_seconds
        while time.monotonic() < deadline:
            yield time.sleep(0.02)

    def _until_first_effect(self) -> Iterator[None]:
        with ExitStack() as stack, suppress(OSError, Refused):
            connections = [
                stack.enter_context(closing(Connection(node.address, self.admin, 1))) for node in self.infos()
            ]
            first = [(c.call("ROLE")[0], c.call("DBSIZE")) for c in connections]
            gain = 100 if self.on_old_server else math.inf  # then only a migration adds keys
            while all(
                c.call("ROLE")[0] == role and 0.9 * keys <= c.call("DBSIZE") <= keys + gain
                for c, (role, keys) in zip(connections, first, strict=True)
            ):
                yield time.sleep(0.02)
