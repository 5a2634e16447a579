"""Throttles key moves to keep client latency within the limit.

MIGRATE blocks the source, so a batch of keys may take at most a sixth of the limit. The rest is a reserve: a client
might wait for two batches, or be redirected to the busy target. We measured the clients' p99 latency on two cores
with a limit of 5 ms. It was 8 ms if a batch could take half of the limit, 4.8 to 5.9 ms with a fifth of the limit, and
4.3 to 5.1 ms with a sixth.

A probe (PING on a separate connection) also measures the latency. The throttle uses p95, because the p99 of 80 samples is
their maximum, which often comes from a delay in Redkeep itself. Above the limit, batches get smaller and the pauses
between them get longer. If that does not lower the latency, the move returns to its normal speed.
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
from redkeep.tasks import in_background
from redkeep.wire.client import Client

#: Seconds between two probes, and the number of probes evaluated together.
INTERVAL = 0.005
_SAMPLES = 80
#: A batch may take at most the latency limit divided by this number.
LIMIT_DIVISOR = 6
#: Initial and maximum number of keys per batch.
_FIRST_BATCH, _MAX_BATCH = 32, 2000
#: Only a high cost per key, not the fixed time per batch, can push the batch size below this (see ``record_batch``).
_SMALL_BATCH = 8
#: Number of recent batches used to estimate the cost per key.
_HISTORY = 20
#: Limits of the pause between two batches, in seconds.
_SHORTEST_PAUSE, _LONGEST_PAUSE = 0.0005, 0.02
#: Maximum number of consecutive slowdowns without effect.
_MAX_SLOWDOWNS = 3


class Throttle:
    """Chooses the size of the batches and the pause between them. ``limit`` is the allowed latency in seconds."""

    def __init__(self, limit: float) -> None:
        self.limit = limit
        #: the number of keys in the next batch
        self.batch_size = _FIRST_BATCH
        #: seconds to wait after each batch
        self.pause = 0.0
        #: seconds for which one batch may block the source
        self._budget = limit / LIMIT_DIVISOR
        self._samples: list[float] = []
        #: the number of keys and the duration of each recent batch
        self._batches: deque[tuple[int, float]] = deque(maxlen=_HISTORY)
        self._fastest_probe = float("inf")
        #: the latency that clients have even without the move
        self._baseline = 0.0
        #: the latency before the first of the consecutive slowdowns
        self._first_latency = 0.0
        self._slowdowns = 0

    def record_batch(self, keys: int, seconds: float) -> None:
        """Adjusts the batch size after a batch of ``keys`` blocked the source for ``seconds``.

        Part of that time is fixed: the round trip to the target, and the target's wait for a CPU. Smaller batches do
        not reduce it, so small batches are sized by the cost per key only.
        """
        seconds = max(seconds, 1e-5)
        self._batches.append((keys, seconds))
        keys_in_budget = keys * self._budget / seconds
        sizes, durations = zip(*self._batches, strict=True)
        if keys_in_budget < _SMALL_BATCH and len(set(sizes)) > 1:
            seconds_per_key = linear_regression(sizes, durations).slope
            keys_in_budget = max(keys_in_budget, min(_SMALL_BATCH, self._budget / max(seconds_per_key, 1e-6)))
        if keys_in_budget < keys:
            self.batch_size = max(1, int(keys_in_budget))
        elif keys * 2 >= self.batch_size:
            # Grow only after a batch that was at least half full, and at most to twice the size.
            larger = max(self.batch_size, keys_in_budget * 0.8)
            self.batch_size = int(min(larger, self.batch_size * 2, _MAX_BATCH))

    def record_probe(self, seconds: float) -> None:
        self._fastest_probe = min(self._fastest_probe, seconds)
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
        return 0.0 if self._fastest_probe == float("inf") else self._fastest_probe

    def _p95(self) -> float:
        """Returns the p95 of the samples in seconds, minus the round-trip time."""
        if not self._samples:
            return 0.0
        ordered = sorted(self._samples)
        return ordered[min(len(ordered) - 1, int(len(ordered) * 0.95))] - self.round_trip

    def _adapt(self, latency: float) -> None:
        """Speeds up if the measured latency is well below the limit, and slows down if it is above the limit."""
        limit = max(self.limit, 2 * self._baseline)
        if latency <= limit:
            if latency < 0.7 * limit:
                self._budget = min(self.limit / LIMIT_DIVISOR, self._budget * 1.3)
                self.pause = 0.0 if self.pause < _SHORTEST_PAUSE else self.pause * 0.6
            self._baseline *= 0.95
            self._slowdowns = 0
            return
        if not self._slowdowns:
            self._first_latency = latency
        self._slowdowns += 1
        if self._slowdowns > _MAX_SLOWDOWNS and latency > 0.8 * self._first_latency:
            # Going slower does not help, so the host is busy with something else.
            self._baseline, self._slowdowns = latency, 0
            self._budget, self.pause = self.limit / LIMIT_DIVISOR, 0.0
            return
        self._budget = max(self.limit / 10, self._budget * 0.7)
        self.batch_size = max(1, int(self.batch_size * 0.7))
        self.pause = min(_LONGEST_PAUSE, max(_SHORTEST_PAUSE, self.pause * 2))


@contextlib.asynccontextmanager
async def throttled(fleet: Fleet, node: DesiredNode, limit: float) -> AsyncIterator[Throttle]:
    """Yields a throttle, and feeds it the node's PING times until the block ends."""
    throttle = Throttle(limit)

    async def probe(client: Client) -> None:
        while True:  # until an error, which the code that moves keys also sees and reports
            began = time.monotonic()
            await client.call("PING")
            throttle.record_probe(time.monotonic() - began)
            await asyncio.sleep(INTERVAL)

    async with await fleet.new_client(node) as client, in_background(probe(client)):
        yield throttle
