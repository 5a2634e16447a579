"""Connects to the application hosts of ``endpoint:``, and observes their proxies.

These hosts store no records, and count in no majority. The deployment's hosts record them (``Identity.proxies``), so
that any computer can remove a proxy whose host has left the deployment file.
"""

from __future__ import annotations

import asyncio
import os
import re
import socket
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from redkeep.errors import HostError, HostUnreachable
from redkeep.hosts.base import Host
from redkeep.hosts.facts.host import FactsQuery, gather_facts
from redkeep.hosts.local import LocalHost
from redkeep.hosts.shell import sections
from redkeep.hosts.ssh.hostkeys import HostKeys
from redkeep.hosts.ssh.sessions import host_key_prompt, open_hosts
from redkeep.hostscripts import invocation, script
from redkeep.install.apt import STATE_DIR
from redkeep.messages import tr
from redkeep.model.deploymentfile.hosts import LOCAL
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.endpoint import OLDEST_HAPROXY, ProxyRecord, ProxyReport
from redkeep.model.events import Approve
from redkeep.model.topology import ProxyView, Unreachable
from redkeep.planning.endpoint.proxyfacts import ProxyFacts
from redkeep.planning.hostfiles.haproxy import STATE_ADDRESS
from redkeep.planning.hostfiles.layout import ROOT_BASE, ProxyLayout
from redkeep.planning.hostfiles.units import nftables_table_name
from redkeep.run.factsquery import own_rules
from redkeep.run.fleet import Fleet
from redkeep.state import members
from redkeep.state.localstate import LocalState


@dataclass
class Proxies:
    """The proxies in the deployment file, and those that have left it but might still run."""

    spec: Spec
    fleet: Fleet
    local_state: LocalState
    #: ``None`` for commands that need no proxy: an application host that is down must not delay them
    approve: Approve | None = None
    #: false if ``spec`` comes from the hosts: only the connections that are open already are used
    connects: bool = True
    views: dict[str, ProxyView | Unreachable] = field(default_factory=dict)
    #: what the deployment's hosts have recorded
    recorded: Mapping[str, ProxyRecord] = field(default_factory=dict)
    #: recorded hosts that no deployment file on this computer has listed; Redkeep does not connect to them
    unconfirmed: set[str] = field(default_factory=set)

    @property
    def in_file(self) -> dict[str, ProxyRecord]:
        records = {}
        for host in self.spec.endpoint.hosts if self.spec.endpoint else ():
            same = next((h for h in self.spec.hosts if h.name == host.name), host)
            ssh = same.ssh or host.name
            elsewhere = ssh == LOCAL and not self.spec.is_local
            records[host.name] = ProxyRecord(ssh, same.fingerprint, socket.gethostname() if elsewhere else "")
        return records

    def layout(self, name: str) -> ProxyLayout:
        if {**self.recorded, **self.in_file}[name].ssh != LOCAL:
            return ProxyLayout.of(self.spec.name, ROOT_BASE, systemd=True)
        if os.geteuid() != 0:
            return ProxyLayout.of(self.spec.name, f"{Path.home()}/.local/share/redkeep", systemd=False)
        return ProxyLayout.of(self.spec.name, ROOT_BASE, systemd=Path("/run/systemd/system").is_dir())

    async def observe(
        self, recorded: Mapping[str, ProxyRecord], confirmed: Collection[str], lost: Collection[str]
    ) -> ProxyFacts:
        """``confirmed`` are the hosts that the operator gave to --remove, and ``lost`` those given to --lost."""
        self.recorded = recorded
        if self.approve is None:
            return ProxyFacts(recorded)
        in_file = self.in_file
        removed = {name: r for name, r in recorded.items() if name not in in_file and name not in lost}
        await self._connect(in_file, removed, confirmed, self.approve)
        names = [*in_file, *removed]
        self.views = dict(zip(names, await asyncio.gather(*map(self._view, names)), strict=True))
        return ProxyFacts(recorded, in_file, self.views, {name: self.layout(name) for name in names})

    async def _connect(
        self,
        in_file: Mapping[str, ProxyRecord],
        removed: Mapping[str, ProxyRecord],
        confirmed: Collection[str],
        approve: Approve,
    ) -> None:
        sessions, logins = self.fleet.proxies, {}
        known = members.read(self.local_state).proxies if removed else {}
        for name, record in {**in_file, **removed}.items():
            if name in sessions.hosts or name in sessions.failed:
                continue
            computer = self.recorded.get(name, record).computer
            if record.ssh == LOCAL and computer in ("", socket.gethostname()):
                sessions.hosts[name] = LocalHost(name, sudo=False, server_user=self.layout(name).user)
            elif any(host.name == name for host in self.spec.hosts):
                sessions.hosts[name] = self.fleet.hosts[name]
                sessions.failed |= {name: self.fleet.failed[name]} if name in self.fleet.failed else {}
            elif record.ssh == LOCAL:
                sessions.failed[name] = HostUnreachable(
                    tr("the host `local` is the computer {computer}", computer=computer)
                )
            elif not self.connects or (
                name in removed and name not in confirmed and known.get(name) != record
            ):
                # Its address comes from the deployment's hosts, which might be compromised.
                self.unconfirmed.add(name)
                sessions.failed[name] = HostUnreachable(tr("it was added from another computer"))
            else:
                logins[name] = record.ssh, record.fingerprint
        if logins:
            opened = await open_hosts(logins, HostKeys.of(self.local_state.root, host_key_prompt(approve)))
            sessions.hosts |= opened.hosts
            sessions.failed |= opened.failed

    async def _view(self, name: str) -> ProxyView | Unreachable:
        if error := self.fleet.proxies.failed.get(name):
            return Unreachable(error.what)
        try:
            containers = bool(self.spec.endpoint and self.spec.endpoint.containers)
            return await look(self.fleet.proxies.hosts[name], self.layout(name), containers=containers)
        except HostError as failure:
            return Unreachable(failure.what)


