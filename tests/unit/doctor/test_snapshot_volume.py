"""Snapshots that are minutes apart, which a real server would take too long to show."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.doctor.test_rules import checkup, node, severity_by_rule

from redkeep.model.doctor.usage import Usage

NOW = 1_767_225_600
REWRITES = {"aof_enabled": 1, "aof_rewrites": 60, "cmdstat_bgrewriteaof": "calls=60"}


@pytest.mark.parametrize(
    ("save", "megabytes", "fields", "severity"),
    [
        ("60 1", 200, {}, "warning"),
        ("60 1", 200, {"rdb_saves": 1, "uptime_in_seconds": 90}, "warning"),
        ("60 1", 200, {"rdb_saves": 20, "rdb_changes_since_last_save": 0}, "warning"),
        ("60 1", 200, {"rdb_last_save_time": NOW - 1800, "rdb_changes_since_last_save": 0}, None),
        ("60 1", 10, {}, None),
        ("3600 1 300 100", 2000, {}, None),
        ("3600 1 300 100 60 10000", 200, {"rdb_changes_since_last_save": 90_000}, "info"),
        ("", 200, {"cmdstat_bgsave": "calls=60"}, "warning"),
        ("", 200, REWRITES, "warning"),
    ],
)
def test_the_volume_of_a_day(
    save: str, megabytes: int, fields: dict[str, object], severity: str | None
) -> None:
    usual = {
        "used_memory_dataset": megabytes * 10**6,
        "uptime_in_seconds": 3600,
        "rdb_saves": 58,
        "rdb_last_save_time": NOW - 28,
        "rdb_changes_since_last_save": 3,
    }
    info = {name: str(value) for name, value in (usual | fields).items()}
    server = replace(node(6379, config={"save": save}, info=info), usage=Usage(info, info))
    assert severity_by_rule(checkup(server)).get("snapshots-too-often") == severity
