"""What a host remembers of its windows: the files in the folder ``window``. They survive a power cut."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from redkeep.errors import DamagedRecord, RefusedError
from redkeep.messages import tr
from redkeep.model.state.formats import Document, Format
from redkeep.model.window.lastround import LastRound
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.window.turns import Outcome, Step

MEMORY = Format(tr("the record of the update window"), "")
#: The number of lines that the log keeps.
_LOG_LINES = 500


@dataclass
class Turn:
    """This host's own turn, from the moment at which it has all votes."""

    outcome: Outcome
    boot_id: str
    #: the version of the package that it installs; empty if it installs none
    version: str = ""
    #: its nodes that were primaries
    primaries: list[str] = field(default_factory=list)
    #: what was due when it began
    work: list[str] = field(default_factory=list)
    #: the primaries of all hosts, and the series that its nodes ran, when it began
    all_primaries: list[str] = field(default_factory=list)
    running: str = ""
    #: whether it has tried a program that its nodes did not run yet, whoever has installed that
    has_tried: bool = False
    #: whether it has failed because that program does not start
    is_broken: bool = False
    #: the ID of the backup that all hosts are to take
    backup: str = ""
    #: the Unix time of a stop that pauses writes, until that pause is measured
    stopped_at: float = 0.0


@dataclass
class Report:
    """A message to the owner. All hosts make the same ``key`` for the same news, and one of them sends it."""

    key: str
    title: str
    lines: list[str]
    kind: str
    made: float
    #: the recipients that have it
    sent: list[str] = field(default_factory=list)


@dataclass
class Opening:
    """What a host knows of the period that is open, or whose end it has not handled yet."""

    start: int = 0
    end: int = 0
    #: the versions in the package lists, with the time of the lists' last change
    offered: list[str] = field(default_factory=list)
    listed: float = 0.0
    #: the number of attempts to refresh the lists, the time of the last one, and its error
    refreshes: int = 0
    refreshed: float = 0.0
    doubt: str = ""
    #: why the package manager has refused the fix
    refused: str = ""
    #: whether it has seen all hosts at once
    has_met: bool = False
    #: why something was still to do at the last look
    obstacle: str = ""
    is_stopped: bool = False
    last: Outcome | None = None
    #: the tickets of the turns that have ended, and the outcomes that no report has yet
    ended: list[str] = field(default_factory=list)
    outcomes: list[Outcome] = field(default_factory=list)
    #: host -> what it leaves to the owner, and what it has not done yet
    left: dict[str, list[str]] = field(default_factory=dict)
    due: dict[str, list[str]] = field(default_factory=dict)
    #: host -> the version of its package
    installed: dict[str, str] = field(default_factory=dict)
    #: host -> the known flaws of its servers
    flaws: dict[str, list[str]] = field(default_factory=dict)


@dataclass
class Memory:
    opening: Opening = field(default_factory=Opening)
    vote: str = ""
    step: Step = ""
    turn: Turn | None = None
    #: the number of windows in a row that were missed
    missed: int = 0
    rejected: list[str] = field(default_factory=list)
    #: whether the system has asked for a reboot ever since the window's last one
    is_reboot_futile: bool = False
    #: the lines about what is left to the owner that a report has had
    told: list[str] = field(default_factory=list)
    #: when the makers' list was last read, and last tried; and the newest fix that a report has named
    releases_read: float = 0.0
    releases_tried: float = 0.0
    told_release: str = ""
    #: the newest release of the running series that this host knows, and whether a report has said that it reads no list
    released: str = ""
    has_told_unread: bool = False
    reports: list[Report] = field(default_factory=list)

    @classmethod
    def load(cls, layout: Layout) -> Memory:
        """Without a readable record, a host takes part again as in its first window."""
        with suppress(FileNotFoundError, DamagedRecord):
            return MEMORY.read(Path(layout.window_memory).read_bytes(), layout.window_memory, cls._of)
        return cls()

    @classmethod
    def _of(cls, document: Document) -> Memory:
        del document["version"]
        opening, turn = document["opening"], document["turn"]
        opening["last"] = opening["last"] and Outcome(**opening["last"])
        opening["outcomes"] = [Outcome(**each) for each in opening["outcomes"]]
        document["opening"] = Opening(**opening)
        document["turn"] = turn and Turn(**turn | {"outcome": Outcome(**turn["outcome"])})
        document["reports"] = [Report(**each) for each in document["reports"]]
        return cls(**document)

    def save(self, layout: Layout) -> None:
        _replace(Path(layout.window_memory), json.dumps(MEMORY.numbered(vars(self)), default=vars))


def log(layout: Layout, text: str, *, shared: bool = False) -> None:
    """Adds a line for ``redkeep log`` (``hosts/logs/pastevents.py``). ``shared``: all hosts write the same line."""
    text, path = " ".join(text.split()), Path(layout.window_log)
    sys.stderr.write(text + "\n")
    with suppress(OSError):  # a full disk
        lines = path.read_text("utf-8", "replace").splitlines() if path.exists() else []
        lines.append(f"{time.time():.3f} {'all' if shared else 'own'} {text}")
        _replace(path, "\n".join(lines[-_LOG_LINES:]) + "\n")


def note_last_round(layout: Layout, change: Callable[[LastRound], LastRound]) -> None:
    """Changes the record that ``status`` shows."""
    last, path = LastRound(), Path(layout.window_last)
    with suppress(OSError, RefusedError):
        last = LastRound.read(path.read_bytes(), layout.window_last)
    with suppress(OSError):  # a full disk
        _replace(path, change(last).text)


def note_doubt(layout: Layout, doubt: str) -> None:
    """Tells ``run/window.py`` when and why a refresh of the package lists has failed. Empty if it has not."""
    with suppress(OSError):  # a full disk
        _replace(Path(layout.window_doubt), doubt and f"{int(time.time())} {doubt}")


def _replace(path: Path, text: str) -> None:
    with suppress(OSError, ValueError):
        if path.read_text("utf-8") == text:
            return
    new = path.with_name(path.name + ".new")
    with open(new, "w", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)
