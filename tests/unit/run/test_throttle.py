"""Batch size adapts to the duration of a batch, or to the cost per key if batches are slow for other reasons."""

from __future__ import annotations

from collections.abc import Callable
from statistics import mean

from redkeep.run.slotmoves.throttle import Throttle

LIMIT = 0.005


def batches(seconds_of: Callable[[int], float]) -> list[int]:
    """Returns the sizes of 200 batches, after 100 batches of warm-up."""
    throttle = Throttle(LIMIT)
    sizes = []
    for _ in range(300):
        sizes.append(throttle.batch_size)
        throttle.record_batch(throttle.batch_size, seconds_of(throttle.batch_size))
    return sizes[100:]


def test_batch_takes_a_fifth_of_the_limit() -> None:
    sizes = batches(lambda keys: keys * 25e-6)
    assert 30 <= min(sizes) <= max(sizes) <= 40


def test_large_keys_move_one_at_a_time() -> None:
    assert set(batches(lambda keys: keys * 0.0012)) == {1}


def test_slow_machine_does_not_lead_to_single_keys() -> None:
    """A fixed 2 ms per batch already exceeds the target. Single-key batches would pay that for every key."""
    assert mean(batches(lambda keys: 0.002 + keys * 25e-6)) > 4
