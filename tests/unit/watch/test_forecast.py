"""Forecasting when memory or a disk will be full."""

from __future__ import annotations

import pytest

from redkeep.watch.health.forecast import seconds_until_full

HOUR, MB = 3600, 2**20


def free_space_samples(hours: int, per_hour: int, free: int = 300 * MB) -> list[tuple[int, int]]:
    return [(hour * HOUR, free - hour * per_hour) for hour in range(hours + 1)]


def test_steady_growth_gives_a_forecast() -> None:
    assert seconds_until_full(free_space_samples(24, 10 * MB)) == pytest.approx(6 * HOUR)


@pytest.mark.parametrize(
    "free",
    [
        free_space_samples(24, 10 * MB, 10_000 * MB),
        free_space_samples(24, -MB),
        free_space_samples(5, 50 * MB),
        [],
        # a nightly job that has ended: the last six hours show no such growth
        [*free_space_samples(12, 20 * MB), *((hour * HOUR, 60 * MB) for hour in range(13, 25))],
    ],
    ids=["far away", "shrinks", "new", "empty", "a job that has ended"],
)
def test_no_forecast_unless_recent_growth_fills_the_space_soon(free: list[tuple[int, int]]) -> None:
    assert seconds_until_full(free) is None
