"""Which of two copies of a shard is newer. ``hostscripts/lib/copies.sh`` has the same rules, and both pass the cases of
``tests/unit/copies/test_copies.py``.

A server that has loaded an append-only file reports no position in the replication stream. So its gate describes the
files (``hostscripts/gate/position.sh``), and shows that description as the name of a connection to the server.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Literal

from redkeep.model.copies.descent import Position, fork_of
from redkeep.model.values import Value

#: "not-older": it has all writes of the other copy, and it is unknown whether it has more.
Order = Literal["newer", "not-older", "equal", "not-newer", "older", "unknown"]

#: Seconds by which two ages must differ to prove anything: hosts answer at different times, and round to seconds.
_AGE_MARGIN = 20
#: Bytes of pings and Sentinels' greetings that the stream gets in several minutes. They change no key.
_CHATTER = 65536

_NUMBER, _ID = r"(-|0|[1-9]\d{0,14})", r"(-|[0-9a-f]{40})"
_NAME = re.compile(
    rf" name=redkeep-copy,{_NUMBER},{_ID},{_ID},{_NUMBER},{_NUMBER},([13]),{_NUMBER},{_NUMBER},"
    r"((?:/(?:0|[1-9]\d{0,14})\+(?:0|[1-9]\d{0,14})?)*) [^\n]* user=gate\b",
    re.ASCII,
)


class Copy(Value):
    """What is known about the data of one server. ``None`` is unknown."""

    keys: int | None = None
    #: the replication ID of its last writes; the ID before that, and the offset at which that history has ended
    history: str = ""
    parent: str = ""
    fork: int | None = None
    offset: int | None = None
    #: offsets that it has reached, each with the bytes of writes that its append-only file has got since
    marks: tuple[tuple[int, int | None], ...] = ()
    #: The file of Redis 6 can need this many bytes for one of the stream, because it adds the times of expiry.
    stretch: int = 1
    #: it has all writes that are older than this number of seconds, and none that is younger than that one
    complete_age: int | None = None
    last_age: int | None = None
    #: the seconds until the end of its wait for a newer copy (``hostscripts/bar/``)
    wait_left: int | None = None
    #: the Unix time of its host, from which these count
    clock: int | None = None

    @property
    def points(self) -> list[tuple[int, int | None]]:
        return [*self.marks, *([] if self.offset is None else [(self.offset, 0)])]

    @property
    def reached(self) -> int | None:
        """An offset that it has reached at least."""
        return max((offset + (size or 0) // self.stretch for offset, size in self.points), default=None)


def was_never_linked(info: Mapping[str, str]) -> bool:
    """Whether a replica has had no link since its start. Redis 6.0 reports the time since 1970 then."""
    down = info.get("master_link_down_since_seconds", "0")
    return down == "-1" or (_number(down) or 0) >= 10**9


def find_description(clients: str) -> str:
    """Returns the part of CLIENT LIST in which the gate describes the server's files, if there is one."""
    return match[0] if (match := _NAME.search(clients)) else ""


def read_copy(info: Mapping[str, str], keys: int | None, offset: int, clients: str = "") -> Copy:
    """``clients`` is the server's CLIENT LIST. It matters only for a replica that has had no link since its start."""
    count = None if info.get("loading") == "1" else keys
    is_restarted, fork = was_never_linked(info), fork_of(info)
    clock = (_number(info.get("server_time_usec")) or 0) // 10**6 or None
    if is_restarted and not fork and (match := _NAME.search(clients)):
        until, history, parent, end, position, stretch, complete, last, marks = match.groups()
        now = clock or int(time.time())
        complete_age, last_age = (
            now - int(at) if at != "-" and int(at) <= now else None for at in (complete, last)
        )
        pairs = (mark.split("+") for mark in marks.split("/")[1:])
        return Copy(
            count,
            history.strip("-"),
            parent.strip("-"),
            _number(end),
            _number(position),
            tuple((int(reached), _number(size)) for reached, size in pairs),
            int(stretch),
            complete_age,
            last_age,
            None if until == "-" else max(0, int(until) - now),
            clock,
        )
    if (is_restarted and offset <= 1) or info.get("loading") == "1":
        return Copy(count)
    is_up = info.get("master_link_status") == "up"
    silence = _number(info.get("master_last_io_seconds_ago" if is_up else "master_link_down_since_seconds"))
    own = Position.parse(info.get("master_replid"), str(offset))
    copy = Copy(
        count, own.id if own else "", offset=offset, last_age=None if is_restarted else silence, clock=clock
    )
    if fork and offset <= fork.offset:
        return replace(copy, history=fork.id)
    return replace(copy, parent=fork.id, fork=fork.offset) if fork else copy


