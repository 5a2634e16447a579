"""Installs the distribution's HAProxy. Its own service stays stopped and disabled, and an installed one is not touched."""

from __future__ import annotations

import re

from redkeep.errors import EngineError, RefusedError
from redkeep.hosts.base import Host
from redkeep.install.package import PackageManager, package_manager
from redkeep.install.packagequery import query_packages
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.endpoint import OLDEST_HAPROXY
from redkeep.model.topology import HostFacts
from redkeep.planning.endpoint.proxies import too_old

_PACKAGE, _UNIT = "haproxy", "haproxy.service"
#: An installation might have to wait for another installation.
_INSTALL_TIMEOUT_S = 1200.0


async def require_package(host: Host, facts: HostFacts, *, read_only: bool) -> PackageManager:
    """Raises ``RefusedError`` unless the host offers a recent HAProxy. ``read_only`` keeps its package lists as they are."""
    manager, where = package_manager(facts), f"endpoint: {host.name} ({facts.system} {facts.system_version})"
    if manager is None or not facts.root:
        command = manager.install_command([_PACKAGE]) if manager else tr("install HAProxy 2.4 or later")
        raise RefusedError(
            tr("the endpoint needs HAProxy, which Redkeep installs only as root, and with apt or dnf"),
            where=where,
            next=tr("as root: {command}, then run {apply}", command=command, apply=Run("apply")),
        )
    for refresh in (False, True):
        listing = manager.versions_script(_PACKAGE, refresh=refresh, read_only=read_only)
        output, error = await query_packages(host, facts, listing)
        if versions := manager.parse_versions(output):
            numbers = re.findall(r"\d+", versions[0].rpartition(":")[2])[:2]
            if tuple(map(int, numbers)) < OLDEST_HAPROXY:
                raise too_old(".".join(numbers), where)
            return manager
    raise RefusedError(
        tr("the endpoint needs HAProxy, but the host's repositories do not offer it, or do not answer")
        + (error and ": " + error),
        where=where,
        next=tr(
            "make this work on the host, then run {apply}: {command}",
            command=manager.install_command([_PACKAGE]),
            apply=Run("apply"),
        ),
    )


async def install_haproxy(host: Host, facts: HostFacts) -> None:
    manager = await require_package(host, facts, read_only=False)
    # The owner might have a unit of this name for an HAProxy in another place. That one must stay enabled.
    has_own_unit = (await host.run(f"test -e /etc/systemd/system/{_UNIT}", check=False)).ok
    script = manager.install_script([_PACKAGE], None, [] if has_own_unit else [_UNIT])
    result = await host.run(script, check=False, timeout=_INSTALL_TIMEOUT_S)
    if not result.ok:
        lines = (result.stdout + result.stderr).strip().splitlines()
        errors = [line for line in lines if line.startswith(("E:", "Error", "dpkg: error"))] or lines
        raise EngineError(
            tr("HAProxy could not be installed: {reason}", reason="".join(errors[-1:])),
            where=f"endpoint: {host.name}",
            next=tr("fix this and run the command again"),
        )
