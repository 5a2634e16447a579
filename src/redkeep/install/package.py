"""``source: package``: the distribution's server package, installed without starting the distribution's own server.

A new installation leaves the distribution's units stopped and disabled, and its configuration unchanged. If the
distribution's own server already runs, Redkeep never changes it, and refuses an upgrade that would restart it.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.hostscripts import script as script_text
from redkeep.install.apt import Apt, exit_if_interrupted
from redkeep.install.dnf import Dnf
from redkeep.install.installation import (
    Forecast,
    Installation,
    check_engine,
    find_usable,
    identify_server,
    other_sources_hint,
)
from redkeep.install.packagequery import installation_error, query_packages
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine.endoflife import is_distro_package
from redkeep.model.engine.process import Package
from redkeep.model.engine.versions import Engine, EngineRequest, Installed, Version
from redkeep.model.topology import HostFacts
from redkeep.model.updates.packageversions import version_matches
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import ROOT_BASE

#: An installation might have to wait for another installation.
_INSTALL_TIMEOUT_S = 1200.0

#: The exit status of the scripts if other installed packages would have to change.
_NEEDS_OTHERS = 65

#: Builds a package manager's scripts and parses their output. Both classes have the same methods.
PackageManager = Apt | Dnf


class NeedsOthers(EngineError):
    """Nothing was installed, because other packages must be updated first."""


class _Offer(Value):
    """The package that a host would install."""

    #: the distribution's full version
    version: str
    engine: Engine
    #: the module stream to enable first, such as ``redis:6``
    stream: str = ""
    #: why the package lists might be old
    list_error: str = ""
    #: what the query has printed
    output: str = ""

    @property
    def package(self) -> Package:
        vendor = re.search(rf"(?m)^vendor {re.escape(self.version)} (.*)$", self.output)
        support = re.search(r"(?m)^support (.*)$", self.output)
        package = Package(self.engine.server, self.version, vendor[1] if vendor else "")
        supported = package.with_support(support[1] if support else "")
        # The host has the makers' repository, but this version is the distribution's.
        return package if supported.channel == "makers" and is_distro_package(package) else supported

    def warnings(self, host: str) -> tuple[str, ...]:
        text = tr(
            "the package lists of {host} could not be refreshed, so {version} might lack security fixes: {error}",
            host=host,
            version=self.version,
            error=self.list_error,
        )
        return (text,) if self.list_error else ()


def package_manager(facts: HostFacts) -> PackageManager | None:
    """Returns the host's package manager, or ``None`` if it is not supported."""
    if facts.family == "apt" or "apt-get" in facts.tools:
        return Apt()
    return next((Dnf(tool) for tool in ("dnf", "yum") if tool in facts.tools), None)


async def find(host: Host, _facts: HostFacts | None, request: EngineRequest) -> Installed | None:
    """Returns the packaged server if it is fully installed and has the requested version."""
    return await find_usable(
        host, request, f"/usr/bin/{request.flavor}-server", guard=exit_if_interrupted(request.flavor)
    )


async def forecast(job: Installation) -> Forecast:
    manager = _usable_manager(job)
    offer = await _offer(job, manager, (await _packages(job, manager))[0], read_only=True)
    notes = (tr("dnf's module stream {stream} is enabled", stream=offer.stream),) if offer.stream else ()
    return Forecast(
        offer.engine,
        (*notes, *offer.warnings(job.host.name)),
        package=offer.package,
    )


async def install(job: Installation) -> Installed:
    """Installs the requested version, or else the default one. Needs root on the host."""
    host, flavor, manager = job.host, job.request.flavor, _usable_manager(job)
    installed = await find(host, job.facts, job.request)
    if installed is None:
        await _install_server(job, manager)
        installed = await identify_server(host, f"/usr/bin/{flavor}-server", packaged=True)
    if installed is None:
        raise job.failure(
            tr("the package is installed, but there is no /usr/bin/{flavor}-server", flavor=flavor)
        )
    check_engine(host, job.request, installed.engine, job.note)
    if await _distribution_server_runs(job, manager):
        job.note(
            tr(
                "the distribution's own {flavor} runs on {host}; Redkeep does not change it",
                flavor=flavor,
                host=host.name,
            )
        )
    return installed


def _usable_manager(job: Installation) -> PackageManager:
    host, manager = job.host, package_manager(job.facts)
    if manager is None:
        raise job.failure(
            tr("`source: package` is not possible: {host} has neither apt nor dnf", host=host.name)
        )
    if not job.facts.root:
        # On this computer, the user can install the package by hand. Redkeep then needs no root access.
        command = manager.install_command(manager.packages(job.request.flavor))
        what = tr("`source: package` is not possible: {host} gives Redkeep no root access", host=host.name)
        raise job.failure(
            what,
            tr("as root: {command}, then run {apply} again; ", command=command, apply=Run("apply"))
            if host.is_local
            else "",
        )
    return manager


