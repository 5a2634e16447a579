"""Network and disk faults. One call starts a fault, and another ends it."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.lab.errors import LabError, output_of
from tests.lab.facts import CLIENT, CLIENT_ADDRESS, INTERNET, PACKAGE_SERVER, ROUTERS, Host

from .machine import Machine
from .namespaces import within_lab
from .network import Network, Sent

_DELAY_LINE_SCRIPT = Path(__file__).with_name("wire.py")


class NetworkFaults:
    """Partitions, packet loss, closed ports and latency. Methods take a host name, or `cli` for the client."""

    def __init__(self, network: Network, hosts: Mapping[str, Host], init_pid: int) -> None:
        self._network = network
        self._hosts = hosts
        self._init_pid = init_pid
        self._loss_percent: dict[str, int] = {}
        self._delay_lines: dict[str, subprocess.Popen[str]] = {}

    def link(self, first: str, second: str) -> None:
        """Connects two hosts without a router, as in one network segment."""
        self._network.ip(first, [f"link add eth1 type veth peer name eth1 netns {second}"])
        for number, name in enumerate((first, second), start=1):
            self._network.ip(name, [f"address add 192.168.99.{number}/24 dev eth1", "link set eth1 up"])

    def cut(self, name: str) -> None:
        """Silently drops all packets to and from a host. Connections stay open at both ends."""
        self._nft_on_router_of(name, f"add element inet lab cut {{ {self._hosts[name].private} }}")

    def heal(self, name: str) -> None:
        """Ends a ``cut``, if there is one."""
        element = f"element inet lab cut {{ {self._hosts[name].private} }}"
        self._nft_on_router_of(name, _removal_of(element))

    def cut_pair(self, source: str, target: str, *, one_way: bool = False) -> None:
        """Silently drops packets between two hosts, or only from the first to the second."""
        element = self._pairs(source, target, one_way)
        for router in ROUTERS.values():
            self._network.nft(router, f"add {element}\n")

    def heal_pair(self, source: str, target: str, *, one_way: bool = False) -> None:
        """Ends a ``cut_pair``, in both directions or in one."""
        element = self._pairs(source, target, one_way)
        for router in ROUTERS.values():
            self._network.nft(router, _removal_of(element))

    def cut_clouds(self) -> None:
        """Silently drops all packets between the two clouds. The client still reaches both."""
        rule = f'oifname "wan" ip daddr != {{ {CLIENT_ADDRESS}, {PACKAGE_SERVER} }} drop'
        for router in ROUTERS.values():
            self._network.nft(router, f"add rule inet lab clouds {rule}\n")

    def heal_clouds(self) -> None:
        for router in ROUTERS.values():
            self._network.nft(router, "flush chain inet lab clouds\n")

    def limit(self, mbit: float) -> None:
        """Limits what each host sends over its public address, in Mbit/s, also after a reboot. 0 ends the limit."""
        if mbit != self._network.mbit:
            self._network.mbit = mbit
            for name in self._hosts:
                self._network.shape(name)

    def limit_private_too(self) -> None:
        """From now on, the ``limit`` counts everything that a host sends."""
        self._network.limited_targets = "0.0.0.0/0"
        for name in self._hosts:
            self._network.shape(name)

    @contextmanager
    def unlimited(self) -> Iterator[None]:
        """Lifts the ``limit`` for a `with` block."""
        before = self._network.mbit
        self.limit(0)
        try:
            yield
        finally:
            self.limit(before)

    def sent(self, name: str) -> Sent:
        return self._network.sent(self._hosts[name])

    def forward(self, host: Host, public: str) -> None:
        """Routes a new public address to a host, and removes the old one."""
        router = ROUTERS[host.cloud]
        self._network.ip(
            router, [f"address add {public}/32 dev wan", f"address del {host.public}/32 dev wan"]
        )
        maps = (
            f"delete element inet lab inward {{ {host.public} }}\n"
            f"add element inet lab inward {{ {public} : {host.private} }}\n"
            f"delete element inet lab outward {{ {host.private} }}\n"
            f"add element inet lab outward {{ {host.private} : {public} }}\n"
        )
        self._network.nft(router, maps)

    def loss(self, name: str, percent: int) -> None:
        """Drops this percentage of the packets to and from a host. 0 ends the fault."""
        self._loss_percent[name] = percent
        cloud = self._hosts[name].cloud
        rules = "flush chain inet lab loss\n"
        for host_name, host_percent in self._loss_percent.items():
            host = self._hosts[host_name]
            if host.cloud == cloud and host_percent:
                for side in ("saddr", "daddr"):
                    match = f"ip {side} {host.private} numgen random mod 100 < {host_percent}"
                    rules += f"add rule inet lab loss {match} drop\n"
        self._nft_on_router_of(name, rules)

    def close_port(self, port: int, host: str | None = None) -> None:
        """Closes a port in the security group of one host or of both clouds. Open connections are kept."""
        self._set_port(port, host, opened=False)

    def open_port(self, port: int, host: str | None = None) -> None:
        """Opens a port to the internet. With ``host``, ends a ``close_port`` for that host."""
        self._set_port(port, host, opened=True)

    def delay(self, round_trip_ms: float, where: str = CLIENT, *, loss_percent: float = 0) -> None:
        """Adds latency between the internet and the client, or a whole cloud (`rta`, `rtb`). 0 ends the fault.

        Packets then pass through a delay line: a process that holds them back. Open connections are kept.
        """
        process = self._delay_lines.pop(where, None)
        if process is not None:
            deletions = [f"link delete {link}-{where}" for link in ("line", "near", "far")]
            self._network.ip(INTERNET, [f"link set to-{where} master br0", *deletions])
            _kill(process)
        if round_trip_ms or loss_percent:
            self._delay_lines[where] = self._start_delay_line(where, round_trip_ms / 2, loss_percent)

    def reap(self) -> None:
        """Reaps the delay line processes after the lab has ended."""
        while self._delay_lines:
            _kill(self._delay_lines.popitem()[1])

    def _start_delay_line(self, where: str, one_way_ms: float, loss_percent: float) -> subprocess.Popen[str]:
        near, far = f"near-{where}", f"far-{where}"
        argv = ["ip", "netns", "exec", INTERNET, sys.executable, str(_DELAY_LINE_SCRIPT), near, far]
        process = subprocess.Popen(
            within_lab(self._init_pid, *argv, str(one_way_ms), str(loss_percent)),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            process_group=0,
        )
        if process.stdout is None or not process.stdout.readline():
            raise LabError("the delay line does not start")
        self._network.ip(
            INTERNET,
            [
                f"link add line-{where} type bridge",
                f"link set line-{where} up",
                f"link set {near} master line-{where} up",
                f"link set {far} master br0 up",
                f"link set to-{where} master line-{where}",
            ],
        )
        return process

    def _pairs(self, source: str, target: str, one_way: bool) -> str:
        pairs = [(source, target)] if one_way else [(source, target), (target, source)]
        elements = ", ".join(
            f"{sender} . {receiver}"
            for first, second in pairs
            for sender in self._addresses(first)
            for receiver in self._addresses(second)
        )
        return f"element inet lab cut_pairs {{ {elements} }}"

    def _addresses(self, name: str) -> tuple[str, ...]:
        """Returns all addresses that a router might see in packets of this endpoint."""
        if name == CLIENT:
            return (CLIENT_ADDRESS,)
        return (self._hosts[name].private, self._hosts[name].public)

    def _set_port(self, port: int, name: str | None, *, opened: bool) -> None:
        if name is None:
            element = f"element inet lab open_ports {{ {port} }}"
            for router in ROUTERS.values():
                self._network.nft(router, f"add {element}\n" if opened else _removal_of(element))
            return
        element = f"element inet lab closed_ports {{ {self._hosts[name].private} . {port} }}"
        self._nft_on_router_of(name, _removal_of(element) if opened else f"add {element}")

    def _nft_on_router_of(self, name: str, commands: str) -> None:
        self._network.nft(ROUTERS[self._hosts[name].cloud], commands + "\n")


def _removal_of(element: str) -> str:
    """Returns nft commands that remove an element, without failing if it is missing."""
    return f"add {element}\ndelete {element}\n"


def _kill(process: subprocess.Popen[str]) -> None:
    with process:
        os.killpg(process.pid, signal.SIGKILL)  # nsenter runs the delay line as its child


class DiskFaults:
    def __init__(self, machine_of: Callable[[str], Machine]) -> None:
        self._machine_of = machine_of

    def shrink(self, name: str, directory: str, size: str = "16M") -> None:
        """Mounts a small disk on the directory until the host reboots, keeping content, owner and mode.

        Open files stay on the old disk: stop the server first, or call this before it is installed.
        """
        script = """
