"""Point-in-time restore: selects and truncates the AOF chains that ``chain.sh`` stores."""

from __future__ import annotations

import json
import mmap
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import date, datetime, time, timedelta
from pathlib import Path
from typing import Any

from redkeep.backup.backups import Backup, Chain, ShardSnapshot, slots_of
from redkeep.errors import UsageError
from redkeep.model.slots import SLOTS

_OBJECT = re.compile(r"(\w[\w.-]*-\d{1,5})/(\d{8}-\d{6})/(\d{1,15})-(\d{1,15})-(\d{1,11})\.aof\.gz", re.ASCII)


def chains(text: str) -> list[Chain]:
    """Parses the output of ``backup chains``, newest first."""
    receipts: defaultdict[tuple[str, str], dict[str, Any]] = defaultdict(dict)
    pieces: defaultdict[tuple[str, str], list[tuple[int, ...]]] = defaultdict(list)
    for line in text.splitlines():
        if match := _OBJECT.fullmatch(line):
            pieces[match[1], match[2]].append(tuple(map(int, match.groups()[2:])))
        elif line.startswith("{"):
            parsed = json.loads(line)
            receipts[parsed["name"], parsed["chain"]].update(parsed)
    parsed = [
        Chain(
            key[0],
            key[1],
            slots_of(receipt["slots"]),
            int(receipt["since"]),
            tuple(_contiguous(pieces[key])),
            int(receipt.get("proved", 0)),
            int(receipt.get("limit", 1 << 40)),
            receipt,
        )
        for key, receipt in receipts.items()
        if "slots" in receipt  # else the base is not stored yet
    ]
    return sorted(parsed, key=lambda chain: chain.id, reverse=True)


def _contiguous(pieces: Sequence[tuple[int, ...]]) -> Iterator[tuple[int, int]]:
    """Yields (END, UNTIL) of each (START, END, UNTIL) piece up to the first gap. For equal starts, the longest wins."""
    start = 0
    while candidates := [(piece[1], piece[2]) for piece in pieces if piece[0] == start]:
        yield max(candidates)
        if max(candidates)[0] == start:
            return
        start = max(candidates)[0]


def backup_at(available: Sequence[Chain], second: int) -> Backup:
    """Returns a backup of the state at the end of ``second``. Raises ``UsageError`` if the chains do not cover it."""
    chosen = _covering(available, second)
    if not chosen:
        earlier = [c.until for c in available if c.until < second and _covering(available, c.until)]
        later = [c.since for c in available if c.since > second and _covering(available, c.since)]
        near = [*([max(earlier)] if earlier else []), *([min(later)] if later else [])]
        raise UsageError(
            f"the backups do not have all writes up to {iso(second)}",
            where="the backup store",
            next=" or ".join(f"redkeep restore --at {iso(n)}" for n in near) or "redkeep backup list",
        )
    parts = (
        ShardSnapshot(
            c.name,
            "chain",
            c.receipt["slots"],
            iso(second),
            0,
            c.receipt["bytes"],
            c.receipt["sha256"],
            chain=c,
        )
        for c in chosen
    )
    return Backup(f"--at {iso(second)}", tuple(parts))


def end_of_writes(available: Sequence[Chain], after: int) -> int | None:
    """Returns the last second before the first gap that follows ``after``, or ``None`` without later writes.

    The newest second would be wrong after the loss of all hosts: it belongs to the new, empty servers.
    """
    last = after
    while covering := _covering(available, last + 1):
        last = min(chain.until for chain in covering)
    return last if last > after else None


def _covering(available: Sequence[Chain], second: int) -> list[Chain]:
    """Returns for each hash slot the newest chain that covers ``second``; an empty list if any slot has none."""
    chosen: list[Chain] = []
    slots: frozenset[int] = frozenset()
    for chain in available:
        if chain.since <= second <= chain.until and not chain.slots & slots:
            chosen.append(chain)
            slots |= chain.slots
    return chosen if len(slots) == SLOTS else []


def iso(second: int) -> str:
    """Formats a Unix time in the local time zone: 2026-12-24T14:03:05+08:00."""
    return datetime.fromtimestamp(second).astimezone().isoformat()


def truncate_aof(path: Path, second: int) -> None:
    """Truncates an AOF after ``second``. The server writes #TS:SECONDS before the first command of each second."""
    if path.stat().st_size:
        with path.open("r+b") as file:
            with mmap.mmap(file.fileno(), 0) as data:  # seeks without system calls
                end = _end_of_second(data, second)
            file.truncate(end)


def _end_of_second(data: mmap.mmap, second: int) -> int:
    size, end = len(data), 0
    while (line := data.readline()).endswith(b"\n"):
        if line.startswith(b"*"):
            for _ in range(int(line[1:])):
                position = int(data.readline()[1:] or b"0") + 2 + data.tell()
                if position > size:  # the last command is incomplete
                    return end
                data.seek(position)
        elif line.startswith(b"#TS:") and int(line[4:]) > second:
            break
        end = data.tell()
    return end


def parse_time(text: str, today: date) -> int:
    """Parses ``yesterday 14:03``, ``14:03:05`` or an ISO time (default zone: local). Raises ``UsageError``."""
    day, _, clock = text.strip().rpartition(" ")
    days = {"": 0, "today": 0, "yesterday": 1}
    try:
        if day in days and ":" in clock and "-" not in clock:
            parsed = datetime.combine(today - timedelta(days[day]), time.fromisoformat(clock))
        else:
            parsed = datetime.fromisoformat(text.strip())
    except ValueError:
        raise UsageError(
            f"not a time: {text}",
            where="--at",
            next='write --at "yesterday 14:03" or --at 2026-12-24T14:03:05',
        ) from None
    return int(parsed.timestamp())  # without an offset, this uses the local offset of that day
