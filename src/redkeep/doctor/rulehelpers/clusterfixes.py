"""Cluster commands and advice that the fixes of several rules share."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from dataclasses import replace

from redkeep.doctor.registry import Fix
from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters
from redkeep.doctor.rulehelpers.commands import cli, explain_command, tcp_address, tls_options, user_option
from redkeep.doctor.rulehelpers.dataloss import doubt_about, newest_copy
from redkeep.doctor.rulehelpers.ownservers import remedy_fix, restore_by_apply
from redkeep.doctor.rulehelpers.startadvice import how_to_start, overwrite_warning
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.slots import SLOTS, to_ranges
from redkeep.model.topology import Address


def cluster_cli_prefix(checkup: Checkup, node: Node) -> str:
    """Returns ``redis-cli --cluster`` with the TLS and user options for this node."""
    return shlex.join(("redis-cli", *tls_options(checkup, node), *user_option(checkup, node), "--cluster"))


def cluster_cli(checkup: Checkup, node: Node, verb: str, *words: str) -> Command:
    """Returns a ``redis-cli --cluster`` command that starts from this node."""
    return Command(
        f"{cluster_cli_prefix(checkup, node)} {shlex.join((verb, str(tcp_address(node)), *words))}"
    )


def on_every_node(checkup: Checkup, node: Node, *command: str) -> list[Command]:
    """Returns commands that send ``command`` to all nodes of this node's Cluster."""
    if checkup.spec is None:
        return [cluster_cli(checkup, node, "call", *command)]
    cluster = next(cluster for cluster in clusters(checkup) if node.name in cluster.member_names)
    return [cli(checkup, member, *command) for member, _ in cluster.members]


def forget_commands(checkup: Checkup, node: Node, ids: Iterable[str]) -> list[Command]:
    """Returns commands that make all nodes of the Cluster forget the nodes with these IDs."""
    return [line for node_id in ids for line in on_every_node(checkup, node, "CLUSTER", "FORGET", node_id)]


def meet_command(checkup: Checkup, cluster: Cluster, node: Node, peer_id: str) -> Command:
    """Returns the CLUSTER MEET that ``node`` runs to connect to the node with the ID ``peer_id``.

    The command uses the IP address that the Cluster lists.
    """
    peer = cluster.members_by_id[peer_id][0]
    own_line = next(line for owner, line in cluster.lines_by_id[peer_id] if owner is peer)
    host = next(
        (line.address.host for _, line in cluster.lines_by_id[peer_id] if line.address.host),
        peer.address.host,
    )
    return cli(checkup, node, "CLUSTER", "MEET", host, str(own_line.address.port), str(own_line.bus_port))


def orphaned_replicas(cluster: Cluster) -> list[Address]:
    """Returns the replicas that are down and whose primary was forgotten, if some slots have no owner."""
    if not all("" in slot_map.owners for slot_map in cluster.slot_maps):
        return []
    down = [lines[0][0] for i, lines in cluster.reports_by_id.items() if i not in cluster.members_by_id]
    return [n.address for n in down if "slave" in n.flags and n.primary_id not in cluster.reports_by_id]


def uncovered_slots_fix(checkup: Checkup, cluster: Cluster) -> Fix:
    """Returns the fix for slots without an owner.

    ``redis-cli --cluster fix`` looks for the keys of a slot only on the Cluster's primaries. So that command is
    suggested only if no other server might have those keys.
    """
    if len(clusters(checkup)) > 1:
        return tr(
            "first check which nodes belong together (see foreign-node): they might have the keys of these slots"
        )
    first = cluster.first_node
    if len(cluster.reports_by_id) == 1:
        if checkup.spec:
            return restore_by_apply()
        return (
            tr(
                "this server lists no other node, so it may have lost its nodes.conf. Do not assign the slots: other "
                "shards may own them. Check it together with a node of its Cluster:"
            ),
            Run("check", first.address, "OTHER:PORT"),
            tr("If it is meant to be the only node:"),
            explain_command("slots-uncovered"),
        )
    down = [
        line.id for line in cluster.distinct_lines if line.id not in cluster.members_by_id and line.is_primary
    ]
    if replicas := [n for i in down if (n := newest_replica(cluster, i))]:
        return tr("{warning}. First save that data:", warning=overwrite_warning(replicas)), explain_command(
            "host-down"
        )
    if down:
        return tr(
            "first start {nodes}, which might have the keys of these slots. "
            "If the slots get a new owner first, the old owner deletes these keys when it returns",
            nodes=listed(cluster.name_of(i) for i in down),
        )
    # servers with keys that are neither a primary here nor the replica of one
    servers_with_keys = []
    for node, view in checkup.servers:
        primary_id = (view.cluster.me.primary_id or view.cluster.my_id) if view.cluster else ""
        if (
            primary_id
            and view.keys
            and (node.name not in cluster.member_names or primary_id not in cluster.members_by_id)
        ):
            servers_with_keys.append(tr("{node} ({keys} keys)", node=node, keys=view.keys))
    if servers_with_keys:
        return (
            tr(
                "first save the data of {servers}: it may contain the keys of these slots, and no "
                "primary of this Cluster has them",
                servers=listed(servers_with_keys),
            ),
            explain_command("slots-uncovered"),
        )
    advice = tr("assign each slot to the primary that has its keys:")
    if orphans := orphaned_replicas(cluster):
        advice = tr(
            "first copy the data folders of {orphans} and its former primary, if they still exist: the keys "
            "of these slots are only there. Then give the slots, without keys, to the other primaries:",
            orphans=listed(orphans),
        )
    if checkup.spec:
        return _assign_slots_fix(checkup, cluster, advice)
    return advice, cluster_cli(checkup, first, "fix")


