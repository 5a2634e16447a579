"""The figures of the page's charts."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from pathlib import Path

from redkeep.watch.history import store as history
from redkeep.watch.page.content import StatusPage
from redkeep.watch.probes.traffic import Traffic, TrafficMeter, total


def info(hits: int, misses: int, process: str = "a") -> dict[str, str]:
    numbers = {"keyspace_hits": hits, "keyspace_misses": misses, "evicted_keys": 0, "master_repl_offset": 900}
    return {"run_id": process, **{name: str(number) for name, number in numbers.items()}}


def test_rates_cover_the_last_minute_of_one_process() -> None:
    meter = TrafficMeter()
    assert meter.read(0, info(0, 0), []) == Traffic()
    assert meter.read(20, info(0, 4000), []).hit_rate == 0
    expected = Traffic(30, 10, 0, lag=200)
    assert meter.read(80, info(1800, 4600), [900, 700]) == expected
    assert meter.read(81, info(5, 5), []).hit_rate == 0.75, "CONFIG RESETSTAT"
    assert meter.read(82, info(9000, 9000, "b"), []).hit_rate == 0.75, "a failover"
    meter.inspected = True
    assert meter.read(83, info(99000, 9000, "b"), []).hit_rate == 0.75, "redkeep keys"
    assert meter.read(84, info(99600, 9000, "b"), []).hit_rate == 0.8


def test_total_is_unknown_while_a_shard_is() -> None:
    one, other = Traffic(30, 10, 0, 100, 4, 7), Traffic(0, 60, 2, 200, 5, None)
    assert total([one, other]) == Traffic(30, 70, 2, 300, 9, 7)
    assert total([one, Traffic()]) == Traffic(lag=7)


def test_history_without_these_figures_gets_them(tmp_path: Path) -> None:
    with closing(history.History(file := tmp_path / "redkeep.yaml", "shop")) as old:
        old.save_minute(0, 5, 1, 100)
    with closing(sqlite3.connect(history.database_path(file, "shop"))) as database:
        database.execute("drop table traffic")
    assert json.loads(StatusPage("shop", file).chart(1))["shards"]["0"]
    with closing(history.History(file, "shop")) as stored:
        stored.save_traffic(Traffic(30, 10, 2, 100, 4, 7))
    for hours in (1, 24, 720):
        (row,) = json.loads(StatusPage("shop", file).chart(hours))["traffic"]
        assert [row[key] for key in ("hit_rate", "evictions", "connections", "lag")] == [0.75, 2, 4, 7]


def test_commands_leave_out_the_inspection_of_keys() -> None:
    meter = TrafficMeter()
    for now, inspected, reported, shown in [
        (0, False, 100, 100),
        (1, True, 7918, 100),
        (2, False, 4000, 100),
        (3, False, 120, 120),
        (70, True, 7918, None),
    ]:
        meter.inspected = inspected
        meter.read(now, {"instantaneous_ops_per_sec": str(reported)}, [])
        assert meter.commands_per_second == shown
