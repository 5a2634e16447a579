"""A clean engine for untrusted data: unprivileged, on a Unix socket only, without the victim's configuration.

The engine can write to its directory, so files there are untrusted too: links are not followed.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import pwd
import re
import signal
import stat
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from redkeep.errors import EngineError, NodeUnreachable, RedkeepError, ReplyError, UnreadableData
from redkeep.keys.enginelog import error_offset, failure_reason
from redkeep.keys.primaries import Primaries, primaries_of_client
from redkeep.model.engine import Capability, Engine, Flavor
from redkeep.model.events import Emit, Note, Progress
from redkeep.run.engines import bundled
from redkeep.wire import replies
from redkeep.wire.client import Client

if TYPE_CHECKING:
    from redkeep.wire.client import Opener

_SOCKET, _LOG = "engine.sock", "log"
#: Reply timeout in seconds, long enough for SAVE of a large data set.
_TIMEOUT = 6 * 3600.0
_MIB = 1 << 20


@dataclass(frozen=True)
class Binary:
    """A server binary on this machine."""

    path: Path
    engine: Engine


async def binary_at(path: Path | None, emit: Emit, flavor: Flavor = "valkey") -> Binary:
    """Returns the binary at ``path``, or else the newest ``flavor``, downloaded if needed. Raises ``EngineError``."""
    if path is None:
        build = await bundled.on_this_machine(lambda text: emit(Note(text)), flavor)
        return Binary(Path(build.server), build.engine)
    # Do not resolve links: the binary chooses its mode by its name (redis-check-rdb).
    path = path.expanduser().absolute()  # noqa: ASYNC240
    if not path.is_file() or not os.access(path, os.X_OK):
        raise EngineError("not an executable file", where=str(path), next="--server PATH of a redis-server")
    try:
        process = await asyncio.create_subprocess_exec(
            *(str(path), "--version"),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        async with asyncio.timeout(20):
            banner, _ = await process.communicate()
        return Binary(path, Engine.from_banner(banner.decode(errors="replace")))
    except (OSError, TimeoutError) as error:
        raise EngineError(f"it does not run: {error}", where=str(path), next="name another") from None
    except EngineError as error:
        raise EngineError(error.what, where=str(path), next="--server PATH of a redis-server") from None


@dataclass(frozen=True)
class LoadOptions:
    """How to load the engine's folder: ``dump.rdb``, or with ``aof`` either ``appendonlydir`` or ``appendonly.aof``.

    ``relaxed``: accept a newer RDB version. ``proof``: allow DEBUG DIGEST and keep expired keys, to compare the
    digest with the source. ``settings``: extra configuration lines.
    """

    aof: bool = False
    databases: int = 16
    relaxed: bool = False
    checksum: bool = True
    proof: bool = False
    settings: tuple[str, ...] = ()


class ReadingFailed(UnreadableData):
    """The engine failed to load the data. ``offset``: position in the file, if logged; ``reason``: from its log."""

    def __init__(self, what: str, *, where: str, next: str, offset: int | None, reason: str) -> None:
        super().__init__(what, where=where, next=next)
        self.offset, self.reason = offset, reason


@dataclass
class CleanEngine:
    """A running engine. ``folder`` holds its files."""

    folder: Path
    binary: Binary
    process: asyncio.subprocess.Process
    descriptor: int
    clients: list[Client]
    logged_before: int = 0

    async def client(self) -> Client:
        """Opens a new connection, which is closed with the engine."""
        client = await Client.open(self._opener(), where="the clean engine", timeout=_TIMEOUT)
        self.clients.append(client)
        return client

    def _opener(self) -> Opener:
        # Use the descriptor, because the path may be too long for a socket address.
        path = f"/proc/self/fd/{self.descriptor}/{_SOCKET}" if sys.platform.startswith("linux") else ""

        async def open_() -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            return await asyncio.open_unix_connection(path or str(self.folder / _SOCKET), limit=_MIB)

        return open_

    async def primaries(self) -> Primaries:
        """Returns the engine as a source or target for ``copy`` and ``compare``."""
        return await primaries_of_client("the clean engine", await self.client())

    async def save(self, into: Path) -> None:
        """Saves the data to a new RDB file that only its owner can read. Raises ``RedkeepError``."""
        try:
            await (await self.client()).call("SAVE")
        except ReplyError as error:
            hint = "check the free disk space, and the file `log` in that folder"
            what = f"the clean engine cannot save: {error.what}"
            raise RedkeepError(what, where=str(self.folder), next=hint) from None
        path = self.folder / "dump.rdb"
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            info = os.fstat(descriptor)
            if not stat.S_ISREG(info.st_mode) or info.st_nlink != 1:
                what = "the engine's output is a link or a special file"
                raise UnreadableData(what, where=str(path), next="run it again")
            if os.geteuid() == 0:
                os.fchown(descriptor, 0, 0)
            os.fchmod(descriptor, 0o600)
            os.fsync(descriptor)
            path.replace(into)
        finally:
            os.close(descriptor)

    @property
    def log(self) -> str:
        """The tail of the log, without the lines that earlier engines wrote to the same file."""
        try:
            with os.fdopen(os.open(self.folder / _LOG, os.O_RDONLY | os.O_NOFOLLOW), "rb") as file:
                file.seek(max(self.logged_before, file.seek(0, os.SEEK_END) - 20_000))
                return file.read().decode("utf-8", "backslashreplace")
        except OSError:
            return ""

    def died(self) -> ReadingFailed:
        """Returns an error with the reason from the log. Any crash report stays in the log."""
        log = self.log
        status = self.process.returncode or 0
        reason = failure_reason(log)
        if status < 0:
            what = f"the engine died of {signal.Signals(-status).name}: {reason}"
        elif "Out Of Memory" in log:
            what = f"the engine needed more memory than this machine has free: {reason}"
        else:
            what = f"the engine refused the data: {reason}"
        hint = "try another copy of the data, or the engine that wrote it: --server PATH"
        return ReadingFailed(
            what,
            where=f"{self.binary.engine}, log in {self.folder / _LOG}",
            next=hint,
            offset=error_offset(log),
            reason=reason,
        )


@contextlib.asynccontextmanager
async def run_engine(
    folder: Path, binary: Binary, load: LoadOptions, emit: Emit
) -> AsyncIterator[CleanEngine]:
    """Starts a server on ``folder`` and waits for the data to load. The server takes over the folder, so pass a copy.

    Raises ``ReadingFailed`` if it cannot load the data, and ``EngineError`` if it does not start at all.
    """
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        user = _user()
        _chown_folder(folder, user)
        logged = (folder / _LOG).lstat().st_size if (folder / _LOG).exists() else 0
        process = await _start(folder, binary, user, _configuration(binary.engine, load))
        engine = CleanEngine(folder, binary, process, descriptor, [], logged)
        try:
            await _until_loaded(engine, emit)
            yield engine
        finally:
            for client in engine.clients:
                client.close()
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                await process.wait()
            (folder / _SOCKET).unlink(missing_ok=True)
    finally:
        os.close(descriptor)


def _user() -> int:
    """Returns the UID for the engine: that of ``nobody`` when run as root, else 0 for "keep the current user"."""
    if os.geteuid() != 0:
        return 0
    try:
        return pwd.getpwnam("nobody").pw_uid
    except KeyError:
        return 65534


def _configuration(engine: Engine, load: LoadOptions) -> str:
    lines = [
        "port 0",
        f"unixsocket ./{_SOCKET}",
        "unixsocketperm 700",
        "dir ./",
        "daemonize no",
        'logfile ""',
        'save ""',
        "dbfilename dump.rdb",
        f"appendonly {'yes' if load.aof else 'no'}",
        "appendfilename appendonly.aof",
        "aof-load-truncated yes",
        "auto-aof-rewrite-percentage 0",
        f"databases {load.databases}",
        f"rdbchecksum {'yes' if load.checksum else 'no'}",
        "maxmemory 0",
        "maxclients 32",
    ]
    if engine.supports(Capability.SANITIZE):
        lines.append("sanitize-dump-payload yes")
    if engine.supports(Capability.PROTECTED_CONFIGS):
        debug = "local" if load.proof else "no"
        lines += ["enable-protected-configs no", f"enable-debug-command {debug}", "enable-module-command no"]
    if load.relaxed and engine.supports(Capability.RELAXED_RDB):
        lines.append("rdb-version-check relaxed")
    if load.proof:
        lines.append("replicaof 127.0.0.1 1")  # a replica does not delete expired keys by itself
    return "\n".join([*lines, *load.settings]) + "\n"


def _chown_folder(folder: Path, user: int) -> None:
    """Gives the folder to the engine's user. Its parent stays private, so the engine cannot leave the folder."""
    (folder / _SOCKET).unlink(missing_ok=True)
    if not user:
        return
    for here, folders, files in os.walk(folder):
        for name in (".", *folders, *files):
            os.chown(os.path.join(here, name), user, user, follow_symlinks=False)  # noqa: PTH118


