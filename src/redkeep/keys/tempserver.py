"""Runs a temporary server that loads untrusted data. It has no privileges, no network, and a minimal configuration.

The server can write to its folder, so the files there are untrusted too. Redkeep does not follow links in that folder.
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
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from redkeep.errors import EngineError, NodeUnreachable, RedkeepError, ReplyError, UnreadableData
from redkeep.install import bundled
from redkeep.keys.datafiles.content import local_file
from redkeep.keys.datafiles.rdb import read_rdb, read_start
from redkeep.keys.datafiles.reader import DamagedRdb
from redkeep.keys.memoryguard import available_memory, guarded
from redkeep.keys.primaries import Primaries, primaries_of_client
from redkeep.messages import tr
from redkeep.model.engine.versions import Capability, Engine, Flavor, Version, oldest_that_reads
from redkeep.model.events import Emit, Note, Progress
from redkeep.run.waiting import Pending, wait_or_fail
from redkeep.wire import replies
from redkeep.wire.client import Client

#: The name of a temporary server in errors and messages.
SERVER_TITLE = tr("the temporary server")
_SOCKET, LOG = "engine.sock", "log"
#: The timeout for a reply, long enough for SAVE of a large data set.
_TIMEOUT_SECONDS = 6 * 3600.0
_MIB = 1 << 20
_SCRIPT_BYTES = 8192
_BAD_LISTPACK = re.compile(r"listpack integrity check failed", re.IGNORECASE)
#: If loading fails, the server checks the file and logs the exact offset of the error in this form. An earlier log
#: line has an offset too, but it can be wrong by 2 MB (rdb.c: rdbReportError, redis-check-rdb.c: rdbCheckError).
_ERROR_OFFSET = re.compile(r"--- RDB ERROR DETECTED ---\s*\[offset (\d+)\]")
#: The errors of rdb.c and aof.c that name a module's type or command. Modules name their commands like JSON.SET.
_OF_A_MODULE = re.compile(
    r"The RDB file contains (?:AUX )?module data.*?'([\w-]{9})'|[Uu]nknown command '(\w{2,}\.[\w.]+)'"
)
_ERROR_WORDS = re.compile(
    r"error|can't|cannot|wrong|unknown|fatal|corrupt|fail|bad file|unexpected|short read|module|version|terminat|exiting|"
    r"abort|denied|memory",
    re.IGNORECASE,
)
_ROUTINE_LINE = re.compile(
    r"oO0|(Redis|Valkey) version=|Configuration loaded|Server initialized|Ready to accept|WARNING Memory overc|Loading |"
    r"RDB memory usage|Static Module|successfully loaded|Cleaning slot migration"
)


@dataclass(frozen=True)
class Binary:
    """A redis-server or valkey-server program on this computer."""

    path: Path
    engine: Engine
    #: the lines of a node's modules.conf on this machine (``load_lines`` in model/modules/installed.py)
    modules: tuple[str, ...] = ()
    #: whether Redkeep has chosen it, and may take another bundled one
    is_chosen: bool = False


async def binary_at(path: Path | None, emit: Emit, flavor: Flavor = "valkey") -> Binary:
    """Returns the binary at ``path``. If ``path`` is ``None``, downloads the newest ``flavor``, unless it is cached.

    Raises ``EngineError``.
    """
    if path is None:
        build = await bundled.on_this_computer(lambda text: emit(Note(text)), flavor)
        return Binary(Path(build.server), build.engine, is_chosen=True)
    # Do not resolve links: redis-server can link to redis-check-rdb, and the name decides what the program does.
    path = path.expanduser().absolute()  # noqa: ASYNC240
    hint = tr("give the path of a redis-server with --server PATH")
    if not path.is_file() or not os.access(path, os.X_OK):
        raise EngineError(tr("not an executable file"), where=str(path), next=hint)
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
        raise EngineError(
            tr("this program does not start: {error}", error=error), where=str(path), next=hint
        ) from None
    except EngineError as error:
        raise EngineError(error.what, where=str(path), next=hint) from None


@dataclass(frozen=True)
class LoadOptions:
    """How a temporary server loads the data in its folder."""

    #: load ``appendonlydir`` or ``appendonly.aof``, instead of ``dump.rdb``
    aof: bool = False
    databases: int = 16
    #: accept an RDB version that is newer than the server's own
    relaxed: bool = False
    #: verify the checksum of the RDB file
    checksum: bool = True
    #: extra configuration lines
    settings: tuple[str, ...] = ()


class LoadFailed(UnreadableData):
    """The temporary server failed to load the data.

    ``reason`` is the explanation in its log. ``offset`` is the position of the error in the file, if the log has it.
    """

    def __init__(self, what: str, *, where: str, next: str, offset: int | None, reason: str) -> None:
        super().__init__(what, where=where, next=next)
        self.offset, self.reason = offset, reason


@dataclass
class TemporaryServer:
    """A running temporary server. Created by ``run_temporary_server``."""

    folder: Path
    binary: Binary
    process: asyncio.subprocess.Process
    folder_descriptor: int
    #: the size of the log file before this server started
    log_start: int
    clients: list[Client] = field(default_factory=list)

    async def client(self) -> Client:
        """Opens a new connection, which is closed when the server stops."""
        # Use the descriptor, because the path may be too long for a socket address.
        folder = (
            f"/proc/self/fd/{self.folder_descriptor}" if sys.platform.startswith("linux") else self.folder
        )
        opener = partial(asyncio.open_unix_connection, f"{folder}/{_SOCKET}", limit=_MIB)
        client = await Client.open(opener, where=SERVER_TITLE, timeout=_TIMEOUT_SECONDS)
        self.clients.append(client)
        return client

    async def wait_for_exit(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self.process.wait()

    async def primaries(self) -> Primaries:
        """Returns the server in the form that is needed to copy or compare keys."""
        return await primaries_of_client(SERVER_TITLE, await self.client())

    async def save(self, into: Path) -> None:
        """Saves the data to a new RDB file that only its owner can read. Raises ``RedkeepError``."""
        try:
            await (await self.client()).call("SAVE")
        except ReplyError as error:
            hint = tr("check that the disk is not full, and read the file `log` in that folder")
            what = tr("the temporary server cannot save: {reason}", reason=error.what)
            raise RedkeepError(what, where=str(self.folder), next=hint) from None
        path = self.folder / "dump.rdb"
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            info = os.fstat(descriptor)
            if not stat.S_ISREG(info.st_mode) or info.st_nlink != 1:
                what = tr("the file that the temporary server saved is a link or a special file")
                raise UnreadableData(what, where=str(path), next=tr("run the command again"))
            if os.geteuid() == 0:
                os.fchown(descriptor, 0, 0)
            os.fchmod(descriptor, 0o600)
            os.fsync(descriptor)
            path.replace(into)
        finally:
            os.close(descriptor)

    def exit_error(self) -> LoadFailed:
        """Returns an error that explains, from the log, why the server has exited."""
        try:
            with os.fdopen(os.open(self.folder / LOG, os.O_RDONLY | os.O_NOFOLLOW), "rb") as file:
                file.seek(max(self.log_start, file.seek(0, os.SEEK_END) - 20_000))
                log = replies.text(file.read())
        except OSError:
            log = ""
        status = self.process.returncode or 0
        reason = _failure_reason(log)
        if status < 0:
            what = tr(
                "the temporary server was killed by {signal}: {reason}",
                signal=signal.Signals(-status).name,
                reason=reason,
            )
        elif "Out Of Memory" in log:
            what = tr(
                "the temporary server needed more memory than this machine has free: {reason}", reason=reason
            )
        else:
            what = tr("the temporary server refused the data: {reason}", reason=reason)
        hint = tr("try another copy of the data, or the server version that wrote it: --server PATH")
        where = tr("{engine}, log in {path}", engine=self.binary.engine, path=self.folder / LOG)
        offset = int(match[1]) if (match := _ERROR_OFFSET.search(log)) else None
        if named := _OF_A_MODULE.search(log):
            reason = tr("the data needs a module that the temporary server lacks")
            what = reason = reason + f" ({named[1] or named[2]})"
            hint = tr("load it with a server that has the same modules as the one that wrote it")
        return LoadFailed(what, where=where, next=hint, offset=offset, reason=reason)


def _failure_reason(log: str) -> str:
    """Returns the first log line that explains the failure. Crash reports are ignored."""
    lines = []
    for line in log.splitlines():
        if "=== " in line or "STACK TRACE" in line:
            break
        match = re.match(r"^\d+:\w \d\d \w{3} \d{4} [\d:.]+ [#*] (.*)", line)
        if match or line.startswith(("***", ">>>", "Fatal", "[offset")):
            lines.append(match[1] if match else line)
    unusual = [line for line in lines if not _ROUTINE_LINE.search(line)]
    errors = (
        [line for line in unusual if _ERROR_WORDS.search(line)] or unusual or [tr("its log gives no reason")]
    )
    return " ".join(errors[0].split())[:300]


@contextlib.asynccontextmanager
async def run_temporary_server(
    folder: Path, binary: Binary, load: LoadOptions, emit: Emit
) -> AsyncIterator[TemporaryServer]:
    """Starts a server in ``folder`` and waits for the data to load. The server may change the folder, so pass a copy.

    Raises ``LoadFailed`` if it cannot load the data, and ``EngineError`` if it does not start at all.
    """
    async with contextlib.AsyncExitStack() as stack:
        try:
            server = await stack.enter_async_context(_running(folder, binary, load, emit))
        except _Misread as failed:
            other = (
                await bundled.reader_of(failed.writer, lambda text: emit(Note(text)))
                if binary.is_chosen
                else None
            )
            if other is None:
                raise
            server = await stack.enter_async_context(
                _running(folder, Binary(Path(other.server), other.engine), load, emit)
            )
        yield server


class _Misread(LoadFailed):
    """The file is sound, but this release lays out some of its values in another way."""

    writer: Engine


@contextlib.asynccontextmanager
async def _running(
    folder: Path, binary: Binary, load: LoadOptions, emit: Emit
) -> AsyncIterator[TemporaryServer]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        (folder / _SOCKET).unlink(missing_ok=True)
        log_start = (folder / LOG).lstat().st_size if (folder / LOG).exists() else 0
        process = await start_confined(folder, binary, (str(binary.path), "-"), _configuration(binary, load))
        server = TemporaryServer(folder, binary, process, descriptor, log_start)
        try:
            with guarded(process):
                try:
                    await _wait_until_loaded(server, emit)
                except LoadFailed as failed:
                    raise (
                        await asyncio.to_thread(_unknown_format, folder, binary.engine, load, failed)
                        or failed
                    ) from None
                yield server
        finally:
            for client in server.clients:
                client.close()
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                await process.wait()
            (folder / _SOCKET).unlink(missing_ok=True)
    finally:
        os.close(descriptor)


def _unknown_format(folder: Path, engine: Engine, load: LoadOptions, failed: LoadFailed) -> LoadFailed | None:
    """Returns the error for a snapshot that is in a format which this engine lacks. The log's words do not decide that."""
    names = ("appendonly.aof", "appendonlydir/appendonly.aof", "appendonlydir/base.rdb")
    for name in names if load.aof else ("dump.rdb",):
        with contextlib.suppress(OSError, DamagedRdb), local_file(folder / name) as content:
            # The checksum of a snapshot can be followed by the script of ``backup/expired.py``.
            tail = content.read(max(0, content.size - _SCRIPT_BYTES), _SCRIPT_BYTES)
            if (at := tail.rfind(b"\r\n$4\r\nEVAL\r\n")) >= 0:
                content.size -= len(tail) - tail.rfind(b"*", 0, at)
            rdb = read_start(content)
            highest = engine.reads_rdb_of(Engine(rdb.flavor, Version(0)))
            if (
                rdb.version > highest
                and not (load.relaxed and oldest_that_reads(rdb.flavor, rdb.version))
                and (engine.is_known or engine.flavor != rdb.flavor)
            ):
                unknown = tr("RDB version {number}", number=rdb.version)
            elif (
                not rdb.newer_format
                and (rdb := read_rdb(content, find_suspects=False)).unknown_code is not None
            ):
                unknown = rdb.problem
            elif (writer := rdb.writer) and engine.misreads(writer) and _BAD_LISTPACK.search(failed.reason):
                hint = tr("use the server that wrote it, or a later one: --server PATH")
                why = engine.why_misread(writer)
                misread = _Misread(why, where=SERVER_TITLE, next=hint, offset=None, reason=why)
                misread.writer = writer
                return misread if rdb.reached_end and not rdb.problem else None
            else:
                return None
            what = tr(
                "{engine} cannot load the file, which has {unknown}. A server that could read it is {server}",
                engine=engine.name,
                unknown=unknown,
                server=rdb.suitable_server,
            )
            hint = tr("use the server that wrote it, or a later one: --server PATH")
            return LoadFailed(what, where=SERVER_TITLE, next=hint, offset=None, reason=unknown)
    return None


