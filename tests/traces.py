"""What a test has run and started, and how to save it after a failure. ``tests/evidence.py`` decides when.

This file imports neither pytest nor Redkeep, because histories and benchmarks use the same runners.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

#: Names a folder for what must be saved before the test's outcome is known. Child processes inherit it.
EARLY = "REDKEEP_TEST_EVIDENCE"
FILE_BYTES = 512 << 10
_OUTPUT_CHARACTERS, _COMMANDS, _LOGS, _SEARCHED_FOLDERS = 8000, 300, 100, 2000
_SAVING_S, _PROGRAM_S = 90, 20
_LOG_NAMES = ("log", "output", "events", "journal")

Saver = Callable[[Path], None]


@dataclass
class Trace:
    """That of one test, or of a fixture that several tests share."""

    commands: deque[str] = field(default_factory=lambda: deque(maxlen=_COMMANDS))
    #: folders with logs, or with the ``.redkeep`` of a local deployment; the values are the commands' HOME
    folders: dict[Path, str] = field(default_factory=dict)


current = Trace()
#: Each running lab -> the functions that save its hosts.
labs: dict[object, Callable[[], list[Saver]]] = {}


def note_command(argv: Sequence[Any], began: float, status: object, *outputs: str | bytes | None) -> None:
    command = shlex.join(map(str, argv))[:_OUTPUT_CHARACTERS]
    lines = [f"{_clock(began)} $ {command}", f"status {status} after {time.time() - began:.2f} s"]
    for name, output in zip(("stdout", "stderr"), outputs, strict=False):
        if output:
            end = output[-_OUTPUT_CHARACTERS:]
            text = end.decode(errors="replace") if isinstance(end, bytes) else end
            lines.append(f"--- {name}{', its end' * (len(end) < len(output))}\n{text.rstrip()}")
    current.commands.append("\n".join(lines))


def note_folder(folder: Path, home: str = "") -> None:
    current.folders[Path(folder)] = home or current.folders.get(Path(folder), "")


def note_redkeep(arguments: Sequence[Any], folder: Path, variables: Mapping[str, str]) -> None:
    """Call it before the command. A test that fails often runs ``destroy`` on its way out, which deletes the logs."""
    note_folder(folder, variables.get("HOME", ""))
    if "destroy" in arguments:
        save_early("before-destroy", _deployment_savers(Path(folder), variables.get("HOME", "")))


def run(argv: Sequence[Any], shown: Sequence[Any] = (), **options: Any) -> subprocess.CompletedProcess[Any]:
    """Like ``subprocess.run``. ``shown`` is noted in place of ``argv``."""
    began = time.time()
    try:
        done = subprocess.run(argv, **options)
    except BaseException as error:
        outputs = (getattr(error, name, None) for name in ("stdout", "stderr"))
        note_command(shown or argv, began, getattr(error, "returncode", type(error).__name__), *outputs)
        raise
    note_command(shown or argv, began, done.returncode, done.stdout, done.stderr)
    return done


def savers_of(traces: Sequence[Trace]) -> list[Saver]:
    commands = [command for trace in traces for command in trace.commands.copy()]
    savers: list[Saver] = [save_load, lambda into: write(into / "commands.txt", "\n\n".join(commands), 8)]
    folders = {folder: home for trace in traces for folder, home in trace.folders.copy().items()}
    for folder, home in folders.items():
        savers += _deployment_savers(folder, home)
        if not any(parent in folders for parent in folder.parents):
            savers.append(partial(save_logs, folder, f"files/{folder.parent.name}-{folder.name}"))
    return savers + [saver for of_lab in labs.copy().values() for saver in of_lab()]


def save(into: Path, savers: Iterable[Saver], seconds: float = _SAVING_S) -> None:
    """Runs the savers at the same time. One that fails or hangs is named in ``incomplete.txt``."""
    problems: list[str] = []

    def guarded(saver: Saver) -> None:
        try:
            saver(into)
        except Exception:
            problems.append(traceback.format_exc())

    try:
        threads = {threading.Thread(target=guarded, args=[saver], daemon=True): saver for saver in savers}
        for thread in threads:
            thread.start()
        deadline = time.monotonic() + seconds
        for thread, saver in threads.items():
            thread.join(max(0, deadline - time.monotonic()))
            if thread.is_alive():
                problems.append(f"not finished within {seconds:g} s: {saver}")
    except RuntimeError:  # no further thread can start
        problems.append(traceback.format_exc())
    if problems:
        guarded(lambda into: write(into / "incomplete.txt", "\n".join(problems)))


def save_early(name: str, savers: Iterable[Saver]) -> None:
    """Saves what is about to be deleted. It is kept only if the test fails."""
    if folder := os.environ.get(EARLY):
        save(Path(folder, name), savers)


def write(file: Path, content: str | bytes, sizes: int = 1) -> None:
    """Writes the end of ``content``, at most ``sizes`` times ``FILE_BYTES``."""
    data = content.encode(errors="replace") if isinstance(content, str) else content
    file.parent.mkdir(parents=True, exist_ok=True)
    limit = sizes * FILE_BYTES
    file.write_bytes(data if len(data) <= limit else b"[the beginning is left out]\n" + data[-limit:])


def copy_end(file: Path, target: Path) -> None:
    try:
        with file.open("rb") as source:
            source.seek(max(0, source.seek(0, os.SEEK_END) - FILE_BYTES - 1))
            content = source.read(FILE_BYTES + 1)
    except OSError as error:
        content = f"[{error}]\n".encode()
    write(target, content)


def save_logs(folder: Path, name: str, into: Path, root: Path = Path("/")) -> None:
    """Copies the logs below ``folder``, and lists its files. ``root`` is where the links of ``data_dir`` begin."""
    listing, copied = [], 0
    pending = deque([(folder, Path(name))])
    for _ in range(_SEARCHED_FOLDERS):
        if not pending:
            break
        source, target = pending.popleft()
        try:
            with os.scandir(source) as found:
                entries = sorted(islice(found, 500), key=lambda entry: entry.name)
        except OSError:
            continue
        for entry in entries:
            try:
                facts = entry.stat(follow_symlinks=False)
                if entry.name == "data" and entry.is_symlink():
                    pending.append((root / str(Path(entry).readlink()).lstrip("/"), target / entry.name))
            except OSError:
                continue
            listing.append(f"{_clock(facts.st_mtime)} {facts.st_size:>11} {target / entry.name}")
            is_log = entry.name in _LOG_NAMES or entry.name.endswith((".log", "journal.jsonl"))
            if entry.is_dir(follow_symlinks=False) and entry.name not in (".cache", "lib", "share"):
                pending.append((Path(entry), target / entry.name))
            elif is_log and entry.is_file(follow_symlinks=False) and copied < _LOGS:
                copy_end(Path(entry), into / target / entry.name)
                copied += 1
    if listing:
        write(into / name / "listing.txt", "\n".join(listing) + "\n")


def save_load(into: Path) -> None:
    parts = [_clock(time.time()), f"{os.cpu_count()} processors"]
    for file in (Path("/proc/loadavg"), *sorted(Path("/proc/pressure").glob("*")), Path("/proc/meminfo")):
        try:
            parts.append(f"== {file}\n{file.read_text()}")
        except OSError as error:
            parts.append(f"== {file}\n{error}")
    write(into / "load.txt", "\n".join(parts))  # ps may hang on a machine that is short of memory
    for order in ("pcpu", "rss"):
        table = output_of(["ps", "-eo", "pid,stat,ni,pcpu,rss,etimes,args", f"--sort=-{order}", "--cols=200"])
        parts.append(f"== processes by {order}\n" + "\n".join(table.splitlines()[:25]))
    parts.append("== disks\n" + output_of(["df", "-h", "/", "/tmp", "/var/lib"]))
    write(into / "load.txt", "\n".join(parts))


def output_of(argv: Sequence[str]) -> str:
    """Returns what the program printed, or why it did not run."""
    try:
        done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=_PROGRAM_S)
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"[{error}]\n"
    return (done.stdout + done.stderr).decode(errors="replace")


def _deployment_savers(folder: Path, home: str) -> list[Saver]:
    def saver(into: Path) -> None:
        for state in folder.glob(".redkeep/*"):
            for parent in ("/var/lib/redkeep", Path(home or Path.home(), ".local/share/redkeep")):
                save_logs(Path(parent, state.name), f"servers/{state.name}", into)

    return [saver]


def _clock(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds")
