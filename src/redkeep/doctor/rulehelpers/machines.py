"""The hosts of a checkup: their nodes, their zones, and whether they serve remote clients."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.doctor.rules.registry import Fix
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import Command, listed
from redkeep.model.topology import HostFacts
from redkeep.model.values import Value
from redkeep.planning.analysis.advertised import advertised_addresses
from redkeep.planning.analysis.trust import is_loopback


class Machine(Value):
    """An examined host. ``name``: its display name. ``login``: the user's SSH login that was used for it."""

    name: str
    facts: HostFacts
    nodes: tuple[Node, ...]
    login: str = ""

    @property
    def servers(self) -> tuple[Node, ...]:
        return tuple(n for n in self.nodes if n.live_view is not None and n.live_view.role != "sentinel")


class HostCommand(Command):
    """Changes a kernel setting of these hosts, as root. ``check --fix`` does the same (``Issue.safe``)."""

    machines: Sequence[Machine]


def as_root(checkup: Checkup, on: Sequence[Machine], script: str, then: str = "") -> Fix:
    """Returns a fix that runs the script as root on these hosts."""
    command = HostCommand(script)
    command.machines = on
    by_apply = "redkeep apply does this; by hand, " if checkup.spec and not checkup.spec.is_local else ""
    return f"{by_apply}as root on {listed(m.name for m in on)}:", command, *([then] if then else [])


def machines(checkup: Checkup) -> Iterator[Machine]:
    """Yields each machine once, even if it was found under several addresses."""
    names: dict[int, list[str]] = {}
    facts: dict[int, HostFacts] = {}
    for name, host in checkup.hosts.items():
        if host.live_facts is not None:
            names.setdefault(id(host.live_facts), []).append(name)
            facts[id(host.live_facts)] = host.live_facts
    for key, hosts in names.items():
        nodes = tuple(n for n in checkup.nodes if n.host in hosts)
        name = "this computer" if checkup.hosts[hosts[0]].here else hosts[0]
        yield Machine(name, facts[key], nodes, checkup.hosts[hosts[0]].login)


def machine(checkup: Checkup, node: Node) -> str:
    """Returns the name of the node's host. All addresses of one host give the same name."""
    view = checkup.hosts.get(node.host)
    if checkup.spec is not None or view is None or view.live_facts is None:
        return node.host
    return min(name for name, other in checkup.hosts.items() if other.live_facts is view.live_facts)


def zone(checkup: Checkup, node: Node) -> str:
    """Returns the node's zone; empty if unknown."""
    view = checkup.hosts.get(node.host)
    return view.zone if view else ""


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
