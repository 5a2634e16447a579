"""Renders Redkeep's iptables chains, as scripts (``hostscripts/firewall/chains.sh``) and the units that load them.

There are two sets. The filter enforces ``allow_from`` on a host without nftables. The openings let connections through
the iptables rules of the host's owner.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping

from redkeep.hostscripts import invocation
from redkeep.model.containers.bridges import NO_CONTAINERS, Containers
from redkeep.model.deploymentfile.hosts import merge_cidrs
from redkeep.model.firewall import PortRule
from redkeep.model.slots import SlotRange, to_ranges
from redkeep.model.topology import HostFacts
from redkeep.planning.hostfiles.layout import Layout

#: Services that replace all iptables rules when they start or reload.
_RESTORERS = "iptables.service ip6tables.service netfilter-persistent.service"


def chain_name(deployment: str, purpose: str = "OPEN") -> str:
    """A chain's name has at most 28 characters, so it has a hash in place of the deployment's name."""
    return f"REDKEEP-{purpose}-{hashlib.sha256(deployment.encode()).hexdigest()[:8]}"


def uses_iptables(layout: Layout, facts: HostFacts) -> bool:
    """Whether the host's filter uses iptables. A filter that exists keeps its program, so that no old rule is left."""
    if layout.firewall in facts.digests:
        return False
    return layout.with_iptables.firewall in facts.digests or "iptables" in facts.tools


def command(action: str, script: str) -> str:
    """Returns the command that runs a script of this module. ``env`` keeps SELinux from confining it."""
    return f"/usr/bin/env ACTION={action} sh {script}"


def filter_script(
    layout: Layout,
    *,
    peers: Collection[str],
    allowed: Collection[str],
    ports: Collection[int],
    bus_ports: Collection[int],
    guards_bus: bool,
    ipv6: bool,
    containers: Containers = NO_CONTAINERS,
) -> str:
    """Returns the rules of ``nftables_rules`` (planning/firewall/rules.py) for iptables. Without ``allowed``, only the bus.

    They are in the table mangle, where neither ``iptables -F`` nor an earlier ACCEPT rule affects them.
    """
    inbound, outbound = chain_name(layout.name, "IN"), chain_name(layout.name, "OUT")
    rules: dict[bool, list[str]] = {}
    for is_ipv6 in (False, True) if ipv6 else (False,):
        hosts, clients = (
            [n for n in merge_cidrs(group) if (":" in n) == is_ipv6] for group in (peers, allowed)
        )
        lines = [f"-A {inbound} -i lo -j RETURN", *(f"-A {inbound} -s {host} -j RETURN" for host in hosts)]
        lines += [f"-A {inbound} {_tcp(span)} -j DROP" for span in to_ranges(bus_ports)]
        lines += [f"-A {inbound} -s {client} -j RETURN" for client in clients]
        for span in to_ranges(ports if allowed else ()):
            lines += _only_containers(inbound, _tcp(span), containers)
        # Every node trusts this host's address, so other local users must not reach the bus.
        if bus_ports and guards_bus:
            lines += [
                f"-A {outbound} -m owner --uid-owner {user} -j RETURN" for user in ("0", layout.user or "0")
            ]
            lines += [
                f"-A {outbound} -d {target} {_tcp(span)} --syn -j DROP"
                for target in (*hosts, "::1" if is_ipv6 else "127.0.0.0/8")
                for span in to_ranges(bus_ports)
            ]
        rules[is_ipv6] = lines
    return _script("mangle", f"INPUT {inbound}\nOUTPUT {outbound}", rules)


def proxy_filter_script(layout: Layout, containers: Containers, port: int) -> str:
    """Returns the rules of ``proxyfilter.py`` for iptables."""
    chain = chain_name(layout.name, "IN")
    lines = [f"-A {chain} -i lo -j RETURN"]
    for address in containers.proxy_addresses:
        lines += _only_containers(chain, f"-d {address} {_tcp(SlotRange(port, port))}", containers)
    return _script("mangle", f"INPUT {chain}", {False: lines})


def _only_containers(chain: str, match: str, containers: Containers) -> list[str]:
    return [
        *(f"-A {chain} -i {name} {match} -j DROP" for name in containers.excluded),
        *(f"-A {chain} -i {name} {match} -j RETURN" for name in containers.admitted),
        f"-A {chain} {match} -j DROP",
    ]


def openings_script(layout: Layout, openings: Iterable[PortRule]) -> str:
    """The host's own connections to these ports are accepted too."""
    chain = chain_name(layout.name)
    rules: dict[bool, list[str]] = {}
    for _, source, span, interface in openings:
        for match in ("-i lo", f"-i {interface}" if interface else f"-s {source}"):
            rules.setdefault(":" in source, []).append(f"-A {chain} {match} {_tcp(span)} -j ACCEPT")
    return _script("filter", f"INPUT {chain}", rules)


def openings_unit(layout: Layout) -> str:
    return f"""\
# Written by Redkeep.
[Unit]
Description=Ports of {layout.name} in iptables (Redkeep)
After={_RESTORERS}
PartOf={_RESTORERS}
ReloadPropagatedFrom={_RESTORERS}

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart={command("load", layout.ports_script)}
ExecReload={command("load", layout.ports_script)}

[Install]
WantedBy=multi-user.target {_RESTORERS}
"""


def _tcp(span: SlotRange) -> str:
    return f"-p tcp --dport {str(span).replace('-', ':')}"


def _script(table: str, chains: str, rules: Mapping[bool, list[str]]) -> str:
    ipv4, ipv6 = ("\n".join(dict.fromkeys(rules.get(is_ipv6, ()))) for is_ipv6 in (False, True))
    return invocation("firewall/chains", TABLE=table, CHAINS=chains, RULES_4=ipv4, RULES_6=ipv6)
