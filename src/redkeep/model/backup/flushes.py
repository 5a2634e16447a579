"""The seconds at which FLUSHALL or FLUSHDB deleted keys, from stored writes (``hostscripts/backup/flushes.sh``)."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.typed.sizes import iso_time

#: A client flushes the shards of a Cluster one after the other. Within this number of seconds, that is one flush.
_SAME_FLUSH_S = 3


class Flush(NamedTuple):
    second: int
    command: str


def parse_flushes(texts: Iterable[str]) -> list[Flush]:
    """Returns the flushes in the records of several servers, oldest first."""
    pairs = (pair for text in texts for pair in re.findall(r"\b([1-9]\d{9}) (FLUSHALL|FLUSHDB)\b", text))
    flushes: list[Flush] = []
    for flush in sorted(Flush(int(second), command) for second, command in pairs):
        if not flushes or flush.second - flushes[-1].second > _SAME_FLUSH_S:
            flushes.append(flush)
    return flushes


def own_flushes(texts: Iterable[str]) -> list[int]:
    """Returns the seconds at which a restore or a migration deleted the keys that it replaced."""
    return [int(second) for text in texts for second in re.findall(r"\b([1-9]\d{9}) OWN\b", text)]


def way_back(second: int, *options: str) -> str:
    """``second`` is the last one before a flush. The restore gives up all later writes, so the user must decide."""
    return tr(
        "To get the keys from before it: {restore}",
        restore=Run("restore", "--at", iso_time(second), *options).conditional,
    )
