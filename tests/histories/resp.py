"""A small client of our own, so that the judges share neither code nor a library with the product."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

Address = tuple[str, int]
Command = Sequence[object]


class Refused(Exception):
    """An error reply."""


@dataclass(frozen=True)
class Login:
    password: str = ""
    user: str = ""
    tls: ssl.SSLContext | None = None


def address_of(text: str) -> Address:
    """Reads HOST:PORT, or the end of a URL."""
    host, _, port = text.rpartition("@")[2].rpartition("//")[2].rstrip("/").rpartition(":")
    return host, int(port.partition("/")[0])


class Connection:
    def __init__(self, address: Address, login: Login, timeout: float) -> None:
        self._socket = socket.create_connection(address, timeout)
        try:
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if login.tls:
                self._socket = login.tls.wrap_socket(self._socket, server_hostname=address[0])
        except OSError:
            self._socket.close()
            raise
        self._replies = self._socket.makefile("rb")
        try:
            if login.password:
                self.call("AUTH", *filter(None, [login.user]), login.password)
        except OSError, Refused:
            self.close()
            raise

    def close(self) -> None:
        self._replies.close()
        self._socket.close()

    def call(self, *words: object) -> Any:
        reply = self.pipeline([words])[0]
        if isinstance(reply, Refused):
            raise reply
        return reply

    def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        """Returns the replies. An error reply is returned as ``Refused``, not raised."""
        request = bytearray()
        for command in commands:
            request += b"*%d\r\n" % len(command)
            for word in command:
                data = str(word).encode("latin-1")
                request += b"$%d\r\n%s\r\n" % (len(data), data)
        self._socket.sendall(request)
        return [self._read() for _ in commands]

    def _read(self) -> Any:
        line = self._replies.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("closed")
        kind, text = line[:1], line[1:-2].decode("latin-1")
        if kind in b"+-":
            return text if kind == b"+" else Refused(text)
        if kind == b":":
            return int(text)
        if int(text) < 0:
            return None
        if kind == b"*":
            return [self._read() for _ in range(int(text))]
        return self._replies.read(int(text) + 2)[:-2].decode("latin-1")


def ask(address: Address, login: Login, *words: object, timeout: float = 5) -> Any:
    """Sends one command on a new connection."""
    connection = Connection(address, login, timeout)
    try:
        return connection.call(*words)
    finally:
        connection.close()


def info(address: Address, login: Login, timeout: float = 2) -> dict[str, str]:
    """Returns INFO, or nothing if the server does not give it."""
    try:
        text = ask(address, login, "INFO", timeout=timeout)
    except OSError, Refused:
        return {}
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)
