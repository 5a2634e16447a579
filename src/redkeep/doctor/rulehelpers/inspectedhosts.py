"""The hosts whose facts (kernel settings, disks, processes) a check has read, with their servers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.messages import tr
from redkeep.messages.text import Command
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.model.topology import HostFacts, NodeView
from redkeep.model.values import Value


class InspectedHost(Value):
    """A host and the servers on it. ``name`` is the name in findings. ``login`` is the SSH login that the user gave."""

    name: str
    facts: HostFacts
    servers: tuple[tuple[Node, NodeView], ...]
    login: str


class HostCommand(Command):
    """A command that changes a kernel setting of these hosts, as root.

    ``check --fix`` runs the command if the finding is marked as ``safe``.
    """

    hosts: Sequence[InspectedHost]


def inspected_hosts(checkup: Checkup) -> Iterator[InspectedHost]:
    """Yields each host once, even if it was found under several addresses."""
    for names in by_key((id(host.facts), name) for name, host in checkup.hosts.items()).values():
        host = checkup.hosts[names[0]]
        if host.live_facts:
            servers = tuple((node, view) for node, view in checkup.servers if node.host in names)
            yield InspectedHost(
                tr("this computer") if host.here else names[0], host.live_facts, servers, host.login
            )


def host_name(checkup: Checkup, node: Node) -> str:
    """Returns the name of the node's host. All addresses of one host give the same name."""
    facts = checkup.facts_of(node)
    if checkup.spec or facts is None:
        return node.host
    return min(name for name, host in checkup.hosts.items() if host.facts is facts)
