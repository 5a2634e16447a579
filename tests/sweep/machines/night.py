"""One case in the lab: the deployment, its operator, and the judgement of what came back."""

from __future__ import annotations

import json
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from tests.histories.computer import Computer, Result
from tests.histories.resp import address_of
from tests.histories.routing import Access
from tests.histories.setups import ENGINES
from tests.histories.verdicts import Violation
from tests.lab import Lab
from tests.lab.workloads import ballast
from tests.lab.workloads.stopwatch import Stopwatch
from tests.sweep import poor

from .application import TAGS, Application, Write, key
from .cases import Case

BASE, STORE = "/var/lib/redkeep/shop", "/mnt/backups"
MEMBERS, SPARES, APPLICATION_HOST = ["a11", "a12", "a13"], ["a14", "a15", "a16"], "a19"
_ENGINES = {"redis": ENGINES["redis-package"], "valkey": ENGINES["valkey"] | {"version": "9.1"}}
_MAX_COMMANDS = 4
#: Seconds for which the operator waits while ``status`` advises no change.
_PATIENCE_S = 150


class Night:
    def __init__(
        self,
        case: Case,
        engine: str,
        commit: str,
        stack: ExitStack,
        log: Callable[[str], None],
        members: Sequence[str] = MEMBERS,
    ) -> None:
        self.case, self.engine, self.log = case, engine, log
        self.affected = [members[index] for index in case.hosts]
        needs_spares = case.event in ("replaced", "copied") or case.variant == "new-hosts"
        self.spares = SPARES[: len(case.hosts)] if needs_spares else []
        self.is_private = case.event == "private"
        hosts = [*members, *self.spares, *[APPLICATION_HOST] * self.is_private]
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="redkeep-machines-")))
        self.lab = stack.enter_context(Lab(hosts, shared=STORE, poor=poor.is_chosen()))
        poor.limit_private_links(self.lab)
        stack.push(self._log_hosts)
        self.computer = Computer(self, self.folder, log, commit)
        self.replicas, self.commands, self.stored_second = case.replicas, 0, 0
        #: what the typed commands have printed
        self.said = ""
        #: the writes that must be served or kept, and those that only the store must have
        self.owed: set[Write] = set()
        self.stored: set[Write] = set()
        self.edit(members)
        self.must("apply", "--yes")
        self.read_settings()
        if self.lab.poor:
            admin = Access.from_urls(self.must("url", "--user", "admin", "--reveal", "--json").json, False)
            servers = [address_of(node["announced"]) for node in self.servers()]
            with self.access.network():
                ballast.load(self.lab, servers, admin.login)
        self.application = Application(lambda: self.access)
        stack.callback(self.application.stop)
        self.wait_for_writes()

    def prepare_home(self, number: int) -> Path:
        folder = self.folder / "home/.ssh"
        folder.mkdir(parents=True)
        for file in (self.lab.ssh.config, self.lab.ssh.known_hosts):
            (folder / file.name).symlink_to(file)
        return folder.parent

    def _log_hosts(self, kind: type | None, *_: object) -> None:
        show = f"journalctl -n 60 --no-pager -u 'redkeep-shop-[0-9s]*'; tail -n 40 {BASE}/*/data/server.log"
        for host in self.lab.hosts if kind else ():
            if self.lab.is_on(host):
                self.log(f"{host}:\n{self.lab.exec(host, show, check=False).stdout}")

    # --- the operator ---------------------------------------------------------------------------------------

    def edit(self, hosts: Iterable[str]) -> None:
        """Writes the file with these hosts, and the addresses that they have now."""
        self.hosts = list(hosts)
        entries = [
            {"name": h.name, "ssh": h.ssh, "private": h.private, "public": h.public}
            # In one network, a Cluster of Valkey would use the public addresses only for clients.
            | ({"network": h.name} if self.case.event == "public" else {})
            for h in map(self.lab.hosts.get, self.hosts)
        ]
        file = {
            "name": "shop",
            "mode": self.case.mode,
            "engine": _ENGINES[self.engine],
            "replicas": self.replicas,
            "persistence": "rdb+aof",
            "failover": 3000,
            "clients": "private" if self.is_private else "public",
            "tls": False,
            "accept_risk": True,
            "hosts": entries,
        }
        store = {"backup": {"to": STORE, "every": "1h"}} if self.case.store else {}
        self.computer.file.write_text(json.dumps(file | store, indent=1))

    def must(self, *words: str) -> Result:
        result = self.computer.run(*words)
        if not result.ok:
            raise Violation("needless-failure", str(result))
        return result

    def status(self) -> dict[str, Any]:
        return self.computer.run("status", "--json").json

    def read_settings(self) -> None:
        """Gives the application what ``url`` prints."""
        if (result := self.computer.run("url", "--reveal", "--json")).ok:
            network = partial(self.lab.inside, APPLICATION_HOST if self.is_private else "cli")
            self.access = replace(Access.from_urls(result.json, False), network=network)

    def type(self, *words: str) -> None:
        self.commands += 1
        if self.commands > _MAX_COMMANDS:
            raise Violation("dead-end", f"not healthy after {_MAX_COMMANDS} commands; next: {words}")
        result = self.computer.run(*words, "--yes", *["--applications-ready"] * (words[0] == "apply"))
        self.said += " ".join(result.err.split())
        self.read_settings()

    def advice(self, status: dict[str, Any]) -> list[str]:
        """The words of ``next_argv``, unless that command only looks."""
        # Releases before 0.3.0 have this key only in the problems.
        problems = () if "next" in status else (status.get("health") or {}).get("problems", ())
        advised = [each["next_argv"][1:] for each in (status, *problems) if "next_argv" in each]
        return next(
            (words for words in advised if words[0] not in ("check", "status", "plan", "explain")), []
        )

    def recover(self, *manual: str) -> None:
        """Types what ``status`` advises until all is well. If it has no key ``next``, as in 0.2.0, first ``manual``."""
        if manual and self.computer.commit and "next" not in self.status():
            self.type(*manual)
        stopwatch = Stopwatch(self.lab)
        while (words := self.advice(status := self.status())) or status.get("state") != "ok":
            if words:
                self.type(*words)
                stopwatch = Stopwatch(self.lab)
            elif stopwatch.seconds() > _PATIENCE_S:
                raise Violation("dead-end", f"no advice: {status.get('problems') or status}")
            else:
                time.sleep(3)
        self.read_settings()

    # --- the data -------------------------------------------------------------------------------------------

    def wait_for_writes(self, seconds: float = 60) -> None:
        began = time.time()
        while self.application.writable_tags(began) != set(TAGS):
            if time.time() > began + seconds:
                raise Violation("false-ok", f"writes work only for {self.application.writable_tags(began)}")
            time.sleep(0.2)

    def writes(self, since: float = 0) -> set[Write]:
        return {write for write, sent in list(self.application.acknowledged.items()) if sent > since}

    def servers(self) -> list[dict[str, Any]]:
        return [node for node in self.status()["nodes"] if node["role"] in ("primary", "replica")]

    def move_roles(self) -> None:
        """Makes the second host the primary in place of the first."""
        nodes = self.servers()
        old = next(n["name"] for n in nodes if n["role"] == "primary")
        new = next(n["name"] for n in nodes if n["primary"] == old)
        self.must("switchover", "--to", new, "--yes", "--applications-ready")
        self.read_settings()
        self.wait_for_writes()

    def back_up(self) -> None:
        """Does what the timers do, until the store has all writes so far."""
        self.wait_for_writes()
        writes, second = self.writes(), int(time.time())
        for _ in range(15):
            for host in self.hosts:
                command = f"[ ! -e {BASE}/bin/backup ] || {BASE}/bin/backup writes"
                self.lab.exec(host, command, check=False, timeout=400)
            ranges = self.must("backup", "list", "--json").json["at"]
            if ranges and _unix_time(ranges[-1]["to"]) > second:
                self.stored, self.stored_second = writes, ranges[-1]["to"]
                return
            time.sleep(1)
        raise Violation("bad-backup", "the hosts do not store the writes")

    def owe_surviving(self, destroyed: Iterable[str]) -> None:
        """Call it before these hosts lose their disks. Notes the writes that other disks have."""
        self.wait_for_writes()
        writes, nodes = self.writes(), self.servers()
        time.sleep(5 if self.lab.poor else 1)  # for the replicas, and their disks
        safe = {node["primary"] or node["name"] for node in nodes if node["host"] not in destroyed}
        primaries = [node["name"] for node in nodes if node["role"] == "primary"]
        tags = set(TAGS) if len(safe) == len(primaries) else self._tags_of(safe)
        self.owed |= {write for write in writes if write[0] in tags}

    def _tags_of(self, primaries: set[str]) -> set[int]:
        keys = " ".join(self.must("cli", name, "KEYS", "*count").out for name in primaries)
        return {tag for tag in TAGS if key(tag, "count") in keys}

    def _notice_appears(self) -> bool:
        """Without a restart, a host notices a loss only at its next look, within a minute."""
        stopwatch = Stopwatch(self.lab)
        while not (copies := self.status()["kept"]) and stopwatch.seconds() < _PATIENCE_S:
            time.sleep(3)
        return bool(copies)

    def judge(self, since: float, *, may_keep: bool = False) -> str:
        """Also owes the writes after ``since``. Returns how the last of the owed writes came back."""
        self.wait_for_writes()
        self.application.stop()
        self.application.check_values()
        owed = self.owed | self.stored | self.writes(since)
        if not (missing := self.application.missing(owed)):
            return "done"
        if may_keep and self._notice_appears():
            self.computer.run("kept", "restore", "--all", "--yes")
            if not (missing := self.application.missing(missing)):
                return "kept"
            if self.case.event == "rolled-back" and missing <= self.stored - self.owed:
                self.must("restore", "--at", self.stored_second, "--yes")
                if not (missing := self.application.missing(missing)):
                    return "restored"
        raise Violation("lost-write", f"{len(missing)} of {len(owed)} writes, such as {sorted(missing)[:5]}")


def _unix_time(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
