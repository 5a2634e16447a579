"""Finds the bytes of an append-only file that a server must not load. ``hostscripts/aof/gaps.sh`` has the same rules.

A write to a full disk can leave a hole of zeros. The next write begins with a whole command, so the file goes on there.

A crash can tear a transaction, and the next process appends to the open MULTI. That process begins with a timestamp, which
never stands inside a transaction. In a file without timestamps, it shows by a SELECT of the database that is selected
already.
"""

from __future__ import annotations

import mmap
import re
from collections.abc import Iterator
from typing import Literal, NamedTuple

from redkeep.keys.datafiles.replay import REWRITTEN_START

_ANNOTATION = re.compile(rb"#[^\0\n]*\n")
#: A timestamp can directly follow a torn one.
_TIMESTAMP = re.compile(rb"#TS:(\d{1,18})\r\n")
_COMMAND = re.compile(
    rb"\*([1-9]\d{0,9})\r\n(?=(?:\$\d\r\n(?:(MULTI)|(EXEC)|SELECT\r\n\$\d\r\n(\d+))\r\n)?)", re.IGNORECASE
)
_WORD = re.compile(rb"\$(\d{1,12})\r\n")
_INTERRUPTION = re.compile(rb"[*$#TS:\d\r]*+(?:(\0++)(?=\*[1-9]\d*\r\n\$|#TS:|\Z)|\Z)")


class Span(NamedTuple):
    #: ``later``: everything after the requested second. ``rewritten``: a command for ``replay.py``. The others are gaps.
    kind: Literal["zeros", "transaction", "torn", "damaged", "later", "rewritten"]
    begin: int
    end: int
    #: the last timestamp that was read, or 0
    second: int


def spans(data: mmap.mmap | bytes, until: float) -> Iterator[Span]:
    """Yields what cannot be loaded as it is, to get the keys of the Unix time ``until``. The order is not by offset."""
    at, size, second, database = 0, len(data), 0, b""
    multi = restart = (
        resumed
    ) = -1  # the offsets of an open MULTI, of the next process's first byte, and after a hole

    def drop_open() -> Iterator[Span]:
        nonlocal multi, restart
        if multi >= 0:
            yield Span("transaction", multi, begin if restart < 0 else restart, second)
        multi = restart = -1

    while (begin := at) < size:
        command = _COMMAND.match(data, at)
        at, is_whole = _end_of(data, command) if command else (at, False)
        is_first = False
        if command and is_whole:
            if command[2]:
                yield from drop_open()
                multi, resumed = begin, -1
            elif command[3]:
                if resumed >= 0:  # its MULTI was in the hole
                    yield Span("transaction", resumed, at, second)
                multi = restart = resumed = -1
            elif command[4]:
                is_first, database = not second and command[4] == database, command[4]
            elif REWRITTEN_START.match(data, begin):
                yield Span("rewritten", begin, at, second)
        elif annotation := _ANNOTATION.match(data, begin):
            stamp = _TIMESTAMP.search(annotation[0])
            if stamp and int(stamp[1]) > until:
                yield Span("later", begin, size, second)
                break
            at, second, resumed, is_first = annotation.end(), int(stamp[1]) if stamp else second, -1, True
        elif (interruption := _INTERRUPTION.match(data, at)) and interruption.lastindex:
            yield from drop_open()
            at = resumed = interruption.end()
            yield Span("zeros", begin, at, second)
        else:
            yield Span("torn" if interruption else "damaged", begin, size, second)
            break
        if is_first and restart < 0 <= multi:
            restart = begin
    yield from drop_open()


def _end_of(data: mmap.mmap | bytes, command: re.Match[bytes]) -> tuple[int, bool]:
    """Returns how far the command can be read, and whether that is all of it."""
    at = command.end()
    for _ in range(int(command[1])):
        if not (word := _WORD.match(data, at)):
            return at, False
        at = word.end() + int(word[1])
        if data[at : at + 2] != b"\r\n":
            return at, False
        at += 2
    return at, True
