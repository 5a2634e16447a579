"""Kept copies: the files that a server had before it replaced its data, and the record of which writes may be missing.

The host scripts write them, ``hosts/facts/keptcopies.py`` reads them, and ``model/copies/lossnotices.py`` describes
them to users.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from datetime import UTC, datetime
from typing import Any

from redkeep.model.copies.descent import Position, holds_writes_after
from redkeep.model.health import Answer
from redkeep.model.values import Value


class KeptCopy(Value):
    """One folder ``kept/ID`` in a server's data folder. Times are Unix times; ``None`` means unknown."""

    host: str
    port: int
    #: the folder on the host
    path: str
    #: former-primary, lost-primary, replica, damaged or rollback; empty if the record cannot be read
    reason: str = ""
    #: writes that were acknowledged between these times may be missing
    since: int | None = None
    until: int | None = None
    kept: int | None = None
    #: the earliest time at which the host deletes the folder
    expires: int | None = None
    #: name -> size in bytes of each data file
    files: Mapping[str, int] = field(default_factory=dict)
    #: whether the host deleted the files early, because its disk was getting full
    removed: bool = False
    #: whether the operator has run ``redkeep kept dismiss``
    dismissed: bool = False
    #: the server's own error line
    error: str = ""
    #: why the record cannot be read
    problem: str = ""
    #: whether even the files cannot be used: the folder is unreadable, or has a newer format
    unusable: bool = False
    #: where the new primary left this server's history, and a time before which it has all writes of that history
    fork: Position | None = None
    fork_time: int | None = None
    #: the position of ``dump.rdb``, and the time of the last change of any file
    snapshot: Position | None = None
    written: int | None = None
    #: whether a restore that this host has missed has replaced these keys on purpose
    before_restore: bool = False
    #: whether the server had saved later writes in other files, which the sync has deleted
    incomplete: bool = False
    #: whether the host has not written the record yet, so that the files are still in ``kept/current``
    waiting: bool = False
    #: the address of the server outside the deployment from which a replica had copied these keys
    foreign: str = ""

    @property
    def needs_selection(self) -> bool:
        """Whether the keys do not belong into the deployment, unless the user names them."""
        return self.before_restore or bool(self.foreign)

    @property
    def after_fork(self) -> Answer:
        """Whether the files hold writes after the fork. The server's memory can have had more than its files."""
        answer = holds_writes_after(self.snapshot, self.fork)
        if answer == "yes" or (answer == "no" and self.files.keys() == {"dump.rdb"}):
            return answer
        return "no" if self.written and self.fork_time and self.written < self.fork_time else "unknown"

    @property
    def node(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def id(self) -> str:
        """Names the copy in the whole deployment: ``sz-1:6379/20260301-021500``."""
        return f"{self.node}/{'current' if self.waiting else self.path.rpartition('/')[2]}"

    @property
    def size(self) -> int:
        return sum(self.files.values())

    def as_json(self) -> dict[str, Any]:
        times = {"from": self.since, "until": self.until, "kept": self.kept, "expires": self.expires}
        return {
            **self.as_dict("id", "host", "node", "path", "reason"),
            **{
                k: None if t is None else datetime.fromtimestamp(t, UTC).isoformat() for k, t in times.items()
            },
            "files": sorted(self.files),
            "bytes": self.size,
            **self.as_dict("removed", "dismissed", "error", "problem", "after_fork", "incomplete", "waiting"),
            "foreign": self.foreign or None,
        }


def oldest_first(copies: Iterable[KeptCopy]) -> tuple[KeptCopy, ...]:
    return tuple(sorted(copies, key=lambda copy: (copy.until or copy.kept or 0, copy.id)))


def with_valid_forks(copies: Sequence[KeptCopy]) -> Iterator[KeptCopy]:
    """Forgets the fork of a copy if the live history might have lost, in another incident, writes from before it."""
    for copy in copies:
        lost_again = any(
            other.id != copy.id
            and other.reason not in ("former-primary", "lost-primary")
            and (other.kept is None or other.kept >= (copy.fork_time or copy.since or 0))
            and (other.since or 0) <= (copy.written or 0)
            # The old primary records a rollback itself, if it starts as a primary before it learns of the failover.
            and not (other.node == copy.node and (other.kept or 0) <= (copy.kept or 0))
            for other in copies
        )
        yield replace(copy, fork=None, fork_time=None) if lost_again else copy


def with_missed_restores(copies: Iterable[KeptCopy], missed: Sequence[tuple[str, int]]) -> Iterator[KeptCopy]:
    """``missed`` has a host and the time at which all keys were replaced without it, as the other hosts report that."""
    for copy in copies:
        # A primary that was frozen ends its period only when it is thawed.
        begin = copy.since or (0 if copy.reason == "former-primary" else copy.until or 0)
        yield replace(copy, before_restore=any(host == copy.host and begin <= at for host, at in missed))


def undismissed(copies: Iterable[KeptCopy]) -> tuple[KeptCopy, ...]:
    return oldest_first(copy for copy in copies if not copy.dismissed)


def possible_losses(copies: Iterable[KeptCopy]) -> tuple[KeptCopy, ...]:
    """Returns the copies that the operator must be told about, oldest first.

    A replica that has missed a restore had only replaced keys. A former primary can have had writes of its own.
    """
    return undismissed(copy for copy in copies if not (copy.before_restore and copy.reason == "replica"))
