"""The built package, as users install it."""

from __future__ import annotations

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

pytestmark = pytest.mark.live


def test_the_wheel_works_in_an_empty_environment(root: Path, tmp_path: Path) -> None:
    def run(*command: str | Path, cwd: Path = tmp_path) -> None:
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
        subprocess.run(command, cwd=cwd, env=environment, check=True, timeout=300)

    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path, cwd=root)
    (wheel,) = tmp_path.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        packaged = {name for name in archive.namelist() if name.startswith("redkeep/")}
    source = root / "src"
    files = {path.relative_to(source) for path in (source / "redkeep").rglob("*") if path.is_file()}
    assert packaged == {str(path) for path in files if "__pycache__" not in path.parts}

    uv = Path(sys.executable).with_name("uv")
    run(uv, "venv", "--quiet", "--python", sys.executable, "empty")
    run(uv, "pip", "install", "--quiet", "--python", "empty", wheel)
    run("empty/bin/redkeep", "demo", "--once", "--mode", "standalone")
