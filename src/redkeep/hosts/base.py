"""The ``Host`` interface: run commands on a machine, write files there, and open connections from there.

``LocalHost`` and ``SshHost`` implement only the transport. A host needs sh, tar and the coreutils (``mv -T``, ``sync
FILE``, ``sha256sum``, ``timeout``).
"""

from __future__ import annotations

import asyncio
import os
import re
import shlex
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any

from redkeep.errors import CommandFailed, SocketDenied
from redkeep.hosts.batch import Batch
from redkeep.hosts.result import Result
from redkeep.hosts.shell import GRACE_SECONDS, as_user, install_script, sha256
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.hostfiles import RemoteFile
from redkeep.tasks import Ahead

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]

_DEFAULT_TIMEOUT_SECONDS = 30.0
_UPLOAD_TIMEOUT_SECONDS = 600.0
#: An upload gets more time for its size at this speed: a line of 1 Mbit/s that 16 hosts share.
_SLOWEST_BYTES_PER_SECOND = 8000
#: Exit status of our own scripts for "there is no such file" (EX_NOINPUT of sysexits.h).
_STATUS_NO_FILE = 66
#: The statuses after SIGKILL, of a shell and of the process itself. The output of such a command is no answer.
_KILLED = (137, -9)


class RunningCommand:
    """A long-running command with open stdin and stdout. The command ends when the connection to its host closes.

    ``process`` is a process object of asyncio or of asyncssh. Both have stdin, stdout, wait and terminate.
    """

    def __init__(self, process: Any) -> None:
        self._process = process

    async def line(self, *, timeout: float) -> str:
        """Returns the next line of output, or an empty string if the command has ended or the timeout expires."""
        try:
            async with asyncio.timeout(timeout):
                line: bytes = await self._process.stdout.readline()
        except TimeoutError, OSError:
            return ""
        return line.decode(errors="replace").rstrip("\n")

    async def send(self, data: bytes) -> None:
        """Writes to the command's stdin. Raises ``OSError`` if the command has ended."""
        self._process.stdin.write(data)
        await self._process.stdin.drain()

    def offer(self, data: bytes) -> bool:
        """Like ``send``, but does not wait for a slow link. Returns false if the command has ended."""
        with suppress(OSError):
            if self.alive:
                self._process.stdin.write(data)
                return True
        return False

    @property
    def streams(self) -> tuple[Any, Any]:
        """The command's stdout and stdin, which work like asyncio's ``StreamReader`` and ``StreamWriter``."""
        return self._process.stdout, self._process.stdin

    @property
    def alive(self) -> bool:
        """True until an exit status is received."""
        return self._process.returncode is None

    async def close(self) -> None:
        """Closes stdin, and terminates the command if it does not exit within ``GRACE_SECONDS``."""
        try:
            self._process.stdin.close()
            async with asyncio.timeout(GRACE_SECONDS):
                await self._process.wait()
        except TimeoutError, OSError:
            with suppress(TimeoutError, OSError):  # OSError means that the command has ended meanwhile
                self._process.terminate()
                # asyncio prints a warning if a local process outlives the event loop
                if isinstance(self._process, asyncio.subprocess.Process):
                    await asyncio.wait_for(self._process.wait(), GRACE_SECONDS)


