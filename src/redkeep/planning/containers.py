"""Finds the container networks that cannot connect, even after ``apply``. ``plan`` and ``check`` name them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.containers.bridges import INTERFACE_NAME, BlockedNetwork, Bridge, Containers, covers
from redkeep.model.firewall import HostFirewall, Opening, contains
from redkeep.model.topology import HostFacts, Observed
from redkeep.planning.desired import Desired
from redkeep.planning.endpoint.proxies import reachable_proxies
from redkeep.planning.firewall.hostfirewall import changes_in, first_rule, zone_of_bridge


def blocked_networks(desired: Desired, observed: Observed) -> Iterator[BlockedNetwork]:
    """With ``endpoint.containers``, a host's containers need only its proxy."""
    named = desired.spec.bridges
    proxies = {
        proxy.host: (proxy, view) for proxy, view in reachable_proxies(desired, observed) if proxy.filter
    }
    if endpoint := desired.spec.endpoint:
        for name, (proxy, view) in proxies.items():
            yield from _on_host(name, view.facts, named, proxy.openings, [endpoint.port], (), is_proxy=True)
    for name, facts in observed.facts.items():
        if name in desired.hosts and name not in proxies and (openings := desired.hosts[name].openings):
            ports = [node.port for node in desired.on(name)]
            yield from _on_host(name, facts, named, openings, ports, desired.spec.allow_from, is_proxy=False)
    hosts = {name: facts for name, facts in observed.facts.items() if name in desired.hosts}
    hosts |= {name: view.facts for name, (_, view) in proxies.items()}
    yield from _wrong_names(named, {name: facts.containers for name, facts in hosts.items()})


def _wrong_names(named: Sequence[str], hosts: Mapping[str, Containers]) -> Iterator[BlockedNetwork]:
    """Yields what ``bridges`` names in vain. A bridge need not be on each host, and a pattern may be for later ones."""
    remove = tr("Remove it from `bridges`. Then run:")
    for host, containers in hosts.items():
        for name in containers.others:
            if any(covers(pattern, name) for pattern in named):
                fact = tr("{name} is not admitted: it is no bridge, so other machines can use it", name=name)
                yield BlockedNetwork(host, fact, remove, Run("apply"))
        for bridge in containers.bridges:
            if bridge.outside_ports and any(covers(pattern, bridge.name) for pattern in named):
                fact = tr("{name} is not admitted: {why}", name=bridge.name, why=_why_shared(bridge))
                yield BlockedNetwork(host, fact, remove, Run("apply"))
    existing = {name for each in hosts.values() for name in (*each.others, *(b.name for b in each.bridges))}
    for name in named if hosts else ():
        if not name.endswith("+") and name not in existing:
            fact = tr("{name} is not admitted: there is no such bridge", name=name)
            cure = tr("Correct the name under `bridges`, or start a container on that bridge. Then run:")
            yield BlockedNetwork(listed(hosts), fact, cure, Run("apply"))


def container_notes(desired: Desired, observed: Observed) -> Iterator[str]:
    for blocked in blocked_networks(desired, observed):
        yield f"{blocked.host}: " + blocked.fact + ". " + blocked.cure + " " + blocked.command


def _on_host(
    host: str,
    facts: HostFacts,
    named: Sequence[str],
    openings: Sequence[Opening],
    ports: Sequence[int],
    allowed: Sequence[str],
    *,
    is_proxy: bool,
) -> Iterator[BlockedNetwork]:
    admitted = facts.containers.with_named(named).admitted
    for bridge in facts.containers.bridges if ports else ():
        if not bridge.has_containers:
            continue
        if bridge.outside_ports and any(covers(pattern, bridge.name) for pattern in named):
            continue  # ``_wrong_names`` has it
        is_admitted = not bridge.outside_ports and any(covers(pattern, bridge.name) for pattern in admitted)
        if (is_proxy or allowed) and not (is_admitted or any(contains(a, bridge.network) for a in allowed)):
            yield _blocked(host, bridge, *_why_not_admitted(bridge, named, is_proxy=is_proxy))
        elif reason := next(
            filter(None, (_why_closed(f, openings, bridge, ports) for f in facts.firewalls)), None
        ):
            yield _blocked(host, bridge, *reason)


def _blocked(host: str, bridge: Bridge, why: str, cure: str, command: str) -> BlockedNetwork:
    fact = tr("the containers of the network {network} cannot connect: {why}", network=bridge.title, why=why)
    return BlockedNetwork(host, fact, cure, command)


def _why_shared(bridge: Bridge) -> str:
    return tr("other machines can be on its bridge, through {ports}", ports=listed(bridge.outside_ports))


def _why_not_admitted(bridge: Bridge, named: Sequence[str], *, is_proxy: bool) -> tuple[str, str, str]:
    # Podman numbers its bridges, and removes one while it has no container.
    name = "podman+" if re.fullmatch(r"podman\d+", bridge.name) else bridge.name
    if not bridge.outside_ports and (name == "podman+" or INTERFACE_NAME.fullmatch(name)):
        why = tr("its bridge {name} is not one of Docker's, and not under `bridges`", name=bridge.name)
        line = f"bridges: [{', '.join([*named, name])}]"
        return why, tr("Write `{line}` into the deployment file. Then run:", line=line), Run("apply")
    why = _why_shared(bridge) if bridge.outside_ports else tr("a rule cannot have the name of its bridge")
    cure = tr("Give the containers a network of their own")
    if not is_proxy:
        cure = tr("{cure}, or add {network} to allow_from", cure=cure, network=bridge.network)
    return why, tr("{cure}. Then run:", cure=cure), Run("apply")


def _why_closed(
    firewall: HostFirewall, openings: Sequence[Opening], bridge: Bridge, ports: Sequence[int]
) -> tuple[str, str, str] | None:
    """Hand-written nftables rules are not read. ``firewall_notes`` says what they must allow."""
    zone = zone_of_bridge(firewall, bridge)
    if zone is None:
        return None
    opened = changes_in(firewall, openings, set()).to_open
    for port in ports:
        rule = first_rule(zone.rules, bridge.network, port, bridge.name)
        if rule is None or rule.allows or any(r.admits(bridge.network, port, bridge.name) for r in opened):
            continue
        if rule.ban:
            why = tr("{kind} has the rule `{rule}`", kind=firewall.kind, rule=rule.ban)
            return why, tr("Delete that rule, then run:"), Run("apply")
        why = tr("{kind} blocks port {port}", kind=firewall.kind, port=port)
        return why, tr("To open it, run on that host:"), Command(_opening(firewall, zone.name, bridge, ports))
    return None


def _opening(firewall: HostFirewall, zone: str, bridge: Bridge, ports: Sequence[int]) -> str:
    numbers = ",".join(map(str, ports))
    if firewall.kind == "ufw":
        return f"ufw allow proto tcp from {bridge.network} to any port {numbers}"
    if firewall.kind == "iptables":
        return f"iptables -I INPUT -s {bridge.network} -p tcp -m multiport --dports {numbers} -j ACCEPT"
    rule = f"rule family=ipv4 source address={bridge.network} port port={{}} protocol=tcp accept"
    options = " ".join([f"--zone={zone}", *(f"--add-rich-rule='{rule.format(port)}'" for port in ports)])
    return f"firewall-cmd {options} && firewall-cmd --permanent {options}"
