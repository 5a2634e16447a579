"""``redkeep drill`` without a deployment: stored records, and errors raised before any fault is injected."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from tests.cli import Redkeep


@pytest.fixture
def run(tmp_path: Path) -> Redkeep:
    redkeep = Redkeep(tmp_path)
    redkeep.write("name: shop\nmode: standalone\nhosts: [local]\ndrills: allowed\n")
    return redkeep


def test_damaged_drill_records_are_skipped(run: Redkeep) -> None:
    folder = run.folder / ".redkeep" / "shop" / "drills"
    folder.mkdir(parents=True)
    record = {
        "began": "2026-01-02T03:04:05Z",
        "fault": "primary-kill",
        "mode": "cluster",
        "runs": [{}],
        "median_window_ms": 42.0,
        "longest_window_ms": 42.0,
        "lost": 0,
    }
    (folder / "a.json").write_text(json.dumps(record))
    for name, text in {
        "b": "not JSON",
        "c": '{"runs": null}',
        "d": '{"runs": [{}]}',
        "e": json.dumps(record | {"lost": "many"}),
        "f": "[]",
    }.items():
        (folder / f"{name}.json").write_text(text)
    assert len(run("drill", "--history", "--json").ok().json["drills"]) == 1
    assert "primary-kill" in run("drill", "--history").ok().stdout


def test_missing_report_directory_is_refused_before_the_drill(run: Redkeep) -> None:
    report = run.folder / "nowhere" / "drill.html"
    run("drill", "primary-kill", "--html", str(report), "--yes").error(
        2, "cannot be written to this path", str(report), "nothing was broken"
    )


def test_drill_sequence_refuses_missing_or_unknown_faults(run: Redkeep) -> None:
    run("drill", "sequence", "--yes").error(2, "give either a fault")
    run("drill", "sequence", "primary-kill", "luck", "--yes").error(2, "no such fault: luck")
