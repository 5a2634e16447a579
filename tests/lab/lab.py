"""A cloud on one machine: hosts with a real systemd, sshd and apt behind real NAT, under one process.

with Lab(["a11", "a12", "a13"]) as lab:
    lab.run([sys.executable, "-m", "redkeep", "apply"], cwd=here)  # as an operator on the internet
    lab.power_cut("a11")
"""

from __future__ import annotations

import fcntl
import os
import secrets
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Literal, Self

from tests import traces
from tests.lab.images.bases import image_of, prepare, served_to
from tests.lab.images.makers import Makers
from tests.lab.images.ubuntu import Ubuntu
from tests.lab.machines.clock import set_clock
from tests.lab.machines.faults import DiskFaults, NetworkFaults
from tests.lab.machines.machine import Machine
from tests.lab.machines.namespaces import call_in_network, network, network_path, within_lab, within_network
from tests.lab.machines.network import Network
from tests.lab.machines.setup import Setup
from tests.lab.machines.ssh import Ssh
from tests.lab.machines.tenants import Tenants

from .errors import LabError, LabUnavailable
from .evidence import save_host
from .facts import CLIENT, DEFAULT_HOSTS, INTERNET, PACKAGE_SERVER, ROUTERS, Host, hosts_of
from .machines import cgroups, hardware, keeper
from .requirements import why_unavailable

_PREFIX = "redkeep-lab-"
_POOR_MBIT, _POOR_ROUND_TRIP_MS = 2, 30
#: A primary may wait five minutes for its replica.
_SHUTDOWN_S = 480


