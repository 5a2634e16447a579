"""Rules on the hash slots of a Cluster. They compare the views of all nodes."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterator

from redkeep.doctor.rulehelpers.clusterfixes import (
    cluster_cli,
    cover_fix,
    meet,
    newest_replica,
    orphaned_replicas,
    owners_down_fix,
    promote,
)
from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters, is_blank, nodes_text, slots_text
from redkeep.doctor.rulehelpers.commands import cli, explain_command, set_on_each, user_of
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import Command, by_key, listed
from redkeep.model.slots import SLOTS, to_ranges
from redkeep.model.topology import NodeView

#: Allowed deviation from the average number of slots, as a fraction.
_MAX_IMBALANCE = 0.2


@rule("slots-uncovered", "error", needs=("cluster",))
def slots_uncovered(checkup: Checkup) -> Iterator[Issue]:
    nodes = [(n, v) for n, v in checkup.servers if v.cluster]
    if nodes and all(v.cluster and len(v.cluster.nodes) == 1 and not v.cluster.me.slots for _, v in nodes):
        yield _not_created(checkup, nodes)
        return
    if never_met := _never_met(checkup):
        yield never_met
        return
    lost = [issue for cluster in clusters(checkup) for issue in _owners_without_address(checkup, cluster)]
    yield from lost
    for cluster in clusters(checkup):
        if len(cluster.entries) == 1 and (lost or is_blank(cluster.members[0][0])):
            continue
        unowned = (frozenset(slot for slot, owner in enumerate(m.owners) if not owner) for m in cluster.maps)
        uncovered = (
            sorted(frozenset.intersection(*unowned)) if all("" in m.owners for m in cluster.maps) else []
        )
        if uncovered:
            yield Issue(
                slots_text(uncovered),
                f"{len(uncovered)} of {SLOTS} slots have no owner (CLUSTER NODES of "
                f"{nodes_text((n for n, _ in cluster.members), len(cluster.members))})",
                cover_fix(checkup, cluster),
                about=tuple(orphaned_replicas(cluster)),
            )
        for owner, slots in _with_owner_marked(cluster, "fail").items():
            if any(owner in issue.about for issue in lost):
                continue
            yield Issue(
                slots_text(slots),
                f"their owner {cluster.name(owner)} is marked fail (CLUSTER NODES)",
                owners_down_fix(checkup, cluster, [owner], [cluster.lines[owner][0][1].address]),
                about=tuple(line.address for _, line in cluster.lines[owner]),
            )


_MIN_PRIMARIES = 3


def _not_created(checkup: Checkup, nodes: list[tuple[Node, NodeView]]) -> Issue:
    first, addresses = nodes[0][0], [str(n.address) for n, _ in nodes]
    full = [f"{n} ({v.keys} keys)" for n, v in nodes if v.keys]
    fix: Fix
    if len(nodes) < _MIN_PRIMARIES:
        fix = (
            "name all nodes to get the command that joins them:",
            f"redkeep check {' '.join(addresses)} OTHER ...",
        )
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


def _never_met(checkup: Checkup) -> Issue | None:
    """Reports groups of nodes that do not list each other, if together they own each slot exactly once."""
    groups = clusters(checkup)
    owners = zip(*(group.maps[0].owners for group in groups), strict=True)
    if (
        len(groups) < 2
        or not all(g.voters for g in groups)
        or any(sum(map(bool, ids)) != 1 for ids in owners)
    ):
        return None
    nodes = [node for group in groups for node, _ in group.members]
    return Issue(
        listed(nodes),
        f"together they own all slots, but they form {len(groups)} groups that do not list each other (CLUSTER NODES)",
        (
            "open the bus ports between the nodes, and introduce them:",
            *(
                cli(
                    checkup,
                    nodes[0],
                    "CLUSTER",
                    "MEET",
                    checkup.ip_of(n),
                    str(n.address.port),
                    str(v.me.bus_port),
                )
                for n, v in (group.members[0] for group in groups[1:])
            ),
        ),
        about=(*nodes, *(line.address for g in groups for lines in g.entries.values() for line, _ in lines)),
        why="The Cluster was not created completely: a bus port was closed, or it is not the port plus 10000. "
        "Applications get CLUSTERDOWN.",
    )


def _with_owner_marked(cluster: Cluster, flag: str) -> dict[str, list[int]]:
    down = {
        node_id
        for node_id, lines in (cluster.lines.items() if flag in cluster.flags else ())
        if sum(flag in line.flags for _, line in lines) * 2 > len(lines)
    }
    return by_key(
        (owner, slot) for slot, owner in enumerate(cluster.maps[0].owners if down else ()) if owner in down
    )


def _owners_without_address(checkup: Checkup, cluster: Cluster) -> Iterator[Issue]:
    """Nodes drop a peer's address when another node ID answers there. They may never mark that peer as failed."""
    for owner, slots in _with_owner_marked(cluster, "noaddr").items():
        if owner not in cluster.ids:
            replicas = [i for i, lines in cluster.lines.items() if lines[0][1].primary_id == owner]
            yield Issue(
                slots_text(slots),
                f"their owner {owner[:8]} has no address (noaddr in CLUSTER NODES)",
                Command("redkeep apply")
                if checkup.spec
                else _rejoin_fix(checkup, cluster, [owner, *replicas], slots),
                about=(owner, *replicas),
                why="A server with a new node ID runs at the owner's address, usually because nodes.conf was lost. "
                "Applications get CLUSTERDOWN, or MOVED to the address :0.",
            )


