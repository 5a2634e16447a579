"""The time for deadlines on thin links."""

from __future__ import annotations

import time

from tests.lab.lab import Lab

#: Half of the poor lab's limit. Idle servers and a writing application send much less.
_BUSY_BYTES_PER_S = 125_000
_SAMPLE_S = 2
#: So that a sync that always begins anew still reaches the deadline.
_MAX_BUSY_S = 900


class Stopwatch:
    """In a poor lab, it stands still while some host's link is busy. Read it every few seconds."""

    def __init__(self, lab: Lab | None) -> None:
        self._lab = lab if lab and lab.poor else None
        self._began = self._sampled = time.monotonic()
        self._sent, self._busy_s = self._counters(), 0.0

    def seconds(self) -> float:
        now = time.monotonic()
        if self._lab and (period := now - self._sampled) >= _SAMPLE_S:
            before, self._sent, self._sampled = self._sent, self._counters(), now
            if any(self._sent[host] - before[host] > period * _BUSY_BYTES_PER_S for host in before):
                self._busy_s += period
        return now - self._began - min(self._busy_s, _MAX_BUSY_S)

    def _counters(self) -> dict[str, int]:
        return {host: sum(self._lab.network.sent(host)) for host in self._lab.hosts} if self._lab else {}
