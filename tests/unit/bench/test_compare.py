"""Verdicts of ``redkeep bench compare`` on synthetic rounds with a known difference."""

from __future__ import annotations

import math
import random
from collections import Counter
from typing import Any, cast

import pytest

from redkeep.bench.compare import CHECKPOINTS, BenchComparison, interval
from redkeep.bench.target import BenchTarget


def verdict(
    rng: random.Random,
    noise: float,
    advantage: float,
    *,
    drift: float = 0,
    busy: float = 1,
    max_gain: float = math.inf,
) -> str:
    """Returns the verdict for rounds in which B is faster than A by the fraction ``advantage``.

    Throughput varies by ``noise``, with some drops. ``max_gain`` caps B's gain, as too little client load does.
    """
    no_target = cast(BenchTarget, None)
    comparison = BenchComparison(no_target, no_target, [])
    for number in range(1, CHECKPOINTS[-1] + 1):
        for side in "abba" if number % 2 else "baab":

            def noisy(noise: float = noise) -> float:
                return rng.gauss(0, noise) - (rng.expovariate(5) if rng.random() < 0.1 else 0)

            gain = math.log(1 + advantage) if side == "b" else 0
            slowdown = drift * len(comparison.rounds)
            values: dict[str, Any] = {
                "throughput": math.exp(noisy() + min(gain, max_gain) - slowdown),
                "cpu_us": math.exp(noisy(noise / 2) - gain + slowdown),
                "server_busy": busy,
            }
            comparison.rounds.append({"of": side, **values})
        if number in CHECKPOINTS and comparison.decision[0] != "undecided":
            break
    return comparison.decision[0]


@pytest.mark.long
@pytest.mark.parametrize("noise", [0.02, 0.1, 0.3])
def test_equal_servers_are_rarely_called_different(noise: float) -> None:
    rng = random.Random(1)
    verdicts = Counter(verdict(rng, noise, 0) for _ in range(300))
    assert verdicts["a"] + verdicts["b"] <= 6, verdicts


def test_a_difference_of_a_tenth_is_found() -> None:
    rng = random.Random(2)
    assert Counter(verdict(rng, 0.05, 0.1) for _ in range(100)) == {"b": 100}
    assert Counter(verdict(rng, 0.05, -0.1) for _ in range(100)) == {"a": 100}


def test_no_verdict_if_a_server_slows_down() -> None:
    assert verdict(random.Random(3), 0.01, 0.1, drift=0.02) == "undecided"


def test_no_verdict_if_servers_were_not_at_their_limit() -> None:
    """Both servers might be limited by the network."""
    assert verdict(random.Random(4), 0.01, 0) == "equal"
    assert verdict(random.Random(4), 0.01, 0, busy=0.1) == "undecided"


def test_faster_server_is_found_by_cpu_time_if_the_load_limits_throughput() -> None:
    assert verdict(random.Random(5), 0.01, 0.1, max_gain=0.01) == "b"


def test_interval_matches_the_signed_rank_test() -> None:
    """The critical value for n = 12 at 1% is 7, so the interval spans the 8th lowest to 8th highest pairwise mean."""
    bounds = interval([math.exp(i / 100) for i in range(12)], error=0.01)
    assert [round(100 * math.log(1 + end / 100), 9) for end in (bounds.low, bounds.high)] == [2, 9]
    assert interval([1.2] * 5, error=0.01).verdict == "undecided"
