"""Servers that have reached ``maxclients``: finds the addresses that hold the connections, and plans closing them.

A full server refuses Redkeep too. So the connections are read from the host's kernel, not from CLIENT LIST.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from redkeep.messages import tr
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import TOO_MANY_CLIENTS
from redkeep.model.plan import Step
from redkeep.model.topology import Observed, Unreachable
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.hostfiles.managedconf import saved_settings

#: The value of ``maxclients`` if the deployment file does not set it.
_DEFAULT_LIMIT = 10_000
#: A server that disconnects without a reply counts as full if its connections reach this fraction of ``maxclients``.
_NEARLY_FULL = 0.9
#: Connections to one server that a command and the scripts of the hosts have open together.
REDKEEP_CONNECTIONS = 4


def own_connections(spec: Spec) -> int:
    """Returns how many connections to one server count for ``maxclients`` before any application connects."""
    bus = 2 * (spec.nodes_total - 1) if spec.mode == "cluster" else 0
    proxies = len(spec.endpoint.hosts) if spec.endpoint else 0
    return spec.replicas + 2 * spec.sentinels + bus + proxies + REDKEEP_CONNECTIONS


def client_counts(node: DesiredNode, reason: str, addresses: Iterable[str]) -> tuple[tuple[str, int], ...]:
    """Returns client addresses with their connection counts, highest first. Empty if the node is below ``maxclients``.

    ``reason`` says why the node is unreachable. ``addresses`` has the client address of each connection.
    """
    counted = Counter(addresses)
    limit = int(node.settings.get("maxclients") or _DEFAULT_LIMIT)
    if not reason.startswith(TOO_MANY_CLIENTS) and counted.total() < limit * _NEARLY_FULL:
        return ()
    return tuple(counted.most_common())


def describe_top_client(view: Unreachable) -> str:
    """Returns a text such as ``10.0.0.5 holds 9950 of 10000 connections``."""
    (address, count), *_ = view.client_counts
    return tr(
        "{address} holds {count} of {total} connections",
        address=address,
        count=count,
        total=sum(n for _, n in view.client_counts),
    )


def full_servers(nodes: Mapping[str, object]) -> Iterator[tuple[str, Unreachable]]:
    return ((name, v) for name, v in nodes.items() if isinstance(v, Unreachable) and v.client_counts)


def close_connection_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Yields steps that disconnect the client address with the most connections. Our own servers stay connected."""
    too_small = set()
    for node in desired.servers if desired.spec.persistence != "none" else ():
        limit = saved_settings(observed.facts.get(node.host), node.paths).values.get("maxclients", "")
        answer = observed.nodes.get(node.name)
        locks_out = isinstance(answer, Unreachable) and not answer.refused
        if locks_out and limit.isdecimal() and int(limit) < own_connections(desired.spec):
            too_small.add(node.name)
            why = tr(
                "with maxclients {limit}, it has no connection left for Redkeep, so it is restarted",
                limit=limit,
            )
            yield node.step("clients", "start-anew", why)
    for name, view in full_servers(observed.nodes):
        if name in too_small:
            continue
        why = tr(
            "it accepts no new client: {top}. Redkeep closes its connections; it can reconnect",
            top=describe_top_client(view),
        )
        yield desired.node(name).step("clients", "close-connections", why, address=view.client_counts[0][0])
