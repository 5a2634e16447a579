"""The memory limits of the other deployments on a host."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable

from redkeep.model.values import Value


class Neighbour(Value):
    name: str
    #: the maxmemory of each of its servers on this host, in bytes; 0 for none
    limits: tuple[int, ...]
    #: whether its file has ``maxmemory: auto``
    is_auto: bool


def parse_neighbours(lines: Iterable[str]) -> tuple[Neighbour, ...]:
    """Reads the section ``neighbours`` of hostscripts/facts/host.sh."""
    limits, auto = defaultdict(list), set()
    for line in lines:
        if match := re.search(r'/([^/]+)/\d+/conf/managed\.conf:maxmemory "?(\d{1,20})"?$', line):
            limits[match[1]].append(int(match[2]))
        elif match := re.search(r"/([^/]+)/unfinished\.json:", line):
            auto.add(match[1])
    return tuple(Neighbour(name, tuple(each), name in auto) for name, each in limits.items())