def compare(first: Copy, second: Copy) -> Order:
    """Says how the first copy relates to the second. What the evidence does not prove is "unknown"."""
    ahead, behind = _surplus(first, second), _surplus(second, first)
    if ahead >= 0 and behind >= 0:
        return "equal" if ahead == behind == 0 else "unknown"
    if ahead >= 0:
        return "newer" if ahead or _has_more(first, second) else "not-older"
    if behind >= 0:
        return "older" if behind or _has_more(second, first) else "not-newer"
    return "unknown"


def is_better(first: Copy, second: Copy) -> bool:
    """Whether to prefer the first copy. If ``compare`` cannot tell, this is a guess, and the user must be told."""
    if (order := compare(first, second)) == "equal":
        return first.keys is not None and second.keys is not None and first.keys > second.keys
    if order != "unknown":
        return order in ("newer", "not-older")
    if (first.keys == 0) != (second.keys == 0):
        return second.keys == 0
    if _continues(first, second) != _continues(second, first):
        return _continues(first, second)
    gap = 0
    if first.history == second.history and first.reached is not None and second.reached is not None:
        gap = first.reached - second.reached
    if abs(gap) <= _CHATTER and (lead := _seconds_later(first, second)):
        return lead > 0
    if gap:
        return gap > 0
    if (first.last_age is None) != (second.last_age is None):
        return second.last_age is None
    return (first.keys or 0, first.reached or 0) > (second.keys or 0, second.reached or 0)


def best_of[T](copies: Iterable[tuple[T, Copy]]) -> T | None:
    """Returns the owner of the copy to prefer. Of equally good ones, the first."""
    seen: list[Copy] = []
    best: tuple[T, Copy] | None = None
    for owner, copy in copies:
        is_outdone = any(compare(other, copy) == "newer" for other in seen)
        if best is None or (is_better(copy, best[1]) and not is_outdone):
            best = owner, copy
        seen.append(copy)
    return best[0] if best else None


def _surplus(first: Copy, second: Copy) -> int:
    """Returns the bytes of writes that the first has beyond all of the second, at least. Negative without such a proof."""
    if second.keys == 0 and not second.points:
        return int(first.keys != 0)
    if first.keys == 0 and second.keys != 0:
        return -1  # a flush can be a mistake
    is_forked = first.fork is not None and (second.reached or 0) > first.fork
    if not first.history or (
        first.history != second.history and (is_forked or not _continues(first, second))
    ):
        return -1
    is_later = (
        first.complete_age is not None
        and second.last_age is not None
        and first.clock is not None
        and second.clock is not None
        and _agreed(second.last_age - first.complete_age, first.clock - second.clock) > _AGE_MARGIN
        and (first.reached or 0) >= (second.reached or 0)
    )
    # The stream between two offsets can be all writes, or none.
    by_marks = (
        (size or 0) - first.stretch * max(0, other_offset - offset) - other_size
        for offset, size in first.points
        for other_offset, other_size in second.points
        if other_size is not None
    )
    return max([0 if is_later else -1, *by_marks])


def _has_more(first: Copy, second: Copy) -> bool:
    """For a copy that has all writes of the second one."""
    if first.offset is not None and second.offset is not None:
        return first.offset > second.offset
    keys_differ = None not in (first.keys, second.keys) and first.keys != second.keys
    return keys_differ or (bool(first.marks) and _seconds_later(first, second) > 0)


def _continues(first: Copy, second: Copy) -> bool:
    return bool(first.parent) and first.parent == second.history


def _seconds_later(first: Copy, second: Copy) -> int:
    """Returns by how much later the first has got its last write; 0 if that is unknown, or within the rounding."""
    if first.last_age is None or second.last_age is None:
        return 0
    skew = 0 if first.clock is None or second.clock is None else first.clock - second.clock
    seconds = _agreed(second.last_age - first.last_age, skew)
    return seconds if abs(seconds) > 1 else 0


def _agreed(by_ages: int, skew: int) -> int:
    """Returns the part of a difference in time that the hosts' ages and their timestamps both show.

    A clock that was always wrong falsifies only the timestamps, and one that has jumped since only the ages.
    """
    low, high = sorted((by_ages, by_ages + skew))
    return max(low, 0) + min(high, 0)


def _number(text: str | None) -> int | None:
    return int(text) if text and text.isascii() and text.isdecimal() and len(text) < 19 else None
