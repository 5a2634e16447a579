"""End-of-life dates and known remote vulnerabilities of engine versions.

Dates come from endoflife.date, Redis's "Security policy" and Valkey's "Releases", read in November 2026.
Vulnerabilities come from the release notes and CVE records. Anything not listed here is not checked.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import date

from redkeep.messages import tr
from redkeep.model.engine import Engine, Flavor
from redkeep.model.process import Package
from redkeep.model.values import Value

#: A release line: major and minor version.
ReleaseLine = tuple[int, int]

#: The last day on which a release line gets fixes; ``None``: not known yet.
_END_OF_LIFE: dict[Flavor, dict[ReleaseLine, date | None]] = {
    # Redis maintains the three newest lines, plus those in its security policy: 6.2, 7.2 and 7.4 had fixes in August
    # 2026, 8.0 had none after February.
    "redis": {
        (5, 0): date(2022, 4, 27),
        (6, 0): date(2022, 5, 31),
        (6, 2): None,
        (7, 0): date(2024, 7, 29),
        (7, 2): None,
        (7, 4): None,
        (8, 0): date(2026, 2, 11),
        (8, 2): None,
    },
    # Valkey maintains a line for three years from its first release. The last line of a major version gets five years
    # of security fixes.
    "valkey": {
        (7, 2): date(2029, 4, 16),
        (8, 0): date(2027, 9, 15),
        (8, 1): date(2030, 3, 31),
        (9, 0): date(2028, 10, 21),
    },
}


class Vulnerability(Value):
    """A vulnerability that can be exploited over the network.

    ``fixed`` has the patch release with the fix, for each release line. Lines newer than all of these are not affected.
    Other unlisted lines have no fix. ``tls`` is true if only servers with a TLS port are affected. ``pre_auth`` is
    true if an attacker needs no password.
    """

    id: str
    what: str
    fixed: Mapping[Flavor, Mapping[ReleaseLine, int]]
    tls: bool = False
    pre_auth: bool = False

    def fixed_in(self, engine: Engine) -> str | None:
        """Returns the release with the fix, ``""`` if the engine's line has none, or ``None`` if it is not affected."""
        lines = self.fixed.get(engine.flavor)
        line = (engine.version.major, engine.version.minor)
        if lines is None or line > max(lines):
            return None
        patch = lines.get(line)
        if patch is None:
            return ""
        return None if engine.version.patch >= patch else f"{line[0]}.{line[1]}.{patch}"


VULNERABILITIES = (
    # Advisory and releases of October 2025; Redis 8.4 and Valkey 9.0 came after it.
    Vulnerability(
        "CVE-2025-49844",
        tr("anyone with permission to run a script can run code on the host"),
        {
            "redis": {(6, 2): 20, (7, 2): 11, (7, 4): 6, (8, 0): 4, (8, 2): 2},
            "valkey": {(7, 2): 11, (8, 0): 6, (8, 1): 4},
        },
    ),
    # CVE record of CISA, August 2026: can be exploited without a password if TLS is on.
    Vulnerability(
        "CVE-2026-81934",
        tr("anyone can run code on the host through the TLS port"),
        {
            "redis": {
                (6, 2): 24,
                (7, 2): 16,
                (7, 4): 11,
                (8, 2): 9,
                (8, 4): 6,
                (8, 6): 6,
                (8, 8): 2,
                (8, 10): 1,
            }
        },
        tls=True,
        pre_auth=True,
    ),
    # Release notes of July 2026. They name no fixed release of 7.2, so patch 0 makes all of 7.2 count as fixed.
    Vulnerability(
        "CVE-2026-56684",
        tr(
            "a client with permission to kill other connections can run code on the host through the TLS port"
        ),
        {"valkey": {(7, 2): 0, (8, 0): 10, (8, 1): 9, (9, 0): 5, (9, 1): 1}},
        tls=True,
    ),
)

#: End of public security support, from each distribution's own schedule. Includes community LTS.
_DISTRIBUTIONS: dict[tuple[str, str], date] = {
    ("debian", "9"): date(2022, 6, 30),
    ("debian", "10"): date(2024, 6, 30),
    ("debian", "11"): date(2026, 8, 31),
    ("debian", "12"): date(2028, 6, 30),
    ("debian", "13"): date(2030, 6, 30),
    ("ubuntu", "16.04"): date(2021, 4, 30),
    ("ubuntu", "18.04"): date(2023, 5, 31),
    ("ubuntu", "20.04"): date(2025, 5, 31),
    ("ubuntu", "22.04"): date(2027, 4, 30),
    ("ubuntu", "24.04"): date(2029, 5, 31),
    ("centos", "6"): date(2020, 11, 30),
    ("centos", "7"): date(2024, 6, 30),
    ("centos", "8"): date(2021, 12, 31),
    ("rhel", "7"): date(2024, 6, 30),
    ("rhel", "8"): date(2029, 5, 31),
    ("rhel", "9"): date(2032, 5, 31),
    ("rocky", "8"): date(2029, 5, 31),
    ("rocky", "9"): date(2032, 5, 31),
    ("almalinux", "8"): date(2029, 5, 31),
    ("almalinux", "9"): date(2032, 5, 31),
}

#: Vendors that package upstream releases, so that the package version is the server's real version.
_UPSTREAM_VENDORS = re.compile(r"redis\.(?:com|io)|redis ?labs|remi|percona|bitnami", re.IGNORECASE)


def exposed_flaws(engine: Engine, *, tls: bool) -> list[Vulnerability]:
    """Returns the vulnerabilities of an unpatched build of this version, with or without a TLS port."""
    return [v for v in VULNERABILITIES if (tls or not v.tls) and v.fixed_in(engine) is not None]


def engine_end_of_life(engine: Engine) -> date | None:
    """Returns the end-of-life date, if known. Versions older than the table get the date of its oldest line."""
    ends = _END_OF_LIFE[engine.flavor]
    line = (engine.version.major, engine.version.minor)
    return ends[min(ends)] if line < min(ends) else ends.get(line)


def distribution_end_of_life(system: str, version: str) -> date | None:
    """Returns the end of support for the ID and VERSION_ID of os-release, or ``None`` if unknown."""
    return _DISTRIBUTIONS.get((system, version)) or _DISTRIBUTIONS.get((system, version.partition(".")[0]))


def is_distro_package(package: Package) -> bool:
    """Whether a distribution built the package. Distributions backport fixes without changing the version number."""
    return not _UPSTREAM_VENDORS.search(f"{package.vendor} {package.version}")
