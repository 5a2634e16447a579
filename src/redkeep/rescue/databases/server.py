"""Runs a temporary database server and its clients on a copy of rescued data, in a sandbox (``rescue/sandbox.py``).

A watchdog kills the server after ``max_idle_s`` without I/O or output, or when the server runs far too long for
the amount of data. The server never outlives this process. ``mysql.py`` and ``postgres.py`` have the subclasses.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any, ClassVar

from redkeep.errors import EngineError
from redkeep.messages import joined, tr
from redkeep.model.events import Emit, Note
from redkeep.rescue import sandbox
from redkeep.rescue.databases.datadir import DataDirectory
from redkeep.rescue.disk.tree import CHUNK, Tree
from redkeep.rescue.inspection.diskscan import DiskScan

#: A dump may be this many times as large as the data files, plus a margin in bytes. Only a loop in damaged pages, or an
#: attempt to fill our disk, produces more.
_MAX_DUMP_RATIO, _DUMP_MARGIN = 60, 256 << 20
#: Receives the output of a client.
Write = Callable[[bytes], object]


class ServerError(Exception):
    """The server did not start, or a query or dump failed. The message gives the reason."""


def find_program(folders: Sequence[Path], *names: str) -> Path | None:
    """Returns the first of these programs that exists in one of the folders."""
    candidates = (folder / name for name in names for folder in folders)
    return next((file for file in candidates if file.is_file() and os.access(file, os.X_OK)), None)


def folders_to_search(server_dir: str, defaults: Sequence[Path]) -> list[Path]:
    """Returns the folders to search for programs: those below ``server_dir`` (option --server), or else ``defaults``."""
    if not server_dir:
        return list(defaults)
    install_dir = Path(server_dir).resolve()
    beside = [install_dir.parent] if install_dir.is_file() else []  # the option names the server program
    install_dir = beside[0] if beside else install_dir
    install_dir = install_dir.parent if install_dir.name in ("bin", "sbin", "libexec") else install_dir
    return [install_dir / "bin", install_dir / "sbin", install_dir / "libexec", *beside]


def page_starts(chunk: bytes, offset: int, page_bytes: int) -> range:
    """Returns the positions in a chunk at which complete pages start. ``offset`` is the chunk's offset in its file."""
    return range(-offset % page_bytes, len(chunk) - page_bytes + 1, page_bytes)


