"""Reads a file that the user has named. By mistake, that can be a data file of many GB, or a device without an end."""

from __future__ import annotations

import errno
from pathlib import Path

from redkeep.messages import tr


def read_small(file: Path, limit_mb: int = 5) -> bytes:
    """Raises ``OSError``, also for a larger file. The default holds the longest deployment file in any encoding."""
    limit = limit_mb * 1_000_000
    with file.open("rb") as stream:
        data = stream.read(limit + 1)
    if len(data) > limit:
        raise OSError(errno.EFBIG, tr("the file is larger than {size} MB", size=limit_mb), str(file))
    return data
