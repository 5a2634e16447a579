"""The order of packages' versions, compared with dpkg's."""

import shutil
import subprocess
from itertools import combinations, pairwise

import pytest

from redkeep.model.updates.packageversions import is_newer, newest_fix

VERSIONS = [
    *(
        "7.0.9-1",
        "7.0.15-1~deb12u7",
        "7.0.15-1~deb12u10",
        "7.0.15-1",
        "7.0.15-1ubuntu0.1",
        "7.0.15-1ubuntu0.1+esm1",
    ),
    *("7.0.15-1+b1", "7.0.15-2", "7.0.15+dfsg1-1", "7.2.0~rc1-1", "7.2.0-1"),
]


def test_order():
    assert all(is_newer(new, old) and not is_newer(old, new) for old, new in combinations(VERSIONS, 2))


@pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg")
def test_dpkg_agrees():
    for old, new in pairwise(VERSIONS):
        assert subprocess.run(["dpkg", "--compare-versions", old, "lt", new], check=False).returncode == 0


def test_a_fix_is_of_the_same_series_and_newer():
    offered = ["6:8.2.1-1", "6:7.4.10-1", "6:7.4.9-1"]
    assert newest_fix("6:7.4.9-1", offered) == "6:7.4.10-1"
    assert (
        newest_fix("7.4.10-1", offered)
        == newest_fix("7.4.11-1", offered)
        == newest_fix("7.0.1-1", offered)
        == ""
    )


RELEASES = ["2~rc1.al8", "2", "2^git1", "2.al8", "2.al8_10", "2.el8", "2.0.1.al8", "2.1.al8", "10.al8"]


def test_order_of_rpms():
    for old, new in combinations([f"6.2.7-{release}" for release in RELEASES], 2):
        assert (newest_fix(old, [new], rpm=True), newest_fix(new, [old], rpm=True)) == (new, "")


@pytest.mark.skipif(not shutil.which("rpm"), reason="needs rpm")
def test_rpm_agrees():
    for old, new in pairwise(RELEASES):
        code = f"%{{lua:print(rpm.vercmp('{old}', '{new}'))}}"
        assert subprocess.check_output(["rpm", "--eval", code], text=True).strip() == "-1"