def _chown_to_nobody(folder: Path) -> int:
    """Returns the UID of the user ``nobody``. The parent folder stays private, so the server cannot leave ``folder``."""
    try:
        user = pwd.getpwnam("nobody").pw_uid
    except KeyError:
        user = 65534
    for here, folders, files in os.walk(folder):
        for name in (".", *folders, *files):
            os.chown(os.path.join(here, name), user, user, follow_symlinks=False)  # noqa: PTH118
    return user


def _configuration(binary: Binary, load: LoadOptions) -> str:
    engine = binary.engine
    lines = [
        *binary.modules,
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
        lines += ["enable-protected-configs no", "enable-debug-command no", "enable-module-command no"]
    if load.relaxed and engine.supports(Capability.RELAXED_RDB):
        lines.append("rdb-version-check relaxed")
    return "\n".join([*lines, *load.settings]) + "\n"


async def start_confined(
    folder: Path, binary: Binary, command: tuple[str, str], configuration: str = ""
) -> asyncio.subprocess.Process:
    """Starts the program through ``confine.py``; for root, as the user ``nobody``. It writes to the file ``LOG``.

    The configuration is passed on standard input, because the server's user might be unable to read a file.
    """
    user = _chown_to_nobody(folder) if os.geteuid() == 0 else 0
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW
    with binary.path.open("rb") as program, os.fdopen(os.open(folder / LOG, flags, 0o600), "ab") as log:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", "redkeep.keys.confine"),
            *(str(os.getpid()), str(user), str(free_memory()), str(program.fileno())),
            *command,
            cwd=folder,
            stdin=asyncio.subprocess.PIPE,
            stdout=log,
            stderr=log,
            pass_fds=(program.fileno(),),
            start_new_session=True,  # Ctrl-C goes to Redkeep, which then stops the server
        )
    assert process.stdin is not None
    process.stdin.write(configuration.encode())
    process.stdin.close()
    return process


