"""The part of hiredis that ``client.py`` uses, in Python: for arm64 hosts, whose pinned Python has no hiredis.

It reads RESP2 (https://redis.io/docs/latest/develop/reference/protocol-spec/). One set of tests runs against both.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any


class HiredisError(Exception):
    """The bytes are no reply."""


def pack_command(command: Sequence[str | bytes | int | float]) -> bytes:
    parts = [b"*%d\r\n" % len(command)]
    for word in command:
        data = str(word).encode() if isinstance(word, str | int | float) else word
        parts += (b"$%d\r\n" % len(data), data, b"\r\n")
    return b"".join(parts)


class Reader:
    def __init__(self, replyError: Callable[[str], Exception], notEnoughData: object = False) -> None:
        self._error, self._incomplete = replyError, notEnoughData
        self._buffer = bytearray()
        #: The arrays that still lack elements, each with its length. So no byte of a long reply is read twice.
        self._open: list[tuple[list[Any], int]] = []

    def feed(self, data: bytes) -> None:
        self._buffer += data

    def gets(self) -> Any:
        """Returns the next reply, or ``notEnoughData`` if it has not fully arrived."""
        while (value := self._element()) is not False:
            while self._open:
                elements, length = self._open[-1]
                elements.append(value)
                if len(elements) < length:
                    break
                value = self._open.pop()[0]
            else:
                return value
        return self._incomplete

    def _element(self) -> Any:
        """Opens the arrays that come next, and returns the first value that needs no more bytes, or ``False``."""
        buffer = self._buffer
        while buffer:
            kind, end = buffer[:1], buffer.find(b"\r\n")
            if kind not in b"+-:$*":
                raise HiredisError(f"Protocol error, got {bytes(kind)!r} as reply type byte")
            if end < 0:
                break
            line, used = bytes(buffer[1:end]), end + 2
            value: Any
            if kind in b"+-":
                value = line if kind == b"+" else self._error(line.decode(errors="replace"))
            elif not line.removeprefix(b"-").isdigit():
                raise HiredisError("Bad number")
            elif kind == b":":
                value = int(line)
            elif (length := int(line)) < 0:
                value = None
            elif kind == b"$":
                if len(buffer) < used + length + 2:
                    break
                value, used = bytes(buffer[used : used + length]), used + length + 2
            elif length:
                self._open.append(([], length))
                del buffer[:used]
                continue
            else:
                value = []
            del buffer[:used]
            return value
        return False
