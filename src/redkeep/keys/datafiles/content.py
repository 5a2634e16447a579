"""An open file as the readers of this folder see it."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Protocol

from redkeep.errors import UnreadableData
from redkeep.messages import tr

#: Number of bytes that callers read and process at a time.
CHUNK = 1 << 20


class Content(Protocol):
    size: int

    def read(self, offset: int, length: int) -> bytes:
        """Returns ``length`` bytes, or fewer at the end of the file."""


class _LocalFile:
    def __init__(self, descriptor: int) -> None:
        self._descriptor, self.size = descriptor, os.fstat(descriptor).st_size

    def read(self, offset: int, length: int) -> bytes:
        return os.pread(self._descriptor, length, offset)


@contextmanager
def local_file(path: Path) -> Iterator[Content]:
    """Opens a file on this computer. Follows no link, because a temporary server might have put one in its place."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        yield _LocalFile(descriptor)
    finally:
        os.close(descriptor)


def chunks(content: Content, begin: int, end: int) -> Iterator[bytes]:
    """Yields a byte range in pieces of at most ``CHUNK`` bytes. Raises ``UnreadableData`` if the file ends early."""
    while begin < end:
        data = content.read(begin, min(CHUNK, end - begin))
        if not data:
            hint = tr("rescue from a copy of the disk")
            raise UnreadableData(tr("a file became shorter while it was read"), next=hint)
        yield data
        begin += len(data)


def text_of(raw: bytes) -> str:
    """Decodes bytes for display and JSON. Invalid UTF-8 becomes ``\\xNN``."""
    return raw.decode("utf-8", "backslashreplace")
