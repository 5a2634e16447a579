"""A log of the steps that ran: when, why and for how long. Redkeep bases no decision on this log."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.plan import Step
from redkeep.model.state.formats import MALFORMED, Format
from redkeep.model.values import Value

#: Each line has its own format, because different versions of Redkeep append to one file.
ENTRY = Format(
    tr("a line of the journal"),
    tr("rename the file"),
    # Format 0 has no process ID, which tells the runs of one command apart. The negative hour takes its place.
    migrations={
        0: lambda entry: {**entry, "process": -int(datetime.fromisoformat(entry["at"]).timestamp() // 3600)}
    },
    is_format_0=lambda entry: "process" not in entry and "at" in entry,
)


class Journal(Value):
    """Appends one JSON document per line to ``.redkeep/NAME/journal.jsonl``, without buffering."""

    #: ``None`` if this command does not write to the local state
    path: Path | None
    command: str = ""

    def started(self, step: Step) -> None:
        self._append("started", step=step.id, host=step.host, why=step.why)

    def ended(self, step: Step, status: str, seconds: float, error: BaseException | None) -> None:
        reason = {"error": error.what if isinstance(error, RedkeepError) else repr(error)} if error else {}
        self._append(status, step=step.id, host=step.host, seconds=round(seconds, 3), **reason)

    def note(self, text: str, second: float | None = None) -> None:
        """``second`` is the Unix time of something that a job has done earlier."""
        at = {"at": datetime.fromtimestamp(second, UTC).isoformat(timespec="milliseconds")} if second else {}
        self._append("note", text=text, **at)

    def _append(self, event: str, **details: Any) -> None:
        if self.path is None:
            return
        entry = {
            "at": datetime.now(UTC).isoformat(timespec="milliseconds"),
            "command": self.command,
            "process": os.getpid(),
            "event": event,
            **details,
        }
        line = (json.dumps(ENTRY.numbered(entry), ensure_ascii=False) + "\n").encode(
            errors="backslashreplace"
        )
        descriptor = os.open(self.path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o600)
        try:
            size = os.fstat(descriptor).st_size
            # The previous line is incomplete if the disk was full. The new entry must then start on its own line.
            truncated = size > 0 and os.pread(descriptor, 1, size - 1) != b"\n"
            os.write(descriptor, b"\n" + line if truncated else line)
        except OSError as error:
            error.filename = str(self.path)  # the error for a full disk does not include the file name
            raise
        finally:
            os.close(descriptor)


def read_journal(path: Path) -> Iterator[dict[str, Any]]:
    """Yields the entries in order. Skips lines truncated by a full disk. Raises ``NewerRecord``."""
    if not path.exists():
        return
    for line in path.read_text(encoding="utf-8", errors="replace").splitlines():
        try:
            entry = ENTRY.migrated(json.loads(line), str(path))
        except MALFORMED:
            continue
        yield entry