async def _packages(job: Installation, manager: PackageManager) -> tuple[str, ...]:
    """Returns the packages that own the installed server, which can be another vendor's. Otherwise the usual ones."""
    usual = manager.packages(job.request.flavor)
    lines = (await job.host.run(invocation("install/owners", _server(job)), check=False)).stdout.split()
    owners = tuple(dict.fromkeys(name for name in lines if re.fullmatch(r"\w[\w.+-]*", name)))
    return owners if owners and owners[0] != usual[0] else usual


async def _install_server(job: Installation, manager: PackageManager) -> None:
    packages = await _packages(job, manager)
    offer = await _offer(job, manager, packages[0], read_only=False)
    for warning in offer.warnings(job.host.name):
        job.note(tr("warning: {text}", text=warning))
    job.note(tr("installing {package} {version}", package=packages[0], version=offer.version))
    # After an interruption, the programs are of no known version, and the kept ones stay.
    guard = exit_if_interrupted(job.request.flavor)
    replaces = (await job.host.run(f"{guard}test -x {_server(job)}", check=False)).ok
    if replaces:
        await job.host.run(_previous(job, "keep"), check=False)
    script = _script(job, manager, packages, offer.version, offer.stream, replaces=replaces)
    await _run_installation(job, script, packages[0], f"; {other_sources_hint(job.request)}")
    if replaces:
        await job.host.run(_previous(job, "own"), check=False)


def _script(
    job: Installation,
    manager: PackageManager,
    packages: Sequence[str],
    version: str,
    stream: str = "",
    *,
    replaces: bool,
) -> str:
    units, only = manager.units(job.request.flavor), packages[0].removesuffix("-server") if replaces else ""
    if isinstance(manager, Dnf):  # without a version, dnf leaves an installed older package as it is
        return manager.install_script(packages, version, units, stream, only=only)
    return manager.install_script(packages, version if job.request.version else None, units, only=only)


async def go_back(job: Installation, expected: str) -> str:
    """Undoes the last update of the package. Returns the version, or "" unless the kept programs have the ``expected``."""
    await keep_running(job)
    version = (await job.host.run(_previous(job, "version"), check=False)).stdout.strip()
    if not (version and version_matches(expected, version)):
        return ""
    job.note(tr("going back to {version} on {host}", version=version, host=job.host.name))
    job = replace(job, request=replace(job.request, version=version))
    manager = _usable_manager(job)
    if not await _distribution_server_runs(job, manager):  # an installation would restart it
        script = _script(job, manager, await _packages(job, manager), version, replaces=True)
        await job.host.run(script, check=False, timeout=_INSTALL_TIMEOUT_S)
        await job.host.run(_previous(job, "own"), check=False)
    with suppress(EngineError):
        is_kept = (await job.host.run(_previous(job, "is-kept"), check=False)).ok
        if is_kept and await find(job.host, job.facts, job.request):
            return version
    await job.host.run(_previous(job, "put-back"))
    job.note(
        tr(
            "{version} cannot be installed again on {host}. Its programs are back in /usr/bin, although the package "
            "manager lists the new version",
            version=version,
            host=job.host.name,
        )
    )
    return version


async def keep_running(job: Installation) -> None:
    """Makes a way back from a package that another updater has installed. That needs a node that still runs."""
    await job.host.run(_previous(job, "running"), check=False)


async def starts(job: Installation, server: str, user: str) -> bool:
    """Tries a server without data."""
    return (await job.host.run(_previous(job, "try", server, TRIAL_USER=user), check=False)).ok


async def version_before_broken(job: Installation) -> str:
    """Returns the version from before the last update, if the installed server does not start. Otherwise empty."""
    return (await job.host.run(_previous(job, "if-broken"), check=False)).stdout.strip()


def _server(job: Installation) -> str:
    return f"/usr/bin/{job.request.flavor}-server"


def _previous(job: Installation, action: str, server: str = "", **variables: str) -> str:
    return invocation(
        "install/previous",
        action,
        SERVER=server or _server(job),
        DEPLOYMENTS=ROOT_BASE,
        DESCRIBE=script_text("facts/packages"),
        **variables,
    )


async def _offer(job: Installation, manager: PackageManager, package: str, *, read_only: bool) -> _Offer:
    """Returns the package to install. Raises ``EngineError`` if there is none, or if it must not be installed now."""
    offer = await _choose_version(job, manager, package, read_only=read_only)
    await require_no_restart(job, offer.version)
    return offer


async def require_no_restart(job: Installation, version: str) -> None:
    if await _distribution_server_runs(job, _usable_manager(job)):
        raise EngineError(
            tr(
                "the distribution's own {flavor} server is running, "
                "and installing {version} would restart it",
                flavor=job.request.flavor,
                version=version,
            ),
            where=job.where,
            next=tr(
                "remove the key `engine.version` to use the installed version, or stop that server, "
                "or use `source: tarball`"
            ),
        )