def free_memory() -> int:
    """Returns the bytes of available memory on this machine, plus a margin of 256 MiB.

    A temporary server is limited to this amount, so that malicious data cannot use up the machine's memory.
    """
    return available_memory() + 256 * _MIB


async def _wait_until_loaded(server: TemporaryServer, emit: Emit) -> None:
    client: Client | None = None

    async def loaded() -> bool | Pending:
        nonlocal client
        if server.process.returncode is not None:
            raise server.exit_error()
        try:
            client = await server.client() if client is None or client.closed else client
            info = replies.info(await client.call("INFO"))
        except NodeUnreachable, ReplyError:  # the server does not listen yet, or has exited
            return False
        if "1" not in (info.get("loading"), info.get("async_loading")):
            return True
        done = 0
        with contextlib.suppress(ValueError):
            done, total = int(info["loading_loaded_bytes"]), int(info["loading_total_bytes"])
            unit = "MiB  " + tr(
                "{seconds:.0f} s left", seconds=max(0, int(info.get("loading_eta_seconds", "0")))
            )
            emit(Progress(tr("loading"), round(done / _MIB, 1), round(max(done, total) / _MIB, 1), unit))
        await server.wait_for_exit(0.08)  # ten reports a second are enough
        return Pending(progress=(done,))

    what = tr("the temporary server to be ready")
    await wait_or_fail(what, loaded, stalled_after=300, where=SERVER_TITLE, next=tr("try again"))
