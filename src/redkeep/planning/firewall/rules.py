"""Says who may connect to which port: as rules for the security group, and for the firewalls on each host."""

from __future__ import annotations

import ipaddress
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Literal

from redkeep.messages import tr
from redkeep.model.containers.bridges import NO_CONTAINERS, Containers
from redkeep.model.deploymentfile.hosts import merge_cidrs
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.firewall import Opening, container_openings
from redkeep.model.network.privateranges import is_loopback, private_range
from redkeep.model.slots import SlotRange, to_ranges
from redkeep.model.values import Value
from redkeep.planning.hostfiles import iptables, nftables
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.network.addresses import AddressPlan
from redkeep.planning.network.networks import LOOPBACK, cidr
from redkeep.planning.placement.assignment import Placement

#: Every IPv4 address, and every IPv6 address.
ANYWHERE = ("0.0.0.0/0", "::/0")


#: The purpose of a rule, and the remark that follows it.
_Why = tuple[str, str]


class InboundRule(Value):
    """Allows TCP from ``source`` (a CIDR) to the ports ``first`` to ``last`` of the ``hosts``."""

    hosts: tuple[str, ...]
    first: int
    last: int
    source: str
    why: str
    protocol: str = "tcp"
    #: the first words of ``why``, which rules for the same traffic share
    purpose: str = ""

    @property
    def ports(self) -> str:
        return str(SlotRange(self.first, self.last))

    def lacks_source(self, spec: Spec) -> bool:
        """Whether the rule is for applications on the internet whose addresses the deployment file does not give."""
        return self.source in ANYWHERE and not spec.allow_from

    def as_json(self) -> dict[str, Any]:
        return self.as_dict("hosts", "protocol", "ports", "source", "why")


def security_group_rules(
    spec: Spec, placement: Placement, address_plan: AddressPlan
) -> tuple[InboundRule, ...]:
    """Returns the inbound rules, except for SSH. Omits rules that another rule already covers.

    Hosts that need the same rule share it. A local deployment needs none.
    """
    hosts = list(dict.fromkeys(node.host for node in placement.nodes))
    if all(address_plan[host].announce.startswith("127.") for host in hosts):
        return ()
    ports: dict[tuple[str, _Why, str], set[int]] = defaultdict(set)  # by source, reason and host
    for node in placement.nodes:
        for source, why in _client_sources(spec, address_plan[node.host].for_clients):
            ports[source, why, node.host].update(node.ports)
    server_hosts = {node.host for node in placement.servers}
    traffic = "replication and Sentinels" if spec.mode == "sentinel" else "replication"
    for node in placement.nodes:
        # Without allow_from, the owner replaces "anywhere" with the applications' addresses (``lacks_source``).
        client_ranges = [
            ipaddress.ip_network(s)
            for s, _ in _client_sources(spec, address_plan[node.host].for_clients)
            if spec.allow_from or s not in ANYWHERE
        ]
        # Behind a NAT, a host connects to its own public address: for its other nodes, and in gate/address.sh.
        hairpin = address_plan.uses_hairpin(node.host)
        for peer in (host for host in hosts if host != node.host or hairpin):
            for source in address_plan.source_addresses(peer, node.host):
                if not any(ipaddress.ip_address(source) in network for network in client_ranges):
                    ports[source, (traffic, f", from {peer}"), node.host].update(node.ports)
                if (
                    spec.mode == "cluster"
                    and peer in server_hosts
                    and (peer != node.host or len(placement.on(peer)) > 1)
                ):
                    ports[source, ("Cluster bus", f", from {peer}"), node.host].add(node.bus_port)
    hosts_of_rule: dict[tuple[SlotRange, str, _Why], list[str]] = defaultdict(list)
    for (source, why, host), numbers in ports.items():
        for span in to_ranges(numbers):
            hosts_of_rule[span, source, why].append(host)
    rules = [
        InboundRule(tuple(names), span.first, span.last, cidr(source), "".join(why), purpose=why[0])
        for (span, source, why), names in hosts_of_rule.items()
    ]
    return tuple(sorted(rules, key=lambda rule: (rule.first, rule.why, rule.source)))


