"""The addresses that a node listens on and announces, and whether other hosts can use them."""

from __future__ import annotations

import ipaddress

from redkeep.messages import tr, tr_in
from redkeep.model.containers.container import ContainerAddress
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.engine.versions import Version
from redkeep.model.network.privateranges import is_loopback, is_public
from redkeep.model.topology import Address
from redkeep.observe.advertised import advertised_addresses
from redkeep.planning.network.probes import HERE, THE_HOSTS

_WILDCARDS = ("*", "0.0.0.0", "::", "::*")


def serves_other_hosts(checkup: Checkup) -> bool:
    """Whether any node was reached at, announces, or listens on an address that other hosts can use."""
    if any(not is_loopback(checkup.ip_of(n)) for n in checkup.nodes):
        return True
    if any(a.address.host and not is_loopback(a.address.host) for a in advertised_addresses(checkup)):
        return True
    for node, _ in checkup.servers:
        visit = checkup.visit(node)
        # protected mode refuses clients on other hosts only if the server needs no password
        accepts_remote = (visit and not visit.allows_anonymous) or node.setting("protected-mode") == "no"
        if accepts_remote and listens_beyond_loopback(node):
            return True
    return False


def listens_beyond_loopback(node: Node) -> bool:
    return any(address in _WILDCARDS or not is_loopback(address) for address in _bind_addresses(node))


def public_ports(checkup: Checkup, node: Node) -> list[Address]:
    """Returns where Docker publishes a container's server on a host with a public address."""
    host, container = checkup.hosts.get(node.host), node.container
    if not (host and container):
        return []
    is_outer = any(map(is_public, (host.peer, *(host.live_facts.addresses if host.live_facts else ()))))
    published = container.published.get(container.port, ())
    return [a for a in published if is_public(a.host) or (is_outer and a.host in _WILDCARDS)]


def listen_setting(node: Node, name: str) -> str | None:
    """Returns the value of the setting ``name``, which is bind or protected-mode.

    A Sentinel has no CONFIG GET, so its value is read from its configuration file.
    """
    if node.role != "sentinel" or node.process is None or node.process.settings is None:
        return node.setting(name)
    default = {"bind": "", "protected-mode": "no"}[name]  # initSentinelConfig in sentinel.c
    return (default, *node.file_values(name))[-1]


def listens_on_all_addresses(node: Node) -> bool:
    return any(address in _WILDCARDS for address in _bind_addresses(node))


def _bind_addresses(node: Node) -> list[str]:
    """Returns the addresses in the setting ``bind``, or [] if it is unknown. An empty setting means all addresses."""
    bind = listen_setting(node, "bind")
    if bind is None or node.info.get("tcp_port") == "0":
        return []
    return [word.removeprefix("-") for word in bind.split()] or ["*"]


def loopback_source_fix(node: Node) -> str:
    """Before 7.0, a node connects from the first address of ``bind``. From 127.0.0.1, it reaches no other host."""
    first, *others = _bind_addresses(node) or ["*"]
    if not node.live_view or node.live_view.engine.version >= Version(7) or not first.startswith("127."):
        return ""
    return tr(
        "{node} connects from the first address of its `bind`, and {first} reaches no other host. Write `bind {bind}` "
        "into its file, and restart it",
        node=node.name,
        first=first,
        bind=" ".join([*([a for a in others if a != "::1"] or ["ADDRESS"]), first]),
    )


def announcing_peers(checkup: Checkup, node: Node) -> list[Node]:
    """If this server lacks replica-announce-ip, returns the servers of its shard that have it. Sentinel mode only."""
    if node.cluster or not checkup.sentinels or node.setting("replica-announce-ip") != "":
        return []
    primary = node if node.role == "primary" else checkup.primary_of(node)
    return [n for n in checkup.shard_of(primary) if n.setting("replica-announce-ip")] if primary else []


def parse_ip(host: str) -> str:
    """Returns an IP address in its canonical form, or "" for a host name."""
    try:
        return str(ipaddress.ip_address(host))
    except ValueError:
        return ""


def reachable_address(checkup: Checkup, node: Node) -> str:
    """Returns the IP address at which the node answered; empty if other hosts cannot use that address."""
    visits = [vantage.visits.get(node.address) for vantage in checkup.vantages.values()]
    blocked = any(visit and visit.outcome != "untried" and not visit.connects for visit in visits)
    ip = parse_ip(node.address.host)
    is_inner = is_loopback(ip) or isinstance(node.address, ContainerAddress)
    return "" if blocked or node.live_view is None or is_inner else ip


def vantage_text(name: str) -> str:
    """Returns the name of a vantage point for a message. Two of these names are words, and not hosts."""
    return {HERE: tr("here"), THE_HOSTS: tr_in("vantage", "the hosts")}.get(name, name)


def address_suffix(node: Node) -> str:
    """Returns " at ADDRESS", unless the node's name is its address."""
    return (
        "" if node.name == str(node.address) or node.container else tr(" at {address}", address=node.address)
    )
