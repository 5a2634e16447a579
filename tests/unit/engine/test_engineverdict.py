"""``plan`` and ``check`` judge engines alike, and the choice of an engine follows. Hosts are stand-ins here."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from itertools import product

import pytest
from tests.unit.doctor.test_rules import checkup, node, spec
from tests.unit.engine.test_unknown_series import engine
from tests.unit.network.test_addresses import facts_of

from redkeep.doctor.rules.versions import version_end_of_life
from redkeep.errors import EngineError
from redkeep.hosts.local import LocalHost
from redkeep.install import choice, installers
from redkeep.install.installation import Forecast
from redkeep.model.doctor.checkup import HostView
from redkeep.model.engine.endoflife import VULNERABILITIES, is_distro_package
from redkeep.model.engine.process import Package, ProcessFacts
from redkeep.model.engine.versions import EngineRequest, Installed
from redkeep.usecases.apply.engine import flaw_findings

ENGINES = (
    "redis 6.2.6",
    "redis 7.0.15",
    "redis 8.8.0",
    "redis 20.0.0",
    "valkey 8.1.1",
    "valkey 9.1.0",
    "valkey 9.1.99",
)
SYSTEMS = ("debian 11", "debian 13", "ubuntu 24.04", "rocky 8.10", "centos 7", "alinux 3")
CHANGELOGS = (
    None,
    frozenset(),
    frozenset({"CVE-2025-49844"}),
    frozenset(flaw.id for flaw in VULNERABILITIES),
)
SOURCES = [
    *((source, None) for source in ("bundled", "tarball", "binary")),
    *((source, Package("redis", "1", "", fixes)) for source in ("package", "binary") for fixes in CHANGELOGS),
    ("package", Package("redis", "1.remi", "", None)),
]


def situation(system: str, *, tls: bool, cluster: bool = False) -> choice.Situation:
    name, version = system.split()
    facts = replace(facts_of("10.0.0.1"), system=name, system_version=version)
    return choice.Situation({"h": (LocalHost("h"), facts)}, tls, cluster=cluster)


@pytest.mark.parametrize(("source", "package"), SOURCES)
async def test_plan_and_check_agree(
    source: str, package: Package | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def package_of(*_):
        return package

    async def available_versions(*_, **__):
        return (), ""

    monkeypatch.setattr(choice, "package_of", package_of)
    monkeypatch.setattr(choice.package, "available_versions", available_versions)
    for program, system, tls, cluster in product(map(engine, ENGINES), SYSTEMS, (False, True), (False, True)):
        hosts = situation(system, tls=tls, cluster=cluster)
        option = await choice.examine(
            hosts, EngineRequest(program.flavor, source), {"h": Installed("server", None, program)}
        )
        server = node(
            1,
            host="h",
            engine=program,
            config={"tls-port": f"{tls:d}"},
            info={"cluster_enabled": f"{cluster:d}"},
        )
        seen = checkup(replace(server, process=ProcessFacts(package=package)), spec=spec())
        drafts = list(
            version_end_of_life(
                replace(seen, time=datetime.now(UTC), hosts={"h": HostView(hosts.hosts["h"][1])})
            )
        )
        warnings = [draft for draft in drafts if not draft.accepted and draft.severity != "info"]
        if package and package.fixes is None and warnings and not flaw_findings(option):
            assert (
                warnings.pop().evidence in option.doubts
            )  # without a changelog, both say that nothing is verified
        for planned, checked in zip(flaw_findings(option), warnings, strict=True):
            assert planned.evidence.partition(": ")[2] == checked.evidence.partition(": ")[2]
            assert planned.fix in checked.fix
        for repeated in flaw_findings(option, runs_already=True):
            assert ("CVE-" in repeated.evidence) == any(flaw.pre_auth for flaw in option.flaws)
        if not program.is_known:
            assert "unknown" in drafts[0].evidence
            assert drafts[0].evidence in option.doubts


BUILD = Forecast(engine("valkey 9.1.99"))
BLOCKED = EngineError("cannot be downloaded", next="set the mirror")


@pytest.mark.parametrize(
    ("system", "tls", "build", "expected"),
    [
        ("rocky 9", True, BUILD, "redis package"),
        ("ubuntu 24.04", False, BUILD, "valkey tarball"),
        ("ubuntu 24.04", False, BLOCKED, "valkey bundled"),
        ("debian 11", False, replace(BUILD, asks=True), "valkey bundled"),
        ("debian 11", True, replace(BUILD, asks=True), "valkey tarball"),
        ("debian 11", False, Forecast(engine("valkey 9.1.3")), "valkey tarball"),
        ("centos 7", True, BLOCKED, "valkey bundled"),
    ],
)
async def test_choice(
    system: str, tls: bool, build: Forecast | EngineError, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    offers = {
        "redis package": Forecast(engine("redis 7.0.15"), package=Package("redis", "7.0.15-1", "")),
        "valkey package": EngineError("no such package"),
        "valkey tarball": build,
    }
    option = await chosen(monkeypatch, system, offers, tls=tls)
    assert f"{option.request.flavor} {option.request.source}" == expected
    if build is BLOCKED:
        assert "set the mirror" in flaw_findings(option)[0].fix
    if option.request.source == "package":
        assert "CVE-2026-81934. It is not verified" in option.doubts[0]


def packaged(name, channel):
    return Forecast(
        engine(name), package=Package(engine(name).server, name.split()[1] + "-1", "", channel=channel)
    )


FRESH, STALE = packaged("valkey 9.1.99", "makers"), packaged("valkey 9.1.0", "makers")


@pytest.mark.parametrize(
    ("valkey", "repository", "expected", "why"),
    [
        (packaged("valkey 9.0.4", "main"), FRESH, "package", ""),
        (packaged("valkey 7.2.99", "universe"), FRESH, "repository", ""),
        (packaged("valkey 7.2.99", "universe"), BLOCKED, "package", "cannot be downloaded"),
        (packaged("valkey 7.2.13", "universe"), BLOCKED, "package", "cannot be downloaded"),
        (BLOCKED, BLOCKED, "bundled", "cannot be downloaded"),
        (BLOCKED, STALE, "bundled", "is stale: it offers Valkey 9.1.0"),
        (BLOCKED, packaged("valkey 9.1.4", "makers"), "repository", ""),
    ],
)
async def test_a_source_that_gets_fixes_is_preferred(valkey, repository, expected, why, monkeypatch):
    offers = {
        "redis package": packaged("redis 7.0.15", "universe"),
        "valkey package": valkey,
        "valkey repository": repository,
        "valkey tarball": replace(BUILD, asks=True),
    }
    option = await chosen(monkeypatch, "ubuntu 24.04", offers, tls=False)
    assert (option.request.flavor, option.request.source) == ("valkey", expected)
    assert (why in option.passed_over, bool(option.passed_over), option.gets_fixes) == (
        True,
        bool(why),
        not (why or option.staleness),
    )
    assert bool(option.staleness) == ("9.1.4" in option.title)


@pytest.mark.parametrize(
    ("version", "vendor", "is_own"),
    [
        ("8.2.1-1", "(none) Redis Labs <redis@redis.io>", False),
        ("9.1.0-1.1.el9", "(none) (none)", False),
        ("9.1.0-1.noble", "Valkey <packages@valkey.io>", False),
        ("6.2.7-1.el9", "Rocky Enterprise Software Foundation", True),
    ],
)
def test_only_a_distribution_is_trusted_to_backport(version, vendor, is_own):
    assert is_distro_package(Package("server", version, vendor)) == is_own


async def chosen(monkeypatch, system, offers, *, tls):
    offers = {
        "valkey repository": EngineError("no repository"),
        "valkey bundled": Forecast(engine("valkey 9.1.0")),
        "redis bundled": Forecast(engine("redis 8.8.0")),
    } | offers

    async def find(*_):
        return None

    async def forecast(jobs):
        return [offers[f"{job.request.flavor} {job.request.source}"] for job in jobs]

    monkeypatch.setattr(installers, "find", find)
    monkeypatch.setattr(installers, "forecast", forecast)
    requests = list(choice.candidates(EngineRequest("redis", "package"), None))
    return await choice.choose(situation(system, tls=tls), requests, avoid_flaws=True)
