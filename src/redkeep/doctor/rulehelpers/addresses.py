"""The addresses that a node listens on and announces, and whether other hosts can use them."""

from __future__ import annotations

import ipaddress

from redkeep.model.checkup import Checkup, Node
from redkeep.planning.analysis.advertised import advertised_addresses
from redkeep.planning.analysis.trust import is_loopback


def serves_remote(checkup: Checkup) -> bool:
    """Whether any node was reached at, announces, or listens on an address that other machines can use."""
    if any(not is_loopback(checkup.ip_of(n)) for n in checkup.nodes):
        return True
    if any(h.address.host and not is_loopback(h.address.host) for h in advertised_addresses(checkup)):
        return True
    return any(listens_to_others(n) and accepts_remote(checkup, n) for n, _ in checkup.servers)


def listens_to_others(node: Node) -> bool:
    """Whether ``bind`` includes a non-loopback address. False if unknown."""
    bind = listen_setting(node, "bind")
    return bind is not None and any(not is_loopback(a) or _is_wildcard(a) for a in _bind_addresses(bind))


def listen_setting(node: Node, name: str) -> str | None:
    """Returns ``bind`` or ``protected-mode``. Sentinels have no CONFIG GET for these, so their file is read."""
    settings = node.process.settings if node.process else None
    if node.live_view is None or node.live_view.role != "sentinel" or settings is None:
        return node.setting(name)
    return settings[name][-1] if settings.get(name) else _SENTINEL_DEFAULTS[name]


#: From ``initSentinelConfig``: all addresses, and protected mode off.
_SENTINEL_DEFAULTS = {"bind": "", "protected-mode": "no"}


def listens_to_all(node: Node) -> bool:
    bind = node.setting("bind")
    return bind is not None and any(map(_is_wildcard, _bind_addresses(bind)))


def accepts_remote(checkup: Checkup, node: Node) -> bool:
    """Protected mode refuses clients of other hosts if the server needs no password."""
    visit = checkup.visit(node)
    needs_password = visit is not None and not visit.allows_anonymous
    return needs_password or node.setting("protected-mode") == "no"


def _bind_addresses(bind: str) -> list[str]:
    """Parses ``bind``. An empty value means all addresses."""
    return [word.removeprefix("-") for word in bind.split()] or ["*"]


def _is_wildcard(address: str) -> bool:
    return address in ("*", "0.0.0.0", "::", "::*")


def announcing_peers(checkup: Checkup, node: Node) -> list[str]:
    """If this server lacks replica-announce-ip, returns the servers of its shard that have it. Sentinel mode only."""
    if node.live_view is None or node.live_view.cluster or not checkup.sentinels:
        return []
    if node.setting("replica-announce-ip") != "":
        return []
    primary = node if node.live_view.role == "primary" else checkup.primary_of(node)
    group = [primary, *(n for n, _ in checkup.replicas_of(primary))] if primary else []
    return [n.name for n in group if n.setting("replica-announce-ip")]


def reachable_address(checkup: Checkup, node: Node) -> str:
    """Returns the IP address at which the node answered; empty if other machines cannot use it."""
    visits = [vantage.visits.get(node.address) for vantage in checkup.vantages.values()]
    if any(v is not None and v.outcome != "untried" and not v.connects for v in visits):
        return ""
    try:
        parsed = str(ipaddress.ip_address(node.address.host))
    except ValueError:
        return ""
    return "" if node.live_view is None or is_loopback(parsed) else parsed


def at_address(node: Node) -> str:
    """Returns " at ADDRESS", unless the node's name is its address."""
    return "" if node.name == str(node.address) else f" at {node.address}"
