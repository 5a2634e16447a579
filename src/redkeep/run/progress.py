"""Reports the progress, speed and remaining time of a long job, twice a second."""

from __future__ import annotations

import time

from redkeep.messages import tr, tr_in
from redkeep.model.events import Emit, Progress
from redkeep.model.typed.sizes import human

_INTERVAL = 0.5  # seconds
_KIB, _MIB = 1 << 10, 1 << 20


class ProgressMeter:
    """Emits the progress of one job. ``total`` is a number of bytes, or a number of keys if ``keys`` is true."""

    def __init__(self, label: str, total: int, emit: Emit, *, keys: bool = False) -> None:
        self._label, self._total, self._emit, self._in_keys = label, total, emit, keys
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
        seconds_left = max(0, self._total - self.done) / rate if rate else 0
        speed = tr("{rate:,.0f} per second", rate=rate) if self._in_keys else f"{human(int(rate))}/s"
        self._report(tr("  {speed}  {seconds_left:.0f} s left", speed=speed, seconds_left=seconds_left))
        return True

    def end(self) -> None:
        self._total = self.done
        self._report("")

    def _report(self, suffix: str) -> None:
        """A report with ``suffix`` stays below its total, because the terminal takes the total for the end."""
        done, total = self.done, max(self.done + bool(suffix), self._total)
        if self._in_keys:
            self._emit(Progress(self._label, done, total, tr_in("unit", "keys") + suffix))
            return
        size, unit = (_MIB, "MiB") if total >= _MIB else (_KIB, "KiB") if total >= _KIB else (1, "B")
        shown = round(total / size, 1)
        reached = min(done / size, shown - 0.1) if suffix else shown
        self._emit(Progress(self._label, round(reached, 1), shown, unit + suffix))