def host_openings(
    spec: Spec,
    placement: Placement,
    address_plan: AddressPlan,
    host: str,
    former: Sequence[str] = (),
    containers: Containers = NO_CONTAINERS,
) -> tuple[Opening, ...]:
    """Returns what the host's own firewall must let in. For ``former``, see ``nftables_rules``."""
    nodes, addresses = placement.on(host), address_plan.hosts.get(host)
    if not nodes or addresses is None or not addresses.for_clients or is_loopback(addresses.announce):
        return ()
    reason: Literal["allow_from", "default"] = "allow_from" if spec.allow_from else "default"
    openings = [
        Opening(source, port, reason)
        for source, _ in _client_sources(spec, addresses.for_clients)
        for node in nodes
        for port in node.ports
    ]
    peers = [
        cidr(source)
        for peer in dict.fromkeys(node.host for node in placement.nodes)
        if peer != host or address_plan.uses_hairpin(host)
        for source in address_plan.source_addresses(peer, host)
    ]
    ports = [port for node in nodes for port in node.ports]
    bus_ports = [node.bus_port for node in nodes if spec.mode == "cluster"]
    openings += [Opening(source, port, "hosts") for source in peers for port in (*ports, *bus_ports)]
    openings += [Opening(cidr(source), port, "hosts") for source in former for port in ports]
    openings += container_openings(containers, ANYWHERE, ports)
    families = {":" in address for address in addresses.bind if address != LOOPBACK}
    return tuple(dict.fromkeys(o for o in openings if (":" in o.source) in families))


def open_ports_warning(spec: Spec, rules: Iterable[InboundRule]) -> str:
    """Returns a warning if the rules allow any source address. Otherwise empty."""
    if not any(rule.source in ANYWHERE for rule in rules):
        return ""
    reason = (
        tr(
            "Applications use public addresses, although the file says clients: private (the reason is under Addresses). "
        )
        if spec.clients == "private"
        else ""
    )
    return tr(
        "{reason}Any address on the internet can connect to these ports if the security group lets it in; only the "
        "password protects them. To let in your applications only, add their addresses to the file, as in "
        "allow_from: [203.0.113.7]",
        reason=reason,
    )


def _client_sources(spec: Spec, address: str) -> list[tuple[str, _Why]]:
    """Returns the ranges from which applications connect to this address, each with a description for the user."""
    if spec.allow_from:
        return [(source, ("applications (allow_from)", "")) for source in merge_cidrs(spec.allow_from)]
    if (private_network := private_range(address)) and spec.clients == "private":
        return [(private_network, ("applications", "; narrow it to their subnet, or set allow_from"))]
    anywhere = "::/0" if ":" in address else "0.0.0.0/0"
    return [(anywhere, ("applications", ", from anywhere; set allow_from to narrow it"))]