class DatabaseServer(ABC):
    """A database server in a sandbox. ``folders`` are the folders of its programs.

    Inside the sandbox, ``sandbox_dir`` appears as ``/work``, and the copy of the data is in ``/work/data``.
    """

    #: Recovery modes to try in order. The empty string is a normal start; later modes ignore more and more damage.
    RECOVERY_MODES: ClassVar[tuple[str, ...]]
    #: Shell commands, shown to the user, that load a dump and verify the loaded data.
    LOAD: ClassVar[str]
    VERIFY: ClassVar[str]
    #: Returns the paths on the old disk that might be data directories.
    find_datadirs: ClassVar[staticmethod[[DiskScan], list[bytes]]]

    def __init__(
        self, work_dir: Path, datadir: DataDirectory, folders: Sequence[Path], max_idle_s: float, emit: Emit
    ) -> None:
        if not shutil.which("bwrap"):
            raise EngineError(
                tr("bubblewrap is not installed"), where="bwrap", next="apt-get install bubblewrap"
            )
        self.datadir, self.folders, self.recovery_mode = datadir, folders, self.RECOVERY_MODES[0]
        #: The server program, if the user named one. Otherwise it is searched in ``folders``.
        self.program: Path | None = None
        #: The index in ``RECOVERY_MODES`` of the first mode to try.
        self.first_mode = 0
        self._work_dir, self._max_idle_s, self._emit = work_dir, max_idle_s, emit
        self._sandbox_number = 0
        self._process: subprocess.Popen[bytes] | None = None
        self._output_bytes = 0  # the total output of all clients
        self._deadline = 0.0  # in monotonic time
        self._kill_reason = ""  # why the watchdog killed the server
        #: The log of the first successful start, which shows what crash recovery did.
        self.recovery_log = ""
        #: The highest log sequence number (LSN) of any page. If it is past the end of the redo log or write-ahead log,
        #: that page was copied later than the log.
        self.max_lsn = 0
        self._restart_error = ""  # why the server could not be restarted
        # These are anonymous files, because the server could replace named files in the sandbox with links to the
        # operator's files.
        self._log: IO[bytes] = tempfile.TemporaryFile()  # noqa: SIM115
        self._client_stderr: IO[bytes] = tempfile.TemporaryFile()  # noqa: SIM115

    @property
    def sandbox_dir(self) -> Path:
        return self._work_dir / str(self._sandbox_number)

    @staticmethod
    @abstractmethod
    def describe(scan: DiskScan, path: bytes, /) -> dict[str, Any] | None:
        """Returns the ``rescue inspect`` entry for the path, or None if it is not a data directory."""

    @staticmethod
    @abstractmethod
    def select_files(tree: Tree, datadir: DataDirectory) -> None:
        """Adds the files to copy to ``datadir``."""

    @staticmethod
    @abstractmethod
    def program_folders(description: Mapping[str, Any], server: str) -> list[Path]:
        """Returns the folders with the programs that read this data, or [] if a program is missing.

        ``description`` is the result of ``describe``, and ``server`` is the value of the option --server.
        """

    @staticmethod
    @abstractmethod
    def install_hint(description: Mapping[str, Any]) -> tuple[str, str]:
        """Returns a folder name, and the start of a command line that installs a suitable server version there."""

    @staticmethod
    @abstractmethod
    def max_page_lsn(name: bytes, data: bytes, offset: int) -> int:
        """Returns the highest LSN (log sequence number) of the pages in a chunk of a file."""

    @abstractmethod
    def prepare_sandbox(self) -> None:
        """Creates the files, other than data, that the server needs in a new sandbox."""

    @abstractmethod
    def start(self) -> None:
        """Starts the server in ``self.recovery_mode``. Raises ``ServerError``."""

    def program_path(self, *names: str) -> str:
        """Returns the path of the first of these programs that exists."""
        path = find_program(self.folders, *names)
        if path is None:
            raise ServerError(tr("there is no program {name}", name=names[-1]))
        return str(path)

    def recover(self, tree: Tree) -> list[dict[str, Any]]:
        """Copies the data, and starts the server on the copy in the first recovery mode that works.

        Returns the modes that failed, each with the reason. Raises ``ServerError`` if all modes fail.
        """
        self.sandbox_dir.mkdir(mode=0o700, parents=True)
        for name, data, offset in self.datadir.copy(tree, self.sandbox_dir / "data", self._emit):
            self.max_lsn = max(self.max_lsn, self.max_page_lsn(name, data, offset))
        sandbox.chown_to_user(self.sandbox_dir.rglob("*"))
        # With the default of --patience, this is one hour, plus five minutes for each GiB.
        allowed_seconds = self._max_idle_s * (12 + self.datadir.size / 2**30)
        self._deadline = time.monotonic() + allowed_seconds
        failed_modes: list[dict[str, Any]] = []
        for level, mode in list(enumerate(self.RECOVERY_MODES))[self.first_mode :]:
            self.recovery_mode = mode
            self._emit(Note(joined(" ", filter(None, [tr("starting a server on the copy"), mode]))))
            try:
                self.restart()
                return failed_modes
            except ServerError as error:
                failed_modes.append(
                    {"how": self.recovery_mode or "as it is", "level": level, "why": str(error)}
                )
                self._emit(Note(tr("the server does not start: {error}", error=error)))
        raise ServerError(
            tr("the server does not start on the copy: {reason}", reason=failed_modes[0]["why"])
        )

    def restart(self) -> None:
        """Starts the server in a new sandbox."""
        self.new_sandbox()
        self.start()

    def new_sandbox(self) -> None:
        """Stops the server, and moves only its data into a new sandbox."""
        self.stop()
        previous = self.sandbox_dir
        self._sandbox_number += 1
        self.sandbox_dir.mkdir(mode=0o700)
        self.prepare_sandbox()
        (previous / "data").rename(self.sandbox_dir / "data")
        shutil.rmtree(previous, ignore_errors=True)
        sandbox.chown_to_user([self.sandbox_dir, *self.sandbox_dir.iterdir()])

    @contextmanager
    def restart_after_crash(self) -> Iterator[None]:
        """Wraps a query. If the query crashes the server, restarts the server for the next query."""
        if self._restart_error:
            raise ServerError(self._restart_error)
        try:
            yield
        except ServerError:
            if self.has_exited():
                try:
                    self.restart()
                except ServerError as error:
                    self._restart_error = tr("the server crashed and did not restart: {error}", error=error)
            raise

    def launch(self, argv: Sequence[str], is_ready: Callable[[], bool]) -> None:
        """Starts the server and waits until it is ready. Raises ``ServerError``, or ``EngineError`` if the sandbox fails."""
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = process = self._spawn(argv, subprocess.DEVNULL, self._log, subprocess.STDOUT)
        last_note = time.monotonic()
        with self.watchdog():
            while process.poll() is None:
                if is_ready():
                    return
                time.sleep(0.05)
                if time.monotonic() - last_note > 5:
                    last_note = time.monotonic()
                    line = _last_line(self.log, tr("no output yet"))
                    self._emit(Note(tr("waiting for the server: {line}", line=line)))
        self._check_sandbox(self.log, argv[0])
        raise ServerError(self._kill_reason or first_error(self.log, process.returncode))

    def _spawn(self, argv: Sequence[str], stdin: int, stdout: Any, stderr: Any) -> subprocess.Popen[bytes]:
        # A server from an unpacked archive has its libraries beside its programs, so the sandbox needs the parent folder.
        install_dir = self.folders[0].parent
        program_dirs = [] if install_dir.is_relative_to("/usr") else [install_dir]
        return sandbox.start(self.sandbox_dir, argv, program_dirs, stdin=stdin, stdout=stdout, stderr=stderr)

    def _check_sandbox(self, stderr: str, program: str) -> None:
        """Raises ``EngineError`` if the sandbox failed before the program started."""
        if stderr.startswith(("bwrap: ", "setpriv: ")):
            hint = tr("run the command with sudo, on a host that allows namespaces")
            if "exec" in stderr:
                hint = tr(
                    "use a program for this CPU type, in a directory that all users can read (chmod -R a+rX)"
                )
            raise EngineError(_last_line(stderr), where=program, next=hint)

    def run_client(
        self,
        argv: Sequence[str],
        write: Write = lambda data: None,
        input_data: bytes = b"",
        size: int | None = None,
    ) -> None:
        """Runs a client with ``input_data`` as input, and passes its output to ``write``.

        ``size`` is the number of bytes in the files to dump (default: all files). The output limit grows with it.
        Raises ``ServerError``, possibly after partial output.
        """
        bytes_left = _DUMP_MARGIN + _MAX_DUMP_RATIO * (self.datadir.size if size is None else size)
        self._client_stderr = tempfile.TemporaryFile()  # noqa: SIM115
        with tempfile.TemporaryFile() as stdin:
            stdin.write(input_data)
            stdin.seek(0)
            process = self._spawn(argv, stdin.fileno(), subprocess.PIPE, self._client_stderr)
        assert process.stdout is not None
        try:
            with self.watchdog(process), process.stdout as pipe:
                while data := os.read(pipe.fileno(), CHUNK):
                    self._output_bytes += len(data)
                    bytes_left -= len(data)
                    if bytes_left < 0:
                        raise ServerError(tr("the dump was stopped: it is far larger than its data files"))
                    write(data)
                process.wait()
        finally:
            process.kill()
            status = process.wait()
        if status != 0:
            self._check_sandbox(self.errors, argv[0])
            raise ServerError(self.failure_reason(first_error(self.errors, status)))

    @property
    def log(self) -> str:
        """The tail of the server's log."""
        return _tail(self._log)

    @property
    def errors(self) -> str:
        """The tail of the last client's standard error."""
        return _tail(self._client_stderr)

    def failure_reason(self, default: str) -> str:
        """Returns why a query failed: because the server was killed or died, or else for the reason ``default``."""
        return self._kill_reason or (tr("the server died during the query") if self.has_exited() else default)

    def has_exited(self) -> bool:
        if self._process is None:
            return False
        try:
            self._process.wait(0.5)
        except subprocess.TimeoutExpired:
            return False
        return True

    @contextmanager
    def watchdog(self, client: subprocess.Popen[bytes] | None = None) -> Iterator[None]:
        """Kills the server if it stays idle or passes its deadline. If no server runs, applies to ``client``."""
        self._kill_reason = ""
        finished = threading.Event()
        watcher = threading.Thread(target=self._watch, args=(self._process or client, finished), daemon=True)
        watcher.start()
        try:
            yield
        finally:
            finished.set()
            watcher.join()

    def _watch(self, process: subprocess.Popen[bytes], finished: threading.Event) -> None:
        last_activity, idle_since = self._activity(process.pid), time.monotonic()
        while not finished.wait(min(1.0, self._max_idle_s / 4)):
            activity = self._activity(process.pid)
            if activity != last_activity:
                last_activity, idle_since = activity, time.monotonic()
            if time.monotonic() - idle_since > self._max_idle_s:
                self._kill_reason = tr(
                    "the server did nothing for {seconds:.0f} s and was killed", seconds=self._max_idle_s
                )
            elif time.monotonic() > self._deadline:
                self._kill_reason = tr("the server ran far too long for this amount of data, and was killed")
            if self._kill_reason:
                process.kill()
                return

    def _activity(self, pid: int) -> tuple[Any, ...]:
        """Returns activity counters: the server's I/O and the clients' output. CPU use alone does not count."""
        counters = []
        pids_to_read = [pid]
        with suppress(OSError):
            while pids_to_read:  # all descendants of bubblewrap
                pid = pids_to_read.pop()
                pids_to_read += map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())
                counters.append(Path(f"/proc/{pid}/io").read_bytes())
        return tuple(counters), self._output_bytes

    def stop(self) -> None:
        """Kills the server without a clean shutdown, since it runs on a disposable copy."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


def _tail(file: IO[bytes]) -> str:
    size = os.fstat(file.fileno()).st_size
    return os.pread(file.fileno(), 65536, max(0, size - 65536)).decode(errors="replace")


def _last_line(text: str, default: str = "") -> str:
    lines = [line for line in text.splitlines() if line.strip()]
    return " ".join(lines[-1].split())[:300] if lines else default or tr("no reason given")


def first_error(log: str, status: int) -> str:
    """Returns the first error in a log, without its timestamp. ``status`` is the exit status of the program."""
    for line in log.splitlines():
        for label in ("[ERROR]", "PANIC:", "FATAL:", "ERROR:"):
            if label in line:
                return " ".join(line.partition(label)[2].split())[:300]
    if status > 128:  # bubblewrap reports a signal as 128 plus its number
        return tr("the program died of {signal}", signal=signal.Signals(status - 128).name)
    return _last_line(log)
