"""Finds the server for a key as a client library does: a fixed address, the Sentinels, or redirections."""

from __future__ import annotations

import random
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Any

from .resp import Address, Command, Connection, Login, Refused, address_of, ask


@dataclass(frozen=True)
class Access:
    """An application's settings."""

    servers: tuple[Address, ...]
    login: Login
    sentinels: tuple[Address, ...] = ()
    sentinel_login: Login = Login()  # noqa: RUF009  immutable
    primary_name: str = ""
    #: enters the network in which connections are opened
    network: Callable[[], AbstractContextManager[None]] = nullcontext

    @classmethod
    def from_urls(cls, urls: Mapping[str, Any], open_sentinels: bool) -> Access:
        """``urls`` is the output of ``redkeep url --reveal --json``."""
        tls = ssl.create_default_context(cafile=urls["ca"]) if urls["tls"] else None
        login = Login(urls.get("password") or "", "" if urls["user"] == "default" else urls["user"], tls)
        return cls(
            tuple(map(address_of, urls["urls"][: 1 if urls["mode"] == "standalone" else None])),
            login,
            tuple(map(address_of, urls["sentinels"])),
            Login(tls=tls) if open_sentinels else login,
            urls.get("primary_name") or "",
        )


class Router:
    """For one thread. ``access`` returns the current settings."""

    def __init__(self, access: Callable[[], Access], timeout: float) -> None:
        self._current, self._timeout = access, timeout
        self._access = access()
        self._connections: dict[Address, Connection] = {}
        self._servers: dict[int, Address] = {}
        self._last: Connection | None = None

    def close(self) -> None:
        self._servers.clear()
        while self._connections:
            self._connections.popitem()[1].close()

    def server_of(self, tag: int) -> Address | None:
        """The server that answered last for this tag."""
        return self._servers.get(tag)

    def send(self, tag: int, commands: Sequence[Command]) -> list[Any]:
        """Sends commands for keys of one tag. Repeats them only after a redirection of all, which wrote nothing."""
        if self._access is not self._current():
            self.close()
            self._access = self._current()
        try:
            address, asking = self._servers.get(tag) or self._first_server(), []
            for _ in range(4):
                if address not in self._connections:
                    with self._access.network():
                        self._connections[address] = Connection(address, self._access.login, self._timeout)
                self._last = self._connections[address]
                replies = self._last.pipeline([*asking, *commands])[len(asking) :]
                errors = [str(reply).split() for reply in replies if isinstance(reply, Refused)]
                if not errors or errors[0][0] not in ("MOVED", "ASK") or not isinstance(replies[-1], Refused):
                    break
                address, asking = address_of(errors[0][2]), [["ASKING"]] * (errors[0][0] == "ASK")
        except OSError, Refused:
            self.close()
            raise
        if any(error[0] in ("READONLY", "CLUSTERDOWN", "MASTERDOWN", "NOREPLICAS") for error in errors):
            self.close()
        elif not asking:
            self._servers[tag] = address
        return replies

    def wait(self, replicas: int, milliseconds: int) -> bool:
        """Whether this number of replicas confirms the last ``send``. WAIT counts only on the same connection."""
        try:
            return self._last.call("WAIT", replicas, milliseconds) >= replicas
        except OSError, Refused:
            self.close()
            return False

    def _first_server(self) -> Address:
        access = self._access
        if not access.sentinels:
            return next(iter(self._servers.values()), None) or random.choice(access.servers)
        if self._servers:
            return next(iter(self._servers.values()))
        request = ("SENTINEL", "get-master-addr-by-name", access.primary_name)
        *others, last = random.sample(access.sentinels, len(access.sentinels))
        with access.network():
            for sentinel in (*others, last):
                try:
                    reply = ask(sentinel, access.sentinel_login, *request, timeout=self._timeout)
                    break
                except ConnectionRefusedError:  # as a client library does
                    if sentinel == last:
                        raise
        if not reply:
            raise Refused("the Sentinel knows no primary")
        return reply[0], int(reply[1])
