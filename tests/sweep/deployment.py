"""One deployment in a place of its own, and the operator's commands for it."""

from __future__ import annotations

import ctypes
import hashlib
import json
import os
import re
import string
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import yaml

from tests.histories.computer import Computer, Result
from tests.histories.places import InLab, Local, Place
from tests.histories.resp import Address, Login, address_of, info
from tests.histories.routing import Access
from tests.histories.setups import File
from tests.histories.world import Node
from tests.lab import why_unavailable
from tests.lab.machines.namespaces import SMALL_TCP_TABLES, network
from tests.preloaded import Process

from . import poor
from .bases import WRITER, Base

_CLONE_NEWNET = 0x40000000


class Fault(Exception):
    """``rule`` is a name from the table in README.md. ``keys`` are the keys of the file that are certainly wrong."""

    def __init__(self, rule: str, detail: object, keys: frozenset[str] = frozenset()) -> None:
        super().__init__(str(detail))
        self.rule, self.keys = rule, keys


class Deployment:
    """The calling thread is in the deployment's network until ``stack`` closes, which removes everything."""

    def __init__(self, base: Base, commit: str, stack: ExitStack, log: Callable[[str], None]) -> None:
        self.base = base
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="redkeep-sweep-")))
        self.folder.chmod(0o755)
        self.place: Place
        setup = {"system": "bookworm", "engine": "redis-package", "clients": "private"}
        setup["hosts"] = str(len(base.file["hosts"]))
        setup["poor"] = "yes" * poor.is_chosen()
        if base.needs_systemd:
            place = InLab(self.folder, stack, setup, spares=0)
            self.variables, self._ports = {}, {}
        elif base.in_lab:
            place = InLab(self.folder, stack, setup | {"endpoint": "yes"}, spares=1)
            self.variables = {
                f"FINGERPRINT_{host}": place.lab.ssh.fingerprint(host) for host in ("a11", "a40")
            }
            self._ports = {}
            place.shell("a40", "systemctl disable --now redis-server redis-sentinel")
            stack.enter_context(place.on_application_host())  # reaches private and public addresses
        else:
            if not why_unavailable():
                stack.enter_context(_own_loopback())
            place = Local(self.folder, stack)
            Path(place.disk).mkdir()
            self.variables = {}
            self._ports = {
                "PORT": place.port,
                "SENTINEL_PORT": place.sentinel_port,
                "OTHER_PORT": place.port + 15,
            }
        self.place = place
        poor.limit_private_links(place.lab)
        self.variables |= {"DISK": place.disk, "STORE": place.store, "NAME": place.name}
        self.computer = Computer(place, self.folder, log, commit)
        self.nodes: list[Node] = []
        self.admin = Login()
        self.saved_mode = base.mode

    def save(self, file: File) -> None:
        self.saved_mode = file["mode"]
        text = json.dumps(file)
        for name, port in self._ports.items():
            text = text.replace(f'"${name}"', str(port))
        text = string.Template(text).substitute(self.variables)
        self.computer.file.write_text(yaml.safe_dump(json.loads(text), sort_keys=False))
        self.computer.variables = {
            name: f"{'http' if 'HEARTBEAT' in name else 'json'}://127.0.0.1:{self.place.operator_port}/"
            if "ALERTS" in name
            else hashlib.sha256(name.encode()).hexdigest()[:32]
            for name in re.findall(r"SWEEP_\w+", text)
        }

    def create(self, file: File) -> None:
        self.save(file)
        if not (result := self.change("apply")).ok:
            raise Fault("no-new-deployment", result)
        self.find_nodes()

    def change(self, command: str, meanwhile: Callable[[Process], None] | None = None) -> Result:
        """The writer follows every change of address, so the applications are always ready."""
        return self.computer.run(
            *command.split(), "--yes", "--applications-ready", "--json", meanwhile=meanwhile
        )

    def find_nodes(self) -> Result:
        """Returns the result of ``status``."""
        status = self.computer.run("status", "--json")
        if not status.json.get("nodes"):
            raise Fault("unhealthy", status)
        self.nodes = [
            Node(node["name"], node["host"], address_of(node["announced"]), node["role"] == "sentinel")
            for node in status.json["nodes"]
            if node["announced"]
        ]
        if not self.admin.password or not info(self.servers[0].address, self.admin):
            self.admin = self._access("--user", "admin").login
        return status

    def writer_access(self) -> Access:
        return self._access("--account", WRITER)

    def _access(self, *options: str) -> Access:
        if not (urls := self.computer.run("url", *options, "--reveal", "--json")).ok:
            raise Fault("unhealthy", urls)
        return Access.from_urls(urls.json, open_sentinels=False)

    @property
    def servers(self) -> list[Node]:
        return [node for node in self.nodes if not node.sentinel]

    def primaries(self) -> list[Address]:
        return [n.address for n in self.servers if info(n.address, self.admin, 10).get("role") == "master"]


@contextmanager
def _own_loopback() -> Iterator[None]:
    """Moves the thread into an empty network, where no edited port or address can reach another program."""
    with network(Path("/proc/thread-self/ns/net")):
        for command in (SMALL_TCP_TABLES, "ip link set lo up"):
            if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
            subprocess.run(command.split(), check=True)
        yield
