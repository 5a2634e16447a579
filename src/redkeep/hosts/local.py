"""This computer as a host. Commands run as child processes, without SSH, and with or without root."""

from __future__ import annotations

import asyncio
import os
import pwd
import signal
import time
from asyncio.subprocess import Process
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from shutil import which
from subprocess import DEVNULL, PIPE
from typing import IO

from redkeep.errors import ForeignListener, SocketDenied
from redkeep.hosts.base import Host, RunningCommand, Streams
from redkeep.hosts.ports import socket_owners
from redkeep.hosts.result import Result
from redkeep.hosts.shell import ENVIRONMENT, GRACE_SECONDS, TIMEOUT_STATUS, timed_out, with_timeout
from redkeep.messages import tr


class LocalHost(Host):
    """Runs each command in its own process group, so that the command's children can be terminated with it.

    A command with ``root=True`` uses sudo only if Redkeep is not root and sudo needs no password. If ``sudo`` is false,
    everything runs as the current user: a local deployment needs no root, and its servers must be able to read the
    files that Redkeep writes.

    If ``server_user`` is not ``None``, ``connect`` checks who owns the listening socket. It accepts root, the current
    user, and the system user with the name ``server_user`` (empty if the servers have no user of their own).
    """

    is_local = True

    def __init__(self, name: str = "local", *, sudo: bool = True, server_user: str | None = None) -> None:
        self.name = name
        self.server_user = server_user
        #: whether commands use sudo; ``None`` until the first command has tested that sudo needs no password
        self._sudo: bool | None = None if sudo and os.geteuid() != 0 and which("sudo") else False

    async def connect(self, address: str, port: int, *, timeout: float) -> Streams:
        """See ``Host.connect``. Also raises ``ForeignListener`` if another user's program listens on the port."""
        async with asyncio.timeout(timeout):
            reader, writer = await asyncio.open_connection(address, port)
        peer, local = writer.get_extra_info("peername"), writer.get_extra_info("sockname")
        if self.server_user is not None and peer:  # without a peer, the connection is already closed
            trusted = {0, os.geteuid(), *(u.pw_uid for u in pwd.getpwall() if u.pw_name == self.server_user)}
            if others := socket_owners(peer, local) - trusted:
                writer.close()
                raise ForeignListener(
                    tr(
                        "another user of this machine (ID {user}) listens on port {port}",
                        user=min(others),
                        port=port,
                    )
                )
        return reader, writer

    async def connect_socket(self, path: str) -> Streams:
        """Opens it as the current user."""
        try:
            return await asyncio.open_unix_connection(path)
        except FileNotFoundError, NotADirectoryError:
            raise ConnectionRefusedError from None
        except PermissionError:
            raise SocketDenied from None

    async def start(self, script: str) -> RunningCommand:
        script = f"{ENVIRONMENT}; {script}"
        sudo = ["sudo", "-n"] if self._sudo else []
        return RunningCommand(await _start_process([*sudo, "sh", "-c", script], stdin=PIPE, stderr=DEVNULL))

    async def close(self) -> None:
        """Does nothing: there is no connection to close."""

    async def _execute(self, script: str, *, stdin: bytes | Path, timeout: float, root: bool) -> Result:
        script = f"{ENVIRONMENT}; {script}"
        if root and self._sudo is None:
            self._sudo = (await _run_process(["sudo", "-n", "true"], stdin=b"", timeout=10.0)).status == 0
        if root and self._sudo:
            # This user cannot kill root's processes, so the program ``timeout`` must run under sudo too.
            started = time.monotonic()
            command = ["sudo", "-n", *with_timeout(script, timeout)]
            result = await _run_process(command, stdin=stdin, timeout=timeout + 2 * GRACE_SECONDS)
            too_slow = result.timed_out or timed_out(result.status, time.monotonic() - started, timeout)
            return replace(result, timed_out=too_slow)
        return await _run_process(["sh", "-c", script], stdin=stdin, timeout=timeout)


async def _run_process(command: list[str], *, stdin: bytes | Path, timeout: float) -> Result:
    """Runs a command in its own process group, and terminates the group on timeout or cancellation."""
    if isinstance(stdin, Path):
        with stdin.open("rb") as stream:
            child = await _start_process(command, stdin=stream, stderr=PIPE)
    else:
        child = await _start_process(command, stdin=PIPE, stderr=PIPE)
    try:
        async with asyncio.timeout(timeout):
            stdout, stderr = await child.communicate(None if isinstance(stdin, Path) else stdin)
    except TimeoutError:
        await _terminate(child)
        return Result(TIMEOUT_STATUS, timed_out=True)
    except asyncio.CancelledError:
        await _terminate(child)
        raise
    return Result(child.returncode if child.returncode is not None else -1, stdout, stderr)


async def _start_process(command: Sequence[str], *, stdin: IO[bytes] | int, stderr: int) -> Process:
    """Starts a process in its own process group.

    If the task is cancelled, this function finishes starting the process and then terminates it. Otherwise asyncio
    waits forever for a process whose pipes are not connected yet (seen with Python 3.11.7 after Ctrl-C).
    """
    starting = asyncio.ensure_future(
        asyncio.create_subprocess_exec(
            *command, stdin=stdin, stdout=PIPE, stderr=stderr, start_new_session=True
        )
    )
    try:
        return await asyncio.shield(starting)
    except asyncio.CancelledError:
        await _terminate(await starting)
        raise


async def _terminate(child: Process) -> None:
    """Sends SIGTERM and then SIGKILL to the process group. Reads the remaining output, so that the pipes close."""
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(child.pid, signal.SIGTERM)
        with suppress(TimeoutError):
            async with asyncio.timeout(GRACE_SECONDS):
                await child.communicate()
        os.killpg(child.pid, signal.SIGKILL)
    with suppress(TimeoutError):
        async with asyncio.timeout(GRACE_SECONDS):
            await child.communicate()