async def _choose_version(
    job: Installation, manager: PackageManager, package: str, *, read_only: bool
) -> _Offer:
    request = job.request
    # The lists of a cloud's image can be older than a security fix.
    script = manager.versions_script(package, refresh=not job.is_unattended, read_only=read_only)
    printed, error = await query_packages(job.host, job.facts, script)
    versions = manager.parse_versions(printed)
    # Versions other than the default one can be backports, which get no security fixes.
    streams = dict.fromkeys(versions if request.version else versions[:1], "")
    matching = _matching(request, streams)
    if not _supported(matching) and isinstance(manager, Dnf) and manager.tool == "dnf":
        script = manager.streams_script(package, read_only=read_only)
        output, failure = await query_packages(job.host, job.facts, script)
        streams |= {v: s for v, s in manager.parse_streams(output, package).items() if v not in streams}
        error = error or failure
        matching = _matching(request, streams)
    if offer := _supported(matching):
        return replace(offer, list_error=error, output=printed)
    if matching:
        newest = max((o.engine for o in matching), key=lambda e: e.version)
        raise job.failure(
            tr(
                "{system} has {newest}, which is older than {oldest_supported}",
                system=job.system,
                newest=newest,
                oldest_supported=newest.oldest_supported,
            )
        )
    if streams:
        what = tr(
            "{package} {version} is not available in {system}, only {versions}",
            package=package,
            version=request.version,
            system=job.system,
            versions=", ".join(streams),
        )
    else:
        what = tr("{system} has no package {package}", system=job.system, package=package)
    if error:
        raise job.failure(
            tr("{what} (error while reading the package lists: {error})", what=what, error=error),
            tr("repair the host's repositories, or "),
        )
    raise job.failure(what)


def _matching(request: EngineRequest, streams: dict[str, str]) -> list[_Offer]:
    """``streams`` maps each available version to its module stream."""
    return [
        _Offer(version, Engine(request.flavor, Version.parse(version.rpartition(":")[2])), stream)
        for version, stream in streams.items()
        if request.version is None or version_matches(request.version, version)
    ]


def _supported(offers: list[_Offer]) -> _Offer | None:
    return next((offer for offer in offers if not offer.engine.refusal(from_source=False)), None)


async def available_versions(
    job: Installation, manager: PackageManager, package: str, *, refresh: bool, read_only: bool = False
) -> tuple[tuple[str, ...], str]:
    """Returns the offered versions, the default one first, and the error of a repository that could not be read."""
    script = manager.versions_script(package, refresh=refresh, read_only=read_only)
    output, error = await query_packages(
        job.host, job.facts, script, is_background=refresh and job.is_unattended
    )
    return manager.parse_offered(output), error


async def refreshed_versions(job: Installation, package: str) -> tuple[tuple[str, ...], str]:
    """Like ``available_versions``, with new lists. apt works on a temporary copy of its lists.

    dnf uses its own cache, as its own timer does: building a new one takes most of its memory and time.
    """
    manager = _usable_manager(job)
    return await available_versions(job, manager, package, refresh=True, read_only=isinstance(manager, Apt))


async def install_packages(job: Installation, manager: PackageManager, packages: Sequence[str]) -> None:
    """Installs these packages. If ``packages[0]`` is unknown, updates the package lists before that."""
    if not (await available_versions(job, manager, packages[0], refresh=False))[0]:
        await available_versions(job, manager, packages[0], refresh=True)
    await _run_installation(job, manager.install_script(packages, None, ()), " ".join(packages))


async def _run_installation(job: Installation, script: str, subject: str, hint: str = "") -> None:
    """Raises ``EngineError`` with the package manager's message if the script fails."""
    result = await job.host.run(script, check=False, timeout=_INSTALL_TIMEOUT_S)
    if not result.ok:
        # The next apply finishes an installation that the package manager has left halfway.
        unattended = tr("fix this on the host, then run {apply}", apply=Run("apply").conditional)
        reason = installation_error(result.stdout + result.stderr)
        raise (NeedsOthers if result.status == _NEEDS_OTHERS else EngineError)(
            tr("{packages} could not be installed: {reason}", packages=subject, reason=reason),
            where=job.where,
            next=unattended
            if job.is_unattended
            else tr("fix this and run the command again{hint}", hint=hint),
        )


async def _distribution_server_runs(job: Installation, manager: PackageManager) -> bool:
    """Whether the distribution's own server is running. Always false without systemd."""
    result = await job.host.run(
        f"systemctl is-active {shlex.join(manager.units(job.request.flavor))}", check=False
    )
    if job.facts.systemd and not result.stdout.strip():
        raise job.failure(tr("systemctl on {host} does not say which services run", host=job.host.name))
    return "active" in result.stdout.split()