def _assign_slots_fix(checkup: Checkup, cluster: Cluster, advice: str) -> Fix:
    """Returns the fix if Redkeep manages the Cluster. ``apply`` gives slots only to primaries that have none."""
    primaries = [(node, view) for node, view in cluster.members if view.me.is_primary]
    if not all(view.me.slots for _, view in primaries):
        return advice, Run("apply")
    ranges = to_ranges(s for s in range(SLOTS) if not any(m.owners[s] for m in cluster.slot_maps))
    add_slots = cli(checkup, replace(cluster.first_node, name="NODE"), "CLUSTER", "ADDSLOTS")
    return (
        tr("see which primary has keys in these slots:"),
        *(cli(checkup, node, "CLUSTER", "COUNTKEYSINSLOT", str(ranges[0].first)) for node, _ in primaries),
        tr("put its name in place of NODE (any primary, if none has keys):"),
        *(Command(f"{add_slots} $(seq {part.first} {part.last})") for part in ranges),
    )


def newest_replica(cluster: Cluster, owner: str) -> Node | None:
    """Returns the most up-to-date replica of the primary whose node ID is ``owner``.

    Even a replica whose link has long been down qualifies, because a manual failover accepts it.
    """
    return newest_copy(n for n, v in cluster.members if v.me.primary_id == owner)


def promote_command(checkup: Checkup, cluster: Cluster, replica: Node) -> Command:
    """Returns CLUSTER FAILOVER with FORCE if a majority of the primaries can vote, and otherwise with TAKEOVER."""
    return cli(checkup, replica, "CLUSTER", "FAILOVER", "FORCE" if cluster.has_majority else "TAKEOVER")


def owners_down_fix(
    checkup: Checkup, cluster: Cluster, owners: list[str], addresses: list[Address]
) -> tuple[str, ...]:
    """Returns the fix for primaries that are down. ``owners`` has their node IDs.

    Their replicas are promoted first, because a primary that restarts empty overwrites its replicas. If Redkeep
    manages the deployment, its start script gate/main.sh prevents that, so the primaries are started first.
    """
    start = how_to_start(checkup, addresses)
    replicas = [n for owner in owners if (n := newest_replica(cluster, owner))]
    if not replicas:
        return tr("{start}. If its disk is lost:", start=start), explain_command("slots-uncovered")
    if checkup.spec:
        down = [checkup.at(address) for address in addresses]
        remedies = [checkup.promotions[n.name] for n in down if n and n.name in checkup.promotions]
        if not remedies:
            return tr("{start}. If too many hosts are lost for good:", start=start), explain_command(
                "host-down"
            )
        return tr("{start}. Or, if that takes too long:", start=start), *(
            line for r in remedies for line in remedy_fix(r)
        )
    commands = [promote_command(checkup, cluster, n) for n in replicas]
    step = tr("promote {replicas}:", replicas=listed(replicas))
    doubts = [
        doubt_about(new, (n for n, v in cluster.members if v.me.primary_id == new.cluster.me.primary_id))
        for new in replicas
        if new.cluster
    ]
    if unsure := joined(". ", filter(None, doubts)):
        step = tr("promote {newest} ({doubt}):", newest=listed(replicas), doubt=unsure)
    if not cluster.has_majority:
        step = tr(
            "make sure that no old primary still serves clients (their writes would be lost), and {step}",
            step=step,
        )
    return (
        tr("start nothing yet: {warning}. First {step}", warning=overwrite_warning(replicas), step=step),
        *commands,
        tr(
            "When ROLE says master there, {start}. An old primary comes back as a replica and drops its own data: "
            "copy its data folder first if the replica was behind",
            start=start,
        ),
    )
