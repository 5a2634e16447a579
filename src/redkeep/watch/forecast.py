"""Predicts when the memory of a shard, or the disk of a host, will be full."""

from __future__ import annotations

from collections.abc import Sequence

#: Periods over which the growth rate is measured, in seconds. The forecast looks ahead by the long period.
_SHORT_PERIOD, _LONG_PERIOD = 6 * 3600, 24 * 3600


def until_full(free: Sequence[tuple[int, int]]) -> float | None:
    """Returns the seconds until nothing is free, at the lower growth rate of the last six hours and the last day.

    ``None`` if that is over a day, or the history is under six hours. ``free``: (time, free bytes), oldest first.
    """
    if not free or free[-1][0] - free[0][0] < _SHORT_PERIOD:
        return None
    end, left = free[-1]
    rates = []
    for span in (_SHORT_PERIOD, _LONG_PERIOD):
        start, before = next(row for row in free if row[0] >= end - span)
        if start == end:
            return None
        rates.append((before - left) / (end - start))
    if min(rates) <= 0:
        return None
    seconds = max(0, left) / min(rates)
    return seconds if seconds < _LONG_PERIOD else None
