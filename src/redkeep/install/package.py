"""``source: package``: the distribution's server package, installed without starting the distribution's own server.

apt was tested on real systems; dnf (Rocky, Alma, Fedora, OpenCloudOS, Alibaba Cloud Linux) was not.

A new installation leaves the distribution's units stopped and disabled, and its configuration unchanged. If the
distribution's own server already runs, Redkeep never changes it, and refuses an upgrade that would restart it.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.install.apt import EXIT_IF_INTERRUPTED, Apt
from redkeep.install.dnf import Dnf
from redkeep.install.installation import (
    Installation,
    check_engine,
    find_usable,
    identify_server,
    other_sources_hint,
    version_matches,
)
from redkeep.model.engine import Engine, EngineRequest, Installed, Version
from redkeep.model.topology import HostFacts

#: Timeouts for listing packages, and for an installation, which might have to wait for another installation.
_LIST_TIMEOUT_S, _INSTALL_TIMEOUT_S = 300.0, 1200.0

#: Builds a package manager's scripts and parses their output. Both classes have the same methods.
PackageManager = Apt | Dnf


def package_manager(facts: HostFacts) -> PackageManager | None:
    """Returns the host's package manager, or ``None`` if it is not supported."""
    if facts.family == "apt" or "apt-get" in facts.tools:
        return Apt()
    return next((Dnf(tool) for tool in ("dnf", "yum") if tool in facts.tools), None)


async def find(host: Host, _facts: HostFacts | None, request: EngineRequest) -> Installed | None:
    """Returns the packaged server if it is fully installed and has the requested version."""
    return await find_usable(host, request, f"/usr/bin/{request.flavor}-server", guard=EXIT_IF_INTERRUPTED)


async def install(job: Installation) -> Installed:
    """Installs the requested version, or else the default one. Needs root on the host."""
    host, flavor, manager = job.host, job.request.flavor, package_manager(job.facts)
    if manager is None:
        raise job.failure(f"`source: package` is not possible: {host.name} has neither apt nor dnf")
    if not job.facts.root:
        # On this computer, the user can install the package by hand. Redkeep then needs no root access.
        root_hint = (
            f"as root: {manager.install_command(manager.packages(flavor))}, then run redkeep apply again; "
        )
        what = f"`source: package` is not possible: {host.name} gives Redkeep no root access"
        raise job.failure(what, root_hint if host.is_local else "")
    installed = await find(host, job.facts, job.request)
    if installed is None:
        await _install_server(job, manager)
        installed = await identify_server(host, f"/usr/bin/{flavor}-server")
    if installed is None:
        raise job.failure(f"the package is installed, but there is no /usr/bin/{flavor}-server")
    check_engine(host, job.request, installed.engine, job.note)
    if await _distribution_server_runs(job, manager):
        job.note(f"the distribution's own {flavor} runs on {host.name}; Redkeep does not change it")
    return installed


async def _install_server(job: Installation, manager: PackageManager) -> None:
    flavor, version = job.request.flavor, await _choose_version(job, manager)
    if await _distribution_server_runs(job, manager):
        raise EngineError(
            f"the distribution's own {flavor} server is running, and installing {version} would restart it",
            where=job.where,
            next="remove the key `engine.version` to use the installed version, or stop that server, "
            "or use `source: tarball`",
        )
    packages = manager.packages(flavor)
    job.note(f"installing {packages[0]} {version}")
    script = manager.install_script(packages, version if job.request.version else None, manager.units(flavor))
    await _run_installation(job, script, packages[0], f"; {other_sources_hint(job.request)}")


async def _choose_version(job: Installation, manager: PackageManager) -> str:
    """Returns the package version to install. If none matches, raises ``EngineError`` with the available versions."""
    request, package = job.request, manager.packages(job.request.flavor)[0]
    for refresh in (False, True):
        listed = await job.host.run(
            manager.versions_script(package, refresh=refresh), check=False, timeout=_LIST_TIMEOUT_S
        )
        available = manager.parse_versions(listed.stdout)
        for candidate in available:
            if request.version is None or version_matches(request.version, candidate):
                version = Version.parse(candidate.rpartition(":")[2])
                check_engine(job.host, request, Engine(request.flavor, version))
                return candidate
    release = f"{job.facts.system} {job.facts.system_version}".strip()
    if available:
        raise job.failure(
            f"{package} {request.version} is not available in {release}, only {', '.join(available)}"
        )
    errors = listed.stderr.strip().splitlines()
    reason = f" (error while reading the package lists: {errors[-1]})" if errors else ""
    raise job.failure(f"{release} has no package {package}{reason}")


async def install_build_tools(job: Installation, manager: PackageManager, packages: Sequence[str]) -> None:
    """Installs these packages. If ``packages[0]`` is unknown, updates the package lists before that."""
    listed = await job.host.run(
        manager.versions_script(packages[0], refresh=False), check=False, timeout=_LIST_TIMEOUT_S
    )
    if not manager.parse_versions(listed.stdout):
        await job.host.run(
            manager.versions_script(packages[0], refresh=True), check=False, timeout=_LIST_TIMEOUT_S
        )
    await _run_installation(job, manager.install_script(packages, None, ()), " ".join(packages))


async def _run_installation(job: Installation, script: str, subject: str, hint: str = "") -> None:
    """Raises ``EngineError`` with the package manager's message if the script fails."""
    result = await job.host.run(script, check=False, timeout=_INSTALL_TIMEOUT_S)
    if not result.ok:
        lines = [line.strip() for line in (result.stdout + result.stderr).splitlines() if line.strip()]
        errors = [line for line in lines if line.startswith(("E:", "Error", "dpkg: error"))]
        raise EngineError(
            f"{subject} could not be installed: {(errors or lines or ['no reason given'])[-1]}",
            where=job.where,
            next=f"fix this and run the command again{hint}",
        )


async def _distribution_server_runs(job: Installation, manager: PackageManager) -> bool:
    """Whether the distribution's own server is running. Always false without systemd."""
    result = await job.host.run(
        f"systemctl is-active {shlex.join(manager.units(job.request.flavor))}", check=False
    )
    return "active" in result.stdout.split()
