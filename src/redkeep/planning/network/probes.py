"""Lists the network paths that hosts and clients need, and turns blocked paths into findings."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Literal

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import Outcome
from redkeep.model.finding import Finding
from redkeep.model.values import Value
from redkeep.planning.network.addresses import AddressPlan
from redkeep.planning.network.networks import cidr
from redkeep.planning.placement.assignment import Placement

Purpose = Literal["server", "bus", "sentinel", "client"]
#: The source of probes from the operator's computer.
HERE = "here"
#: The source of probes for clients inside the hosts' network: one host connects to the others.
THE_HOSTS = "the hosts"

#: With at most this number of hosts, each host tests all others.
_FULL_MESH_HOSTS = 12
#: Maximum number of hosts named in one finding.
_MAX_NAMED = 6


class Probe(Value):
    """A planned or completed TCP connection test to an address of the host ``target``.

    ``source`` is a host name, or ``HERE`` for the operator's computer. The outcome ``refused`` counts as passed: the
    network path is open, and the server is not running yet.
    """

    source: str
    target: str
    address: str
    port: int
    purpose: Purpose
    outcome: Outcome = "untried"
    detail: str = ""

    @property
    def passed(self) -> bool:
        return self.outcome in ("open", "refused")


def wanted_probes(spec: Spec, placement: Placement, address_plan: AddressPlan) -> tuple[Probe, ...]:
    """Returns probes from every host to the announced ports of every node.

    If applications are outside the hosts' network, the operator's computer probes the nodes too. In a large
    deployment, each host is probed only from one host per network, and from the hosts that are 1, 2, 4, 8, ...
    positions after it in the list.
    """
    hosts = list(dict.fromkeys(node.host for node in placement.nodes))
    if all(address_plan[host].announce.startswith("127.") for host in hosts):
        return ()
    wanted = []
    for node in placement.nodes:
        address = address_plan[node.host].announce
        for source in _probing_hosts(node.host, hosts, placement, address_plan):
            wanted += [Probe(source, node.host, address, port, node.kind) for port in node.ports]
            if spec.mode == "cluster":
                wanted.append(Probe(source, node.host, address, node.bus_port, "bus"))
    if spec.clients == "public":
        wanted += [
            Probe(HERE, n.host, address_plan[n.host].for_clients, port, "client")
            for n in placement.nodes
            for port in n.ports
        ]
    return tuple(wanted)


def _probing_hosts(
    target: str, hosts: list[str], placement: Placement, address_plan: AddressPlan
) -> list[str]:
    itself = [target] if address_plan.uses_hairpin(target) and len(placement.on(target)) > 1 else []
    if len(hosts) <= _FULL_MESH_HOSTS:
        return [host for host in hosts if host != target] + itself
    index = hosts.index(target)
    by_distance = [
        hosts[(index + (1 << power)) % len(hosts)] for power in range((len(hosts) - 1).bit_length())
    ]
    by_network = {address_plan[host].network: host for host in reversed(hosts)}
    return [host for host in dict.fromkeys((*by_distance, *by_network.values())) if host != target] + itself


def blocked_paths(
    spec: Spec,
    address_plan: AddressPlan,
    probes: Collection[Probe],
    firewalls: Mapping[str, str] | None = None,
) -> Iterator[Finding]:
    """Yields a finding for each blocked port, or one per host if all ports of its private address are blocked.

    ``firewalls`` names the firewall that was found on each host.
    """

    def with_firewall(finding: Finding, host: str) -> Finding:
        kind = (firewalls or {}).get(host)
        which = (
            tr("its {kind} rules allow it", kind=kind)
            if kind
            else tr("no firewall or panel on the host blocks it")
        )
        return replace(
            finding,
            fix=tr("{fix}. Also check on {host} that {which}", fix=finding.fix, host=host, which=which),
        )

    working_routes = {(p.source, p.target, p.address) for p in probes if p.passed}
    unrouted: dict[str, list[Probe]] = defaultdict(list)
    closed: dict[tuple[str, int, Purpose], list[Probe]] = defaultdict(list)
    for probe in probes:
        if probe.passed:
            continue
        target = address_plan[probe.target]
        to_private_address = probe.address == target.private and target.private != target.public
        if to_private_address and (probe.source, probe.target, probe.address) not in working_routes:
            unrouted[probe.target].append(probe)
        else:
            closed[probe.target, probe.port, probe.purpose].append(probe)
    for group in unrouted.values():
        yield with_firewall(_no_route_finding(group), group[0].target)
    for _, group in sorted(closed.items()):
        finding = (
            _closed_to_clients_finding(spec, group)
            if group[0].purpose == "client"
            else _closed_port_finding(address_plan, group)
        )
        yield with_firewall(finding, group[0].target)


def _no_route_finding(probes: list[Probe]) -> Finding:
    target, address = probes[0].target, probes[0].address
    ports = sorted({probe.port for probe in probes})
    return Finding(
        rule="preflight-private-route",
        severity="error",
        subject=target,
        evidence=tr(
            "{sources} cannot reach {address}, ports {ports}: {outcome}",
            sources=listed(p.source for p in probes),
            address=address,
            ports=", ".join(map(str, ports)),
            outcome=_describe_outcome(probes[0]),
        ),
        why=tr(
            "hosts in the same network connect through private addresses, and this host's address is unreachable"
        ),
        fix=tr(
            "if {target} is in a different network, give it a different value for the key `network`, "
            "and set the key `public`. Otherwise let its security group accept these ports from the hosts in "
            "its network",
            target=target,
        ),
    )


def _closed_port_finding(address_plan: AddressPlan, probes: list[Probe]) -> Finding:
    first = probes[0]
    sources = list(dict.fromkeys(probe.source for probe in probes))
    source_cidrs = [
        cidr(a)
        for source in sources[:_MAX_NAMED]
        for a in address_plan.source_addresses(source, first.target)
    ]
    reasons = {
        "bus": tr("without the bus port (port + 10000) the nodes never become one Cluster"),
        "sentinel": tr("Sentinels that cannot reach each other never agree on a failover"),
    }
    more = len(sources) - _MAX_NAMED
    rest = tr(", and {more} more hosts (see the plan)", more=more) if more > 0 else ""
    return Finding(
        rule="preflight-port-closed",
        severity="error",
        subject=f"{first.target}:{first.port}",
        evidence=tr(
            "{sources} cannot reach {address} port {port} ({purpose}): {outcome}",
            sources=listed(sources),
            address=first.address,
            port=first.port,
            purpose=tr(first.purpose),
            outcome=_describe_outcome(first),
        ),
        why=reasons.get(first.purpose, tr("servers replicate from each other through this port")),
        fix=security_group_fix(first.target, first.port, source_cidrs) + rest,
    )


def _closed_to_clients_finding(spec: Spec, probes: list[Probe]) -> Finding:
    """If ``allow_from`` is set, this is only a warning: the list might exclude the operator's computer on purpose."""
    first = probes[0]
    may_exclude = bool(spec.allow_from) and not any(entry.endswith("/0") for entry in spec.allow_from)
    why = tr("applications are outside the hosts' network, and the servers announce this address to them")
    return Finding(
        rule="preflight-client-closed",
        severity="warning" if may_exclude else "error",
        subject=f"{first.target}:{first.port}",
        evidence=tr(
            "this machine cannot reach {address} port {port}: {outcome}",
            address=first.address,
            port=first.port,
            outcome=_describe_outcome(first),
        ),
        why=tr("{why}. This matters only if allow_from includes this machine", why=why)
        if may_exclude
        else why,
        fix=security_group_fix(
            first.target,
            first.port,
            spec.allow_from or (tr("the public addresses of this machine and of your applications"),),
        ),
    )


def security_group_fix(target: str, port: int | str, sources: Collection[str]) -> str:
    addresses = ", ".join(dict.fromkeys(sources))
    return tr(
        "add to the security group of {target}: inbound, TCP, port {port}, source {addresses}",
        target=target,
        port=port,
        addresses=addresses,
    )


def _describe_outcome(probe: Probe) -> str:
    return tr(probe.outcome) + (f" ({probe.detail})" if probe.detail else "")
