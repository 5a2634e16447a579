"""The one table of cases for ``model/failover/rule.py`` and ``hostscripts/bar/rule.sh``."""

import pytest
from tests.bash import call

from redkeep.model.failover import rule
from redkeep.model.failover.timing import timing_of

ARGUMENTS = {
    "may_confirm": ("is_cache", "has_all_replicas", "has_majority", "is_replaced"),
    "may_be_elected": ("is_cache", "missing_s", "limit_s", "is_outdone"),
    "may_resume": ("is_cache", "misses_a_peer", "has_witness"),
}
CASES = {
    "all is well": ("may_confirm", False, True, True, False, True),
    "its only replica is lost, and the witness is there": ("may_confirm", False, False, True, False, True),
    "it is cut off": ("may_confirm", False, False, False, False, False),
    "the voters name another": ("may_confirm", False, False, True, True, False),
    "only Sentinels are missing": ("may_confirm", False, True, False, False, True),
    "a cache is cut off": ("may_confirm", True, False, False, False, True),
    "it had every write": ("may_be_elected", False, 0, 8, False, True),
    "at the limit": ("may_be_elected", False, 8, 8, False, True),
    "beyond the limit": ("may_be_elected", False, 9, 8, False, False),
    "of unknown age": ("may_be_elected", False, None, 8, False, False),
    "another copy is newer": ("may_be_elected", False, 1, 8, True, False),
    "a stale cache": ("may_be_elected", True, 900, 8, False, True),
    "a cache of unknown age": ("may_be_elected", True, None, 8, False, True),
    "a cache has a newer copy": ("may_be_elected", True, 0, 8, True, False),
    "all servers answer": ("may_resume", False, False, False, True),
    "an absent server can have been promoted": ("may_resume", False, True, False, False),
    "a witness would know": ("may_resume", False, True, True, True),
    "a cache starts": ("may_resume", True, True, False, True),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_python(case):
    name, *values, expected = case
    assert getattr(rule, name)(**dict(zip(ARGUMENTS[name], values, strict=True))) == expected


def test_shell(tmp_path):
    words = {True: "true", False: "false", None: "''"}
    calls = [
        [name, *(v if type(v) is int else words[v] for v in values)] for name, *values, _ in CASES.values()
    ]
    code = "".join(f"truth {' '.join(map(str, each))}\n" for each in calls) + "echo $NO_MAJORITY"
    *answers, count = call("gate", code, folder=tmp_path)[1].split()
    assert dict(zip(CASES, answers, strict=True)) == {name: words[case[-1]] for name, case in CASES.items()}
    assert int(count) == rule.NO_MAJORITY


def test_the_limit_is_the_failover_time_and_three_seconds():
    limits = [timing_of(failover, cluster=False).loss_limit_s for failover in ("fast", "balanced", "patient")]
    assert limits == [4, 8, 33]
