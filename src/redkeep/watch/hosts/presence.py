"""The note with which a running watch tells the hosts what it sends itself. It counts only while it is renewed."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from redkeep.watch.hosts.ledger import Trouble

#: Seconds between two notes. The hosts take twice as long to confirm trouble, so a note that counts is newer than that.
INTERVAL_S = 10.0
#: The watch has no message for a node whose shard can still fail over, and only forecasts for memory and disks.
_KINDS = ("no-writes", "failover", "missing-writes", "backup-overdue", "backup-lost")


def note_script(work_folder: str, recipients: Iterable[str], *, reports_nodes: bool) -> str:
    """``reports_nodes``: the watch is telling of an incident, or that a failover would not work."""
    words = shlex.quote(" ".join([*recipients, *_KINDS, *["node-down"] * reports_nodes]))
    return f"if cd {shlex.quote(work_folder)}; then echo {words} >watched.$$ && mv -f watched.$$ watched; fi"


def left_to_watch(work_folder: Path, recipient: str, news: Sequence[Trouble]) -> list[Trouble]:
    note = work_folder / "watched"
    is_fresh = note.exists() and abs(time.time() - note.stat().st_mtime) < 2 * INTERVAL_S
    if recipient not in (words := note.read_text("utf-8").split() if is_fresh else []):
        return []
    if any(each.kind in ("no-writes", "failover") and not each.ended for each in news):
        words.append("node-down")
    return [each for each in news if (recipient in each.watched if each.ended else each.kind in words)]
