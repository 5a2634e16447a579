"""Checks that the hosts have the programs that this deployment needs, and installs those that a package supplies."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from redkeep.errors import EngineError
from redkeep.hosts.tools import Missing, missing_tools
from redkeep.install.installation import Installation
from redkeep.install.package import available_versions, install_packages, package_manager
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Approve, Emit, Note, question
from redkeep.model.finding import Finding
from redkeep.model.plan import Plan
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.edits.unsafesettings import check_firewall, lacks_filter
from redkeep.run.session import Session

_FIREWALL = "Redkeep's firewall"
#: A deployment runs without these. ``check_firewall`` decides about the firewall.
_OPTIONAL = ("the kernel's settings", _FIREWALL, "redkeep check and redkeep watch")


class Lack(Value):
    """What one host lacks."""

    missing: Missing
    #: whether ``apply`` cannot go on without the programs
    blocks: bool
    #: whether ``apply`` offers to install them
    offered: bool

    @property
    def finding(self) -> Finding:
        if not self.offered:
            return self.missing.finding("error" if self.blocks else "warning")
        packages = " ".join(self.missing.packages)
        fix = tr("{apply} asks, and then installs {packages}", apply=Run("apply"), packages=packages)
        return replace(self.missing.finding("warning"), fix=fix)


async def lacks(
    deployment: Session, state: State, plan: Plan | None, *, may_offer: bool = True
) -> list[Lack]:
    """Changes nothing. With a plan, raises the error of ``check_firewall`` for a host that gets no firewall."""
    facts = state.observed.facts
    started = {step.node for step in plan or () if step.action == "start"}
    # A start of servers that exist already can end an outage, so a missing program must not hold it up.
    ends_outage = bool(started) and all(
        node.host in facts and node.paths.name in facts[node.host].started_folders
        for node in state.desired.nodes
    )

    async def check(name: str) -> Lack | None:
        missing = await missing_tools(deployment.fleet.hosts[name], _purposes(deployment, state, name))
        if missing is None:
            return None
        purposes = set(missing.programs.values())
        blocks = not ends_outage and not purposes <= set(_OPTIONAL)
        offered = may_offer and not ends_outage and await _can_install(deployment, state, missing)
        return Lack(missing, blocks, offered)

    found = [
        lack for lack in await asyncio.gather(*(check(n) for n in facts if n in state.desired.hosts)) if lack
    ]
    getting_nft = {lack.missing.host for lack in found if lack.offered and "nft" in lack.missing.programs}
    if plan is not None:
        check_firewall(state.desired, state.observed.hosts, state.addresses, getting_nft)
    return found


def _purposes(deployment: Session, state: State, name: str) -> list[str]:
    spec, engine, facts = deployment.spec, state.expected_engine, state.observed.facts[name]
    has_user = bool(deployment.layout.user)
    in_use = {
        "every deployment": True,
        "servers under systemd": deployment.systemd and facts.systemd,
        "servers without systemd": not deployment.systemd,
        "the servers' own user": has_user,
        "creating the servers' user": has_user and not facts.identity,
        "backups": spec.backup,
        "backups by SFTP": spec.backup
        and spec.backup.to.startswith("sftp:")
        and any(node.host == name for node in state.desired.servers),
        "backups with TLS": spec.backup
        and (state.tls.on or state.tls.goal)
        and (spec.mode == "sentinel" or (engine.flavor == "valkey" and engine.version.major >= 9)),
        "alerts.heartbeat": spec.alerts and spec.alerts.from_hosts and spec.alerts.heartbeat,
        "the append-only file": spec.aof,
        "data_dir": spec.data_dir_of(name),
        "taking over servers": state.request.takes_over,
        "the kernel's settings": deployment.systemd and facts.systemd,
        _FIREWALL: lacks_filter(state.desired, name, facts),
        "redkeep check and redkeep watch": True,
    }
    return [purpose for purpose, used in in_use.items() if used]


def _installation(deployment: Session, state: State, name: str) -> Installation:
    request = state.desired.hosts[name].engine_request
    return Installation(
        deployment.fleet.hosts[name], state.observed.facts[name], request, lambda _: None, None
    )


async def _can_install(deployment: Session, state: State, missing: Missing) -> bool:
    job = _installation(deployment, state, missing.host)
    manager = package_manager(job.facts)
    if not (manager and missing.is_installable and job.facts.root and deployment.systemd):
        return False

    async def is_available(package: str) -> bool:
        for refresh in (False, True):
            if (await available_versions(job, manager, package, refresh=refresh, read_only=True))[0]:
                return True
        return False

    try:
        return all([await is_available(package) for package in missing.packages])
    except EngineError:
        return False


async def install_offered(
    deployment: Session, state: State, found: list[Lack], approve: Approve, emit: Emit
) -> bool:
    """Asks, and installs. Returns whether there was an offer: look again then. Raises ``EngineError``."""
    offered = [lack.missing for lack in found if lack.offered]
    if not offered:
        return False
    packages = " ".join(dict.fromkeys(package for missing in offered for package in missing.packages))
    hosts = ", ".join(missing.host for missing in offered)
    if not await approve(question(tr("install {packages} on {hosts}?", packages=packages, hosts=hosts))):
        return True
    emit(Note(tr("installing {packages}", packages=packages)))

    async def install(missing: Missing) -> None:
        job = _installation(deployment, state, missing.host)
        manager = package_manager(job.facts)
        assert manager
        await install_packages(job, manager, missing.packages)

    await asyncio.gather(*map(install, offered))
    return True