async def _start(folder: Path, binary: Binary, user: int, configuration: str) -> asyncio.subprocess.Process:
    """Starts the engine with its configuration on standard input, since its user may not have access to a file."""
    program = os.open(binary.path, os.O_RDONLY)
    try:
        log = os.open(folder / _LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW, 0o600)
        try:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", "-m", "redkeep.keys.confine"),
                *(str(os.getpid()), str(user), str(free_memory()), str(program)),
                *(binary.path.name, "-"),
                cwd=folder,
                stdin=asyncio.subprocess.PIPE,
                stdout=log,
                stderr=log,
                pass_fds=(program,),
                start_new_session=True,  # Ctrl-C goes to Redkeep, which then stops the engine
            )
            assert process.stdin is not None
            process.stdin.write(configuration.encode())
            process.stdin.close()
            return process
        finally:
            os.close(log)
    finally:
        os.close(program)


def free_memory() -> int:
    """Returns the free memory in bytes. It is the engine's limit, so that forged data cannot bring the host down."""
    try:
        text = Path("/proc/meminfo").read_text(encoding="ascii")
    except OSError:
        return 1 << 46
    match = re.search(r"^MemAvailable:\s+(\d+) kB", text, re.MULTILINE)
    return int(match[1]) * 1024 + 256 * _MIB if match else 1 << 46


async def _until_loaded(engine: CleanEngine, emit: Emit) -> None:
    while True:
        if engine.process.returncode is not None:
            raise engine.died()
        try:
            client = await engine.client()
            info = replies.info(await client.call("INFO"))
        except (NodeUnreachable, ReplyError):  # not listening yet, or exited
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0.02):
                    await engine.process.wait()
            continue
        try:
            while info.get("loading") == "1" or info.get("async_loading") == "1":
                _emit_progress(info, emit)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(0.1):
                        await engine.process.wait()
                info = replies.info(await client.call("INFO"))
            return
        except (NodeUnreachable, ReplyError):
            await engine.process.wait()


def _emit_progress(info: dict[str, str], emit: Emit) -> None:
    with contextlib.suppress(ValueError):
        done, total = int(info["loading_loaded_bytes"]), int(info["loading_total_bytes"])
        seconds = int(info.get("loading_eta_seconds", "0"))
        emit(
            Progress(
                "loading",
                round(done / _MIB, 1),
                round(max(done, total) / _MIB, 1),
                f"MiB  {max(0, seconds)} s left",
            )
        )