set -e
mkdir -p "$1"; cd "$1"
mount -t tmpfs -o "size=$2,mode=$(stat -c %a .),uid=$(stat -c %u .),gid=$(stat -c %g .)" tmpfs "$1"
cp -a . "$1/"
"""
        self._inside(name, script, directory, size)

    def fill(self, name: str, directory: str) -> None:
        """Fills the disk created by ``shrink`` completely."""
        script = 'mountpoint -q "$1" || exit 1; cat /dev/zero > "$1/.filler" 2>/dev/null; true'
        self._inside(name, script, directory)

    def free(self, name: str, directory: str) -> None:
        """Undoes ``fill``."""
        self._inside(name, 'rm -f "$1/.filler"', directory)

    def fill_system(self, name: str) -> None:
        """Fills the host's system disk, which running servers use. It stays full after a reboot."""
        self._machine_of(name).set_full(True)

    def free_system(self, name: str) -> None:
        self._machine_of(name).set_full(False)

    def stall(self, name: str) -> None:
        """Keeps a slow disk busy for a second, and returns afterwards. An fsync waits meanwhile."""
        self._machine_of(name).stall_disk()

    def _inside(self, name: str, script: str, *arguments: str) -> None:
        output_of(self._machine_of(name).command("sh", "-c", script, "sh", *arguments), timeout=60)
