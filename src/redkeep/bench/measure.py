"""Measures one server: its maximum throughput, then its latency under rising load."""

from __future__ import annotations

from typing import Any

from redkeep.bench.target import BenchTarget
from redkeep.messages import tr
from redkeep.model.events import Emit, Progress

#: Number of load steps up to the maximum throughput.
_STEPS = 10
_STEP_SECONDS = 2.0
#: The knee is where latency starts to rise sharply: p99 exceeds the first step's p99 by this factor.
_KNEE_FACTOR = 5


async def measure(target: BenchTarget, emit: Emit) -> dict[str, Any]:
    """Returns the results as a JSON document.

    The entry "most" is the result at unlimited load, and the entry "engine" has the result of each load step. The
    entry "knee" is the last step in which the server handled the whole load with low latency.
    """
    at_full_load = [await target.measure(1) for _ in range(3)]
    maximum = sorted(at_full_load, key=lambda result: result["throughput"])[1]  # the median
    steps: list[dict[str, Any]] = []
    knee, past_knee = None, False
    for number in range(1, _STEPS + 1):
        emit(Progress(tr("measuring under rising load"), number, _STEPS))
        step = await target.measure(_STEP_SECONDS, max(1, round(maximum["throughput"] * number / _STEPS)))
        steps.append(step)
        if step["throughput"] < 0.95 * step["load"] or step["p99_ms"] > _KNEE_FACTOR * steps[0]["p99_ms"]:
            past_knee = True
        if not past_knee:
            knee = step
    return {
        "name": target.name,
        "server": target.engine,
        "load_from": target.source,
        "host": target.host,
        "most": maximum,
        "knee": knee,
        "engine": steps,
    }