def nftables_rules(
    spec: Spec,
    placement: Placement,
    address_plan: AddressPlan,
    host: str,
    *,
    tls: bool,
    nft: bool = False,
    user: str = "redkeep",
    former: Sequence[str] = (),
    hand_built: bool = False,
    containers: Containers = NO_CONTAINERS,
) -> str:
    """Returns the host's nftables table, or an empty string if it needs none.

    The table covers only the nodes' ports and replaces itself when reloaded. If the deployment file sets ``allow_from``,
    these ports are closed to all other sources. The hosts' containers count as their hosts: the other hosts see them so.
    The Cluster bus has no password, and an attacker who sends MEET can
    take all slots (measured). So the bus is open only to the deployment's hosts, and closed to other users of these
    hosts. That holds with TLS too: a filter and a certificate do not replace each other.

    - ``nft`` says whether the host supports nftables. Without TLS, such a host always gets a table.
    - ``user`` is the system user of the servers.
    - ``hand_built``: the host has servers that are not taken over yet, and run as another user.
    - ``former`` are the addresses of hosts that were removed while unreachable. They stay allowed, because a
      former primary there accepts writes until its Sentinel reaches the new primary and demotes it (measured).
    """
    nodes = placement.on(host)
    filters_sources = _filters_sources(spec, address_plan, host)
    blocks_other_listeners = nft and not tls
    if not nodes or not (filters_sources or blocks_other_listeners):
        return ""
    ports = {port for node in nodes for port in node.ports}
    bus_ports = {node.bus_port for node in nodes} if spec.mode == "cluster" else set()
    other_users = f"meta skuid != {{ root, {user} }}"
    chains: dict[str, list[str]] = {}
    if filters_sources:
        peers = {a for h in address_plan.hosts.values() for a in (h.private, h.public) if a}
        accepted = [f'{m} accept comment "the deployment\'s hosts"' for m in _address_matches("saddr", peers)]
        if spec.allow_from:
            for why, sources in (("allow_from", spec.allow_from), ("former hosts", former)):
                action = f'tcp dport {nftables.port_set(ports)} accept comment "{why}"'
                accepted += [f"{m} {action}" for m in _address_matches("saddr", sources)]
            accepted += nftables.container_rules(containers, ports)
        filtered_ports = ports | bus_ports if spec.allow_from else bus_ports
        chains["ours"] = ['iifname "lo" accept', *accepted, "drop"]
        chains["input"] = [nftables.hook("input"), f"tcp dport {nftables.port_set(filtered_ports)} jump ours"]
        if bus_ports and not hand_built:
            # Every node trusts this host's address, so other local users must not reach the bus.
            targets = _address_matches("daddr", (*peers, "127.0.0.0/8", "::1"))
            rejected = [f"{m} tcp dport {nftables.port_set(bus_ports)} {other_users} reject" for m in targets]
            chains["output"] = [nftables.hook("output"), *rejected]
    if blocks_other_listeners:
        # While a server is stopped, any local user could listen on its port and collect the passwords of
        # applications, replicas, Sentinels and Redkeep. So drop the SYN-ACK of such a listener.
        syn_ack = f"tcp sport {nftables.port_set(ports | bus_ports)} tcp flags & (syn | ack) == syn | ack"
        chains["answers"] = [nftables.hook("output"), f"{syn_ack} {other_users} drop"]
    return nftables.table(spec.name, chains)


def iptables_rules(
    spec: Spec,
    placement: Placement,
    address_plan: AddressPlan,
    host: str,
    layout: Layout,
    *,
    former: Sequence[str] = (),
    hand_built: bool = False,
    containers: Containers = NO_CONTAINERS,
) -> str:
    """Like ``nftables_rules``, for a host without nftables. It cannot block other users' listeners."""
    nodes = placement.on(host)
    if not nodes or not _filters_sources(spec, address_plan, host):
        return ""
    return iptables.filter_script(
        layout,
        peers={a for h in address_plan.hosts.values() for a in (h.private, h.public) if a},
        allowed=(*spec.allow_from, *former) if spec.allow_from else (),
        ports=[port for node in nodes for port in node.ports],
        bus_ports=[node.bus_port for node in nodes if spec.mode == "cluster"],
        guards_bus=not hand_built,
        containers=containers,
        ipv6=any(":" in address for address in address_plan[host].bind),
    )


def _filters_sources(spec: Spec, address_plan: AddressPlan, host: str) -> bool:
    wanted = bool(spec.allow_from) or spec.mode == "cluster"
    return wanted and not set(address_plan[host].bind) <= {LOOPBACK}


def _address_matches(direction: str, addresses: Iterable[str]) -> Iterator[str]:
    """Yields one nftables match per address family. ``direction`` is ``saddr`` or ``daddr``."""
    networks = merge_cidrs(addresses)  # nftables refuses ranges that overlap
    for family, is_ipv6 in (("ip", False), ("ip6", True)):
        if members := [network for network in networks if (":" in network) == is_ipv6]:
            yield f"{family} {direction} {{ {', '.join(members)} }}"
