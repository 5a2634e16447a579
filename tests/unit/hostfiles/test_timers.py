"""The hosts' timers go on while the clocks go back. The real ``systemd-analyze`` computes their times."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

import redkeep
from redkeep.backup import timer
from redkeep.model.window.hours import Window
from redkeep.planning.hostfiles import units, window
from redkeep.planning.hostfiles.layout import Layout

LAYOUT = Layout("/var/lib/redkeep/shop", "shop")
#: An hour later, the clocks of Berlin go back from 03:00 to 02:00.
BEFORE = datetime(2027, 10, 31, 0, 0, tzinfo=UTC)
PERIODS = {"keep": 60, "window": 60, "backup": 300, "backup-writes": 60}


def texts(name: str, version: int) -> tuple[str, str]:
    """Returns the timer and its service."""
    system = units.HostSystem(version)
    files = units.keep_units(LAYOUT, system) | window.window_units(LAYOUT, system)
    files |= {file.path: file.content.decode() for file in timer.units(LAYOUT, system=system)}
    stem = f"/etc/systemd/system/redkeep-shop-{name}"
    return files[f"{stem}.timer"], files[f"{stem}.service"]


def longest_gap(text: str, period: int) -> float:
    if not shutil.which("systemd-analyze"):
        pytest.skip("needs systemd-analyze")
    (calendar,) = re.findall(r"(?m)^OnCalendar=(.*)", text)
    count = 3 * 3600 // period
    command = [
        "systemd-analyze",
        "calendar",
        f"--base-time=@{BEFORE.timestamp():.0f}",
        f"--iterations={count}",
    ]
    variables = os.environ | {"TZ": "Europe/Berlin", "LC_ALL": "C"}
    output = subprocess.check_output([*command, calendar], env=variables, text=True)
    times = [datetime.fromisoformat(each) for each in re.findall(r"\(in UTC\): \w+ (.*) UTC", output)]
    assert len(times) == count
    return max((later - earlier).total_seconds() for earlier, later in pairwise(times))


@pytest.mark.parametrize("version", [228, 252])
@pytest.mark.parametrize(("name", "period"), PERIODS.items())
def test_no_run_is_missed(name: str, period: int, version: int) -> None:
    assert longest_gap(texts(name, version)[0], period) == period


@pytest.mark.parametrize(("name", "period"), PERIODS.items())
def test_systemd_without_utc_bridges_the_hour_with_its_monotonic_clock(name: str, period: int) -> None:
    text, service = texts(name, 227)
    assert "UTC" not in text
    for key in ("OnActiveSec", "OnUnitActiveSec"):
        (seconds,) = re.findall(rf"(?m)^{key}=(\d+)$", text)
        assert period < int(seconds) <= period + 15
    assert "Condition" not in service


def test_one_function_writes_every_schedule() -> None:
    files = Path(redkeep.__file__).parent.rglob("*.py")
    assert [file.name for file in files if re.search("OnCalendar=|--on-calendar", file.read_text())] == [
        "units.py"
    ]


def test_the_window_keeps_its_local_time() -> None:
    daily, zone = Window.parse("daily 04:00-05:00 Europe/Berlin"), ZoneInfo("Europe/Berlin")
    starts = [daily.next(BEFORE.timestamp() - days * 86400, zone).start for days in (1, 0)]
    assert [datetime.fromtimestamp(start, UTC).hour for start in starts] == [2, 3]
