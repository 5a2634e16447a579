"""Reports the progress, speed and remaining time of a long job, twice a second."""

from __future__ import annotations

import time

from redkeep.model.events import Emit, Progress

_INTERVAL = 0.5  # seconds
_MIB = 1 << 20


class ProgressMeter:
    """Emits the progress of one job. ``total`` is its size in bytes or, if ``keys`` is true, its number of keys."""

    def __init__(self, what: str, total: int, emit: Emit, *, keys: bool = False) -> None:
        self._what, self._total, self._emit, self._keys = what, total, emit, keys
        self._began = self._reported = time.monotonic()
        self.done = 0

    def add(self, count: int) -> bool:
        """Counts finished bytes or keys. Returns whether this call reported the progress."""
        self.done += count
        now = time.monotonic()
        if now - self._reported < _INTERVAL:
            return False
        self._reported = now
        rate = self.done / (now - self._began)
        left = max(0, self._total - self.done) / rate if rate else 0
        speed = f"{rate:,.0f} per second" if self._keys else f"{rate / _MIB:.1f} MiB/s"
        self._report(f"  {speed}  {left:.0f} s left")
        return True

    def end(self) -> None:
        self._total = self.done
        self._report("")

    def _report(self, suffix: str) -> None:
        done, total = self.done, max(self.done, self._total)
        if self._keys:
            self._emit(Progress(self._what, done, total, f"keys{suffix}"))
        else:
            self._emit(Progress(self._what, round(done / _MIB, 1), round(total / _MIB, 1), f"MiB{suffix}"))
