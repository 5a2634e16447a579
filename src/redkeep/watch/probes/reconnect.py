"""Reconnects as soon as the network works again.

TCP doubles the pause before each retransmission. After a network failure of 7 s, a connection stays silent for
another 6 s, which would be recorded as part of the outage. A new connection does not have this delay.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from redkeep.errors import RedkeepError
from redkeep.watch.probes.probe import WRITE_INTERVAL_S

if TYPE_CHECKING:
    from redkeep.hosts.ssh.host import SshHost
    from redkeep.wire.client import Opener

#: The reader and the writer of a connection.
Streams = tuple[Any, Any]
#: Seconds without an answer after which a session counts as silent (stuck), and a new login is tried.
_SILENT_AFTER_S = 0.5
#: Minimum seconds between two SSH logins to one host.
_LOGIN_PAUSE_S = 5.0
_CONNECT_TIMEOUT_S = 5.0
#: Maximum number of concurrent attempts to connect to one address.
_MAX_ATTEMPTS = 4


async def first_connection(opener: Opener) -> Streams:
    """Starts a new attempt to connect every ``WRITE_INTERVAL_S``, until one succeeds or raises an error."""
    attempts: list[asyncio.Future[Streams]] = []
    try:
        while True:
            if len(attempts) == _MAX_ATTEMPTS:
                _discard(attempts.pop(1))  # keep the first attempt: the network might only be slow
            attempts.append(asyncio.ensure_future(opener()))
            done, _ = await asyncio.wait(
                attempts, timeout=WRITE_INTERVAL_S, return_when=asyncio.FIRST_COMPLETED
            )
            if done:
                attempts.remove(first := done.pop())
                return first.result()
    finally:
        for attempt in attempts:
            _discard(attempt)


class ReconnectingSession:
    """The SSH session with one host. The session is replaced if it does not answer but the host accepts connections."""

    def __init__(self, new_host: Callable[[], SshHost]) -> None:
        self.host, self._new_host = new_host(), new_host
        self._silent = False
        self._replacing = asyncio.Lock()
        self._next_login = 0.0
        self._closing: asyncio.Task[None] | None = None

    async def connect(self, port: int) -> Streams:
        """Connects to a port of the host's loopback address. Raises the same errors as ``Host.connect``."""
        while True:
            host, replacement = self.host, None
            attempt = asyncio.create_task(host.connect("127.0.0.1", port, timeout=_CONNECT_TIMEOUT_S))
            try:
                await asyncio.wait([attempt], timeout=0 if self._silent else _SILENT_AFTER_S)
                if not attempt.done():
                    self._silent, replacement = True, asyncio.create_task(self._replace(host))
                    await asyncio.wait([attempt, replacement], return_when=asyncio.FIRST_COMPLETED)
            except asyncio.CancelledError:
                _discard(attempt)
                raise
            finally:
                if replacement:
                    replacement.cancel()
            if host is self.host and attempt.done():
                self._silent = isinstance(attempt.exception(), TimeoutError)
                return attempt.result()
            _discard(attempt)

    async def _replace(self, old: SshHost) -> None:
        """Waits until the host accepts TCP connections, then replaces the session ``old`` with a new login."""
        async with self._replacing:
            while self.host is old:
                await asyncio.sleep(self._next_login - time.monotonic())
                try:
                    _, writer = await first_connection(old.connect_to_sshd)
                    writer.close()
                    self._next_login = time.monotonic() + _LOGIN_PAUSE_S
                    new = self._new_host()
                    await new.open()
                except RedkeepError, OSError:
                    await asyncio.sleep(WRITE_INTERVAL_S)
                else:
                    self.host, self._silent = new, False
                    self._closing = asyncio.create_task(old.close())  # takes seconds if the session is silent


def _discard(attempt: asyncio.Future[Streams]) -> None:
    """Cancels an attempt to connect, or closes its connection if it has already succeeded."""
    if not attempt.cancel():
        with suppress(RedkeepError, OSError):
            attempt.result()[1].close()
