"""The code of each benchmark in bench/ loads, and what it imports exists.

Most benchmarks need minutes or whole hosts, so tests/live/bench/test_benchmarks.py runs only the quick ones.
"""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
FILES = sorted((ROOT / "bench").glob("*.py"))


def imports(source: str) -> Iterator[str]:
    """Yields each import statement, also those in functions and in programs that are held in strings."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import | ast.ImportFrom):
            yield ast.unparse(node)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            for line in node.value.replace(";", "\n").splitlines():
                if line.strip().startswith(("import ", "from ")):
                    with suppress(SyntaxError):  # a sentence that begins with "from"
                        yield from imports(line.strip())


def test_imports_are_found_in_functions_and_strings() -> None:
    source = 'def f():\n    import a\nPROGRAM = f"""\nfrom b import c; import d\nfrom here on {x}"""'
    assert set(imports(source)) == {"import a", "from b import c", "import d"}


def test_every_benchmark_loads_with_all_its_imports() -> None:
    """Uses another process, because benchmarks change ``sys.path``."""
    assert FILES
    statements = {s for file in FILES for s in imports(file.read_text()) if "__future__" not in s}
    program = "\n".join([*(f"import bench.{file.stem}" for file in FILES), *sorted(statements)])
    result = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize(
    "script", re.findall(r"`python (bench/\w+\.py)", (ROOT / "bench/README.md").read_text())
)
def test_a_benchmark_starts_as_its_page_says(script):
    """A script does not find the packages of the current folder by itself."""
    program = f"import runpy, sys; sys.path[0] = 'bench'; runpy.run_path({script!r})"
    result = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize(("status", "make_fails"), [(0, False), (3, False), (1, True)])
def test_make_bench_fails_for_a_broken_benchmark_but_not_for_a_missed_goal(
    status: int, make_fails: bool, tmp_path: Path
) -> None:
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\necho ran "$1"\n[ "$1" != bench/check.py ] || exit {status}\n')
    python.chmod(0o755)
    command = ["make", "--old-file=install", "--old-file=packages", "bench", f"BIN={tmp_path}"]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert (result.returncode != 0) == make_fails
    assert ("failed: check" in result.stderr) == make_fails
    assert "ran bench/keys.py" in result.stdout, "the benchmarks after it run too"
