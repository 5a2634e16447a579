"""Writes what the manual of the last release offers to programs into ``offered.txt``. Run it once for each release:

    git worktree add /tmp/release COMMIT
    .venv/bin/python -m tests.releases.record /tmp/release [TOUR...]

With names of tours, only their lines are replaced.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.cli import CliResult, Redkeep
from tests.releases import offers
from tests.releases.tours import TOURS, Tour, environment, tour_of

OFFERED = Path(__file__).parent / "offered.txt"


class Release(Redkeep):
    """Starts a new process for each command, because ``tests/preloaded.py`` is written for today's code."""

    def __call__(self, *arguments, env=None, timeout=None):
        options = {
            "cwd": self.folder,
            "env": self.variables(env),
            "stdin": subprocess.DEVNULL,
            "timeout": 600,
        }
        done = subprocess.run(self.argv(*arguments), capture_output=True, text=True, check=False, **options)
        return CliResult(arguments, done.returncode, done.stdout, done.stderr)


def documented(lines: set[str], checkout: Path) -> set[str]:
    """Leaves out the keys and values of JSON, and the metrics, that have a word which is in no code of the manual."""
    pages = [checkout / "README.md", *checkout.glob("docs/**/*.md")]
    manual = "\n".join(page.read_text("utf-8") for page in pages if not page.name.endswith(".zh.md"))
    code = re.findall(r"^```(?s:.*?)^```|`[^`\n]+`|^    .*", manual, flags=re.MULTILINE)
    shown = set(re.findall(r"\w+", " ".join(code)))

    def is_shown(line: str) -> bool:
        kind, name = line.partition(" ")[0], line.partition(": ")[2]
        name = name.partition(" ")[0] if kind == "json" else name  # the rest is its type
        return kind not in ("json", "value", "metric") or shown.issuperset(re.findall(r"\w+", name))

    return set(filter(is_shown, lines))


def main(checkout: str, *names: str) -> None:
    release = {"PYTHONPATH": str(Path(checkout, "src").resolve())}
    listing = [sys.executable, "-P", offers.__file__]
    lines = set(subprocess.check_output(listing, env=os.environ | release, text=True).splitlines())
    lines |= {line for line in OFFERED.read_text().splitlines() if tour_of(line)}
    for name in names or TOURS:
        with tempfile.TemporaryDirectory() as folder:
            tour = Tour(name, Release(Path(folder), environment=environment(Path(folder)) | release))
            TOURS[name](tour)
        print(*(f"{label}: {result.status}" for label, result in tour.results.items()), sep="\n", flush=True)
        # A key with its type makes the line without the type redundant.
        with_type = {line.rpartition(" ")[0] for line in tour.lines}
        lines = {line for line in lines if tour_of(line) != name} | (tour.lines - with_type)
        OFFERED.write_text("".join(f"{line}\n" for line in sorted(documented(lines, Path(checkout)))))


if __name__ == "__main__":
    main(*sys.argv[1:])
