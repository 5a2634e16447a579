"""Compares two servers, A and B, statistically.

The servers are measured in short alternating rounds: A B B A, then B A A B. Each group of four rounds gives one ratio
of B to A, which a steady drift of the conditions does not affect. A second ratio, of A to itself, shows the noise.
The confidence interval comes from Wilcoxon's signed-rank test. That test needs no normal distribution, only symmetric
noise, which the alternation provides.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from itertools import accumulate
from statistics import median
from typing import Any, Literal

from redkeep.bench.target import BenchTarget
from redkeep.messages import tr
from redkeep.model.events import Emit, Progress
from redkeep.model.values import Value

#: The values "a" and "b" name the better server.
Verdict = Literal["a", "b", "equal", "undecided"]

#: Sample sizes (number of ratios) at which the result is tested. The first clear verdict ends the comparison.
CHECKPOINTS = (12, 24, 48)
#: Total probability of a wrong confidence interval, over all checkpoints and both ``_DECIDING_METRICS``.
ERROR_PROBABILITY = 0.01
#: Differences below this percentage count as equal.
EQUAL_PERCENT = 5.0
#: Seconds of full load in each round. With this value, the longest comparison takes just under a minute.
_ROUND_SECONDS = 0.2
#: Maximum number of requests for measuring latency in one round. ``_ROUND_SECONDS`` also limits a round.
_LATENCY_REQUESTS = 600
#: Load at which latency is compared, as a fraction of the slower server's throughput.
_LATENCY_LOAD = 0.25
#: A server whose CPU utilization is below this fraction was not saturated. The limit is low because a saturated
#: server reaches only 0.5 if it shares a CPU with the load generator.
_MIN_UTILIZATION = 0.4
#: The metrics that decide the verdict. ``cpu_us`` is the server's CPU time per operation in microseconds.
_DECIDING_METRICS = ("throughput", "cpu_us")
_LATENCIES = ("p50_ms", "p99_ms")


class Interval(Value):
    """Confidence interval of B's advantage over A, in percent."""

    estimate: float
    low: float
    high: float

    @property
    def verdict(self) -> Verdict:
        if self.low >= -EQUAL_PERCENT and self.high <= EQUAL_PERCENT:
            return "equal"
        if self.low > 0:
            return "b"
        return "a" if self.high < 0 else "undecided"


def interval(ratios: Sequence[float], error: float = ERROR_PROBABILITY / (2 * len(CHECKPOINTS))) -> Interval:
    """Returns the Hodges-Lehmann interval with confidence ``1 - error``. With too few ratios it is unbounded."""
    logs = [math.log(ratio) for ratio in ratios]
    means = sorted((a + b) / 2 for i, a in enumerate(logs) for b in logs[i:])
    outside = _means_outside(len(logs), error)
    low, high = (means[outside - 1], means[-outside]) if outside else (-math.inf, math.inf)
    return Interval(*(100 * (math.exp(value) - 1) for value in (median(means), low, high)))


@cache
def _means_outside(count: int, error: float) -> int:
    """Returns the number of pairwise means outside the interval, on each side."""
    subset_counts = [1]
    for rank in range(1, count + 1):  # count the subsets of ranks with each sum
        subset_counts = [
            a + b for a, b in zip(subset_counts + [0] * rank, [0] * rank + subset_counts, strict=True)
        ]
    return sum(total <= error / 2 * 2**count for total in accumulate(subset_counts))


