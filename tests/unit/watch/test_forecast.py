"""When memory will be full."""

from __future__ import annotations

import pytest

from redkeep.watch.forecast import until_full

HOUR, MB = 3600, 2**20


def rising(hours: int, per_hour: int, start: int = 100 * MB) -> list[tuple[int, int, int, int]]:
    return [(hour * HOUR, 0, 0, start + hour * per_hour) for hour in range(hours + 1)]


def test_memory_that_grows_steadily() -> None:
    assert until_full(rising(24, 10 * MB), 400 * MB) == pytest.approx(6 * HOUR)


@pytest.mark.parametrize(
    ("minutes", "limit"),
    [
        (rising(24, 10 * MB), 0),
        (rising(24, 10 * MB), 10_000 * MB),
        (rising(24, -MB), 400 * MB),
        (rising(5, 50 * MB), 400 * MB),
        ([], 400 * MB),
        # a nightly job that has ended: the last six hours show no such growth
        ([*rising(12, 20 * MB), *((hour * HOUR, 0, 0, 340 * MB) for hour in range(13, 25))], 400 * MB),
    ],
    ids=["no limit", "far away", "shrinks", "new", "empty", "a job that has ended"],
)
def test_no_forecast(minutes: list[tuple[int, int, int, int]], limit: int) -> None:
    assert until_full(minutes, limit) is None
