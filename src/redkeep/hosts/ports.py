"""TCP ports of this machine: finds free ports, and the users who own the ports that are in use."""

from __future__ import annotations

import errno
import random
import socket
import struct
from typing import Any

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.topology import BUS_OFFSET

#: From sock_diag(7): the netlink protocol, the message type, and the offset of ``idiag_uid`` in the reply.
_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, _UID_OFFSET = 4, 20, 80
_NLM_F_REQUEST, _ALL_BITS = 1, 0xFFFFFFFF


def free_block(count: int) -> int:
    """Returns the first of ``count`` consecutive free ports whose Cluster bus ports are also free.

    All these ports are below 32768, where Linux's ephemeral port range starts.
    """
    for _ in range(500):
        first = random.randrange(20_000, 21_000 - count)
        ports = range(first, first + count)
        if all(map(is_free, [*ports, *(port + BUS_OFFSET for port in ports)])):
            return first
    raise RedkeepError(
        tr("no free ports on this machine"),
        where="127.0.0.1",
        next=tr(
            "stop programs that listen on ports 20000 to 21000 and 30000 to 31000 (ss -ltnp), or try again"
        ),
    )


def is_free(port: int) -> bool:
    with socket.socket() as sock:
        try:
            sock.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def socket_owners(server: tuple[Any, ...], client: tuple[Any, ...]) -> set[int]:
    """Returns the user IDs that own the server's listening socket and the server's end of a connection.

    ``server`` and ``client`` are the socket addresses of the connection's two ends. The server's end alone is not
    enough, because the kernel can report root as its owner until the server accepts the connection.

    This function asks the kernel for these two sockets (sock_diag), because /proc/net/tcp lists all sockets and is
    slow. It returns an empty set if the kernel does not have sock_diag.
    """
    try:
        kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG)
    except AttributeError:  # macOS
        return set()
    except OSError as error:
        if error.errno in (errno.EPROTONOSUPPORT, errno.EAFNOSUPPORT):
            return set()
        raise
    family = socket.AF_INET6 if ":" in server[0] else socket.AF_INET
    client_ip, server_ip = (socket.inet_pton(family, end[0].partition("%")[0]) for end in (client, server))
    interface = server[3] if family == socket.AF_INET6 else 0
    user_ids = set()
    with kernel:
        for client_port in (client[1], 0):  # no connection has port 0, so the kernel returns the listener
            request = struct.pack("=BBxxI", family, socket.IPPROTO_TCP, _ALL_BITS)  # in any state
            request += struct.pack("!HH16s16s", server[1], client_port, server_ip, client_ip)
            request += struct.pack("=III", interface, _ALL_BITS, _ALL_BITS)  # with any cookie
            header = struct.pack("=IHH8x", 16 + len(request), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST)
            kernel.send(header + request)
            reply = kernel.recv(4096)
            # If there is no such socket, the reply is an error, and its message type differs from the request's.
            if reply[4:6] == header[4:6]:
                user_ids.add(struct.unpack_from("=I", reply, _UID_OFFSET)[0])
    return user_ids
