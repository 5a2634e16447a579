"""End-of-life dates and known remote vulnerabilities of engine versions.

Dates come from endoflife.date. Vulnerabilities come from the makers' release notes and from CVE records; the table has
those that corrupt memory or run code. For the bundled series, it also has those that lose data or bypass rights, unless
Redkeep guards against them: docs/engines.md lists the guards, and the releases whose notes were read. Anything not listed
here is not checked. ``verdict.py`` applies the tables.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import date

from redkeep.messages import tr
from redkeep.model.engine.process import Package
from redkeep.model.engine.versions import Engine, Flavor, newest_tested
from redkeep.model.values import Value

#: When the tables were last compared with their sources. ``_NEWEST_KNOWN`` in versions.py says which series they cover.
TABLE_DATE = date(2027, 1, 9)

#: A release line: major and minor version.
ReleaseLine = tuple[int, int]

#: The last day on which a release line gets fixes, where it is announced.
_END_OF_LIFE: dict[Flavor, dict[ReleaseLine, date]] = {
    # Redis 8.0 had its last release in February 2026, long before its announced end.
    "redis": {
        (5, 0): date(2022, 4, 27),
        (6, 0): date(2022, 5, 31),
        (6, 2): date(2027, 4, 1),
        (7, 0): date(2024, 7, 29),
        (7, 2): date(2029, 12, 1),
        (7, 4): date(2029, 12, 1),
        (8, 0): date(2026, 12, 1),
        (8, 2): date(2030, 9, 1),
    },
    # Valkey maintains a line for three years from its first release. The last line of a major version gets five years
    # of security fixes.
    "valkey": {
        (7, 2): date(2029, 4, 16),
        (8, 0): date(2027, 9, 15),
        (8, 1): date(2030, 3, 31),
        (9, 0): date(2028, 10, 21),
        (9, 1): date(2029, 5, 19),
        (9, 2): date(2029, 11, 19),
    },
}


class Vulnerability(Value):
    """A flaw that clients can exploit, or that loses data.

    ``fixed`` has the patch release with the fix, for each release line. Lines newer than all of these, or older than
    ``since``, are not affected. Other unlisted lines have no fix. ``tls`` and ``cluster`` are true if only servers
    with a TLS port, or in a Cluster, are affected. ``pre_auth`` is true if an attacker needs no password.
    A ``minor`` flaw is reported, but does not count in the choice of an engine: such flaws are listed only for some
    series, which would make the others look safer.
    """

    id: str
    what: str
    fixed: Mapping[Flavor, Mapping[ReleaseLine, int]]
    tls: bool = False
    pre_auth: bool = False
    cluster: bool = False
    since: ReleaseLine = (0, 0)
    minor: bool = False

    def fixed_in(self, engine: Engine) -> str | None:
        """Returns the release with the fix, ``""`` if the engine's line has none, or ``None`` if it is not affected."""
        lines = self.fixed.get(engine.flavor)
        line = engine.series
        if lines is None or not self.since <= line <= max(lines):
            return None
        patch = lines.get(line)
        if patch is None:
            return ""
        return None if engine.version.patch >= patch else f"{line[0]}.{line[1]}.{patch}"


_BY_SCRIPT = tr("anyone with permission to run a script can run code on the host")
_BY_RESTORE = tr("a client that may use Redis's command RESTORE can run code on the host")
_BY_PUBLISH = tr("a client that publishes a message of 4 GB can overwrite the server's memory")
_OTHER_LAYOUT = tr("it cannot load values of three sizes from other releases")  # see entrylayouts.py
#: The security releases of May 2026. Valkey withdrew 8.0.8. Redis 8.8 and Valkey 9.1 came after them.
_MAY_2026: dict[Flavor, dict[ReleaseLine, int]] = {
    "redis": {(6, 2): 22, (7, 2): 14, (7, 4): 9, (8, 2): 6, (8, 4): 3, (8, 6): 3},
    "valkey": {(7, 2): 13, (8, 0): 9, (8, 1): 7, (9, 0): 4},
}
_VALKEY_JULY_2026 = {(7, 2): 14, (8, 0): 10, (8, 1): 9, (9, 0): 5, (9, 1): 1}
_VALKEY_DECEMBER_2026 = {(7, 2): 17, (8, 0): 14, (8, 1): 13, (9, 0): 9, (9, 1): 5, (9, 2): 2}


def _minor(
    name: str, what: str, flavor: Flavor, fixed: dict[ReleaseLine, int], *, cluster: bool = False
) -> Vulnerability:
    """A flaw that is listed only from the oldest to the newest of these release lines."""
    return Vulnerability(name, what, {flavor: fixed}, cluster=cluster, since=min(fixed), minor=True)


