"""Rules on the hash slots of a Cluster: without an owner, half moved, disputed, or unevenly spread."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterator
from functools import partial

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.repairs.clusterrepairs import cancel_move
from redkeep.doctor.rulehelpers.clusterfixes import (
    cluster_cli,
    forget_commands,
    meet_command,
    newest_replica,
    on_every_node,
    orphaned_replicas,
    owners_down_fix,
    promote_command,
    uncovered_slots_fix,
)
from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters, is_blank_node, slots_text
from redkeep.doctor.rulehelpers.commands import cli, explain_command, login_user_name, set_on_each
from redkeep.doctor.rulehelpers.dataloss import newest_copy
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.model.slots import SLOTS, to_ranges
from redkeep.observe.clusterlines import cluster_members

#: Allowed deviation from the average number of slots, as a fraction.
_MAX_IMBALANCE = 0.2
#: ``redis-cli --cluster create`` refuses a smaller Cluster.
_MIN_PRIMARIES = 3


@rule("slots-uncovered", "error", needs=("cluster",))
def slots_uncovered(checkup: Checkup) -> Iterator[FindingDraft]:
    if finding := _not_created(checkup) or _separate_groups(checkup):
        yield finding
        return
    without_address = [
        finding for cluster in clusters(checkup) for finding in _owners_without_address(checkup, cluster)
    ]
    yield from without_address
    for cluster in clusters(checkup):
        nodes = [node for node, _ in cluster.members]
        if len(cluster.reports_by_id) == 1 and (without_address or is_blank_node(nodes[0])):
            continue
        unowned = [slot for slot, owner in enumerate(cluster.slot_maps[0].owners) if not owner]
        if uncovered := [slot for slot in unowned if not any(m.owners[slot] for m in cluster.slot_maps)]:
            source = tr("all {count} nodes", count=len(nodes)) if len(nodes) > 1 else nodes[0].name
            evidence = tr(
                "{count} of {slots} slots have no owner (CLUSTER NODES of {source})",
                count=len(uncovered),
                slots=SLOTS,
                source=source,
            )
            fix: Fix = uncovered_slots_fix(checkup, cluster)
            yield FindingDraft(slots_text(uncovered), evidence, fix, about=orphaned_replicas(cluster))
        for owner, slots in _slots_of_flagged_owners(cluster, "fail").items():
            if not any(owner in finding.about for finding in without_address):
                addresses = [line.address for _, line in cluster.lines_by_id[owner]]
                evidence = tr(
                    "their owner {owner} is marked fail (CLUSTER NODES)", owner=cluster.name_of(owner)
                )
                fix = owners_down_fix(checkup, cluster, [owner], addresses[:1])
                yield FindingDraft(slots_text(slots), evidence, fix, about=addresses)


def _not_created(checkup: Checkup) -> FindingDraft | None:
    """Reports servers in Cluster mode that were never joined: each lists only itself, and owns no slot."""
    members = cluster_members(checkup.servers)
    if not members or any(len(view.nodes) != 1 or view.me.slots for _, view in members):
        return None
    nodes = [node for node, _ in members]
    addresses = [str(node.address) for node in nodes]
    command: str
    if checkup.spec:
        advice, command = tr("this joins them:"), Run("apply")
    elif len(nodes) < _MIN_PRIMARIES:
        advice = tr("run the check with all nodes to get the command that joins them:")
        command = Run("check", *addresses, "OTHER", "...")
    elif with_keys := [tr("{node} ({keys} keys)", node=node, keys=node.keys) for node in nodes if node.keys]:
        advice = tr("first save the data of {nodes}: only empty nodes can be joined", nodes=listed(with_keys))
        command = explain_command("slots-uncovered")
    else:
        replicas = len(nodes) // _MIN_PRIMARIES - 1
        options = ("--cluster-replicas", str(replicas)) if replicas else ()
        advice = tr("join them (the command shows its plan and asks first):")
        command = cluster_cli(checkup, nodes[0], "create", *addresses[1:], *options)
    return FindingDraft(
        listed(nodes),
        tr("it lists no other node and owns no hash slot (CLUSTER NODES)")
        if len(nodes) == 1
        else tr("each lists no other node and owns no hash slot (CLUSTER NODES)"),
        (advice, command),
        about=nodes,
        why=tr(
            "These servers were never joined to a Cluster, or lost their nodes.conf (a container without a volume). "
            "Applications get: CLUSTERDOWN Hash slot not served."
        ),
    )


def _separate_groups(checkup: Checkup) -> FindingDraft | None:
    """Reports groups of nodes that do not list each other, if together they own each slot exactly once."""
    groups = clusters(checkup)
    if len(groups) < 2 or not all(group.voters for group in groups):
        return None
    owners_of_each_slot = zip(*(group.slot_maps[0].owners for group in groups), strict=True)
    if any(sum(map(bool, owners)) != 1 for owners in owners_of_each_slot):
        return None
    nodes = [node for group in groups for node, _ in group.members]
    meet = partial(cli, checkup, nodes[0], "CLUSTER", "MEET")
    others = [group.members[0] for group in groups[1:]]
    meet_commands = [meet(checkup.ip_of(n), str(n.address.port), str(view.me.bus_port)) for n, view in others]
    return FindingDraft(
        listed(nodes),
        tr(
            "together they own all slots, but they form {count} groups that do not list each other (CLUSTER NODES)",
            count=len(groups),
        ),
        (tr("open the bus ports between the nodes, then join the groups:"), *meet_commands),
        about=(*nodes, *(line.address for group in groups for line in group.distinct_lines)),
        why=tr(
            "The Cluster was not created completely: a bus port was closed, or it is not the port plus 10000. "
            "Applications get CLUSTERDOWN."
        ),
    )


def _slots_of_flagged_owners(cluster: Cluster, flag: str) -> dict[str, list[int]]:
    """Returns owner ID -> slots, for the owners that a majority of the nodes show with this flag in CLUSTER NODES."""
    if flag not in cluster.flags:
        return {}
    marked = {
        i
        for i, lines in cluster.lines_by_id.items()
        if sum(flag in n.flags for _, n in lines) * 2 > len(lines)
    }
    return by_key((owner, slot) for slot, owner in enumerate(cluster.slot_maps[0].owners) if owner in marked)


def _owners_without_address(checkup: Checkup, cluster: Cluster) -> Iterator[FindingDraft]:
    """Reports slots whose owner has the flag noaddr.

    Nodes drop a peer's address when another node ID answers there. They might never mark that peer as failed.
    """
    for owner, slots in _slots_of_flagged_owners(cluster, "noaddr").items():
        if owner not in cluster.members_by_id:
            shard = [
                owner,
                *(i for i, lines in cluster.lines_by_id.items() if lines[0][1].primary_id == owner),
            ]
            yield FindingDraft(
                slots_text(slots),
                tr("their owner {owner} has no address (noaddr in CLUSTER NODES)", owner=owner[:8]),
                Run("apply") if checkup.spec else _rejoin_fix(checkup, cluster, shard, slots),
                about=shard,
                why=tr(
                    "A server with a new node ID runs at the owner's address, usually because nodes.conf was lost. "
                    "Applications get CLUSTERDOWN, or MOVED to the address :0."
                ),
            )


def _rejoin_fix(checkup: Checkup, cluster: Cluster, shard: list[str], slots: list[int]) -> Fix:
    """Returns the fix that gives the slots back to a server that has lost its nodes.conf.

    ``shard`` has the old node IDs of the shard. The ID of the primary comes first.
    """
    # If possible, send the commands to a node of another shard.
    entry_node, view = min(cluster.members, key=lambda member: member[1].my_id in shard)
    if (replica := newest_replica(cluster, shard[0])) and replica.keys:
        return tr("promote its replica {replica}:", replica=replica), promote_command(
            checkup, cluster, replica
        )
    # without nodes.conf, a server claims the slots of the keys that it loads
    restarted = [
        node
        for node, own in cluster_members(checkup.servers)
        if len(own.nodes) == 1 and {s for part in own.me.slots for s in part} <= set(slots)
    ]
    if not restarted:
        return (
            tr(
                "run the check with all restarted servers of this shard to get the commands that join them again:"
            ),
            Run("check", entry_node.address, "RESTARTED:PORT", "..."),
        )
    node = newest_copy(restarted) or restarted[0]
    add_slots = (
        "sed 's/^/CLUSTER ADDSLOTS /' | " + cli(checkup, node, "--pipe") + " 2>&1 | grep -v 'already busy'"
    )
    return (
        tr(
            "{node} has {keys} keys. If another server or a backup has more of this shard, use that data first. "
            "Otherwise give {node} the slots, remove the old IDs, and join it:",
            node=node,
            keys=node.keys,
        ),
        *(Command(f"seq {part.first} {part.last} | " + add_slots) for part in to_ranges(slots)),
        # these replicas are empty, and a replica cannot forget its primary
        *(cli(checkup, n, "CLUSTER", "RESET") for i in shard for n in cluster.members_by_id.get(i, [])),
        *forget_commands(checkup, entry_node, shard),
        meet_command(checkup, cluster, node, view.my_id),
    )


@rule("slots-open", "error", needs=("cluster",))
def slots_open(checkup: Checkup) -> Iterator[FindingDraft]:
    for cluster in clusters(checkup):
        for (source, target), open_slots in by_key(_open_slots(cluster)).items():
            sides = by_key(((side, node.name), slot) for side, node, slot in open_slots)
            evidence = "; ".join(
                tr("{slots} {side} at {node}", slots=slots_text(slots), side=side, node=name)
                for (side, name), slots in sides.items()
            )
            entry_node = next(
                (n for i in (source, target) for n in cluster.members_by_id.get(i, [])), cluster.first_node
            )
            yield FindingDraft(
                slots_text({slot for _, _, slot in open_slots}),
                tr(
                    "from {source} to {target}: {evidence} (CLUSTER NODES)",
                    source=cluster.name_of(source),
                    target=cluster.name_of(target),
                    evidence=evidence,
                ),
                (tr("if no move is running, finish it:"), Run("reshard"))
                if checkup.spec
                else (
                    *_move_keys_fix(checkup, cluster, source, target),
                    cluster_cli(checkup, entry_node, "fix"),
                ),
                repairs=[
                    partial(cancel_move, cluster, n, slot)
                    for side, n, slot in open_slots
                    if side == "importing"
                ],
            )


def _open_slots(cluster: Cluster) -> Iterator[tuple[tuple[str, str], tuple[str, Node, int]]]:
    """Yields ((source ID, target ID), ("migrating" or "importing", the node that reports it, slot))."""
    for node, view in cluster.members:
        # since Valkey 8, replicas also report the moves of their primary
        owner = view.me.primary_id or view.my_id
        yield from (((owner, other), ("migrating", node, slot)) for slot, other in view.me.migrating.items())
        yield from (((other, owner), ("importing", node, slot)) for slot, other in view.me.importing.items())


def _move_keys_fix(checkup: Checkup, cluster: Cluster, source: str, target: str) -> tuple[str, ...]:
    """Returns the steps to run before ``redis-cli --cluster fix``, which stops at a key that differs on the two nodes.

    Its option ``--cluster-replace`` is unsafe: it keeps the values of the node with fewer keys, which may be old.
    """
    advice = tr("if no move is running, finish it")
    with_keys = {v.my_id: (n, v.me) for n, v in cluster.members if n.keys}
    if source not in with_keys or target not in with_keys:  # a key can differ only if both nodes have keys
        return (f"{advice}:",)
    owner, _ = with_keys[source]
    _, target_line = with_keys[target]
    slots = [str(s) for s in target_line.importing if all(m.owners[s] == source for m in cluster.slot_maps)]
    if not slots:
        return (f"{advice}:",)
    client, to = cli(checkup, owner), target_line.address
    migrate = f"MIGRATE {shlex.quote(to.host)} {to.port}"
    auth = f"AUTH2 {shlex.quote(user)}" if (user := login_user_name(checkup, owner)) else "AUTH"
    return (
        tr(
            '{advice}. A key that is on both nodes ("Target key exists") keeps the value that clients '
            "read now, from {owner}; the value on the other node is overwritten:",
            advice=advice,
            owner=owner,
        ),
        Command(f"for slot in {' '.join(slots)}; do"),
        Command(f"{client} CLUSTER SETSLOT $slot MIGRATING {shlex.quote(target)}"),
        Command(f"{client} --no-raw CLUSTER GETKEYSINSLOT $slot {owner.keys} |"),
        Command("sed -n 's/^ *[0-9]*) //p' | while read -r key; do"),
        Command(f"""printf '%s ' {migrate} "$key" 0 60000 REPLACE"""),
        Command(f"""printf '%s\\n' "${{REDISCLI_AUTH:+{auth} '${{REDISCLI_AUTH:?}}'}}" """),
        Command(f"done | {client} | uniq; done"),
    )


@rule("slots-disputed", "error", needs=("cluster",))
def slots_disputed(checkup: Checkup) -> Iterator[FindingDraft]:
    for cluster in clusters(checkup):
        for slots, opinions in _disputes(cluster):
            evidence = "; ".join(
                tr(
                    "{owners} owns them according to {nodes}",
                    owners=listed(map(cluster.name_of, owners)),
                    nodes=listed(nodes),
                )
                if any(owners)
                else tr("no node owns them according to {nodes}", nodes=listed(nodes))
                for owners, nodes in opinions
            )
            fix = (
                tr(
                    "check which node has the keys, because the node that loses a slot deletes its keys in that slot:"
                ),
                *on_every_node(checkup, cluster.first_node, "CLUSTER", "COUNTKEYSINSLOT", str(slots[0])),
                tr("then open the bus ports between the nodes. If the conflict remains:"),
                explain_command("slots-disputed"),
            )
            yield FindingDraft(slots_text(slots), tr("{evidence} (CLUSTER NODES)", evidence=evidence), fix)


def _disputes(cluster: Cluster) -> Iterator[tuple[list[int], list[tuple[list[str], list[Node]]]]]:
    """Yields disputed slots, and each opinion about them: the IDs of their owners, and the nodes that say so."""
    if len(cluster.slot_maps) == 1:
        return
    # (the owner ID according to each slot map) -> the slots with exactly these owners
    disputed = by_key(
        (owners, slot)
        for slot, owners in enumerate(zip(*(m.owners for m in cluster.slot_maps), strict=True))
        if owners.count(owners[0]) != len(owners)
    )
    # Slots that are missing from the same slot maps form one dispute, even if the other maps give them different owners.
    merged: dict[tuple[str, ...], list[tuple[str, ...]]] = defaultdict(list)
    for owners in disputed:
        single_owner = len(set(owners) - {""}) == 1
        merged[tuple("*" if owner else "" for owner in owners) if single_owner else owners].append(owners)
    for variants in merged.values():
        maps = zip(variants[0], cluster.slot_maps, strict=True)
        opinions = by_key((owner, node) for owner, slot_map in maps for node in slot_map.reporters)
        slots = [slot for owners in variants for slot in disputed[owners]]
        owner_ids = [next(filter(None, owners)) for owners in variants]
        is_merged = len(variants) > 1
        yield (
            slots,
            [(owner_ids if owner and is_merged else [owner], nodes) for owner, nodes in opinions.items()],
        )


@rule("slots-unbalanced", "info", needs=("cluster",))
def slots_unbalanced(checkup: Checkup) -> Iterator[FindingDraft]:
    for cluster in clusters(checkup):
        primaries = [(node, view.me.slot_count) for node, view in cluster.members if view.me.is_primary]
        counts = [count for _, count in primaries if count]
        if len(primaries) < 2 or not counts:
            continue
        average = sum(counts) / len(counts)
        outliers = [(n, count) for n, count in primaries if abs(count - average) > _MAX_IMBALANCE * average]
        if not outliers:
            continue
        rebalance = partial(cluster_cli, checkup, cluster.first_node, "rebalance")
        fix: Fix = rebalance("--cluster-use-empty-masters")
        if checkup.spec:
            fix = Run("reshard", "--rebalance")
        elif no_replica := [node for node, count in primaries if not count and not checkup.replicas_of(node)]:
            # do not move keys to a primary without a replica
            fix = (
                tr(
                    "first give {primaries} a replica. To rebalance only the other primaries:",
                    primaries=listed(no_replica),
                ),
                rebalance(),
            )
        shares = listed(f"{node} {count}" for node, count in outliers)
        evidence = tr(
            "slots: {shares}; the average of primaries with slots is {average:.0f} (CLUSTER NODES)",
            shares=shares,
            average=average,
        )
        yield FindingDraft(listed(node for node, _ in outliers), evidence, fix)


@rule("full-coverage", "info", needs=("config", "cluster"))
def full_coverage(checkup: Checkup) -> Iterator[FindingDraft]:
    name = "cluster-require-full-coverage"
    nodes = [node for node, view in checkup.servers if view.cluster and node.setting(name) == "yes"]
    if nodes and sum(1 for _, view in checkup.primaries if view.cluster and view.cluster.me.slots) > 1:
        yield FindingDraft(listed(nodes), f"{name} yes (CONFIG GET)", set_on_each(checkup, nodes, name, "no"))
