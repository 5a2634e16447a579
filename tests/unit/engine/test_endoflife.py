"""End-of-life dates and known vulnerabilities of engine versions."""

from __future__ import annotations

from datetime import date

import pytest

from redkeep.model.engine.endoflife import (
    VULNERABILITIES,
    distribution_end_of_life,
    engine_end_of_life,
    is_distro_package,
)
from redkeep.model.engine.process import Package
from redkeep.model.engine.versions import Engine, Flavor, Version


def engine(flavor: Flavor, text: str) -> Engine:
    return Engine(flavor, Version.parse(text))


@pytest.mark.parametrize(
    ("flavor", "version", "expected"),
    [
        ("redis", "3.2.12", date(2022, 4, 27)),
        ("redis", "7.0.15", date(2024, 7, 29)),
        ("redis", "6.2.24", date(2027, 4, 1)),
        ("redis", "8.0.6", date(2026, 12, 1)),
        ("redis", "8.8.2", None),
        ("redis", "9.0.0", None),
        ("valkey", "8.0.6", date(2027, 9, 15)),
        ("valkey", "9.9.0", None),
    ],
)
def test_end_of_life_depends_on_the_version(flavor: Flavor, version: str, expected: date | None) -> None:
    assert engine_end_of_life(engine(flavor, version)) == expected


@pytest.mark.parametrize(
    ("flavor", "version", "fix"),
    [
        ("redis", "5.0.14", ""),
        ("redis", "6.2.19", "6.2.20"),
        ("redis", "7.0.15", ""),
        ("redis", "7.2.10", "7.2.11"),
        ("redis", "7.2.11", None),
        ("redis", "7.4.5", "7.4.6"),
        ("redis", "8.2.1", "8.2.2"),
        ("redis", "8.4.0", None),
        ("valkey", "7.2.10", "7.2.11"),
        ("valkey", "8.0.5", "8.0.6"),
        ("valkey", "8.1.4", None),
        ("valkey", "9.0.0", None),
    ],
)
def test_lua_vulnerability_names_the_version_that_fixes_it(
    flavor: Flavor, version: str, fix: str | None
) -> None:
    """``""``: the release series never got a fix. ``None``: the version is not affected."""
    lua = next(f for f in VULNERABILITIES if f.id == "CVE-2025-49844")
    assert lua.fixed_in(engine(flavor, version)) == fix


def test_vulnerability_applies_to_one_flavor_only() -> None:
    tls = next(f for f in VULNERABILITIES if f.id == "CVE-2026-81934")
    assert tls.fixed_in(engine("redis", "8.0.6")) == ""
    assert tls.fixed_in(engine("valkey", "8.0.6")) is None


def test_distributions_have_end_dates_and_their_packages_are_recognized() -> None:
    assert distribution_end_of_life("debian", "11") == date(2026, 8, 31)
    assert distribution_end_of_life("rocky", "9.4") == date(2032, 5, 31)
    assert distribution_end_of_life("arch", "") is None
    assert is_distro_package(Package("redis-server", "5:7.0.15-1~deb12u10", "Chris Lamb <lamby@debian.org>"))
    assert not is_distro_package(Package("redis", "7.2.4-1.el9.remi", "Remi's RPM repository"))
    assert not is_distro_package(Package("redis-server", "6:7.4.6-1rl1", "Redis Packages <redis@redis.com>"))


@pytest.mark.parametrize(
    ("flavor", "version", "flaw", "fix"),
    [
        ("valkey", "9.1.0", "CVE-2026-63639", "9.1.1"),
        ("valkey", "9.1.0", "CVE-2026-25243", None),
        ("valkey", "9.0.3", "CVE-2026-25243", "9.0.4"),
        ("valkey", "7.2.13", "CVE-2026-56684", "7.2.14"),
        ("valkey", "9.1.4", "CVE-2026-125940", "9.1.5"),
        ("valkey", "8.1.0", "CVE-2026-125940", None),
        ("redis", "8.6.2", "CVE-2026-23479", "8.6.3"),
        ("redis", "7.0.15", "CVE-2026-23479", None),
        ("redis", "7.0.15", "CVE-2026-23631", ""),
        ("redis", "6.2.6", "CVE-2026-23631", None),
        ("redis", "7.4.9", "CVE-2026-66373", "7.4.10"),
        ("redis", "8.8.0", "CVE-2026-66373", None),
    ],
)
def test_flaws_of_2026(flavor: Flavor, version: str, flaw: str, fix: str | None) -> None:
    assert [f.fixed_in(engine(flavor, version)) for f in VULNERABILITIES if f.id == flaw] == [fix]
