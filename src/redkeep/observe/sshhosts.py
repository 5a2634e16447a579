"""Finds out which nodes run on the hosts that the user gave with ``--ssh``, and inspects those hosts."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import replace

from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.deploymentfile.hosts import HostSpec
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import Checkup, HostView, SkippedHost
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import HostFacts, Unreachable
from redkeep.observe.hostfacts import facts_of, with_processes
from redkeep.observe.vantages import VantagePoints
from redkeep.observe.visits import resolve_host


async def with_ssh_hosts(checkup: Checkup, points: VantagePoints, spec: Spec | None) -> Checkup:
    """Adds the hosts to the checkup (the data that ``redkeep check`` examines), and matches them to nodes by address.

    Unusable hosts are listed in ``skipped_hosts``. The deployment file supplies the hosts' zones and more addresses.
    Uses sudo only for what the SSH user cannot read.
    """
    remote = {n: h for n, h in points.to_examine.items() if not h.is_local}
    if not remote:
        return checkup
    all_facts = await asyncio.gather(*(facts_of(host, root=False) for host in remote.values()))
    facts = dict(zip(remote, all_facts, strict=True))
    in_file = {h.name: h for h in spec.hosts} if spec else {}
    addresses = {
        n: all_addresses(n, remote[n], f.addresses, in_file.get(n))
        for n, f in facts.items()
        if isinstance(f, HostFacts)
    }
    node_hosts = list({node.host for node in checkup.nodes} - checkup.hosts.keys())
    resolved = await asyncio.gather(*map(resolve_host, node_hosts))
    owners = {  # address or host name of a node -> the SSH hosts that have this address
        host: [name for name in addresses if addresses[name] & {host, *ips}]
        for host, ips in zip(node_hosts, resolved, strict=True)
    }
    ssh_host_of = {address: names[0] for address, names in owners.items() if len(names) == 1}
    zones = {name: host.zone or "" for name, host in in_file.items()}
    views = {
        a: HostView(
            facts[name],
            zones.get(name, ""),
            login=name,
            ssh=points.logins.get(name, ""),
            peer=remote[name].peer,
        )
        for a, name in ssh_host_of.items()
    }
    # This computer can be one of the hosts, and is inspected already.
    inspected = {name for name, own in addresses.items() if own & checkup.hosts.keys()}
    others = {name: f for name, f in facts.items() if name not in inspected}
    skipped_hosts = (*checkup.skipped_hosts, *_skipped_hosts(others, owners))
    checkup = replace(checkup, hosts={**checkup.hosts, **views}, skipped_hosts=skipped_hosts)
    return await with_processes(checkup, {a: remote[name] for a, name in ssh_host_of.items()}, root=False)


def all_addresses(name: str, host: Host, own: Iterable[str], in_file: HostSpec | None) -> set[str]:
    """Returns all addresses of a host. Includes the SSH address, because behind NAT no interface has that address."""
    configured = (in_file.private, in_file.public, in_file.ssh_host) if in_file else ()
    ssh_address = () if is_loopback(host.peer) else (host.peer,)
    return {name, *own, *ssh_address, *filter(None, configured)}


def _skipped_hosts(
    by_host: Mapping[str, HostFacts | Unreachable], owners: Mapping[str, list[str]]
) -> Iterable[SkippedHost]:
    used = {name for names in owners.values() for name in names}
    for name, facts in by_host.items():
        if isinstance(facts, Unreachable):
            yield SkippedHost(name, "host", facts.reason, tr("test the login: ssh {name}", name=name))
        elif name not in used:
            reason = tr("no node uses any of its addresses ({addresses})", addresses=listed(facts.addresses))
            yield SkippedHost(name, "host", reason, tr("give the SSH login of a host that runs a node"))
    for address, names in owners.items():
        if len(names) > 1:
            reason = tr("{address} is an address of {names}", address=address, names=listed(names))
            yield from (
                SkippedHost(name, "host", reason, tr("specify only one of these hosts")) for name in names
            )
