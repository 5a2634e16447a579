"""Starts ``helper.py``, the program that mounts and reads disks, and talks to it.

The program runs on a *helper host* (a temporary host to which the old disk is attached), or as root on the operator's
computer. The main process opens the connection (``connect_helper``). The child process of ``isolation.py`` uses that
connection (``HelperConnection``).
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import socket
import zlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Any

from redkeep.errors import RefusedError, UnreadableData
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ssh.hostkeys import Accept, HostKeys
from redkeep.hosts.ssh.sessions import offer_keys
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.messages.recognition import recognized

if TYPE_CHECKING:
    from redkeep.hosts.base import Host

#: A source on a helper host is written as for scp: the login, a colon, then devices, images or directories.
_REMOTE_SOURCE = re.compile(r"(?P<login>[^/]+):(?P<paths>/.*)")
#: Environment variable with the connection's file descriptor, which the child process inherits.
CONNECTION_VARIABLE = "REDKEEP_HELPER"
#: Timeouts for one reply, and for mounting. Mounting can take hours, because it may copy a whole disk.
_REPLY_SECONDS, _MOUNT_SECONDS = 600.0, 4 * 3600.0


def parse_remote(source: str) -> tuple[str, list[str]] | None:
    """Returns the login and paths of a source such as ``root@203.0.113.9:/dev/vdb,/dev/vdc``, or None for a local one."""
    match = _REMOTE_SOURCE.fullmatch(source)
    if not match or Path(source).exists():
        return None
    return match["login"], match["paths"].split(",")


def absolute_source(source: Path) -> str:
    """Returns the source in a form that does not depend on the working directory."""
    return str(source if parse_remote(str(source)) else source.resolve())


def _host_and_paths(source: str, accept: Accept) -> tuple[Host, list[str]]:
    remote = parse_remote(source)
    if remote is None:
        if os.geteuid() != 0:
            raise RefusedError(
                tr("only root may mount"), where=source, next=tr("run the same command with sudo")
            )
        return LocalHost(), [str(Path(source).resolve())]
    from redkeep.hosts.ssh.host import SshHost

    login, paths = remote
    return SshHost(login.rpartition("@")[2], login, HostKeys.of(None, accept)), paths


@asynccontextmanager
async def connect_helper(source: str, accept: Accept) -> AsyncIterator[socket.socket]:
    """Yields a socket to the helper program. The program exits when the socket closes.

    ``accept`` decides whether an unknown SSH host key is trusted. Raises ``HostError`` and ``RefusedError``.
    """
    host, paths = _host_and_paths(source, accept)
    program = (files("redkeep.rescue.disk") / "helper.py").read_text()
    forwarders = []
    try:
        await host.open()
        await offer_keys([host])
        session = await host.start(invocation("rescue/starthelper", *paths, HELPER=program))
        parent_end, child_end = socket.socketpair()
        replies, requests = session.streams
        reader, writer = await asyncio.open_connection(sock=parent_end)
        forwarders = [
            asyncio.create_task(_forward(replies, writer)),
            asyncio.create_task(_forward(reader, requests)),
        ]
        try:
            with child_end:
                yield child_end
        finally:
            await session.close()
    finally:
        for forwarder in forwarders:
            forwarder.cancel()
        await host.close()


async def _forward(source: Any, sink: Any) -> None:
    with closing(sink), suppress(Exception):  # if the connection is lost, the other side gets EOF
        while data := await source.read(1 << 18):
            sink.write(data)
            await sink.drain()


class HelperConnection:
    """A connection to ``helper.py``. Waits until the disk is mounted; raises ``UnreadableData`` if that fails."""

    def __init__(self, where: str) -> None:
        self._where = where
        self._socket = socket.socket(fileno=os.dup(int(os.environ[CONNECTION_VARIABLE])))
        self._socket.settimeout(_MOUNT_SECONDS)
        self._replies = self._socket.makefile("rb")
        greeting = json.loads(self._read_line())
        if "error" in greeting:
            self.close()
            hint = greeting.get("next", tr("fix this on the helper host, then run the command again"))
            raise UnreadableData(recognized(greeting["error"]), where=where, next=recognized(hint))
        self.partitions: list[dict[str, Any]] = greeting["partitions"]
        self._socket.settimeout(_REPLY_SECONDS)

    def close(self) -> None:
        """Closes the connection, which ends the helper and its mounts."""
        self._replies.close()
        self._socket.close()

    def call_helper(self, name: str, *arguments: object) -> tuple[Any, bytes]:
        """Calls one of ``helper.FUNCTIONS``, and returns its JSON value and raw bytes.

        Raises ``OSError`` if the helper program cannot read the path.
        """
        try:
            self._socket.sendall(json.dumps([name, arguments]).encode() + b"\n")
        except OSError:
            raise self._connection_lost() from None
        length = int(self._read_line())
        reply = self._replies.read(length)
        if len(reply) < length:
            raise self._connection_lost()
        line, _, data = zlib.decompress(reply).partition(b"\n")
        document = json.loads(line)
        if isinstance(document, dict):  # only errors are JSON objects
            raise OSError(document["errno"], document["reason"])
        return document, data

    def _read_line(self) -> bytes:
        with suppress(OSError):
            if line := self._replies.readline():
                return line
        raise self._connection_lost()

    def _connection_lost(self) -> UnreadableData:
        return UnreadableData(
            tr("the program that reads the disk ended, or its host does not answer"),
            where=self._where,
            next=tr(
                "check that the login is root or has sudo without a password. Then run the command again: extract resumes"
            ),
        )
