"""Which tier a test is in, and the options ``--tier`` and ``--part`` that select it (CONTRIBUTING.md).

    @pytest.mark.quick                    make test
    @pytest.mark.hosts                    make test-hosts
    @pytest.mark.safety("valkey*")        make test-hosts, and it may not skip; only the cases with such an ID
    @pytest.mark.long                     make test-all

The closest mark counts. Without one, a test in ``tests/unit`` is quick, and any other test is long.
"""

from __future__ import annotations

import re
import time
from collections import Counter
from fnmatch import fnmatchcase

import pytest

from tests import durations

#: Tier -> its marks, its command, and its budget in minutes on two EPYC cores.
TIERS = {
    "quick": (("quick",), "make test", 6),
    "hosts": (("hosts", "safety"), "make test-hosts", 20),
    "long": (("long",), "make test-all", 180),
}
_TIER_OF_MARK = {mark: tier for tier, (marks, _, _) in TIERS.items() for mark in marks}


def pytest_addoption(parser):
    parser.addoption("--tier", choices=list(TIERS), help="run only the tests of this tier")
    parser.addoption("--part", type=part, metavar="N/COUNT", help="run only this part of them")
    parser.addoption(
        "--began", type=float, metavar="UNIX_TIME", help="print the time since then, and the budget"
    )


def part(text):
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise ValueError(text)
    return number, count


def _case(item):
    return item.callspec.id if hasattr(item, "callspec") else ""


def _marks(item):
    return [mark for mark in item.iter_markers() if mark.name in _TIER_OF_MARK]


def mark_of(item):
    for mark in _marks(item):
        if not mark.args or any(fnmatchcase(_case(item), pattern) for pattern in mark.args):
            return mark.name
    return "quick" if item.nodeid.startswith("tests/unit/") else "long"


def tier_of(item):
    return _TIER_OF_MARK[mark_of(item)]


def _unit_of(item):
    """Tests that share servers stay in one part."""
    scopes = {fixtures[-1].scope for fixtures in item._fixtureinfo.name2fixturedefs.values()}
    return item.nodeid if scopes <= {"function", "session"} else item.nodeid.partition("::")[0]


def _in_part(items, number, count):
    seconds = Counter()
    for item in items:
        seconds[_unit_of(item)] += durations.estimates().seconds(item.nodeid)
    parts = durations.divide(seconds, count)
    return [item for item in items if parts[_unit_of(item)] == number]


def pytest_ignore_collect(collection_path, config):
    """Every worker imports every file, so leave out those that cannot have a test of the tier."""
    tier = config.option.tier
    is_unit = collection_path.is_relative_to(config.rootpath / "tests/unit")
    if not tier or not collection_path.match("test_*.py") or tier == ("quick" if is_unit else "long"):
        return None
    return (
        not re.search(rf"\bmark\.({'|'.join(TIERS[tier][0])})\b", collection_path.read_text("utf-8")) or None
    )


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    if tier := config.option.tier:
        _require_cases(items, TIERS[tier][0])
        items[:] = [item for item in items if tier_of(item) == tier]
    if config.option.part:
        items[:] = _in_part(items, *config.option.part)


def _require_cases(items, names):
    """A renamed case, or an engine that is not installed, must not silently take a test out of its tier."""
    named = [
        ((item.nodeid.partition("[")[0], pattern), _case(item))
        for item in items
        for mark in _marks(item)
        if mark.name in names
        for pattern in mark.args
    ]
    missing = {key for key, _ in named} - {key for key, case in named if fnmatchcase(case, key[1])}
    if missing:
        raise pytest.UsageError(*(f"{test} has no case {pattern!r}" for test, pattern in sorted(missing)))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.skipped and item.config.option.tier and mark_of(item) == "safety":
        _fail(report)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    report = yield
    if report.skipped and collector.config.option.tier == "hosts":  # a whole file, whose marks are unknown
        _fail(report)
    return report


def _fail(report):
    vars(report).pop("wasxfail", None)
    report.outcome, report.longrepr = "failed", f"a test of data safety may not be skipped: {report.longrepr}"


def pytest_unconfigure(config):
    if config.option.tier and config.option.began and not hasattr(config, "workerinput"):
        _, command, budget = TIERS[config.option.tier]
        if config.option.part:
            command += " PART={}/{}".format(*config.option.part)
            budget //= config.option.part[1]
        minutes = (time.time() - config.option.began) / 60
        print(f"{command} took {minutes:.1f} minutes; its budget is {budget} on two EPYC cores")
