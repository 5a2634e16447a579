"""Throttles key moves to keep client latency within the limit.

MIGRATE blocks the source, so a batch may take at most a sixth of the limit. The rest is for clients that wait for two
batches or are redirected to the busy target, and for other load. Measured p99 on two cores with a limit of 5 ms: 8 ms
if a batch may take half of the limit, 4.8 to 5.9 ms with a fifth, and 4.3 to 5.1 ms with a sixth.

A probe on a separate connection also measures the latency. It uses p95, because the p99 of 80 samples is their
maximum, which is often a delay in Redkeep itself. Above the limit, batches get smaller and pauses get longer. If that
does not lower the latency, the move returns to its normal speed.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import AsyncIterator
from statistics import linear_regression

from redkeep.planning.desired import DesiredNode
from redkeep.run.fleet import Fleet
from redkeep.run.tasks import in_background
from redkeep.wire.client import Client

#: Seconds between two probes, and the number of probes evaluated together.
INTERVAL = 0.005
_SAMPLES = 80
#: A batch may take at most the latency limit divided by this number.
LIMIT_DIVISOR = 6
#: Initial and maximum number of keys per batch.
_FIRST_BATCH, _MAX_BATCH = 32, 2000
#: A batch gets fewer keys than this only if each key is slow to move, never because of the fixed time per batch.
_SMALL_BATCH = 8
#: Number of recent batches used to estimate the cost per key.
_HISTORY = 20
#: Limits of the pause between two batches, in seconds.
_SHORTEST_GAP, _LONGEST_GAP = 0.0005, 0.02
#: Maximum number of consecutive slowdowns without effect.
_MAX_SLOWDOWNS = 3


class Throttle:
    """``keys``: the current batch size. ``gap``: seconds to wait after each batch."""

    def __init__(self, limit: float) -> None:
        self.limit = limit
        self.keys = _FIRST_BATCH
        self.gap = 0.0
        self._budget = limit / LIMIT_DIVISOR
        self._samples: list[float] = []
        self._batches: deque[tuple[int, float]] = deque(maxlen=_HISTORY)
        self._fastest = float("inf")
        #: the latency that the move does not cause, and the latency before the first slowdown
        self._baseline = 0.0
        self._first_latency = 0.0
        self._slowdowns = 0

    def record_batch(self, keys: int, seconds: float) -> None:
        """Adjusts the batch size after a batch of ``keys`` blocked the source for ``seconds``.

        Part of that time is fixed: the round trip to the target, and the target's wait for a CPU. Smaller batches do
        not reduce it, so small batches are sized by the cost per key only.
        """
        seconds = max(seconds, 1e-5)
        self._batches.append((keys, seconds))
        fitting = keys * self._budget / seconds
        sizes, durations = zip(*self._batches, strict=True)
        if fitting < _SMALL_BATCH and len(set(sizes)) > 1:
            seconds_per_key = linear_regression(sizes, durations).slope
            fitting = max(fitting, min(_SMALL_BATCH, self._budget / max(seconds_per_key, 1e-6)))
        if fitting < keys:
            self.keys = max(1, int(fitting))
        elif keys * 2 >= self.keys:
            self.keys = int(min(_MAX_BATCH, max(self.keys, fitting * 0.8), self.keys * 2))

    def record_probe(self, seconds: float) -> None:
        """Records the response time of a probe."""
        self._fastest = min(self._fastest, seconds)
        self._samples.append(seconds)
        if len(self._samples) >= _SAMPLES:
            latency, self._samples = self._p95(), []
            self._adapt(latency)

    def set_baseline(self) -> None:
        """Takes the samples so far as the normal latency. Call it before moving any key."""
        self._baseline, self._samples = self._p95(), []

    @property
    def round_trip(self) -> float:
        """The shortest response time so far, in seconds."""
        return 0.0 if self._fastest == float("inf") else self._fastest

    def _p95(self) -> float:
        """Returns the p95 of the samples in seconds, minus the round-trip time."""
        if not self._samples:
            return 0.0
        ordered = sorted(self._samples)
        return ordered[min(len(ordered) - 1, int(len(ordered) * 0.95))] - self.round_trip

    def _adapt(self, latency: float) -> None:
        limit = max(self.limit, 2 * self._baseline)
        if latency <= limit:
            if latency < 0.7 * limit:
                self._budget = min(self.limit / LIMIT_DIVISOR, self._budget * 1.3)
                self.gap = 0.0 if self.gap < _SHORTEST_GAP else self.gap * 0.6
            self._baseline *= 0.95
            self._slowdowns = 0
            return
        if not self._slowdowns:
            self._first_latency = latency
        self._slowdowns += 1
        if self._slowdowns > _MAX_SLOWDOWNS and latency > 0.8 * self._first_latency:
            # Going slower does not help, so the machine is busy with something else.
            self._baseline, self._slowdowns = latency, 0
            self._budget, self.gap = self.limit / LIMIT_DIVISOR, 0.0
            return
        self._budget = max(self.limit / 10, self._budget * 0.7)
        self.keys = max(1, int(self.keys * 0.7))
        self.gap = min(_LONGEST_GAP, max(_SHORTEST_GAP, self.gap * 2))


@contextlib.asynccontextmanager
async def throttled(fleet: Fleet, node: DesiredNode, limit: float) -> AsyncIterator[Throttle]:
    """Yields a throttle that a latency probe on the node keeps up to date."""
    throttle = Throttle(limit)

    async def probe(client: Client) -> None:
        while True:  # until an error, which the code that moves keys also sees and reports
            began = time.monotonic()
            await client.call("PING")
            throttle.record_probe(time.monotonic() - began)
            await asyncio.sleep(INTERVAL)

    async with await fleet.new_client(node) as client, in_background(probe(client)):
        yield throttle
