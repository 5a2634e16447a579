"""The operator's computer: it runs the command of some commit, and judges what every output must obey."""

from __future__ import annotations

import io
import json
import os
import shlex
import signal
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import IO, Any

from tests.lab.workloads.stopwatch import Stopwatch
from tests.preloaded import Process
from tests.releases.libraries import SUFFIX, add_libraries

from .places import Place
from .verdicts import Violation

ROOT = Path(__file__).parent.parent.parent
_DOCUMENTED = (0, 1, 2, 3, 4, 130)
_LIMIT_S, _SILENT_S = 420, 30
#: The exit statuses of a command that did not try its work.
REFUSED = (2, 4)


@dataclass(frozen=True)
class Result:
    words: tuple[str, ...]
    status: int
    out: str
    err: str
    began: float
    ended: float
    #: the longest time without output, in seconds
    silence: int = 0

    @property
    def ok(self) -> bool:
        return self.status == 0

    @property
    def json(self) -> Any:
        """The document of ``--json``. Empty if there is none."""
        try:
            return json.loads(self.out)
        except ValueError:
            return {}

    @property
    def unknown(self) -> bool:
        """Whether this commit lacks the command, an option, or a key of the file."""
        text = (self.out + self.err).lower()
        return self.status == 2 and any(
            w in text for w in ("no such ", "unknown key", "unknown option", "unknown command")
        )

    def __str__(self) -> str:
        error = self.json.get("error") if isinstance(self.json, dict) else None
        text = " | ".join(map(str, error.values())) if error else (self.err + self.out).strip()[-600:]
        return f"redkeep {shlex.join(self.words)}: exit status {self.status}: {text}"


@cache
def source_of(commit: str) -> Path:
    """Returns the folder with the Python package of a commit. The empty name is this working tree."""
    if not commit:
        return ROOT / "src"
    folder = ROOT / "build/histories/commits" / f"{commit}-{SUFFIX}"
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, capture_output=True, check=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as temporary:
            with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
                files.extractall(temporary)
            add_libraries(Path(temporary, "src"))
            if not folder.exists():
                Path(temporary, "src").rename(folder)
    return folder


_DOWNLOAD = """
import asyncio, os
from redkeep.install import condaforge

for name in ("valkey", "rclone", "python"):
    for program in [p for p in condaforge.pinned(os.uname().machine) if p.folder.startswith(name)][:1]:
        asyncio.run(condaforge.fetch(program, print))
"""


def download_programs(commit: str) -> None:
    """Each commit pins its own builds, and cannot download them from inside a test's network."""
    if (source_of(commit) / "redkeep/install/condaforge").is_dir():
        environment = os.environ | {"PYTHONPATH": str(source_of(commit))}
        subprocess.run([sys.executable, "-c", _DOWNLOAD], env=environment, check=True)


