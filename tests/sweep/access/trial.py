"""One case in the lab: deploys, tries every port, revokes the credentials, and tries again."""

from __future__ import annotations

import hashlib
import json
import ssl
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.histories.computer import Computer
from tests.histories.setups import ENGINES
from tests.histories.verdicts import Violation
from tests.lab import Lab
from tests.sweep import poor

from . import table
from .held import Held
from .probes import PLAIN_BUS, SENTINEL, SERVER, TLS_BUS, Client, Connection, Port, is_reachable, result_of

_BASE, _APPLICATION_HOST, _STRANGER = "var/lib/redkeep/shop", "a18", "a19"
_FILTER = "redkeep-shop-firewall.service"
_ACCOUNTS = {"orders": {}, "removed": {}, "disabled": {}}
_ROLES = {"app", "admin", "replication", "sentinel", "gate", "watch", "account:orders"}


@dataclass(frozen=True)
class Case:
    mode: str
    tls: bool
    allow_from: bool

    @property
    def engine(self) -> str:
        """So each mode meets both engines, with and without TLS."""
        return "valkey" if self.allow_from else "redis"

    def __str__(self) -> str:
        return ("tls" if self.tls else "plain") + "+allow_from" * self.allow_from


class Trial:
    def __init__(self, case: Case, commit: str, stack: ExitStack, log: Callable[[str], None]) -> None:
        self.case, self.log = case, log
        self.members = ["a11", "a12"] if case.mode == "standalone" else ["a11", "a12", "a13"]
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="redkeep-access-")))
        self.lab = stack.enter_context(
            Lab([*self.members, _APPLICATION_HOST, *[_STRANGER] * case.allow_from], poor=poor.is_chosen())
        )
        poor.limit_private_links(self.lab)
        self.computer = Computer(self, self.folder, log, commit)
        self.promises, self.tries = table.promises(), 0
        #: a difference from the table -> the clients and ports that show it
        self.faults: dict[str, list[str]] = defaultdict(list)

    def prepare_home(self, number: int) -> Path:
        folder = self.folder / "home/.ssh"
        folder.mkdir(parents=True)
        for file in (self.lab.ssh.config, self.lab.ssh.known_hosts):
            (folder / file.name).symlink_to(file)
        return folder.parent

    def run(self) -> None:
        self.other_listeners = self._listeners()
        self._apply(_ACCOUNTS)
        self._read_ports()
        logins, certificates = self._logins(), self._certificate("old")
        self._try_current(logins, certificates)

        if not self.case.tls:  # half of the cases are enough: they have each mode with both engines
            self._end_accounts(logins)

        kept = self._logins()
        with closing(Held()) as held:
            self._hold(held, kept, certificates)
            self._must("rotate", "all", "--yes")
            # These still work. Hold them again, because the first step restarts the Sentinels for a new CA.
            still = {port: [c for c in kept[port] if c.user in ("default", "orders")] for port in kept}
            self._hold(held, still, certificates)
            self._must("rotate", "--finish", "--yes", "--applications-ready")
            self._judge_held(held)
        self._read_ports()
        revoked = [*_distinct(logins), *certificates]
        self._try(table.REVOKED, table.ALLOWED_ADDRESS, revoked)
        with self._without_filter():
            self._try(table.REVOKED, table.UNFILTERED, revoked)
        self._try_current(self._logins(), self._certificate("new"))

    def _end_accounts(self, logins: dict[Port, list[Client]]) -> None:
        ended = {port: [c for c in logins[port] if c.user in ("removed", "disabled")] for port in logins}
        with closing(Held()) as held:
            self._hold(held, ended, [])
            self._apply({"orders": {}, "disabled": {"enabled": False}})
            self._judge_held(held)
        self._try(table.REVOKED, table.ALLOWED_ADDRESS, _distinct(ended))

    # --- the operator ---------------------------------------------------------------------------------------

    def _apply(self, accounts: dict[str, dict[str, bool]]) -> None:
        file = {
            "name": "shop",
            "mode": self.case.mode,
            "engine": ENGINES["valkey" if self.case.engine == "valkey" else "redis-package"],
            "replicas": 0 if self.case.mode == "cluster" else 1,
            # Between private addresses, no security group hides an open port.
            "clients": "private",
            "tls": self.case.tls,
            "accept_risk": True,
            "accounts": accounts,
            "hosts": [
                {"name": h, "ssh": self.lab[h].ssh, "private": self.lab[h].private} for h in self.members
            ],
        }
        allowed = {"allow_from": [self.lab[_APPLICATION_HOST].private]} if self.case.allow_from else {}
        self.computer.file.write_text(json.dumps(file | allowed, indent=1))
        self._must("apply", "--yes", "--applications-ready")

    def _must(self, *words: str) -> None:
        if not (result := self.computer.run(*words)).ok:
            raise Violation("failed", str(result))

    @contextmanager
    def _without_filter(self) -> Iterator[None]:
        for host in self.members:
            self.lab.exec(host, "nft flush ruleset")
        yield
        for host in self.members:
            self.lab.exec(host, f"! systemctl -q is-active {_FILTER} || systemctl reload {_FILTER}")

    # --- what the hosts have --------------------------------------------------------------------------------

    def _listeners(self) -> set[tuple[str, str, int]]:
        lines = [
            (h, line.split())
            for h in self.members
            for line in self.lab.exec(h, "ss -Hltun").stdout.splitlines()
        ]
        return {(host, words[0], int(words[4].rpartition(":")[2])) for host, words in lines}

    def _read_ports(self) -> None:
        kinds = {6379: SERVER, 26379: SENTINEL, 16379: TLS_BUS if self.case.tls else PLAIN_BUS}
        self.ports = []
        for host, protocol, number in sorted(self._listeners() - self.other_listeners):
            if protocol == "tcp" and number in kinds:
                self.ports.append(Port(host, self.lab[host].private, number, kinds[number], self.case.tls))
            else:
                self.faults["a port that the table does not have"].append(f"{host}:{number}/{protocol}")
        assert len(self.ports) >= {"standalone": 2, "sentinel": 5, "cluster": 6}[self.case.mode], self.ports

    def _logins(self) -> dict[Port, list[Client]]:
        """Returns the users that each port has, each with the password that the hosts store for it."""
        passwords = json.loads((self.lab.root_of("a11") / _BASE / "secrets.json").read_text())["passwords"]
        admin, logins, roles = Client("admin", "redkeep", passwords["admin"]), {}, set()
        for port in self.ports:
            logins[port] = []
            if port.is_bus:
                continue
            with self.lab.inside(_APPLICATION_HOST), closing(Connection(port, admin)) as connection:
                assert connection.log_in(admin), port
                users = [line.split() for line in connection.ask("ACL", "LIST").splitlines()]
            for role, password in passwords.items():
                digest = "#" + hashlib.sha256(password.encode()).hexdigest()
                for words in users:
                    if digest in words and "on" in words:
                        logins[port].append(Client(words[1], words[1], password))
                        roles.add(role)
        assert roles >= _ROLES, roles
        return logins

    def _certificate(self, age: str) -> list[Client]:
        if not self.case.tls:
            return []
        folder, file = self.lab.root_of("a11") / _BASE / "tls", self.folder / f"{age}.pem"
        file.write_text((folder / "node.crt").read_text() + (folder / "node.key").read_text())
        return [Client(f"{age} certificate", certificate=file)]

    # --- the tries ------------------------------------------------------------------------------------------

    def _try_current(self, logins: dict[Port, list[Client]], certificates: list[Client]) -> None:
        strangers = [Client("stranger"), Client("guess", "default", "guess")]
        if self.case.tls:
            versions = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
            strangers += [Client(f"resumed {version.name}", resumes=version) for version in versions]
            strangers.append(Client("plain text", plain_text=True))
        clients = {
            table.NOTHING: strangers,
            table.APPLICATION: [c for c in _distinct(logins) if c.user in ("default", "orders")],
            table.ADMIN: [c for c in _distinct(logins) if c.user == "redkeep"],
            table.CERTIFICATE: certificates,
        }
        self._try_rows(table.ALLOWED_ADDRESS, clients)
        if self.case.allow_from:
            self._try(table.ANYTHING, table.OUTSIDE, [c for group in clients.values() for c in group])
        with self._without_filter():
            self._try_rows(table.UNFILTERED, clients)

    def _try(self, has: str, where: str, clients: Sequence[Client]) -> None:
        self._try_rows(where, {has: clients})

    def _try_rows(self, where: str, rows: dict[str, Sequence[Client]]) -> None:
        is_stranger = self.case.allow_from and where != table.ALLOWED_ADDRESS
        with self.lab.inside(_STRANGER if is_stranger else _APPLICATION_HOST):
            for port in self.ports:
                reachable = is_reachable(port)
                for has, clients in rows.items():
                    for client in clients:
                        self._judge(
                            has, where, port, client.name, result_of(port, client) if reachable else "blocked"
                        )

    def _hold(self, held: Held, logins: dict[Port, list[Client]], certificates: list[Client]) -> None:
        for port in self.ports:
            # Only the deployment's hosts reach the bus.
            neighbour = next(host for host in self.members if host != port.host)
            with self.lab.inside(neighbour if port.is_bus else _APPLICATION_HOST):
                for client in certificates if port.is_bus else logins[port]:
                    held.add(port, client)

    def _judge_held(self, held: Held) -> None:
        held.stop()
        for name, connection in held.connections:
            self._judge(
                table.REVOKED,
                table.HELD,
                connection.port,
                name,
                "closed" if connection.is_closed() else "open",
            )

    def _judge(self, has: str, where: str, port: Port, name: str, result: str) -> None:
        self.tries += 1
        promised = self.promises[has, where, port.kind]
        self.log(f"{'ok' if result == promised else 'FAULT'}: {has}, {where}: {name} at {port}: {result}")
        if result != promised:
            self.faults[f"{has}, {where}, {port.kind}: {result}, not {promised}"].append(f"{name} at {port}")


def _distinct(logins: dict[Port, list[Client]]) -> list[Client]:
    return list(dict.fromkeys(client for clients in logins.values() for client in clients))
