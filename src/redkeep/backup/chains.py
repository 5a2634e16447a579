"""Point-in-time restore: selects and truncates the AOF chains that ``chain.sh`` stores.

A chain is the base snapshot of an append-only file, and the commands appended to it, uploaded in pieces.
Its receipt is the JSON description that is stored with it.
"""

from __future__ import annotations

import math
import mmap
import os
import re
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

from redkeep.backup.backups import (
    CLOCK_TOLERANCE_S,
    RECEIPT,
    Backup,
    Chain,
    ShardSnapshot,
    limit_of,
    slots_of,
)
from redkeep.backup.forks import by_descent, own_periods
from redkeep.backup.modules import recorded_modules
from redkeep.errors import UsageError
from redkeep.keys.datafiles.gaps import Span, spans
from redkeep.keys.datafiles.replay import for_replay, words_of
from redkeep.messages import tr
from redkeep.messages.lists import either
from redkeep.model.advice import SUBJECT, Run, again
from redkeep.model.backup.flushes import Flush, own_flushes, parse_flushes
from redkeep.model.slots import SLOTS
from redkeep.model.typed.sizes import iso_time

#: The path of one piece in the store: HOST-PORT/CHAIN_ID/START-END-UNTIL.aof.gz. The piece has the bytes START to END
#: of the commands. With this piece, the chain has every write up to the Unix time UNTIL.
_PIECE_PATH = re.compile(
    r"(\w[\w.-]*-\d{1,5})/(\d{8}-\d{6})/(\d{1,15})-(\d{1,15})-(\d{1,11})\.aof\.gz", re.ASCII
)
#: A restore that loads files restarts each primary within this number of seconds after its flush, which ends the chain.
_RESTART_S = 60


def parse_chains(text: str) -> list[Chain]:
    """Parses the output of ``chains`` in ``storedchains.sh``. Returns the complete chains, newest first.

    Raises ``DamagedRecord`` or ``NewerRecord``.
    """
    receipts: defaultdict[tuple[str, str], dict[str, Any]] = defaultdict(dict)
    pieces: defaultdict[tuple[str, str], list[tuple[int, ...]]] = defaultdict(list)
    lines = set(text.splitlines())
    for line in lines:
        if match := _PIECE_PATH.fullmatch(line):
            pieces[match[1], match[2]].append(tuple(map(int, match.groups()[2:])))
        elif line.startswith("{"):
            key, document = RECEIPT.read(line, tr("the backup store: chains/"), _with_key)
            receipts[key].update(document)
    complete = [
        Chain(
            name,
            id_,
            slots=slots_of(receipt["slots"]),
            since=int(receipt["since"]),
            pieces=tuple(_contiguous(pieces[name, id_])),
            verified_until=int(receipt.get("proved", 0)),
            clock_valid_until=int(receipt.get("limit", 1 << 40)),  # the default means "no limit"
            receipt=receipt,
        )
        for (name, id_), receipt in receipts.items()
        if "slots" in receipt and "installation" in receipt and f"{name}/{id_}/base.rdb.gz" in lines
    ]
    set_back = {name for (name, _), receipt in receipts.items() if "limit" in receipt}
    complete = [_without_future(chain) if chain.name in set_back else chain for chain in complete]
    complete.sort(key=lambda chain: (chain.id, chain.name), reverse=True)
    return [period for chain in complete for period in own_periods(chain, complete)]


def _without_future(chain: Chain) -> Chain:
    """For a server whose clock was set back. Only the chain that was in use then has a limit (``clock.sh``).

    One that had ended while the clock was ahead would look newer than all later chains.
    """
    horizon = time.time() + CLOCK_TOLERANCE_S
    if chain.until <= horizon:
        return chain
    return replace(chain, clock_valid_until=max((t for _, t in chain.pieces if t <= horizon), default=0))


def _with_key(document: dict[str, Any]) -> tuple[tuple[str, str], dict[str, Any]]:
    recorded_modules(document)  # raises if it is malformed
    return (str(document["name"]), str(document["chain"])), document


def _contiguous(pieces: Sequence[tuple[int, ...]]) -> Iterator[tuple[int, int]]:
    """Yields (END, UNTIL) of each (START, END, UNTIL) piece, from byte 0 up to the first gap.

    If several pieces have the same start, the longest one is used.
    """
    offset = 0
    while candidates := [(end, until) for start, end, until in pieces if start == offset]:
        end, until = max(candidates)
        yield end, until
        if end == offset:
            return
        offset = end


