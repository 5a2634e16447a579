"""``make test-all`` finds the newest Python that works."""

from __future__ import annotations

import runpy
from pathlib import Path


def test_the_newest_working_python_of_a_later_series_is_chosen(root: Path, tmp_path: Path) -> None:
    newest = runpy.run_path(str(root / ".ci/newestpython.py"))["newest"]
    programs = {
        "python3.9": "echo 3 9 0",
        "python3.12": "echo 3 12 1",
        "python3.13": "echo 3 13 0",
        "python3.14": "exit 127",  # pyenv's command for a version that is not selected
        "python3.15": "true",  # a pre-release
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    assert newest([tmp_path / "missing", tmp_path], 11) == tmp_path / "python3.13"
    assert newest([tmp_path], 13) is None
