"""What a server's host shows about its applications. One that cannot connect leaves no trace in the server."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field

from redkeep.model.containers.container import Container
from redkeep.model.values import Value


class ShutOut(Value):
    """A running application that cannot open a server's Unix socket."""

    socket: str
    program: str
    user: str
    #: ``denied``; ``stale`` if its user has got the right since its start; ``hidden`` if it has another /tmp
    reason: str
    #: whether its environment or its command has the socket's path
    names_socket: bool
    #: of the socket
    mode: str
    group: str


class ClientSide(Value):
    containers: tuple[Container, ...] = ()
    shut_out: tuple[ShutOut, ...] = ()
    #: the number of ports in ``ip_local_port_range``
    local_ports: int = 0
    #: a server's port -> the most local ports that connections to one address hold, and how many of them are closed
    ports_in_use: Mapping[int, tuple[int, int]] = field(default_factory=dict)


def parse_client_side(lines: Iterable[str]) -> ClientSide:
    """Parses the output of ``hostscripts/facts/clientside.sh``."""
    shut_out, local_ports, in_use = [], 0, dict[int, tuple[int, int]]()
    for line in lines:
        match line.split("\t"):
            case ["range", size] if size.isdecimal():
                local_ports = int(size)
            case ["ports", *numbers] if len(numbers) == 3 and all(map(str.isdecimal, numbers)):
                port, held, closed = map(int, numbers)
                in_use[port] = max(in_use.get(port, (0, 0)), (held, closed))
            case ["socket", path, program, user, reason, names, mode, group]:
                shut_out.append(ShutOut(path, program, user, reason, names == "yes", mode, group))
    return ClientSide((), tuple(dict.fromkeys(shut_out)), local_ports, in_use)
