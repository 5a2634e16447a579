"""Tries one port, and names the result with a word of the manual's table. No probe changes a server."""

from __future__ import annotations

import socket
import ssl
import struct
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

SERVER, SENTINEL, TLS_BUS, PLAIN_BUS = "server", "Sentinel", "bus with TLS", "bus without TLS"
#: The kernel answers a SYN at once, also on a busy machine. A server can take longer.
_CONNECT_S, _REPLY_S = 1.5, 20
#: ``clusterMsg`` of cluster_legacy.h: a PING of an unknown node. The bus answers it, and stores nothing.
_BUS_PING = struct.pack(">4sIH", b"RCmb", 2256, 1).ljust(2256, b"\0")
#: Each has a wrong argument. A server checks the user's rights first, so the error tells whether the user may run it.
_CONTROL = (
    *("CONFIG GET none", "CONFIG SET none 1", "ACL SETUSER none none", "MODULE LOAD /none", "DEBUG none"),
    *("REPLICAOF none none", "FAILOVER none", "CLUSTER MEET none none", "CLIENT PAUSE none", "SHUTDOWN none"),
    *("MIGRATE none 0 none none none", "SENTINEL SET none quorum 1", "SENTINEL FAILOVER none"),
)
_DENIALS = ("-NOAUTH", "-NOPERM", "unknown command", "unknown subcommand", "command not allowed")


@dataclass(frozen=True)
class Port:
    host: str
    address: str
    number: int
    kind: str
    tls: bool

    @property
    def is_bus(self) -> bool:
        return self.kind in (TLS_BUS, PLAIN_BUS)

    def __str__(self) -> str:
        return f"{self.host}:{self.number}"


@dataclass(frozen=True)
class Client:
    name: str
    user: str = ""
    password: str = field(default="", repr=False)
    #: a file with a certificate and its key
    certificate: Path | None = None
    #: On the bus, it resumes a session of this TLS version that it began on the client port.
    resumes: ssl.TLSVersion | None = None
    plain_text: bool = False


class Connection:
    """Connects from the network of the calling thread."""

    def __init__(self, port: Port, client: Client, earlier: Connection | None = None) -> None:
        self.port = port
        self.socket = socket.create_connection((port.address, port.number), _REPLY_S)
        if port.tls and not client.plain_text:
            context, session = (
                (earlier.socket.context, earlier.socket.session) if earlier else (_context(client), None)
            )
            self.socket = context.wrap_socket(self.socket, session=session)

    def close(self) -> None:
        self.socket.close()

    def send(self, *words: str) -> None:
        parts = [f"*{len(words)}", *(f"${len(word)}\r\n{word}" for word in words)]
        self.socket.sendall("".join(f"{part}\r\n" for part in parts).encode())

    def ask(self, *words: str) -> str:
        """Returns the reply as it was sent."""
        self.send(*words)
        return self._reply()

    def log_in(self, client: Client) -> bool:
        return self.ask("AUTH", client.user, client.password).startswith("+OK")

    def may(self, command: str) -> bool:
        reply = self.ask(*command.split())
        return not any(denial in reply for denial in _DENIALS)

    def bus_answers(self) -> bool:
        self.socket.sendall(_BUS_PING)
        return self.socket.recv(4) == b"RCmb"

    def is_closed(self) -> bool:
        """Only reads, because a server would close a replica's connection for a command."""
        self.socket.settimeout(0.2)
        deadline = time.monotonic() + 2
        try:
            while self.socket.recv(1 << 16):
                if time.monotonic() > deadline:
                    return False
        except TimeoutError:
            return False
        except OSError:
            pass
        return True

    def _reply(self) -> str:
        line = b""
        while not line.endswith(b"\n"):
            line += self._byte()
        if line.startswith(b"$") and int(line[1:]) >= 0:
            line += b"".join(self._byte() for _ in range(int(line[1:]) + 2))
        count = int(line[1:]) if line.startswith(b"*") else 0
        return line.decode(errors="replace") + "".join(self._reply() for _ in range(count))

    def _byte(self) -> bytes:
        if not (byte := self.socket.recv(1)):
            raise ConnectionResetError
        return byte


def _context(client: Client) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if client.certificate:
        context.load_cert_chain(client.certificate)
    if client.resumes:
        context.maximum_version = client.resumes
    return context


def is_reachable(port: Port) -> bool:
    with suppress(OSError), socket.create_connection((port.address, port.number), _CONNECT_S):
        return True
    return False


def result_of(port: Port, client: Client) -> str:
    """Returns the most that the client can do on a port that it reaches. A timeout is raised: it proves no refusal."""
    with ExitStack() as stack:
        earlier = None
        if client.resumes and port.is_bus:
            earlier = Connection(Port(port.host, port.address, port.number - 10000, SERVER, True), client)
            stack.callback(earlier.close)
            earlier.ask("PING")  # TLS 1.3 sends the session after the handshake
        try:
            connection = Connection(port, client, earlier)
            stack.callback(connection.close)
            if port.is_bus:
                return "open" if connection.bus_answers() else "refused"
            logged_in = bool(client.password) and connection.log_in(client)
            if not logged_in and not connection.may("PING"):
                return "refused"
        except ConnectionError, ssl.SSLError:
            return "refused"
        if any(map(connection.may, _CONTROL)):
            return "control"
        if connection.may("GET none"):
            return "data"
        return "lookup" if connection.may("SENTINEL GET-MASTER-ADDR-BY-NAME none") else "login"