class Host(ABC):
    """One machine. Every call has a time limit, and raises ``HostUnreachable`` if the SSH session is lost."""

    name: str
    is_local: bool
    #: the fastest answer of the host's sshd so far, in seconds; 0 if none was timed
    round_trip = 0.0

    @cached_property
    def ahead(self) -> Ahead:
        """The reads of ``run/readahead.py``."""
        return Ahead()

    @cached_property
    def _batch(self) -> Batch:
        return Batch(
            lambda script: self._execute(script, stdin=b"", timeout=_DEFAULT_TIMEOUT_SECONDS, root=True)
        )

    @property
    def has_jump_host(self) -> bool:
        return False

    @property
    def peer(self) -> str:
        """The remote IP address of the SSH session, or an empty string if there is no SSH session."""
        return ""

    async def open(self) -> object:
        """Connects to the host now. If this method is not called, the first command connects."""
        return None

    @property
    def has_answered(self) -> bool:
        """Whether the host has given a sign of life, even if the login is not complete."""
        return True

    @abstractmethod
    async def _execute(self, script: str, *, stdin: bytes | Path, timeout: float, root: bool) -> Result:
        """Runs ``sh -c script`` with bytes or a local file on standard input, for ``timeout`` seconds at most."""

    @abstractmethod
    async def connect(self, address: str, port: int, *, timeout: float) -> Streams:
        """Opens a TCP connection from this host. For a remote host, this is a channel in its SSH session.

        Raises ``OSError`` as a socket does: refused, no route, or ``TimeoutError`` after ``timeout`` seconds.
        """

    async def connect_socket(self, path: str) -> Streams:
        """Opens a Unix socket of this host, as root. Raises ``OSError``, and ``HostError`` without sudo."""
        relay = await self.start(invocation("socketrelay", SOCKET=path))
        if (answer := await relay.line(timeout=_DEFAULT_TIMEOUT_SECONDS)) == "open":
            return relay.streams
        await relay.close()
        raise ConnectionRefusedError() if answer == "refused" else SocketDenied()

    @abstractmethod
    async def start(self, script: str) -> RunningCommand:
        """Starts a long-running script as root. The script must exit when its stdin closes."""

    @abstractmethod
    async def close(self) -> None:
        """Closes the connection to the host."""

    async def run(
        self,
        script: str,
        *,
        stdin: bytes | Path = b"",
        timeout: float = _DEFAULT_TIMEOUT_SECONDS,
        check: bool = True,
        root: bool = True,
        title: str = "",
        brief: bool = False,
    ) -> Result:
        """Runs a POSIX shell script (``sh -c``), as root by default (with sudo if the login is not root).

        Pass secrets in ``stdin``. If ``check`` is true, a non-zero status raises ``CommandFailed``. After ``timeout``
        seconds, the command is terminated and ``CommandFailed`` is raised, as it is if the command is killed. Errors
        show ``title``, or else the first line of the script.

        A ``brief`` script only reads, and takes milliseconds. Over SSH, it shares a command with others (``batch.py``).
        """
        if brief and not self.is_local and (stdin, timeout, root) == (b"", _DEFAULT_TIMEOUT_SECONDS, True):
            result = await self._batch.run(script)
        else:
            result = await self._execute(script, stdin=stdin, timeout=timeout, root=root)
        if result.timed_out or result.status in _KILLED or (check and not result.ok):
            raise self._failure(title or script, result, timeout)
        return result

    async def write(self, files: Sequence[RemoteFile], *, user: str = "") -> None:
        """Writes all files in one round trip. Each file is replaced atomically.

        If the files' folder does not belong to root, pass the folder's owner as ``user``: the files are then written
        as that user. New folders have mode 0750 and belong to the writing user. A file gets its ``owner`` only if
        root writes it. A file never has more permissions than its ``mode``, not even temporarily.
        """
        if not files:
            return
        script, archive = install_script(files)
        if user:
            script = f"{as_user(user)}sh -c {shlex.quote(script)}"
        title = tr("writing {path}", path=files[0].path) + (
            tr(" and {count} more", count=len(files) - 1) if len(files) > 1 else ""
        )
        await self.run(script, stdin=archive, title=title)

    async def read(self, path: str) -> bytes | None:
        """Returns a file's content, or ``None`` if it does not exist. Raises ``CommandFailed`` if it is unreadable."""
        quoted = shlex.quote(path)
        script = f"[ -e {quoted} ] || exit {_STATUS_NO_FILE}; exec cat -- {quoted}"
        title = tr("reading {path}", path=path)
        result = await self.run(script, check=False, title=title, brief=True)
        if result.status not in (0, _STATUS_NO_FILE):
            raise self._failure(title, result, _DEFAULT_TIMEOUT_SECONDS)
        return result.output if result.ok else None

    async def upload(self, source: str, path: str, *, mode: int = 0o755) -> None:
        """Copies a local file of any size to the host. Verifies its SHA-256 there before moving it into place."""
        digest = await asyncio.to_thread(sha256, Path(source))
        folder = str(Path(path).parent)
        temporary = f"{folder}/.redkeep-{os.urandom(4).hex()}"
        script = invocation(
            "files/upload", TARGET=path, FOLDER=folder, TEMPORARY=temporary, MODE=f"{mode:o}", DIGEST=digest
        )
        title = tr("copying {file} to {path}", file=Path(source).name, path=path)
        size = (await asyncio.to_thread(os.stat, source)).st_size
        timeout = _UPLOAD_TIMEOUT_SECONDS + size // _SLOWEST_BYTES_PER_SECOND
        await self.run(script, stdin=Path(source), timeout=timeout, title=title)

    def _failure(self, title: str, result: Result, timeout: float) -> CommandFailed:
        first_line = next((line.strip("# ") for line in title.splitlines() if line.strip()), "command")
        subject = first_line if len(first_line) <= 100 else first_line[:97] + "..."
        output = result.stderr.strip()[-4000:]
        if result.timed_out:
            what = tr(
                "a command took longer than {timeout:g} s and was stopped: {subject}",
                timeout=timeout,
                subject=subject,
            )
            hint = tr("find out why the host is slow (top, dmesg), then run the command again")
        elif result.status in _KILLED:
            what = tr("a command was killed, perhaps for lack of memory: {subject}", subject=subject)
            hint = tr("look at the host's memory (free -m, dmesg), then run the command again")
        else:
            reason = recognized(output.splitlines()[-1]) if output else tr("it printed no error")
            what = tr(
                "a command failed with status {status}: {subject}: {reason}",
                status=result.status,
                subject=subject,
                reason=reason,
            )
            hint = _next_step(output)
        return CommandFailed(
            what, where=tr("host {host}", host=self.name), next=hint, status=result.status, output=output
        )


def _next_step(output: str) -> str:
    """Returns what the user should do about a command's error output."""
    if "No space left on device" in output or "Disk quota exceeded" in output:
        return tr("free up space on the host's disk, then run the command again to continue")
    if "Read-only file system" in output:
        return tr("the host's disk is mounted read-only: look for disk errors with dmesg")
    if match := re.search(r"^(/.*) does not belong to root$", output, re.MULTILINE):
        return tr("make root the owner on that host: chown root: {path}", path=shlex.quote(match[1]))
    if match := re.search(r"([\w.+-]+): (?:command )?not found$", output, re.MULTILINE):
        return tr(
            "install the program {program} on that host, then run the command again to continue",
            program=match[1],
        )
    if "Permission denied" in output or "Operation not permitted" in output:
        return tr("log in as root, or as a user that may use sudo")
    return tr("fix this error, then run the command again to continue")
