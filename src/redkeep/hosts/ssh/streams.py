"""Makes the streams of an SSH channel fail like those of asyncio.

If a session is lost, asyncssh raises its own errors from every stream, and those are no ``OSError``.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any

from redkeep.hosts.ssh.library import asyncssh
from redkeep.messages import tr


class SshStream:
    """Wraps a reader or a writer. Raises ``ConnectionResetError`` if the session is lost."""

    def __init__(self, stream: Any) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    async def read(self, size: int = -1) -> bytes:
        data: bytes = await _translated(self._stream.read(size))
        return data

    async def readline(self) -> bytes:
        data: bytes = await _translated(self._stream.readline())
        return data

    async def readexactly(self, size: int) -> bytes:
        data: bytes = await _translated(self._stream.readexactly(size))
        return data

    async def drain(self) -> None:
        await _translated(self._stream.drain())


class SshProcess:
    """Wraps a remote command, so that its stdin and stdout are ``SshStream``."""

    def __init__(self, process: Any) -> None:
        self._process = process
        self.stdin, self.stdout = SshStream(process.stdin), SshStream(process.stdout)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._process, name)


async def _translated[T](work: Awaitable[T]) -> T:
    try:
        return await work
    except asyncssh.Error as error:
        raise ConnectionResetError(tr("the SSH session was lost ({reason})", reason=error.reason)) from error