@dataclass
class BenchComparison:
    """Measurements of two servers. The rounds come in groups of four. A round's key "of" names its server, "a" or "b"."""

    a: BenchTarget
    b: BenchTarget
    rounds: list[dict[str, Any]]

    def median_of(self, side: str, metric: str) -> float:
        return median(float(r[metric]) for r in self.rounds if r["of"] == side)

    def ratios(self, metric: str, *, control: bool = False) -> list[float]:
        """Returns one ratio of B to A for each group of four rounds. A ratio above 1 means that B is better.

        If ``control`` is true, the ratios compare A's second round with its first round instead.
        """
        ratios = []
        for start in range(0, len(self.rounds), 4):
            group = self.rounds[start : start + 4]
            a, b = ([max(r[metric], 1e-9) for r in group if r["of"] == side] for side in "ab")
            ratio = a[1] / a[0] if control else math.sqrt(b[0] * b[1] / (a[0] * a[1]))
            ratios.append(ratio if metric == "throughput" else 1 / ratio)  # for times, lower is better
        return ratios

    @property
    def steady(self) -> bool:
        """Whether the test conditions are stable: repeated measurements of A do not differ."""
        controls = [interval(self.ratios(name, control=True)).verdict for name in _DECIDING_METRICS]
        return not {"a", "b"} & set(controls)

    @property
    def lowest_utilization(self) -> float:
        """CPU utilization of the less busy server."""
        return min(self.median_of(side, "server_busy") for side in "ab")

    @property
    def decision(self) -> tuple[Verdict, str]:
        """The verdict, and the metric that decided it.

        Throughput decides first, if the servers were saturated. CPU time decides next: it can show a difference even
        if noise or a slow load generator hides it in the throughput. The verdict "equal" needs both metrics.
        """
        if self.steady:
            verdicts = {name: interval(self.ratios(name)).verdict for name in _DECIDING_METRICS}
            if self.lowest_utilization <= _MIN_UTILIZATION:
                verdicts["throughput"] = "undecided"
            for name, verdict in verdicts.items():
                if verdict in ("a", "b"):
                    return verdict, name
            if set(verdicts.values()) == {"equal"}:
                return "equal", "throughput"
        return "undecided", "throughput"

    @property
    def sentence(self) -> str:
        verdict, metric = self.decision
        gain = interval(self.ratios(metric))
        if not self.steady:
            return tr(
                "Undecided: repeated measurements of A disagree, so the test conditions are not stable."
            )
        if verdict == "undecided" and self.lowest_utilization <= _MIN_UTILIZATION:
            return tr(
                "Undecided: a server was busy only {lowest_utilization:.0%} of the time. Other programs "
                "or the network slowed the test down. Repeat it when the hosts are idle, or from a closer host (--from).",
                lowest_utilization=self.lowest_utilization,
            )
        if verdict == "undecided":
            return tr(
                "Undecided: B's throughput differs from A's by {low:+.0f} to {high:+.0f} %.",
                low=gain.low,
                high=gain.high,
            )
        if verdict == "equal":
            return tr(
                "Equal: the difference is below {equal_percent:.0f} %, in throughput and in CPU time.",
                equal_percent=EQUAL_PERCENT,
            )
        low, high, better, worse = gain.low, gain.high, "B", "A"
        if verdict == "a":  # convert B/A to A/B
            low, high = (100 * (1 / (1 + end / 100) - 1) for end in (gain.high, gain.low))
            better, worse = "A", "B"
        if metric == "throughput":
            return tr(
                "{better} is better: {low:.0f} to {high:.0f} % more operations a second than {worse}.",
                better=better,
                low=low,
                high=high,
                worse=worse,
            )
        return tr(
            "{better} is better: {worse} needs {low:.0f} to {high:.0f} % more CPU time for an operation.",
            better=better,
            worse=worse,
            low=low,
            high=high,
        )

    def as_json(self) -> dict[str, Any]:
        verdict, metric = self.decision
        intervals = {name: interval(self.ratios(name)) for name in (*_DECIDING_METRICS, *_LATENCIES)}
        return {
            "a": self.a.name,
            "b": self.b.name,
            "verdict": verdict,
            "sentence": self.sentence,
            "decided_by": metric,
            "difference_percent": round(intervals[metric].estimate, 1),
            "interval_percent": [round(intervals[metric].low, 1), round(intervals[metric].high, 1)],
            "figures": {
                name: {
                    "a": self.median_of("a", name),
                    "b": self.median_of("b", name),
                    "b_better_percent": round(gain.estimate, 1),
                    "interval_percent": [round(gain.low, 1), round(gain.high, 1)],
                }
                for name, gain in intervals.items()
            },
            "hosts": [self.a.host, self.b.host],
            "rounds": self.rounds,
        }


async def compare(a: BenchTarget, b: BenchTarget, emit: Emit) -> BenchComparison:
    """Measures both servers until the verdict is clear, or up to the last checkpoint."""
    comparison = BenchComparison(a, b, [])
    first_results = [await target.measure(1) for target in (a, b)]
    rate = max(1, _LATENCY_LOAD * min(result["throughput"] for result in first_results))
    latency_seconds = min(_ROUND_SECONDS, _LATENCY_REQUESTS / rate)
    for group in range(1, CHECKPOINTS[-1] + 1):
        emit(Progress(tr("comparing (may end early)"), group, CHECKPOINTS[-1], "rounds"))
        for side in "abba" if group % 2 else "baab":
            target = a if side == "a" else b
            at_full_load = await target.measure(_ROUND_SECONDS)
            at_low_load = await target.measure(latency_seconds, rate)
            values = {name: at_full_load[name] for name in (*_DECIDING_METRICS, "server_busy")}
            comparison.rounds.append(
                {"of": side, **values, **{name: at_low_load[name] for name in _LATENCIES}}
            )
        if group in CHECKPOINTS and comparison.decision[0] != "undecided":
            break
    return comparison
