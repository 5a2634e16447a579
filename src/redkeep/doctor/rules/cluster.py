"""Rules on the hash slots of a Cluster. They compare the views of all nodes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from redkeep.doctor.rules.clusterviews import Cluster, cluster_cli, clusters, meet, nodes_text, slots_text
from redkeep.doctor.rules.dataloss import contested_slots
from redkeep.doctor.rules.fixes import by_key, cli, explain_command, start_advice
from redkeep.doctor.rules.promotion import why_ineligible
from redkeep.doctor.rules.registry import Fix, Issue, rule
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import Command, listed
from redkeep.model.slots import SLOTS
from redkeep.model.topology import NodeView

#: Allowed deviation from the average number of slots, as a fraction.
_MAX_IMBALANCE = 0.2


@rule("slots-uncovered", "error", needs=("cluster",))
def slots_uncovered(checkup: Checkup) -> Iterator[Issue]:
    nodes = [(n, v) for n, v in checkup.servers if v.cluster]
    if nodes and all(v.cluster and len(v.cluster.nodes) == 1 and not v.cluster.me.slots for _, v in nodes):
        yield _not_created(checkup, nodes)
        return
    for cluster in clusters(checkup):
        unowned = (frozenset(slot for slot, owner in enumerate(m.owners) if not owner) for m in cluster.maps)
        uncovered = (
            sorted(frozenset.intersection(*unowned)) if all("" in m.owners for m in cluster.maps) else []
        )
        if uncovered:
            yield Issue(
                slots_text(uncovered),
                f"{len(uncovered)} of {SLOTS} slots have no owner (CLUSTER NODES of "
                f"{nodes_text((n for n, _ in cluster.members), len(cluster.members))})",
                _cover_fix(checkup, cluster),
            )
        for owner, slots in _with_owner_down(cluster).items():
            yield Issue(
                slots_text(slots),
                f"their owner {cluster.name(owner)} is marked fail (CLUSTER NODES)",
                _owner_down_fix(checkup, cluster, owner),
                about=tuple(line.address for _, line in cluster.lines[owner]),
            )


_MIN_PRIMARIES = 3


def _not_created(checkup: Checkup, nodes: list[tuple[Node, NodeView]]) -> Issue:
    first, addresses = nodes[0][0], [str(n.address) for n, _ in nodes]
    full = [f"{n} ({v.keys} keys)" for n, v in nodes if v.keys]
    fix: Fix
    if len(nodes) < _MIN_PRIMARIES:
        fix = f"name all nodes to get the command that joins them: redkeep check {' '.join(addresses)} OTHER ..."
    elif full:
        fix = (
            f"first save the data of {listed(full)}: only empty nodes can be joined",
            explain_command("slots-uncovered"),
        )
    else:
        replicas = len(nodes) // _MIN_PRIMARIES - 1
        more = ("--cluster-replicas", str(replicas)) if replicas else ()
        fix = (
            "join them (the command shows its plan and asks first):",
            cluster_cli(checkup, first, "create", *addresses[1:], *more),
        )
    return Issue(
        listed(n for n, _ in nodes),
        f"{'it knows' if len(nodes) == 1 else 'each knows'} no other node and owns no hash slot (CLUSTER NODES)",
        fix,
        about=tuple(n for n, _ in nodes),
        why="These servers were never joined to a Cluster, or lost their nodes.conf (a container without a volume). "
        "Applications get: CLUSTERDOWN Hash slot not served.",
    )


def _with_owner_down(cluster: Cluster) -> dict[str, list[int]]:
    down = {
        node_id
        for node_id, lines in (cluster.lines.items() if "fail" in cluster.flags else ())
        if sum("fail" in line.flags for _, line in lines) * 2 > len(lines)
    }
    return by_key(
        (owner, slot) for slot, owner in enumerate(cluster.maps[0].owners if down else ()) if owner in down
    )


def _cover_fix(checkup: Checkup, cluster: Cluster) -> Fix:
    """``--cluster fix`` gives a slot to the primary that has its keys. It does not search other servers for them."""
    if len(clusters(checkup)) > 1:
        return "first check which nodes belong together (see foreign-node): they may have the keys of these slots"
    down = [
        i
        for i, lines in cluster.lines.items()
        if i not in cluster.ids and any(n.is_primary for _, n in lines)
    ]
    if down:
        return (
            f"first start {listed(cluster.name(i) for i in down)}, which may have the keys of these slots. If the slots get "
            "a new owner first, the old owner deletes these keys when it returns"
        )
    # servers with keys that are neither a primary here nor the replica of one
    holders = []
    for node, view in checkup.servers:
        primary_id = (view.cluster.me.primary_id or view.cluster.my_id) if view.cluster else ""
        if primary_id and view.keys and (node.name not in cluster.names or primary_id not in cluster.ids):
            holders.append(f"{node} ({view.keys} keys)")
    if holders:
        return (
            f"first save the data of {listed(holders)}: it may contain the keys of these slots, and no "
            "primary of this Cluster "
            "has them",
            explain_command("slots-uncovered"),
        )
    return "assign each slot to the primary that has its keys:", cluster_cli(
        checkup, cluster.members[0][0], "fix"
    )


def _owner_down_fix(checkup: Checkup, cluster: Cluster, owner: str) -> Fix:
    """Returns the fix: start the owner, or promote a replica whose data is recent enough."""
    lines = [line for _, line in cluster.lines[owner] if line.address.host]
    fix = start_advice(checkup, dict.fromkeys(line.address for line in lines[:1]))
    replicas = [n for n, v in cluster.members if v.me.primary_id == owner and n.seen and n.seen.keys]
    eligible = [
        n for n in replicas if n.seen and not ((b := why_ineligible(checkup, n, n, n.seen)) and not b.setting)
    ]
    if not eligible:
        return f"{fix}. If its disk is lost too:", explain_command("slots-uncovered")
    newest = max(eligible, key=lambda n: n.seen.offset if n.seen else 0)
    return f"{fix}. Or promote its replica:", cli(checkup, newest, "CLUSTER", "FAILOVER", "FORCE")


@rule("slots-open", "error", needs=("cluster",))
def slots_open(checkup: Checkup) -> Iterator[Issue]:
    for cluster in clusters(checkup):
        for (source, target), sides in _moves(cluster).items():
            open_slots = sorted(
                {slot for by_node in sides.values() for slots in by_node.values() for slot in slots}
            )
            evidence = "; ".join(
                f"{slots_text(slots)} {side} at {node}"
                for side, by_node in sides.items()
                for node, slots in by_node.items()
            )
            node = next((n for i in (source, target) for n in cluster.ids.get(i, [])), cluster.members[0][0])
            yield Issue(
                slots_text(open_slots),
                f"from {cluster.name(source)} to {cluster.name(target)}: {evidence} (CLUSTER NODES)",
                ("if no move is running, finish it:", cluster_cli(checkup, node, "fix")),
            )


def _moves(cluster: Cluster) -> dict[tuple[str, str], dict[str, dict[str, list[int]]]]:
    """Returns (source, target) -> "migrating" or "importing" -> node -> slots.
    Since Valkey 8, replicas also report the moves of their primary.
    """
    moves: dict[tuple[str, str], dict[str, dict[str, list[int]]]] = defaultdict(lambda: defaultdict(dict))
    for node, view in cluster.members:
        owner = view.me.primary_id or view.my_id
        for side, open_slots in (("migrating", view.me.migrating), ("importing", view.me.importing)):
            for slot, other in open_slots.items():
                move = (owner, other) if side == "migrating" else (other, owner)
                moves[move][side].setdefault(node.name, []).append(slot)
    return moves


@rule("slots-disputed", "error", needs=("cluster",))
def slots_disputed(checkup: Checkup) -> Iterator[Issue]:
    for cluster in clusters(checkup):
        for slots, holders in _disputes(cluster):
            evidence = "; ".join(
                f"{listed(cluster.name(o) for o in owners) if any(owners) else 'no node'} owns them "
                f"according to {listed(nodes)}"
                for owners, nodes in holders
            )
            yield Issue(
                slots_text(slots),
                f"{evidence} (CLUSTER NODES)",
                (
                    "check which node has the keys, because the other node deletes its keys when the conflict ends:",
                    cluster_cli(
                        checkup, cluster.members[0][0], "call", "CLUSTER", "COUNTKEYSINSLOT", str(slots[0])
                    ),
                    "then open the bus between the nodes. If the conflict remains:",
                    explain_command("slots-disputed"),
                ),
            )


def _disputes(cluster: Cluster) -> Iterator[tuple[list[int], list[tuple[list[str], list[Node]]]]]:
    """Yields disputed slots with their owner in each view. Slots that lack an owner in the same views are merged."""
    if len(cluster.maps) == 1:
        return
    grouped = by_key(
        (owners, slot)
        for slot, owners in enumerate(zip(*(m.owners for m in cluster.maps), strict=True))
        if owners.count(owners[0]) != len(owners)
    )
    merged: dict[tuple[str, ...], list[tuple[str, ...]]] = defaultdict(list)
    for owners in grouped:
        single_owner = len(set(owners) - {""}) == 1
        merged[tuple("*" if owner else "" for owner in owners) if single_owner else owners].append(owners)
    for same in merged.values():
        holders: dict[str, list[Node]] = defaultdict(list)
        for owner, slot_map in zip(same[0], cluster.maps, strict=True):
            holders[owner] += slot_map.holders
        slots = [slot for owners in same for slot in grouped[owners]]
        owner_ids = [next(o for o in owners if o) for owners in same]
        yield slots, [(owner_ids if owner and len(same) > 1 else [owner], n) for owner, n in holders.items()]


@rule("epoch-collision", "error", needs=("cluster",))
def epoch_collision(checkup: Checkup) -> Iterator[Issue]:
    for cluster in clusters(checkup):
        epochs = by_key(
            (view.me.config_epoch, node)
            for node, view in cluster.members
            if view.me.is_primary and view.me.slots and node is cluster.ids[view.my_id][0]
        )
        for epoch, nodes in epochs.items():
            if len(nodes) > 1:
                yield Issue(
                    listed(nodes),
                    f"config epoch {epoch} at each of {len(nodes)} primaries (their own line of CLUSTER NODES)",
                    _epoch_fix(checkup, cluster, nodes),
                )


def _epoch_fix(checkup: Checkup, cluster: Cluster, nodes: list[Node]) -> Fix:
    """Once the nodes connect, one of them takes a new epoch and wins the slots that both claim."""
    first, last = (
        node.seen.cluster.my_id for node in (nodes[0], nodes[-1]) if node.seen and node.seen.cluster
    )
    if slots := contested_slots(cluster, first) + contested_slots(cluster, last):
        return (
            f"first save the keys of {slots} slots that another node claims, too: one side deletes its "
            "keys when the nodes are "
            "connected",
            explain_command("slots-disputed"),
        )
    return "open the bus ports between the nodes, and introduce them again:", meet(
        checkup, cluster, nodes[0], last
    )


@rule("slots-unbalanced", "info", needs=("cluster",))
def slots_unbalanced(checkup: Checkup) -> Iterator[Issue]:
    for cluster in clusters(checkup):
        counts = {node.name: view.me.slot_count for node, view in cluster.members if view.me.is_primary}
        serving = [count for count in counts.values() if count]
        if len(counts) < 2 or not serving:
            continue
        average = sum(serving) / len(serving)
        outliers = {
            name: count for name, count in counts.items() if abs(count - average) > _MAX_IMBALANCE * average
        }
        if outliers:
            evidence = listed((f"{name} {count}" for name, count in outliers.items()), 6)
            unreplicated = [
                n
                for n, v in cluster.members
                if v.me.is_primary and not v.me.slots and not any(checkup.replicas_of(n))
            ]
            empty = [] if unreplicated else ["--cluster-use-empty-masters"]
            command = cluster_cli(checkup, cluster.members[0][0], "rebalance", *empty)
            # do not move keys to a primary without a replica
            fix = (
                (
                    f"first give {listed(unreplicated)} a replica. To rebalance only the other primaries:",
                    command,
                )
                if unreplicated
                else command
            )
            yield Issue(
                listed(outliers),
                f"slots: {evidence}; the average of primaries with slots is {average:.0f} (CLUSTER NODES)",
                Command("redkeep reshard --rebalance") if checkup.spec else fix,
            )
