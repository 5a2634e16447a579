"""Causes a drill's fault on its hosts, and undoes it. The shell scripts come from ``faults.py``."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import field
from pathlib import Path

from redkeep.drill import faults
from redkeep.drill.faults import FaultScripts, Process, cause_script, undo_script
from redkeep.errors import CommandFailed, HostError, RefusedError
from redkeep.messages import tr
from redkeep.model.drill import FaultTarget
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.run.session import Session


class PreparedFault(Value):
    """A fault that is ready to be caused, on one host or on several hosts at the same time."""

    deployment: Session
    #: host -> the scripts that cause and undo the fault there
    scripts: Mapping[str, FaultScripts]
    #: a unique name for what the fault creates on a host, and for the timer that undoes the fault if Redkeep cannot
    name: str
    #: the planned duration of the fault
    seconds: float
    #: hosts on which the fault script has finished, successfully or not
    finished_hosts: set[str] = field(default_factory=set)

    async def cause(self) -> None:
        """Causes the fault on all hosts or none.

        Raises ``RefusedError`` if a host does not support the fault, and ``HostError`` if the script fails.
        """
        for result in await asyncio.gather(*map(self._cause_on, self.scripts), return_exceptions=True):
            if isinstance(result, BaseException):
                await self.undo()
                raise result

    async def _cause_on(self, host: str) -> None:
        systemd, folder = self.deployment.systemd, self.deployment.layout.base
        script = cause_script(
            self.scripts[host], name=self.name, seconds=self.seconds, systemd=systemd, folder=folder
        )
        try:
            await self.deployment.fleet.hosts[host].run(script, timeout=120.0)
            self.finished_hosts.add(host)
        except CommandFailed as error:
            self.finished_hosts.add(host)
            output = error.output or error.what
            if faults.REFUSED in output:
                raise RefusedError(
                    output.rpartition(faults.REFUSED)[2],
                    where=host,
                    next=tr("no fault remains; run this drill on hosts that support the fault"),
                ) from error
            raise HostError(
                tr("the fault could not be caused: {output}", output=output),
                where=host,
                next=tr("no fault remains; fix this error, then repeat the drill"),
            ) from error

    async def undo(self) -> None:
        """Undoes the fault on all hosts.

        If a host is unreachable, or its fault script still runs after an interruption, the timer there undoes the fault.
        """
        for result in await asyncio.gather(*map(self._undo_on, self.scripts), return_exceptions=True):
            if isinstance(result, BaseException):
                raise result

    async def _undo_on(self, host: str) -> None:
        fault, finished = self.scripts[host], host in self.finished_hosts
        if fault.undo:
            systemd, folder = self.deployment.systemd, self.deployment.layout.base
            script = undo_script(fault, name=self.name, systemd=systemd, folder=folder, finished=finished)
            await self.deployment.fleet.hosts[host].run(script, timeout=60.0)


def prepare(deployment: Session, state: State, target: FaultTarget) -> PreparedFault:
    """Builds the fault's scripts. Raises ``RefusedError`` if a host lacks a tool or the fault does not apply there."""
    name = f"redkeep-drill-{secrets.token_hex(4)}"
    by_host = {host: _scripts_for_host(deployment, state, target, host, name) for host in target.hosts}
    for host in target.hosts:
        facts = state.observed.facts.get(host)
        if target.fault in ("host-loss", "partition") and facts and "nft" not in facts.tools:
            raise RefusedError(
                tr("{fault} needs the command nft, which is not on this host", fault=target.fault),
                where=host,
                next=tr("run apt-get install nftables (or dnf install nftables) there"),
            )
    return PreparedFault(deployment, by_host, name, target.hold)


def _scripts_for_host(
    deployment: Session, state: State, target: FaultTarget, host: str, name: str
) -> FaultScripts:
    desired, views = state.desired, state.observed.views  # a drill starts only if all nodes answer
    processes = [Process(int(views[n].info["process_id"]), desired.node(n).paths.data) for n in target.nodes]
    match target.fault:
        case "primary-kill" | "replica-kill" | "sentinel-kill":
            return faults.kill(processes)
        case "primary-hang":
            return faults.hang(processes[0])
        case "host-loss":
            return faults.host_loss(processes, name=name, ssh_port=deployment.spec.host(host).ssh_port or 22)
        case "partition":
            others = _addresses(state, target.other_side) - _addresses(state, target.hosts)
            ports = {port for n in desired.nodes for port in n.network.ports}
            if desired.spec.mode == "cluster":
                ports |= {n.bus_port for n in desired.servers}
            return faults.partition(others, ports, name=name)
        case "full-disk" | "slow-disk":
            node = next((n for n in desired.on(host) if not n.sentinel), None)
            if node is None:
                hint = tr("use --target to choose a host that runs a server")
                raise RefusedError(tr("there is no data on this host"), where=host, next=hint)
            if target.fault == "slow-disk":
                units = [desired.node(n).paths.unit for n in target.nodes] if deployment.systemd else []
                return faults.slow_disk(processes, units, node.paths.data, name=name)
            if deployment.spec.is_local and Path(node.paths.data).stat().st_dev == Path("/").stat().st_dev:
                raise RefusedError(
                    tr("the data is on the system disk of this computer, which other programs also need"),
                    where=node.paths.data,
                    next=tr(
                        "run this drill on remote hosts, or on a deployment whose data has a disk of its own"
                    ),
                )
            return faults.full_disk(node.paths.data, name=name, user=deployment.layout.user)


def _addresses(state: State, hosts: Iterable[str]) -> set[str]:
    """Returns all addresses of these hosts, except link-local ones."""
    addresses: set[str] = set()
    for host in hosts:
        plan, facts = state.addresses[host], state.observed.facts.get(host)
        addresses |= {a for a in (plan.announce, plan.client_announce, plan.private, plan.public) if a}
        if facts:
            addresses |= {a for a in facts.addresses if not a.startswith("fe80")}
    return addresses
