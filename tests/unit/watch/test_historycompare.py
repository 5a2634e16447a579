"""Which of two deployments is interrupted more often."""

from __future__ import annotations

import pytest

from redkeep.watch.alerts.incidents import Outage
from redkeep.watch.history.compare import OutageRecord, p_value, table, verdict

DAY = 86400.0


def record(name: str, days: float, interruptions: int) -> OutageRecord:
    outages = [
        Outage(0, i * 3600, "a:1", i * 3600 + 0.3, "a:1", {"a:1": "connection failed"})
        for i in range(interruptions)
    ]
    return OutageRecord(name, days * DAY, outages, dict(enumerate([2] * 95 + [400] * 5)))


def test_p_value_matches_the_probability_of_coin_tosses() -> None:
    assert p_value(record("a", 10, 10), record("b", 10, 0)) == pytest.approx(2 / 2**10)
    assert p_value(record("a", 10, 5), record("b", 10, 5)) == pytest.approx(1)
    assert p_value(record("a", 20, 8), record("b", 10, 4)) == pytest.approx(1), (
        "the counts are compared relative to the time that each deployment was watched"
    )


def test_p_value_works_for_thousands_of_outages() -> None:
    # the normal approximation: z = 49.5 / sqrt(1000)
    assert p_value(record("a", 10, 2050), record("b", 10, 1950)) == pytest.approx(0.1175, abs=0.001)


def test_difference_that_might_be_chance_is_not_reported() -> None:
    assert verdict(record("tencent", 30, 14), record("aliyun", 30, 1)).startswith(
        "tencent is interrupted more"
    )
    assert verdict(record("tencent", 30, 5), record("aliyun", 30, 2)).startswith("No difference")
    assert verdict(record("tencent", 0.5, 50), record("aliyun", 30, 0)).startswith("Watch both")


def test_the_table_fits_a_terminal() -> None:
    text = table(record("shop-tencent", 30, 14), record("shop-aliyun", 30, 1))
    assert max(map(len, text.splitlines())) <= 80, text
    assert "slowest write per minute, p99" in text
    assert "1 / 1 / 5" in text
