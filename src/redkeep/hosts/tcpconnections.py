"""Lists TCP connections from the host's kernel. This works even if the server does not answer."""

from __future__ import annotations

import ipaddress
import re
import shlex

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.model.values import Value

#: States in which a server still has the connection among its clients.
_OPEN = ("ESTAB", "CLOSE-WAIT")


class TcpConnection(Value):
    """``local_address`` and ``port`` are the local end; ``address`` and ``peer_port`` the remote end.
    ``pids``: local processes that have the connection open, if requested and visible.
    """

    port: int
    address: str
    peer_port: int
    pids: frozenset[int] = frozenset()
    local_address: str = ""


async def connections(host: Host, condition: str, *, owners: bool = False) -> list[TcpConnection]:
    """Returns the open connections that match ``condition``, a filter of ``ss`` such as ``sport = :6379``.

    ``owners``: also find the processes that have each connection open. Raises ``HostError``.
    """
    options = "-Htnp" if owners else "-Htn"
    result = await host.run(f"ss {options} {shlex.quote(condition)} 2>/dev/null", check=False)
    open_connections = []
    try:
        for line in result.stdout.splitlines():
            state, _, _, local, remote, *rest = line.split()
            if state in _OPEN:
                (local_address, port), (address, peer_port) = _split_address(local), _split_address(remote)
                pids = frozenset(map(int, re.findall(r"pid=(\d+)", " ".join(rest))))
                open_connections.append(TcpConnection(port, address, peer_port, pids, local_address))
    except ValueError as error:
        raise HostError(f"unexpected output of ss: {error}", where=host.name) from error
    return open_connections


def _split_address(text: str) -> tuple[str, int]:
    address, _, port = text.rpartition(":")
    address = address.partition("%")[0].strip("[]")
    ipaddress.ip_address(address)  # validate: this untrusted value is used in commands
    return address, int(port)
