"""Unix time that does not jump when the system clock is set, so that outage durations stay correct."""

from __future__ import annotations

import asyncio
import time

#: A sleep that ends late by at most this number of seconds does not count as a delay.
_TOLERATED_DELAY_S = 0.1
#: Total seconds for which this process was suspended or overloaded. ``probes/probe.py`` does not count them as an outage.
own_delay = 0.0

_offset = time.time() - time.monotonic()


def now() -> float:
    return time.monotonic() + _offset


def resync() -> None:
    """Resynchronizes with the system clock. Call it only while nothing is being measured."""
    global _offset
    _offset = time.time() - time.monotonic()


async def measure_own_delays() -> None:
    """Runs forever, and adds to ``own_delay`` whenever a short sleep ends too late."""
    global own_delay
    while True:
        before = time.monotonic()
        await asyncio.sleep(0.05)
        if (delay := time.monotonic() - before - 0.05) > _TOLERATED_DELAY_S:
            own_delay += delay
