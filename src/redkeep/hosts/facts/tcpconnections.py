"""Lists TCP connections from the host's kernel. This works even if the server does not answer."""

from __future__ import annotations

import ipaddress
import re
import shlex

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.model.values import Value

#: The TCP states in which a server still counts the connection among its clients.
_OPEN_STATES = ("ESTAB", "CLOSE-WAIT")


class TcpConnection(Value):
    """A connection between ``local_address``:``port`` on the host, and the remote ``address``:``peer_port``."""

    port: int
    address: str
    peer_port: int
    #: the processes on the host that have the connection open; only filled by ``connections(with_pids=True)``
    pids: frozenset[int] = frozenset()
    local_address: str = ""


async def connections(host: Host, ss_filter: str, *, with_pids: bool = False) -> list[TcpConnection]:
    """Returns the open connections that match ``ss_filter``, such as ``sport = :6379``.

    If ``with_pids`` is true, also finds the processes that have each connection open. Raises ``HostError``.
    """
    options = "-Htnp" if with_pids else "-Htn"
    result = await host.run(f"ss {options} {shlex.quote(ss_filter)} 2>/dev/null", check=False)
    open_connections = []
    try:
        for line in result.stdout.splitlines():
            state, _, _, local, remote, *rest = line.split()
            if state in _OPEN_STATES:
                (local_address, port), (address, peer_port) = _split_address(local), _split_address(remote)
                pids = frozenset(map(int, re.findall(r"pid=(\d+)", " ".join(rest))))
                open_connections.append(TcpConnection(port, address, peer_port, pids, local_address))
    except ValueError as error:
        raise HostError(tr("unexpected output of ss: {error}", error=error), where=host.name) from error
    return open_connections


def _split_address(text: str) -> tuple[str, int]:
    address, _, port = text.rpartition(":")
    address = address.partition("%")[0].strip("[]")
    # Validate the address (ValueError), because it is untrusted and is later used in commands.
    ipaddress.ip_address(address)
    return address, int(port)
