"""Predicts when the memory of a shard, or the disk of a host, will be full."""

from __future__ import annotations

from collections.abc import Sequence

#: The growth rate is measured over both of these periods. The long period also limits how far the forecast reaches.
_SHORT_PERIOD_S, _LONG_PERIOD_S = 6 * 3600, 24 * 3600


def seconds_until_full(free: Sequence[tuple[int, int]]) -> float | None:
    """Returns the seconds until no space is free. ``free`` has pairs of (Unix time, free bytes), oldest first.

    It uses the growth rate of the last six hours or of the last day, whichever is lower. It returns ``None`` if the
    space lasts for more than a day, or if ``free`` covers less than six hours.
    """
    if not free or free[-1][0] - free[0][0] < _SHORT_PERIOD_S:
        return None
    end, free_now = free[-1]
    rates = []
    for span in (_SHORT_PERIOD_S, _LONG_PERIOD_S):
        start, free_before = next(row for row in free if row[0] >= end - span)
        if start == end:
            return None
        rates.append((free_before - free_now) / (end - start))
    if min(rates) <= 0:
        return None
    seconds = max(0, free_now) / min(rates)
    return seconds if seconds < _LONG_PERIOD_S else None