def _rejoin_fix(checkup: Checkup, cluster: Cluster, shard: list[str], slots: list[int]) -> Fix:
    """Gives the slots to a server that lost its nodes.conf. ``shard``: the old IDs, the primary's first."""
    first, view = min(cluster.members, key=lambda member: member[1].my_id in shard)
    if (replica := newest_replica(cluster, shard[0])) and replica.live_view and replica.live_view.keys:
        return f"promote its replica {replica}:", promote(checkup, cluster, replica)
    # without nodes.conf, a server claims the slots of the keys that it loads
    alone = [
        (n, v.keys)
        for n, v in checkup.servers
        if v.cluster
        and len(v.cluster.nodes) == 1
        and {s for part in v.cluster.me.slots for s in part} <= set(slots)
    ]
    if not alone:
        return (
            "name all restarted servers of this shard to get the commands that join them again:",
            f"redkeep check {first.address} RESTARTED:PORT ...",
        )
    node, keys = max(alone, key=lambda pair: pair[1])
    add = f"sed 's/^/CLUSTER ADDSLOTS /' | {cli(checkup, node, '--pipe')} 2>&1 | grep -v 'already busy'"
    return (
        f"{node} has {keys} keys. If another server or a backup has more of this shard, use that data first. "
        f"Otherwise give {node} the slots, remove the old IDs, and join it:",
        *(Command(f"seq {part.first} {part.last} | {add}") for part in to_ranges(slots)),
        # these replicas are empty, and a replica cannot forget its primary
        *(cli(checkup, n, "CLUSTER", "RESET") for i in shard for n in cluster.ids.get(i, [])),
        *(cluster_cli(checkup, first, "call", "CLUSTER", "FORGET", i) for i in shard),
        meet(checkup, cluster, node, view.my_id),
    )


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
                ("if no move is running, finish it:", Command("redkeep reshard"))
                if checkup.spec
                else (*_move_keys(checkup, cluster, source, target), cluster_cli(checkup, node, "fix")),
            )


def _move_keys(checkup: Checkup, cluster: Cluster, source: str, target: str) -> tuple[str, ...]:
    """Returns the steps before ``--cluster fix``, which stops at a key that differs on the two sides.

    ``--cluster-replace`` is unsafe: it keeps the values of the side with fewer keys, which may be the old ones.
    """
    advice = "if no move is running, finish it"
    sides = {v.my_id: (n, v.me) for n, v in cluster.members if n.live_view and n.live_view.keys}
    importing = sides[target][1].importing if source in sides and target in sides else {}
    slots = [str(s) for s in importing if all(m.owners[s] == source for m in cluster.maps)]
    if not slots:
        return (f"{advice}:",)
    owner = sides[source][0]
    client, to = cli(checkup, owner), sides[target][1].address
    migrate = f"MIGRATE {shlex.quote(to.host)} {to.port}"
    auth = f"AUTH2 {shlex.quote(user)}" if (user := user_of(checkup, owner)) else "AUTH"
    return (
        f'{advice}. A key on both sides ("Target key exists") keeps the value that clients read now, from {owner}; '
        "its other value is overwritten:",
        Command(f"for slot in {' '.join(slots)}; do"),
        Command(f"{client} CLUSTER SETSLOT $slot MIGRATING {shlex.quote(target)}"),
        Command(
            f"{client} --no-raw CLUSTER GETKEYSINSLOT $slot {owner.live_view.keys if owner.live_view else 0} |"
        ),
        Command("sed -n 's/^ *[0-9]*) //p' | while read -r key; do"),
        Command(f"""printf '%s ' {migrate} "$key" 0 60000 REPLACE"""),
        Command(f"""printf '%s\\n' "${{REDISCLI_AUTH:+{auth} '$REDISCLI_AUTH'}}" """),
        Command(f"done | {client} | uniq; done"),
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


@rule("full-coverage", "info", needs=("config", "cluster"))
def full_coverage(checkup: Checkup) -> Iterator[Issue]:
    nodes = [
        n for n, v in checkup.servers if v.cluster and n.setting("cluster-require-full-coverage") == "yes"
    ]
    if nodes and len([n for n, v in checkup.primaries if v.cluster and v.cluster.me.slots]) > 1:
        yield Issue(
            listed(nodes),
            "cluster-require-full-coverage yes (CONFIG GET)",
            set_on_each(checkup, nodes, "cluster-require-full-coverage", "no"),
        )