class Lab:
    """Hosts in two clouds and a client on the internet, with fault injection."""

    def __init__(
        self,
        hosts: Mapping[str, str] | Iterable[str] = DEFAULT_HOSTS,
        *,
        layers: Sequence[str] = (),
        shared: str = "",
        real_disks: bool = False,
        memory: int = 0,
        witness: str = "",
        poor: bool = False,
        tenants: Sequence[str] = (),
    ) -> None:
        """Builds missing images, starts the hosts, and waits until SSH answers on all of them.

        ``shared`` is a path at which all hosts have the same disk of 64 MB, as with NFS. With ``real_disks``, a power cut
        loses what was not synced. ``memory`` is each host's MemTotal in bytes, and implies ``real_disks``.
        ``poor`` gives the cheapest servers of two clouds: thin links, slow real disks, and 1 GB of memory.
        The hosts in ``tenants`` run an application in Docker, and a MariaDB with 40 % of the memory, by default of 2 GB.
        The host ``witness`` has 256 MB, if the others have a limit.
        """
        self.poor = poor
        memory = memory or (hardware.ONE_GB if poor else 2 * hardware.ONE_GB if tenants else 0)
        layers = [*layers, "tenants"] if tenants else layers
        self._real_disks, self._memory = real_disks or bool(memory), memory
        reason = why_unavailable() or (self._real_disks and hardware.why_no_real_disks())
        if reason:
            raise LabUnavailable(reason)
        self.hosts: dict[str, Host] = hosts_of(hosts)
        self._layers, self._shared, self._witness = layers, shared, witness
        self._instance = f"{os.getpid()}-{secrets.token_hex(3)}"
        cgroups.sweep()
        self._groups = cgroups.Tree(self._instance, ["io"] * poor + ["memory"] * bool(memory))
        prepare(host.distribution for host in self.hosts.values())
        self.directory = Path(tempfile.gettempdir()) / f"{_PREFIX}{self._instance}"
        self._lock = claim_directory(self.directory)
        self._keeper = self._start_keeper()
        self._children, self._stalls = ExitStack(), ExitStack()
        self._machines: dict[str, Machine] = {}
        traces.labs[self] = self._savers
        try:
            self._build()
            for host in tenants:
                self.tenants.mariadb(host, memory * 2 // 5)
                self.tenants.docker(host)
                self.tenants.compose(host, "tenant")
        except BaseException:
            traces.save_early("failed-boot", self._savers())
            self.close()
            raise

    def _build(self) -> None:
        self._init_pid = self._read_init_pid()
        self._groups.create()
        self.ssh = Ssh(self.directory / "ssh")
        self._network = Network(self._init_pid, self.hosts)
        self.network = NetworkFaults(self._network, self.hosts, self._init_pid)
        self._children.callback(self.network.reap)
        self.disk = DiskFaults(self._machine)
        self.setup = Setup(self.exec)
        self.tenants = Tenants(self.exec, self.root_of)
        self.ubuntu = Ubuntu(self.directory / "www")
        self.makers = Makers(
            self.directory, self._init_pid, self._network, self.hosts, self.root_of, self._children
        )
        self._network.build()
        self._serve_packages()
        logs = self.directory / "consoles"
        logs.mkdir()
        self._machines = {
            name: Machine(
                host,
                self._init_pid,
                cgroups.Group(self._groups, name),
                logs / f"{name}.log",
                real_disk=self._real_disks,
                memory=min(self._memory, hardware.QUARTER_GB) if name == self._witness else self._memory,
                slow_disk=self.poor,
            )
            for name, host in self.hosts.items()
        }
        for name, host in self.hosts.items():
            self.ssh.new_host_key(name)
            machine = self._machines[name]
            self._children.callback(machine.reap)
            machine.make_disk(image_of(host.distribution, self._layers), self.ssh)
            if self._shared:
                machine.mount_shared(self._shared)
            self._network.plug_in(host)
            machine.boot()
        if self._memory:
            self._children.enter_context(hardware.reporting_memory(self._machines.values()))
        if self.poor:
            self.network.limit(_POOR_MBIT)
            self.network.delay(_POOR_ROUND_TRIP_MS, ROUTERS["b"])
            self._stalls.enter_context(hardware.stalling_disks(list(self._machines.values())))
        self.ssh.write_client_files(self.hosts.values())
        self.wait_ready()

    def close(self) -> None:
        """Stops the lab and waits until its processes, control groups and directory are gone."""
        traces.labs.pop(self, None)
        self._stalls.close()
        if self._keeper.stdin is not None:
            self._keeper.stdin.close()
        try:
            self._keeper.wait(5)
        except subprocess.TimeoutExpired:
            self._keeper.kill()
            self._keeper.wait()
        shutil.rmtree(self.directory, ignore_errors=True)
        cgroups.remove(self._groups.directories)
        self._children.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error and not isinstance(error, GeneratorExit):
            traces.save_early("", self._savers())
        self.close()

    def __getitem__(self, name: str) -> Host:
        return self.hosts[name]

    # --- where programs run -------------------------------------------------------------------------------

    def run(
        self, argv: Sequence[str], where: str = CLIENT, *, timeout: float | None = 120, **options: Any
    ) -> subprocess.CompletedProcess[str]:
        """Runs a program of this machine in the network of the client or of a host, and captures its output."""
        options = {"capture_output": True, "text": True, **options}
        return traces.run(self._argv(argv, where), [f"{where}:", *argv], timeout=timeout, **options)

    def popen(self, argv: Sequence[str], where: str = CLIENT, **options: Any) -> subprocess.Popen[Any]:
        return subprocess.Popen(self._argv(argv, where), **options)

    def inside(self, where: str = CLIENT) -> AbstractContextManager[None]:
        """Moves the calling thread, and the threads it starts, into the network of ``where`` for a `with` block."""
        return network(self.network_of(where))

    def network_of(self, where: str = CLIENT) -> Path:
        """Returns the path of the network namespace of the client or of a host."""
        return network_path(self._init_pid, where)

    def call[T](self, function: Callable[[], T], where: str = CLIENT) -> T:
        """Calls a function on a thread in the network of the client or of a host."""
        return call_in_network(self.network_of(where), function)

    def exec(
        self, name: str, command: str, *, user: str = "root", timeout: float = 180, check: bool = True
    ) -> subprocess.CompletedProcess[str]:
        """Runs a shell command inside a host. Needs neither the host's network nor SSH."""
        argv = self._machine(name).command(*([] if user == "root" else ["runuser", "-u", user, "--"]))
        result = traces.run(
            [*argv, "bash", "-c", command],
            [f"{user}@{name}:", command],
            capture_output=True,
            text=True,
            timeout=timeout,
        )
        if check and result.returncode != 0:
            raise LabError(
                f"{name}: exit status {result.returncode}: {command}\n{result.stdout}{result.stderr}"
            )
        return result

    def processor_seconds(self, name: str, groups: str = ".") -> float:
        """Returns what the host has used since its boot, or its control groups that match a pattern."""
        return self._machines[name].processor_seconds(groups)

    def oom_kills(self, name: str) -> int:
        """Returns the number of processes that the host's memory limit has killed since the host was powered on."""
        return self._machine(name).group.oom_kills()

    def root_of(self, name: str) -> Path:
        """Returns a host's root directory. Tests can read and write it whether the host is on or off."""
        return self._machine(name).root

    def publish(self, file: Path) -> str:
        """Copies a file to the lab's web server and returns its URL."""
        shutil.copy(file, self.directory / "www" / file.name)
        return f"http://{PACKAGE_SERVER}/{file.name}"

    # --- power and identity -------------------------------------------------------------------------------

    def power_cut(self, name: str) -> None:
        """Powers a host off. Its network is cut first, so that peers get no FIN or RST."""
        self.network.cut(name)
        machine = self._machine(name)
        if self._real_disks and machine.is_on:
            machine.cut_disk()
            if self._shared:
                machine.mount_shared(self._shared)
        machine.kill()

    def shut_down(self, name: str) -> None:
        """Shuts a host down as ``poweroff`` does, and waits until it is off."""
        self.exec(name, "systemctl poweroff", check=False)
        deadline = time.monotonic() + _SHUTDOWN_S
        while self._machine(name).is_on:
            if time.monotonic() > deadline:
                raise LabError(f"{name} does not shut down")
            time.sleep(0.1)
        self.power_cut(name)

    def power_on(self, name: str) -> None:
        """Powers a host on again, with its disk as it was, and waits until SSH answers."""
        machine = self._machine(name)
        if machine.is_on:
            raise LabError(f"{name} is on already")
        self._network.plug_in(self.hosts[name])
        self.network.heal(name)
        machine.boot()
        self.wait_ready(name)

    def is_on(self, name: str) -> bool:
        return self._machine(name).is_on

    def crash(self, name: str) -> None:
        """Kills all processes of a host. Its network stays up, so peers get FIN or RST."""
        self._machine(name).kill()

    def freeze(self, name: str) -> None:
        """Freezes a host. It accepts connections but never answers."""
        self._machine(name).freeze(True)

    def thaw(self, name: str) -> None:
        self._machine(name).freeze(False)

    def change_host_key(self, name: str) -> str:
        """Replaces a host's SSH host key, as a reinstallation would, and returns the new fingerprint.

        The lab's known_hosts deliberately keeps the old key.
        """
        self.ssh.new_host_key(name)
        self._machine(name).install_host_key(self.ssh)
        return self.ssh.fingerprint(name)

    def change_public(self, name: str, public: str) -> None:
        """Changes a host's public address, like a new elastic IP. Open connections end."""
        host = self.hosts[name]
        self.network.forward(host, public)
        self.hosts[name] = replace(host, public=public)
        self.ssh.write_client_files(self.hosts.values())

    def exchange(self, kind: Literal["public", "private"], *names: str) -> None:
        """Gives each of these hosts of one cloud the address of the next one. They may be on or off."""
        before = [self.hosts[name] for name in names]
        for host, other in zip(before, [*before[1:], before[0]], strict=True):
            self.hosts[host.name] = replace(host, **{kind: getattr(other, kind)})
        self._network.readdress(before, [self.hosts[name] for name in names])
        self.ssh.write_client_files(self.hosts.values())

    def take_image(self, name: str) -> str:
        """Takes a snapshot of a host's disk, for ``boot_image``."""
        return self._machine(name).take_image()

    def boot_image(self, name: str, image: str | None) -> None:
        """Cuts a host's power, and boots it from a snapshot: its own is a rollback, and another host's makes a copy."""
        self.power_cut(name)
        self._machine(name).replace_disk(image, self.ssh)
        self.makers.introduce_to(name)
        if self._shared:
            self._machine(name).mount_shared(self._shared)
        self.power_on(name)

    def reinstall(self, name: str) -> None:
        """Gives a host a new system and a new SSH host key, which the lab's known_hosts gets too."""
        self.ssh.new_host_key(name)
        self.ssh.write_client_files(self.hosts.values())
        self.boot_image(name, None)

    def set_clock(self, name: str, seconds: float) -> None:
        """Sets a host's clock ahead (behind, if negative) for programs that start afterwards.

        This includes SSH commands; a running server must restart after the first call. Later calls apply at once.
        """
        set_clock(self.root_of(name), seconds)

    def wait_ready(self, *names: str, timeout: float = 60) -> None:
        """Waits until SSH answers on these hosts (default: all)."""
        deadline = time.monotonic() + timeout
        for name in names or self.hosts:
            self._machine(name).wait_ready(deadline)

    # --- internals ----------------------------------------------------------------------------------------

    @property
    def keeper_pid(self) -> int:
        """PID of the keeper: the process that holds the lab's namespaces (see machines/keeper.py)."""
        return self._keeper.pid

    def _savers(self) -> list[traces.Saver]:
        hosts = self._machines.items()
        return [partial(save_host, machine, f"lab-{self._instance}/{name}") for name, machine in hosts]

    def _machine(self, name: str) -> Machine:
        return self._machines[name]

    def _argv(self, argv: Sequence[str], where: str) -> list[str]:
        return within_network(self._init_pid, where, *map(str, argv))

    def _start_keeper(self) -> subprocess.Popen[str]:
        own_pidfd = keeper.pidfd_open(os.getpid())
        argv = [sys.executable, "-I", keeper.__file__, str(own_pidfd), str(self.directory)]
        try:
            return subprocess.Popen(
                [*argv, *map(str, self._groups.directories)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                pass_fds=[own_pidfd, self._lock],
            )
        finally:
            os.close(own_pidfd)
            os.close(self._lock)

    def _read_init_pid(self) -> int:
        assert self._keeper.stdout is not None
        with self._keeper.stdout as output:
            init_pid = output.readline().strip()
        if not init_pid:
            raise LabError("the lab's keeper does not start")
        return int(init_pid)

    def _serve_packages(self) -> None:
        """Starts the package server on the lab's internet. The server ends with the lab."""
        www = self.directory / "www"
        www.mkdir()
        for distribution in {host.distribution for host in self.hosts.values()}:
            (www / distribution).symlink_to(served_to(distribution))
        if (www / "experimental").exists() and not (
            www / "forky"
        ).exists():  # its base image names that folder
            (www / "forky").symlink_to("experimental")
        serve = ["-m", "http.server", "--directory", str(www), "--bind", PACKAGE_SERVER, "80"]
        server = subprocess.Popen(
            within_lab(self._init_pid, "ip", "netns", "exec", INTERNET, sys.executable, *serve),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self._children.enter_context(server)


def claim_directory(directory: Path) -> int:
    """Creates and locks a lab's directory. Labs take turns, because a new directory without a lock looks abandoned."""
    with (directory.parent / f"{_PREFIX}{os.geteuid()}.lock").open("w") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        _sweep_directories(directory.parent)
        directory.mkdir(mode=0o700)
        return _lock(directory)


def _lock(directory: Path) -> int:
    """Marks a lab's directory as in use while the returned descriptor is open. The keeper inherits it."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def _sweep_directories(parent: Path) -> None:
    """Removes the directories of labs whose keeper was killed together with pytest."""
    for directory in parent.glob(f"{_PREFIX}*-*"):
        try:
            lock = _lock(directory)
        except OSError:
            continue
        shutil.rmtree(directory, ignore_errors=True)
        os.close(lock)
