"""The note with which a running watch tells the hosts what it sends itself. It counts only while it is renewed."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterable
from pathlib import Path

from redkeep.watch.hosts.ledger import Ledger, Trouble

#: Seconds between two notes. The hosts take twice as long to confirm trouble, so a note that counts is newer than that.
INTERVAL_S = 10.0
#: Seconds within which the hosts notice the return of a node that has ended an incident of the watch.
_NOTICED_WITHIN_S = 120
#: The watch has no message for a node whose shard can still fail over, and only forecasts for memory and disks.
_KINDS = ("no-writes", "failover", "missing-writes", "backup-overdue", "backup-lost")


def note_script(work_folder: str, recipients: Iterable[str], *, quiet_s: float) -> str:
    """``quiet_s``: for how long the watch has had no incident, and no warning that a failover would not work."""
    about_nodes = ["node-down"] * (not quiet_s) + ["node-back"] * (quiet_s < _NOTICED_WITHIN_S)
    words = shlex.quote(" ".join([*recipients, *_KINDS, *about_nodes]))
    return f"if cd {shlex.quote(work_folder)}; then echo {words} >watched.$$ && mv -f watched.$$ watched; fi"


def left_to_watch(work_folder: Path, recipient: str, ledger: Ledger) -> list[Trouble]:
    note, news = work_folder / "watched", ledger.owed_to(recipient)
    is_fresh = note.exists() and abs(time.time() - note.stat().st_mtime) < 2 * INTERVAL_S
    if recipient not in (words := note.read_text("utf-8").split() if is_fresh else []):
        return []

    def is_reported(trouble: Trouble) -> bool:
        if trouble.ended:
            return recipient in trouble.watched and (trouble.kind != "node-down" or "node-back" in words)
        if trouble.kind != "node-down":
            return trouble.kind in words
        if any(each.kind in ("no-writes", "failover") and not each.ended for each in news):
            return True
        # The watch has no second message for a further node in the same incident.
        is_first = not any(each.kind == "node-down" and recipient in each.watched for each in ledger.troubles)
        return is_first and "node-down" in words

    return [*filter(is_reported, news)]
