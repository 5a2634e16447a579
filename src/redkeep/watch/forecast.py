"""Predicts when the memory of a shard will be full."""

from __future__ import annotations

from collections.abc import Sequence

#: Windows for the growth rate, in seconds. The long one is also the forecast horizon.
_SHORT, _LONG = 6 * 3600, 24 * 3600


def until_full(minutes: Sequence[tuple[int, int, int, int]], limit: int) -> float | None:
    """Returns the seconds until memory is full, at the lower growth rate of the last six hours and the last day.

    ``None`` if that is over a day, or the history is under six hours. ``minutes``: (time, commands, slowest write,
    memory), oldest first.
    """
    if not limit or not minutes or minutes[-1][0] - minutes[0][0] < _SHORT:
        return None
    end, memory = minutes[-1][0], minutes[-1][3]
    rates = []
    for span in (_SHORT, _LONG):
        first = next(row for row in minutes if row[0] >= end - span)
        if first[0] == end:
            return None
        rates.append((memory - first[3]) / (end - first[0]))
    if min(rates) <= 0:
        return None
    left = max(0, limit - memory) / min(rates)
    return left if left < _LONG else None
