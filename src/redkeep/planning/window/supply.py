"""Whether fixes reach a host's package, and which line of the deployment file would make them."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import UTC, datetime

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine.endoflife import is_distro_package, maintained_series
from redkeep.model.engine.process import Package
from redkeep.model.engine.repository import is_maintained
from redkeep.model.engine.verdict import judge, why_unmaintained
from redkeep.model.engine.versions import Engine, Flavor, Version
from redkeep.model.restarts.upkeep import Refusal
from redkeep.model.topology import HostFacts
from redkeep.model.updates.packageversions import is_newer, newest_first, series_of

#: Ubuntu's release -> the Valkey in its component main. The makers publish nothing for these releases.
_IN_MAIN = {"26.04": Engine("valkey", Version(9, 0))}


def lacking_fixes(package: Package, facts: HostFacts, offered: Sequence[str] | None) -> str:
    """Says why no fix might ever be offered. ``offered`` has the versions in the package lists, if they are known."""
    if is_distro_package(package):
        if package.channel == "locked":
            return tr("the repositories are locked to one release of the system (dnf's releasever)")
        if reason := why_unmaintained(package, facts, datetime.now(UTC).date()):
            return reason
    series, rpm = series_of(package.version), facts.family == "dnf"
    same = [version for version in offered or () if series_of(version) == series]
    if offered is None:
        return ""
    if any(not is_newer(package.version, version, rpm=rpm) for version in same):
        return _staleness(package, newest_first(same, rpm=rpm)[0]) if package.channel == "makers" else ""
    if newer := [series_of(each) for each in offered if is_newer(each, package.version, rpm=rpm)]:
        return tr("the repositories have moved from {series} to {newer}", series=series, newer=newer[0])
    return tr(
        "no repository offers {package} {version} or later", package=package.name, version=package.version
    )


def _staleness(package: Package, newest: str) -> str:
    flavor: Flavor = "valkey" if "valkey" in package.name else "redis"
    verdict = judge(Engine(flavor, Version.parse(newest.rpartition(":")[2])), tls=False, cluster=False)
    if verdict.fixed_release and any(not flaw.minor for flaw in verdict.flaws):
        return not_offered(str(verdict.fixed_release))
    return ""


def not_offered(version: str) -> str:
    return tr("{version} is released, and the package lists do not have it", version=version)


def without_package(*, is_own: bool) -> str:
    if is_own:
        return tr("the deployment file names your own program or archive")
    return tr("the server is bundled or built, and no package brings its fixes")


def with_cure(reason: str, running: Engine, hosts: Collection[HostFacts], package: Package | None) -> Refusal:
    """Adds the one edit after which the window installs fixes, if there is one."""
    if package and package.channel == "makers":
        return Refusal(reason)
    if not (line := source_line(running, hosts)):
        return Refusal(reason, "" if package else Run("update"))
    return Refusal(
        reason, tr("to get fixes, write {line}, then run {apply}", line=line, apply=Run("apply").conditional)
    )


def source_line(running: Engine, hosts: Collection[HostFacts]) -> str:
    """Keeps the series if the makers maintain it, because the former program then still loads the data."""
    in_main = {_IN_MAIN.get(facts.system_version) if facts.system == "ubuntu" else None for facts in hosts}
    if in_main and None not in in_main:
        fits = all(engine and engine.reads_format_of(running) for engine in in_main)
        return "engine: {flavor: valkey, source: package}" if fits else ""
    own = series_of(str(running.version))
    choices: list[tuple[Flavor, str]] = [(running.flavor, own)]
    if running.is_tested and own not in maintained_series(running.flavor):
        choices = [(flavor, maintained_series(flavor)[0]) for flavor in ("valkey", "redis")]
    for flavor, series in choices:
        is_published = all(is_maintained(flavor, facts.system, facts.system_version) for facts in hosts)
        if is_published and Engine(flavor, Version.parse(series)).reads_format_of(running):
            return f'engine: {{flavor: {flavor}, source: repository, version: "{series}"}}'
    return ""
