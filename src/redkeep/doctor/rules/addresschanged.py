"""The rule on servers that run at a new address, while other nodes still use the old one."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters
from redkeep.doctor.rulehelpers.commands import loop_cli, shell_loop
from redkeep.doctor.rulehelpers.dataloss import replicaof_risk
from redkeep.doctor.rulehelpers.movedhosts import moved_hosts
from redkeep.doctor.rulehelpers.ownservers import restore_by_apply
from redkeep.doctor.rulehelpers.sentinelfixes import repoint_fix
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address


@rule("address-changed", "error", needs=("cluster",))
def address_changed(checkup: Checkup) -> Iterator[FindingDraft]:
    """A node announces its new address to its peers. But if all nodes move at once, they cannot find each other."""
    if moved_by_file := list(_hosts_moved(checkup)):
        yield from moved_by_file
        return
    yield from _primary_moved(checkup)
    for cluster in clusters(checkup):
        moved = [
            (node, old)
            for node, view in cluster.members
            if (old := view.me.address) != node.address and old.host and checkup.connection_failed_at(old)
            if not is_loopback(node.address.host)
        ]
        if not moved or len(cluster.reports_by_id) < 2 or any(view.state_ok for _, view in cluster.members):
            continue
        node, old = moved[0]
        yield FindingDraft(
            listed(n for n, _ in moved),
            tr(
                "{address} answers, but the Cluster still looks for this node at {old} (CLUSTER NODES)",
                address=node.address,
                old=old,
            ),
            _meet_fix(checkup, cluster, node),
            about=(*(n for n, _ in moved), *(line.address for line in cluster.distinct_lines)),
        )


def _hosts_moved(checkup: Checkup) -> Iterator[FindingDraft]:
    """Reports hosts of a managed deployment that have another address than at the last apply."""
    for host, (old, new) in moved_hosts(checkup).items():
        nodes = [node for node in checkup.nodes if node.host == host]
        yield FindingDraft(
            host,
            tr(
                "its address is {new}, but the deployment still uses {old} for {nodes}",
                new=new,
                old=old,
                nodes=listed(nodes),
            ),
            (tr("this gives all nodes the new address:"), Run("apply")),
            about=(host, *nodes, *(Address(old, node.address.port) for node in nodes)),
            why=tr(
                "Other nodes and applications are sent to the old address. A failover to this host would not work."
            ),
        )


def _primary_moved(checkup: Checkup) -> Iterator[FindingDraft]:
    """Reports a primary that runs at a new address while its Sentinels and replicas still use the old one."""
    sentinels_at = by_key((entry.address, (node, entry)) for node, entry in checkup.monitored)
    replicas_at = by_key(
        (v.primary, n) for n, v in checkup.replicas if v.primary and not v.link_up and not v.cluster
    )
    for old in dict.fromkeys([*sentinels_at, *replicas_at]):
        # Sentinels that list the address as a replica have done a failover, and reconfigure the replicas
        if not checkup.connection_failed_at(old) or any(
            old in entry.replicas for _, entry in checkup.monitored
        ):
            continue
        sentinels, stranded_replicas = sentinels_at.get(old, []), replicas_at.get(old, [])
        if any(not {"s_down", "disconnected"} & set(entry.flags) for _, entry in sentinels):
            continue  # a Sentinel reaches that address, as behind a NAT
        # skip servers that the Sentinels already list as replicas
        known = {str(checkup.at(peer.address)) for _, entry in sentinels for peer in entry.replica_details}
        candidates = [
            n
            for n, _ in checkup.primaries
            if n.name not in known and _has_moved(checkup, n, old, stranded_replicas)
        ]
        if len(candidates) != 1:
            continue
        new, dependents = candidates[0], [*(node for node, _ in sentinels), *stranded_replicas]
        peers = [
            p.address for _, entry in sentinels for p in (*entry.replica_details, *entry.sentinel_details)
        ]
        unchecked = 0
        if sentinels:
            _, entry = sentinels[0]
            unchecked = len(entry.sentinel_details) + 1 - len(sentinels)  # a Sentinel does not list itself
        more = (
            tr(
                " ({unchecked} more Sentinels need this: add them to {check})",
                unchecked=unchecked,
                check=Run("check"),
            )
            if unchecked > 0
            else ""
        )
        yield FindingDraft(
            new.name,
            tr(
                "the primary is now at {address}, but its old address {old} is still used by {dependents}",
                address=new.address,
                old=old,
                dependents=listed(dependents),
            ),
            (
                tr("point these nodes to the new address{more}:", more=more),
                *repoint_fix(checkup, new, stranded_replicas, sentinels),
            ),
            about=(new, old, *dependents, *filter(checkup.connection_failed_at, peers)),
            why=tr(
                "The primary got a new address, or a replica was promoted by hand. Nothing answers at the old address. "
                "Replicas that use it get no data, and Sentinels that use it send applications there."
            ),
        )


def _has_moved(checkup: Checkup, node: Node, old: Address, stranded_replicas: list[Node]) -> bool:
    """Whether ``node`` is the primary that ran at the address ``old``, which the ``stranded_replicas`` still use."""
    if node.cluster:
        return False
    has_their_writes = not any(replicaof_risk(replica, node) for replica in stranded_replicas)
    # if the replicas have keys, their replication history identifies the primary at any address
    if not checkup.spec and any(replica.keys for replica in stranded_replicas):
        return has_their_writes
    if is_loopback(old.host) or node.address.host == old.host or checkup.replicas_of(node):
        return False
    return has_their_writes if stranded_replicas else bool(node.keys) and node.address.port == old.port


def _meet_fix(checkup: Checkup, cluster: Cluster, first: Node) -> Fix:
    if checkup.spec:
        return restore_by_apply()
    missing = [cluster.name_of(i) for i in cluster.lines_by_id if i not in cluster.members_by_id]
    if missing:
        return (
            tr(
                "name all nodes at their new addresses ({count} are missing) to get the commands:",
                count=len(missing),
            ),
            Run("check", first.address, "NEW_ADDRESS:PORT", "..."),
        )
    meet_prefix = f"{loop_cli(checkup, [first])} CLUSTER MEET"
    meet_commands: list[Command] = []
    for node, view in cluster.members:
        others = [other for other, _ in cluster.members if other is not node]
        meet = f"{meet_prefix} {checkup.ip_of(node)} {node.address.port} {view.me.bus_port}"
        meet_commands += shell_loop(others, meet)
    advice = tr("introduce the nodes to each other at their new addresses, and check again after a minute:")
    return advice, *meet_commands