VULNERABILITIES = (
    # Advisory and releases of October 2025; Redis 8.4 and Valkey 9.0 came after it.
    Vulnerability(
        "CVE-2025-49844",
        _BY_SCRIPT,
        {
            "redis": {(6, 2): 20, (7, 2): 11, (7, 4): 6, (8, 0): 4, (8, 2): 2},
            "valkey": {(7, 2): 11, (8, 0): 6, (8, 1): 4},
        },
    ),
    Vulnerability("CVE-2026-25243", _BY_RESTORE, _MAY_2026),
    Vulnerability(
        "CVE-2026-23479",
        tr("a client with permission to run blocking commands can run code on the host"),
        _MAY_2026,
        since=(7, 2),
    ),
    # 6.2 is not affected: github.com/redis/redis/issues/15233.
    Vulnerability(
        "CVE-2026-23631",
        tr("on a replica that is set to accept writes, a script can run code on the host"),
        _MAY_2026,
        since=(7, 0),
    ),
    # July 2026: one flaw in streams, with a number for each flavor.
    Vulnerability("CVE-2026-63639", _BY_RESTORE, {"valkey": _VALKEY_JULY_2026}),
    Vulnerability(
        "CVE-2026-66373",
        _BY_RESTORE,
        {"redis": {(6, 2): 23, (7, 2): 15, (7, 4): 10, (8, 2): 8, (8, 4): 5, (8, 6): 5}},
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
    Vulnerability(
        "CVE-2026-56684",
        tr(
            "a client with permission to kill other connections can run code on the host through the TLS port"
        ),
        {"valkey": _VALKEY_JULY_2026},
        tls=True,
    ),
    # The notes of 9.1.2 call it unauthenticated. The later CVE record says that it needs a login and script commands.
    Vulnerability("CVE-2026-136155", _BY_SCRIPT, {"valkey": {(9, 1): 2}}, since=(9, 1)),
    Vulnerability(
        "CVE-2026-136156",
        _BY_PUBLISH,
        {"valkey": {(7, 2): 15, (8, 0): 12, (8, 1): 11, (9, 0): 7, (9, 1): 3}},
        cluster=True,
    ),
    # GHSA-3885-pq5f-788j, November 2026. Valkey 9.2 came after it.
    Vulnerability(
        "CVE-2026-130822",
        tr("with maxmemory-clients, a client can corrupt the server's memory"),
        {"valkey": {(7, 2): 16, (8, 0): 13, (8, 1): 12, (9, 0): 8, (9, 1): 4}},
    ),
    Vulnerability(
        "CVE-2026-125939",
        tr("a client with permission to debug scripts can run commands with another client's rights"),
        {"valkey": _VALKEY_DECEMBER_2026},
    ),
    Vulnerability(
        "CVE-2026-125940",
        tr("a client with permission to run RESTORE can read and overwrite other users' keys"),
        {"valkey": _VALKEY_DECEMBER_2026},
        since=(9, 0),
    ),
    Vulnerability(
        "CVE-2026-125947",
        tr("an administrator's function can corrupt the memory of a replica"),
        {"valkey": _VALKEY_DECEMBER_2026},
        cluster=True,
        since=(9, 0),
    ),
    Vulnerability(
        "CVE-2026-125941",
        tr("a client with permission to run FUNCTION RESTORE can overwrite the server's memory"),
        {"valkey": _VALKEY_DECEMBER_2026},
        since=(8, 1),
    ),
    Vulnerability(
        "CVE-2026-125943",
        tr("a client with permission to debug scripts can overwrite the server's memory"),
        {"valkey": _VALKEY_DECEMBER_2026},
        since=(9, 1),
    ),
    Vulnerability(
        "CVE-2026-125946",
        tr("a client with permission to run HSETEX can corrupt the server's memory"),
        {"valkey": _VALKEY_DECEMBER_2026},
        since=(9, 0),
    ),
    # Redis has the same code for these messages, and the notes do not say whether it is affected.
    *(
        _minor(name, what, "valkey", _VALKEY_DECEMBER_2026)
        for name, what in (
            ("CVE-2026-125944", tr("a forged hello message can make a Sentinel disclose a password")),
            ("CVE-2026-125945", tr("a forged hello message can add lines to a Sentinel's file")),
        )
    ),
    # Fixed in 8.10; no backport by the makers was found. It only reads, and needs access to the Cluster bus.
    Vulnerability(
        "CVE-2026-92925",
        tr("a message on the Cluster bus can crash the server, or disclose its memory"),
        {"redis": {(8, 10): 0}},
        cluster=True,
        since=(7, 0),
        minor=True,
    ),
    # These two have no CVE number, and are named after the day of their releases. Older series might have them too.
    Vulnerability(
        "Redis-2026-08-17",
        tr("a crafted RDB file can run code on the host"),
        {"redis": {(7, 4): 11, (8, 2): 9, (8, 4): 6, (8, 6): 6, (8, 8): 2, (8, 10): 1}},
        since=(7, 4),
    ),
    Vulnerability(
        "Redis-2026-10-26",
        _BY_PUBLISH,
        {"redis": {(7, 2): 17, (7, 4): 12, (8, 2): 11, (8, 4): 8, (8, 6): 8, (8, 8): 4, (8, 10): 3}},
        cluster=True,
        since=(7, 2),
    ),
    # The notes of 8.12.2 give no numbers, and do not say whether older series have these two.
    *(
        _minor(name, what, "redis", {(8, 12): 2})
        for name, what in (
            (
                "Redis-2026-12-08-debugger",
                tr("a client with permission to debug scripts can run commands with another client's rights"),
            ),
            ("Redis-2026-12-08-sentinel", tr("a forged hello message can add lines to a Sentinel's file")),
        )
    ),
    # Debian's changelog of Valkey 9.1.2-1 gives only their numbers.
    *(
        _minor(name, tr("it lacks further security fixes"), "valkey", {(9, 1): 2})
        for name in ("CVE-2026-82631", "CVE-2026-82677", "CVE-2026-85522", "CVE-2026-86227")
    ),
    # Lost data and rights. A flaw without a CVE number is named after the pull request or the day of its fix.
    _minor(
        "Valkey-4346",
        tr("on some hosts its clock stops, and with it background work and expiry"),
        "valkey",
        {(9, 1): 2},
    ),
    _minor("Valkey-4381", tr("a stream can lose entries"), "valkey", {(9, 1): 2}),
    _minor("Valkey-4819", _OTHER_LAYOUT, "valkey", {(9, 1): 3}),
    _minor("Redis-16109", _OTHER_LAYOUT, "redis", {(8, 8): 5, (8, 10): 4}),
    _minor(
        "Redis-16153",
        tr("with statistics of keys or hash slots, ZRANGESTORE can corrupt the server's memory"),
        "redis",
        {(8, 6): 9, (8, 8): 5, (8, 10): 4},
    ),
    Vulnerability(
        "Redis-16307",
        tr("with more than 1,024 connections, new TLS connections can hang"),
        {"redis": {(8, 2): 12, (8, 4): 9, (8, 6): 9, (8, 8): 5, (8, 10): 4, (8, 12): 1}},
        tls=True,
        since=(8, 2),
        minor=True,
    ),
    _minor(
        "Redis-2026-12-08",
        tr("waiting commands of a deleted user can run with the rights of the user default"),
        "redis",
        {(8, 2): 13, (8, 4): 10, (8, 6): 10, (8, 8): 6, (8, 10): 5, (8, 12): 2},
    ),
    _minor("Redis-10068", tr("a stream can lose entries"), "redis", {(6, 2): 7}),
    _minor(
        "Redis-10160", tr("scripts can write although too few replicas are connected"), "redis", {(6, 2): 7}
    ),
    _minor("CVE-2022-24735", tr("a script can run with the rights of another user"), "redis", {(6, 2): 7}),
    _minor("Redis-11992", tr("a subscriber can keep channels that its user has lost"), "redis", {(6, 2): 12}),
    _minor(
        "Redis-12344", tr("a failover can undo the move of a hash slot"), "redis", {(7, 0): 13}, cluster=True
    ),
    _minor("Redis-14963", tr("the consumers of a stream can differ on a replica"), "redis", {(8, 6): 4}),
    _minor(
        "Redis-15673",
        tr("a transaction can use keys that its user has lost meanwhile"),
        "redis",
        {(8, 6): 7, (8, 8): 3, (8, 10): 2},
    ),
    _minor(
        "Redis-2026-02-23",
        tr("a client can forge the replies that a connection reads"),
        "redis",
        {(7, 2): 13, (7, 4): 8, (8, 0): 6, (8, 2): 5, (8, 4): 2, (8, 6): 1},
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
    ("ubuntu", "26.04"): date(2031, 5, 29),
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
_UPSTREAM_VENDORS = re.compile(r"redis\.(?:com|io)|redis ?labs|valkey|remi|percona|bitnami", re.IGNORECASE)


def engine_end_of_life(engine: Engine) -> date | None:
    """Returns the end-of-life date, if known. Versions older than the table get the date of its oldest line."""
    ends = _END_OF_LIFE[engine.flavor]
    line = engine.series
    return ends[min(ends)] if line < min(ends) else ends.get(line)


def maintained_series(flavor: Flavor) -> list[str]:
    """Returns the series that had not ended at the date of the tables, from the newest that the tests run downwards."""
    newest = newest_tested(flavor).series
    lines = {
        newest,
        *(line for line, end in _END_OF_LIFE[flavor].items() if end > TABLE_DATE and line < newest),
    }
    return [f"{major}.{minor}" for major, minor in sorted(lines, reverse=True)]


def distribution_end_of_life(system: str, version: str) -> date | None:
    """Returns the end of support for the ID and VERSION_ID of os-release, or ``None`` if unknown."""
    return _DISTRIBUTIONS.get((system, version)) or _DISTRIBUTIONS.get((system, version.partition(".")[0]))


def is_distro_package(package: Package) -> bool:
    """Whether a distribution built the package. Distributions backport fixes without changing the version number."""
    # Every distribution names a vendor in its rpms, and has module streams alone. The makers' rpms name none.
    is_unnamed = package.vendor.startswith("(none)") and ".module" not in package.version
    is_upstream = _UPSTREAM_VENDORS.search(f"{package.vendor} {package.version}")
    return not (is_unnamed or is_upstream or package.channel == "makers")
