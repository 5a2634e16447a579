"""The rule on servers that run at a new address, while other nodes still use the old one."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters
from redkeep.doctor.rulehelpers.commands import loop_cli, shell_loop
from redkeep.doctor.rulehelpers.dataloss import replicaof_risk
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.doctor.rulehelpers.sentinelfixes import follow_fix
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import Command, listed
from redkeep.model.topology import Address, ClusterView, SentinelEntry
from redkeep.planning.analysis.trust import is_loopback


@rule("address-changed", "error", needs=("cluster",))
def address_changed(checkup: Checkup) -> Iterator[Issue]:
    """A node announces its new address to its peers. If all nodes move at once, they cannot find each other."""
    yield from _primary_moved(checkup)
    for cluster in clusters(checkup):
        moved = [(node, old) for node, view in cluster.members if (old := _old_address(checkup, node, view))]
        if not moved or len(cluster.lines) < 2 or any(v.state_ok for _, v in cluster.members):
            continue
        node, old = moved[0]
        yield Issue(
            listed(n for n, _ in moved),
            f"{node.address} answers, but the Cluster still looks for this node at {old} (CLUSTER NODES)",
            _meet_fix(checkup, cluster, node),
            about=(
                *(n for n, _ in moved),
                *(line.address for lines in cluster.lines.values() for _, line in lines),
            ),
        )


def _primary_moved(checkup: Checkup) -> Iterator[Issue]:
    """Reports a primary that runs at a new address while its Sentinels and replicas still use the old one."""
    known_as = [e.address for _, v in checkup.sentinels for e in v.monitored]
    known_as += [v.primary for _, v in checkup.replicas if v.primary and not v.link_up and not v.cluster]
    for old in dict.fromkeys(known_as):
        visit = checkup.visits.get(old)
        # Sentinels that list the address as a replica have done a failover, and repoint the replicas themselves
        demoted = any(old in e.replicas for _, v in checkup.sentinels for e in v.monitored)
        if visit is None or visit.connects or demoted:
            continue
        watching = [(n, e) for n, v in checkup.sentinels for e in v.monitored if e.address == old]
        orphans = [n for n, v in checkup.replicas if v.primary == old and not v.link_up and not v.cluster]
        # skip promoted replicas: the Sentinels announce those themselves
        known = {str(checkup.at(w.address)) for _, e in watching for w in e.replica_details}
        candidates = [
            n
            for n, _ in checkup.primaries
            if n.name not in known and _is_moved_primary(checkup, n, old, orphans)
        ]
        if len(candidates) != 1 or not (watching or orphans):
            continue
        new = candidates[0]
        # other nodes that the Sentinels list at old addresses
        others = [w.address for _, e in watching for w in (*e.replica_details, *e.sentinel_details)]
        gone = [a for a in others if (probe := checkup.visits.get(a)) and not probe.connects]
        names = listed([*(n for n, _ in watching), *orphans])
        yield Issue(
            new.name,
            f"the primary is now at {new.address}, but its old address {old} is still used by {names}",
            _new_address_fix(checkup, new, orphans, watching),
            about=(new, *orphans, *(n for n, _ in watching), old, *gone),
            why="The primary got a new address, or a replica was promoted by hand. Nothing answers at the old address. "
            "Replicas that use it get no data, and Sentinels that use it send applications there.",
        )


def _is_moved_primary(checkup: Checkup, node: Node, old: Address, orphans: list[Node]) -> bool:
    """Whether ``node`` is the primary from ``old``: it has all writes of the replicas or, if there are none, keys and
    the same port.
    """
    if node.live_view is None or node.live_view.cluster:
        return False
    # the replication history of replicas with keys identifies the primary at any address
    if not checkup.spec and any(n.live_view and n.live_view.keys for n in orphans):
        return all(not replicaof_risk(n, node) for n in orphans)
    if is_loopback(old.host) or node.address.host == old.host or any(checkup.replicas_of(node)):
        return False
    if orphans:
        return all(not replicaof_risk(n, node) for n in orphans)
    return bool(node.live_view.keys) and node.address.port == old.port


def _new_address_fix(
    checkup: Checkup, new: Node, orphans: list[Node], watching: list[tuple[Node, SentinelEntry]]
) -> Fix:
    others = sum(len(e.sentinel_details) for _, e in watching[:1]) + 1 - len(watching) if watching else 0
    more = f" ({others} more Sentinels need the same: add them to redkeep check)" if others > 0 else ""
    return f"point these nodes to the new address{more}:", *follow_fix(checkup, new, orphans, watching)


def _old_address(checkup: Checkup, node: Node, view: ClusterView) -> Address | None:
    """Returns the address that the Cluster lists for this node, if nothing answers there."""
    old = view.me.address
    visit = checkup.visits.get(old)
    if not old.host or old == node.address or is_loopback(node.address.host):
        return None
    return old if visit is not None and not visit.connects else None


def _meet_fix(checkup: Checkup, cluster: Cluster, first: Node) -> Fix:
    missing = [cluster.name(i) for i in cluster.lines if i not in cluster.ids]
    if missing:
        return (
            f"name all nodes at their new addresses ({len(missing)} are missing) to get the commands:",
            f"redkeep check {first.address} NEW_ADDRESS:PORT ...",
        )
    client = f"{loop_cli(checkup, [first])} CLUSTER MEET"
    meetings: list[Command] = []
    for node, view in cluster.members:
        others = [other for other, _ in cluster.members if other is not node]
        meet = f"{client} {checkup.ip_of(node)} {node.address.port} {view.me.bus_port}"
        meetings += shell_loop(others, meet)
    return (
        "introduce the nodes to each other at their new addresses, and check again after a minute:",
        *meetings,
    )