def backup_at(available: Sequence[Chain], second: int) -> Backup:
    """Returns the data as of the end of ``second``, a Unix time. Raises ``UsageError`` if no chains cover it."""
    chosen = _chains_covering(available, second)
    if not chosen:
        later_starts = [
            c.since for c in available if c.since > second and _chains_covering(available, c.since)
        ]
        earlier, later = last_restorable_second(available, before=second), min(later_starts, default=0)
        nearest = either(with_other_backup("--at", iso_time(n)) for n in (earlier, later) if n)
        if later and not earlier:
            nearest = tr(
                "the stored writes begin only later. For their first second: {command}", command=nearest
            )
        raise UsageError(
            tr("the backups do not have all writes up to {time}", time=iso_time(second))
            + _reshard_between(available, earlier, later),
            where=tr("the backup store"),
            next=nearest or Run("backup list"),
        )
    snapshots = []
    for chain in chosen:
        fields = {name: chain.receipt[name] for name in ("name", "slots", "bytes", "sha256", "installation")}
        snapshots.append(
            ShardSnapshot(
                **fields,
                kind="chain",
                time=iso_time(second),
                chain=chain,
                maxmemory=limit_of(chain.receipt),
                modules=chain.modules,
            )
        )
    return Backup(f"--at {iso_time(second)}", tuple(snapshots))


def _reshard_between(available: Sequence[Chain], before: int, after: int) -> str:
    """Names the cause of the gap between two restorable seconds, if the shards had other hash slots after it."""
    old, new = (_chains_covering(available, second) for second in (before, after))
    if not (old and new) or old[0].installation != new[0].installation:
        return ""
    if {chain.slots for chain in old} == {chain.slots for chain in new}:
        return ""
    return tr(
        ": hash slots moved (a reshard), so the {seconds} s after {time} cannot be restored",
        seconds=after - before - 1,
        time=iso_time(before),
    )


def restorable_ranges(available: Sequence[Chain]) -> list[tuple[int, int]]:
    """Returns the first and last Unix time of each range that the chains can restore, oldest first."""
    ranges: list[tuple[int, int]] = []
    borders = sorted({second for chain in available for second in (chain.since, chain.until + 1)})
    for first, after in pairwise(borders):
        if _chains_covering(available, first):
            continued = ranges and ranges[-1][1] == first - 1
            ranges.append((ranges.pop()[0] if continued else first, after - 1))
    return ranges


def last_restorable_second(available: Sequence[Chain], before: float = math.inf) -> int:
    """Returns the newest Unix time before ``before`` that the chains can restore, or 0 if there is none."""
    return max(
        (c.until for c in available if c.until < before and _chains_covering(available, c.until)), default=0
    )


def _chains_covering(available: Sequence[Chain], second: int) -> list[Chain]:
    """Returns the chains that cover ``second``, one for each shard. Returns [] if a hash slot has no chain."""
    chosen: list[Chain] = []
    slots: frozenset[int] = frozenset()
    for chain in by_descent(available, second):
        if not chain.slots & slots:
            chosen.append(chain)
            slots |= chain.slots
    return chosen if len(slots) == SLOTS else []


def flushes_in(available: Sequence[Chain]) -> list[tuple[Flush, int]]:
    """Returns each flush of a client, oldest first, with the last second before it that can be restored, or 0.

    A second is not offered if a restore has replaced the keys between it and the flush.
    """
    records = [str(chain.receipt.get("flushes", "")) for chain in available]
    flushes, own = parse_flushes(records), own_flushes(records)
    ranges = restorable_ranges(available) if flushes else []

    def before(second: int) -> int:
        last = max((min(last, second - 1) for first, last in ranges if first < second), default=0)
        earliest = last if last == second - 1 else last - _RESTART_S
        return 0 if any(earliest <= each < second for each in own) else last

    return [(flush, before(flush.second)) for flush in flushes]


def prepare_aof(path: Path, second: int) -> list[Span]:
    """Truncates an AOF after ``second``, and rewrites the commands that a temporary server would run differently.

    Also takes out holes and torn transactions. Returns the holes, and any other damage.
    """
    if not (size := path.stat().st_size):
        return []
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
        changes = sorted(spans(data, second), key=lambda span: (span.begin, -span.end))
        damage = [span for span in changes if span.kind in ("zeros", "damaged")]
        while changes and changes[-1].end == size and changes[-1].kind != "rewritten":
            size = changes.pop().begin
        if changes:
            path.unlink()  # the mapping stays readable
            with path.open("wb") as changed, memoryview(data) as view:
                copied = 0
                for kind, start, stop, _ in changes:
                    if start < copied:  # a command of a torn transaction
                        continue
                    changed.write(view[copied:start])
                    if kind == "rewritten":
                        changed.write(for_replay(words_of(data[start:stop])) or data[start:stop])
                    copied = stop
                changed.write(view[copied:size])
            return damage
    os.truncate(path, size)
    return damage


def with_other_backup(*choice: str) -> Run:
    """Returns the running command for another backup. It must not become a restore of all keys, or into other servers."""
    if SUBJECT.get().command == "keys" and not choice[0].startswith("-"):
        return again("--backup", *choice)
    return again(*choice, without=("--at",)) if SUBJECT.get().command else Run("restore", *choice)
