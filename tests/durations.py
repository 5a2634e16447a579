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
#: The surrounding folder counts as this many tests. Else one long story would stand for all its neighbours.
_WEIGHT = 4


def function_of(case):
    return case.partition("[")[0]


def _places(function):
    """Each folder around the function from the outside, and its file. The first is an empty text."""
    file = function.partition("::")[0]
    return ["", *(folder.as_posix() for folder in Path(file).parents[-2::-1]), file]


class Estimates:
    """A test that was never timed counts as the mean of its file, drawn towards that of the folders around it."""

    def __init__(self, stored):
        self._stored, self._times = stored, defaultdict(list)
        for function, seconds in stored.items():
            for place in _places(function):
                self._times[place].append(seconds)

    def seconds(self, case):
        if (function := function_of(case)) in self._stored:
            return self._stored[function]
        estimate = 1.0
        for times in (self._times[place] for place in _places(function)):
            estimate = (sum(times) + _WEIGHT * estimate) / (len(times) + _WEIGHT)
        return estimate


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
