"""The number of keys moved per batch adapts to the batch's duration, or to the time per key on a slow machine."""

from __future__ import annotations

from collections.abc import Callable
from statistics import mean

from redkeep.run.slots.throttle import Throttle

LATENCY_LIMIT_SECONDS = 0.005


def batch_sizes(batch_duration: Callable[[int], float]) -> list[int]:
    """Returns the sizes of 200 batches, after 100 batches of warm-up."""
    throttle = Throttle(LATENCY_LIMIT_SECONDS)
    sizes = []
    for _ in range(300):
        sizes.append(throttle.batch_size)
        throttle.record_batch(throttle.batch_size, batch_duration(throttle.batch_size))
    return sizes[100:]


def test_batch_lasts_a_fifth_of_the_latency_limit() -> None:
    sizes = batch_sizes(lambda keys: keys * 25e-6)
    assert 30 <= min(sizes) <= max(sizes) <= 40


def test_large_keys_move_one_at_a_time() -> None:
    assert set(batch_sizes(lambda keys: keys * 0.0012)) == {1}


def test_batches_keep_several_keys_on_a_slow_machine() -> None:
    """A fixed 2 ms per batch already exceeds the target. Single-key batches would pay that for every key."""
    assert mean(batch_sizes(lambda keys: 0.002 + keys * 25e-6)) > 4