class Computer:
    def __init__(self, place: Place, folder: Path, log: Callable[[str], None], commit: str) -> None:
        self._place, self._parent, self._log = place, folder, log
        self.commit = commit
        self.variables: dict[str, str] = {}
        #: No output may contain these, unless it was asked for.
        self.secrets: set[str] = set()
        #: a further judge of each output
        self.judge: Callable[[Result], None] = lambda result: None
        self._number = 0
        #: the words of a command without its file -> the ``next_argv`` that is typed for them, in another folder
        self.advised: dict[tuple[str, ...], list[str]] = {}
        self.replace()

    @property
    def file(self) -> Path:
        return self.folder / "redkeep.yaml"

    def replace(self) -> None:
        """Goes on at another computer, which has only the deployment file and SSH access."""
        text = self.file.read_text() if self._number else ""
        self._number += 1
        self.folder = self._parent / f"computer-{self._number}"
        (self.folder / "bin").mkdir(parents=True)
        self._home = self._place.prepare_home(self._number)
        if text:
            self.file.write_text(text)
        command = self.folder / "bin/redkeep"
        command.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m redkeep "$@"\n')
        command.chmod(0o755)

    def _environment(self) -> dict[str, str]:
        inherited = {key: value for key, value in os.environ.items() if key != "PYTHONDONTWRITEBYTECODE"}
        variables = {
            "HOME": str(self._home),
            "XDG_CACHE_HOME": os.environ.get("XDG_CACHE_HOME", str(Path.home() / ".cache")),
            "XDG_STATE_HOME": str(self.folder / "state"),
            "PATH": f"{self.folder}/bin:{os.environ['PATH']}",
            "PYTHONPATH": str(source_of(self.commit)),
            "REDKEEP_SOURCE_MIRROR": "/nonexistent/redkeep-tests",
            "LC_ALL": "C.UTF-8",
        }
        return inherited | variables | self.variables

    def start(self, words: Sequence[str], out: IO[str], err: IO[str], here: bool = False) -> Process:
        """Starts ``redkeep WORDS``. With ``here``, it runs in the network of the applications."""
        network = self._place.lab.network_of() if self._place.lab and not here else None
        streams = out.fileno(), err.fileno()
        folder = self.folder
        for short, argv in self.advised.items():
            if tuple(words[: len(short)]) == short:
                words, folder = [*argv[1:], *words[len(short) :]], self.folder / "bin"
                self._log(f"in another folder: {shlex.join(argv)}")
        return Process(words, folder, self._environment(), streams, network, source_of(self.commit))

    def run(
        self, *words: str, meanwhile: Callable[[Process], None] | None = None, here: bool = False
    ) -> Result:
        """Runs ``redkeep WORDS``. ``meanwhile`` is called once the command has started."""
        result = self._finish(words, lambda out, err: self.start(words, out, err, here), meanwhile)
        text = result.out + result.err
        if "Traceback (most" in text or "this is a bug in Redkeep" in text:
            raise Violation("bad-output", str(result))
        if result.status not in _DOCUMENTED and not (meanwhile and result.status < 0):
            raise Violation("bad-output", str(result))
        if "--json" in words and result.status in (0, 3) and not result.json:
            raise Violation("bad-output", f"no JSON document: {result}")
        if result.silence >= _SILENT_S and not self.commit and words[0] not in ("watch", "top", "cli"):
            raise Violation("bad-output", f"silent for {result.silence} s: {result}")
        revealed = "--reveal" in words or words[:2] == ("backup", "key")
        if not revealed and any(secret in text for secret in self.secrets):
            raise Violation("bad-output", f"a secret is in the output of redkeep {shlex.join(words)}")
        self.judge(result)
        return result

    def paste(self, line: str) -> Result:
        """Pastes a line into a shell."""
        options = {"cwd": self.folder, "env": self._environment(), "stdin": subprocess.DEVNULL}
        argv = ["bash", "-c", line]
        return self._finish(
            (line,), lambda out, err: self._place.popen(argv, stdout=out, stderr=err, **options)
        )

    def _finish(self, words: tuple[str, ...], start: Callable[..., Any], meanwhile: Any = None) -> Result:
        began = time.time()
        with (
            tempfile.TemporaryFile("w+", errors="replace") as out,
            tempfile.TemporaryFile("w+", errors="replace") as err,
        ):
            process = start(out, err)
            try:
                with _silences(process, out, err) as silences:
                    if meanwhile:
                        meanwhile(process)
                    hangs = not _ends(process, Stopwatch(self._place.lab))
            finally:
                process.send_signal(signal.SIGKILL)
                process.wait()
            out.seek(0)
            err.seek(0)
            result = Result(
                words, process.returncode, out.read(), err.read(), began, time.time(), max(silences)
            )
        output = "" if "--reveal" in words else f"\n{result.err}{result.out}".replace("\n", "\n      | ")
        self._log(f"$ {shlex.join(words)}: {result.status} after {result.ended - began:.1f} s{output}")
        if hangs:
            raise Violation("bad-output", f"no end after {_LIMIT_S} s: {result}")
        return result


def _ends(process: Process, stopwatch: Stopwatch) -> bool:
    while stopwatch.seconds() < _LIMIT_S:
        with suppress(subprocess.TimeoutExpired):
            process.wait(5)
            return True
    return False


@contextmanager
def _silences(process: Process, *files: IO[str]) -> Iterator[list[int]]:
    """Notes each second for how long the files have not grown, while the process is neither suspended nor dead."""
    silences, ended = [0], threading.Event()

    def watch() -> None:
        size = 0
        with suppress(OSError):
            while not ended.wait(1):
                state = Path(f"/proc/{process.pid}/stat").read_text().rpartition(") ")[2][0]
                before, size = size, sum(os.fstat(file.fileno()).st_size for file in files)
                silences.append(silences[-1] + 1 if size == before and state not in "TZ" else 0)

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield silences
    finally:
        ended.set()
        thread.join()
