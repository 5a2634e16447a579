"""Matching a pinned version with available packages and with the version that a server reports."""

from __future__ import annotations

import pytest

from redkeep.install.installation import is_requested
from redkeep.model.engine.versions import Engine, EngineRequest, Version
from redkeep.model.updates.packageversions import version_matches

DEBIAN_VERSION = "5:7.0.15-1~deb12u7"


@pytest.mark.parametrize(
    ("pin", "package_version", "expected"),
    [
        ("7", DEBIAN_VERSION, True),
        ("7.0", DEBIAN_VERSION, True),
        ("7.0.15", DEBIAN_VERSION, True),
        ("7.0.1", DEBIAN_VERSION, False),
        ("5:7.0.15", DEBIAN_VERSION, True),
        (DEBIAN_VERSION, DEBIAN_VERSION, True),
        ("7.0.15-1~deb12u7", DEBIAN_VERSION, True),
        # a security release is available in addition to the pinned one
        (DEBIAN_VERSION, "5:7.0.15-1~deb12u10", False),
        ("7.2.4-1.el9", "7.2.4-2.el9", False),
        # versions of sources that the distribution repackaged
        ("8.1", "8.1.1+dfsg1-3+deb13u1", True),
        ("8.1.1", "8.1.1+dfsg1-3+deb13u1", True),
        ("8.1.1+dfsg1-3+deb13u1", "8.1.1+dfsg1-3+deb13u1", True),
        ("8.1.1+dfsg1-3+deb13u1", "8.1.1+dfsg1-3+deb13u2", False),
        ("8.1.1", "8.1.10+dfsg1-1", False),
    ],
)
def test_pin_matches_a_package_version(pin: str, package_version: str, expected: bool) -> None:
    assert version_matches(pin, package_version) is expected


@pytest.mark.parametrize(
    ("pin", "version", "expected"),
    [
        (DEBIAN_VERSION, Version(7, 0, 15), True),
        (DEBIAN_VERSION, Version(7, 0, 14), False),
        ("8.1.1+dfsg1-3+deb13u1", Version(8, 1, 1), True),
        ("8.1.1+dfsg1", Version(8, 1, 1), True),
        ("8.1", Version(8, 1, 1), True),
        ("8.1", Version(8, 10, 1), False),
        ("9", Version(8, 1, 1), False),
    ],
)
def test_pin_matches_the_version_that_a_server_reports(pin: str, version: Version, expected: bool) -> None:
    assert (
        is_requested(EngineRequest("valkey", "package", version=pin), Engine("valkey", version)) is expected
    )
