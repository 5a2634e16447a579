"""The quick benchmarks run in their smallest form. Their times are not judged."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.live

#: The exit status of a benchmark that ran, but missed its goal.
GOAL_MISSED = 3


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("bench/check.py --nodes 6 --rounds 1", "redkeep, started already"),
        ("bench/startup.py", "processor time, beside"),
    ],
)
def test_benchmark_prints_its_figures(command: str, words: str, root: Path) -> None:
    if not shutil.which("redis-cli"):
        pytest.skip("needs redis-cli")
    result = subprocess.run([sys.executable, *command.split()], cwd=root, capture_output=True, text=True)
    assert result.returncode in (0, GOAL_MISSED), result.stderr
    assert words in result.stdout
