"""Finds where the servers of a host listen."""

from __future__ import annotations

import re

from redkeep.errors import HostUnreachable
from redkeep.hosts.base import Host
from redkeep.hosts.facts.host import parse_proc_net, parse_ss
from redkeep.hosts.shell import sections
from redkeep.hostscripts import invocation, script
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Listener
from redkeep.model.values import Value

_EVERYWHERE = frozenset({"0.0.0.0", "*", "::"})


class Listening(Value):
    #: the host's own addresses, that of its default route first
    addresses: tuple[str, ...]
    #: of all programs
    listeners: tuple[Listener, ...]
    #: one port of each server and Sentinel
    ports: tuple[int, ...]
    #: the Unix sockets of the servers that have no port
    sockets: tuple[str, ...]

    def addresses_at(self, port: int) -> list[str]:
        """Returns the addresses at which the host itself reaches this port, loopback last."""
        bound = {listener.address for listener in self.listeners if listener.port == port}
        found = [*self.addresses, "127.0.0.1"] if bound & (_EVERYWHERE - {"::"}) else []
        found += sorted(bound - _EVERYWHERE)
        found += [*(a for a in self.addresses if ":" in a), "::1"] if "::" in bound else []
        return sorted(dict.fromkeys(found), key=lambda address: (is_loopback(address), ":" in address))


async def listening(host: Host) -> Listening:
    """Works without sudo too. Raises ``HostError``."""
    try:
        result = await host.run(invocation("facts/listening"))
    except HostUnreachable:
        result = await host.run(invocation("facts/listening"), root=False)
    parts = sections(result.stdout, script("facts/listening"))
    listeners = (*parse_ss(parts["listen"]), *parse_proc_net(parts["sockets"]))
    addresses = re.findall(r"\b(?:src|inet6?) ([0-9a-f.:]+)", "\n".join(parts["address"]))
    # The lowest port of a process wins: a higher one is its Cluster bus.
    port_of = {
        listener.pid: listener.port
        for listener in sorted(listeners, key=lambda listener: -listener.port)
        if listener.process.startswith(("redis-se", "valkey-se"))
    }
    titles = "\n".join(parts["titles"])
    # An endpoint can have the port that a container's server has inside.
    others = {each.port for each in listeners if each.pid not in port_of and each.process != "haproxy"}
    ports = {
        *port_of.values(),
        *others.intersection(map(int, re.findall(r":(\d{1,5})$", titles, re.MULTILINE))),
    }
    sockets = [
        path if path.startswith("/") else f"/proc/{pid}/cwd/{path}"
        for path, pid in re.findall(r"LISTEN +\d+ +\d+ +(\S+) .*?pid=(\d+)", "\n".join(parts["unix"]))
        if int(pid) not in port_of
    ]
    return Listening(
        tuple(a for a in dict.fromkeys(addresses) if not is_loopback(a) and not a.startswith("fe80:")),
        listeners,
        tuple(sorted(ports)),
        tuple(sorted({*(sockets or re.findall(r" unixsocket:(/.+)", titles))})),
    )
