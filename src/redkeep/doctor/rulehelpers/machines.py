"""The hosts of a checkup: their nodes, their zones, and fixes that run on them as root."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.doctor.rulehelpers.registry import Fix
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import Command, listed
from redkeep.model.topology import HostFacts
from redkeep.model.values import Value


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