async def look(host: Host, layout: ProxyLayout, *, containers: bool) -> ProxyView:
    """Raises ``HostError``."""
    paths = layout.firewalls
    query = FactsQuery(
        layout.folder,
        (*layout.files, *paths.filter_files),
        units=[layout.unit, paths.firewall_unit, paths.ports_unit],
        systemd=bool(layout.user),
        table=nftables_table_name(paths.name),
        table_as_loaded=paths.firewall_as_loaded,
        own_rules=own_rules(paths) if containers else None,
    )
    facts, parts = await asyncio.gather(gather_facts(host, query), _read(host, layout))
    programs = [
        (match[1], (int(match[2]), int(match[3])))
        for line in parts["programs"]
        if (match := re.match(r"(/[\w./+-]+) HA-?Proxy version (\d+)\.(\d+)", line))
    ]
    program, version = min(programs, key=lambda found: found[1] < OLDEST_HAPROXY, default=("", ()))
    running = (
        facts.services.get(layout.unit) in ("active", "reloading") if layout.user else bool(parts["process"])
    )
    header = re.fullmatch(r"(\S+) port (\d{1,5})", "".join(parts["header"]))
    owner, port = (header[1], int(header[2])) if header else ("", 0)
    return ProxyView(facts, program, version, running, port, owner, _report(parts) if running else None)


async def ask_proxy(host: Host, layout: ProxyLayout) -> ProxyReport | None:
    return _report(await _read(host, layout))


async def _read(host: Host, layout: ProxyLayout) -> dict[str, list[str]]:
    command = invocation(
        "endpoint/look", FOLDER=layout.folder, STATE_ADDRESS=STATE_ADDRESS, APT_STATE=STATE_DIR
    )
    return sections((await host.run(command)).stdout, script("endpoint/look"))


def _report(parts: Mapping[str, list[str]]) -> ProxyReport | None:
    fields = dict(line.split("=") for line in parts["report"] if re.fullmatch(r"[a-z\d:-]+=[a-z\d:-]*", line))
    version, primary = fields.pop("version", ""), fields.pop("primary", "")
    return ProxyReport(version, primary, {n: up == "1" for n, up in fields.items()}) if version else None
