"""How long each test of the hosts and long tiers takes. That divides the long tier into parts, and orders a run.

``python -m tests.durations`` takes the newest times from ``build/durations`` into ``durations.json``.
"""

import json
import re
from collections import defaultdict
from functools import cache
from pathlib import Path
from statistics import fmean

ROOT = Path(__file__).parent.parent
#: Test function -> the mean seconds of its cases, beside the other workers of its tier.
STORED = ROOT / "tests/durations.json"


def function_of(case):
    return case.partition("[")[0]


def _places(function):
    """The function, its file, each folder around it, and at last an empty text."""
    file = function.partition("::")[0]
    return [function, file, *(folder.as_posix() for folder in Path(file).parents[:-1]), ""]


class Estimates:
    """A test that was never timed counts as the mean of its file, or else of the nearest folder that has times."""

    def __init__(self, stored):
        times = defaultdict(list)
        for function, seconds in stored.items():
            for place in _places(function):
                times[place].append(seconds)
        self._means = {"": 1.0} | {place: fmean(seconds) for place, seconds in times.items()}

    def seconds(self, case):
        return next(self._means[place] for place in _places(function_of(case)) if place in self._means)


@cache
def estimates():
    return Estimates(json.loads(STORED.read_text()))


def divide(seconds, count):
    """Returns the part of each name, from 1. The longest comes first, and each goes to the shortest part so far."""
    totals = dict.fromkeys(range(1, count + 1), 0.0)
    parts = {}
    for name in sorted(seconds, key=lambda name: (-seconds[name], name)):
        parts[name] = min(totals, key=totals.get)
        totals[parts[name]] += seconds[name]
    return parts


def updated(stored, records, root):
    """Adds the records of ``tests/evidence.py``, and drops the functions that are gone. A failure is no duration."""
    newest = {
        record["test"]: sum(record["seconds"].values())
        for record in sorted(records, key=lambda record: record["began"])
        if record["outcome"] in ("passed", "skipped") and record["tier"] != "quick"
    }
    cases = defaultdict(list)
    for case, seconds in newest.items():
        cases[function_of(case)].append(seconds)
    merged = stored | {function: round(fmean(seconds), 1) for function, seconds in cases.items()}
    return {function: merged[function] for function in sorted(merged) if _exists(function, root)}


def _exists(function, root):
    file, *_, name = function.split("::")
    return (root / file).is_file() and bool(re.search(rf"def {name}\(", (root / file).read_text()))


if __name__ == "__main__":
    runs = (ROOT / "build/durations").glob("*.jsonl")
    records = [json.loads(line) for run in runs for line in run.read_text().splitlines()]
    times = updated(json.loads(STORED.read_text()), records, ROOT)
    STORED.write_text(json.dumps(times, indent=0) + "\n")
    print(f"{STORED.relative_to(ROOT)} has {len(times)} test functions")
