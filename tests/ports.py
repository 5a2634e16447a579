"""Free ports for tests. Each pytest worker has its own range.

A port stays free until its server starts, and is free again while a test has stopped that server. With one range for
all workers, another test could take the port in that time.
"""

from __future__ import annotations

import os
import random

from redkeep.hosts.ports import is_free
from redkeep.model.topology import BUS_OFFSET

#: Nine workers use the ports 11000 to 19999. ``redkeep demo`` uses the next thousand.
_FIRST, _PER_WORKER, _WORKERS = 11_000, 1000, 9
#: Ports left unused after each block, for the nodes that a test adds later.
_SPARE = 8
_WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw8").removeprefix("gw")) % _WORKERS

_next = random.randrange(_PER_WORKER)  # random, because another run of pytest may use the same range


def free_block(count: int) -> int:
    """Returns the first of ``count`` consecutive free ports, whose bus ports are free too. Goes through the range in
    order, so that a port is reused as late as possible.
    """
    global _next
    for _ in range(_PER_WORKER):
        offset = _next if _next + count + _SPARE <= _PER_WORKER else 0
        _next = offset + count + _SPARE
        first = _FIRST + _WORKER * _PER_WORKER + offset
        if all(is_free(port) and is_free(port + BUS_OFFSET) for port in range(first, first + count)):
            return first
    raise RuntimeError(f"no {count} free ports for this worker")
