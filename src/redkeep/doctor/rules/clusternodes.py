"""Rules on Cluster nodes that are down, are listed by only some nodes, or belong to another Cluster."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from functools import partial

from redkeep.doctor.rulehelpers.clusterfixes import cluster_cli, meet
from redkeep.doctor.rulehelpers.clusterviews import Cluster, by_group, clusters, is_blank
from redkeep.doctor.rulehelpers.commands import cli, explain_command
from redkeep.doctor.rulehelpers.dataloss import contested_slots, forget_risk, meet_risk
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.doctor.rulehelpers.startadvice import start_advice
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import Command, by_key, listed
from redkeep.model.topology import BUS_OFFSET, Address, ClusterView

#: Flags of entries that have no reachable node.
_LEFTOVER = frozenset({"handshake", "noaddr"})
#: Maximum number of CLUSTER FORGET commands in one fix.
_MAX_FORGET = 3


@rule("node-failing", "error", needs=("cluster",))
def node_failing(checkup: Checkup) -> Iterator[Issue]:
    for cluster in clusters(checkup):
        if not cluster.flags & {"fail", "fail?"}:
            continue
        marked: dict[tuple[tuple[str, tuple[str, ...]], ...], list[str]] = defaultdict(list)
        for node_id, lines in cluster.lines.items():
            flags = {
                flag: tuple(
                    node.name for node, line in lines if flag in line.flags and "noaddr" not in line.flags
                )
                for flag in ("fail", "fail?")
            }
            if any(flags.values()):
                marked[tuple((flag, by) for flag, by in flags.items() if by)].append(node_id)
        for key, ids in marked.items():
            evidence = "; ".join(f"marked {flag} by {listed(by)}" for flag, by in key)
            up = [cluster.name(node_id) for node_id in ids if node_id in cluster.ids]
            yield Issue(
                listed(cluster.name(i) for i in ids),
                f"{evidence} (CLUSTER NODES)" + (f"; {listed(up)} answered here" if up else ""),
                "open its bus port to all nodes: it is up, but the others cannot reach it"
                if up
                else (
                    f"{start_advice(checkup, _addresses(cluster, ids))}. It joins again by itself. "
                    "If it is gone for good:",
                    explain_command("node-failing"),
                ),
                about=tuple(_addresses(cluster, ids)),
            )


def _addresses(cluster: Cluster, ids: list[str]) -> list[Address]:
    return list(dict.fromkeys(line.address for i in ids for _, line in cluster.lines[i] if line.address.host))


def _forget_fix(checkup: Checkup, cluster: Cluster, ids: list[str]) -> tuple[str, ...]:
    """Returns CLUSTER FORGET commands for all nodes, or the reason why that is unsafe."""
    if reason := next((f"{cluster.name(i)}: {r}" for i in ids if (r := forget_risk(cluster, i))), ""):
        return (
            f"the other nodes must not forget this node ({reason}). How to bring it back or replace it:",
            explain_command("node-failing"),
        )
    command = partial(cluster_cli, checkup, cluster.members[0][0], "call", "CLUSTER", "FORGET")
    return "if it is gone for good, make all other nodes forget it:", *map(command, ids[:_MAX_FORGET])


@rule("node-stale", "warning", needs=("cluster",))
def node_stale(checkup: Checkup) -> Iterator[Issue]:
    for cluster in clusters(checkup):
        yield from _leftovers(checkup, cluster)
        yield from _partly_listed(checkup, cluster)


def _leftovers(checkup: Checkup, cluster: Cluster) -> Iterator[Issue]:
    """Nodes in handshake (with an ID that changes at every attempt), or without an address."""
    for flag, state in (("handshake", "in handshake"), ("noaddr", "without address")):
        listed_by: dict[str, list[Node]] = defaultdict(list)
        for node_id, lines in cluster.lines.items() if flag in cluster.flags else ():
            for node, line in lines:
                if flag in line.flags:
                    listed_by[str(line.address) if flag == "handshake" else node_id].append(node)
        for holders, keys in by_group(listed_by).items():
            yield Issue(
                listed(keys),
                f"{state} for {listed(holders)} (CLUSTER NODES)",
                "open the bus port there; if no node should be there, the entry expires: redkeep explain node-stale"
                if flag == "handshake"
                else _forget_fix(checkup, cluster, keys),
                about=(*keys, *_addresses(cluster, keys)) if flag == "noaddr" else tuple(keys),
                why="This is an entry of a former node, or of one whose bus port cannot be reached. It has no vote, and may "
                "come back later.",
            )


def _partly_listed(checkup: Checkup, cluster: Cluster) -> Iterator[Issue]:
    total = len(cluster.members)
    lacking: dict[str, list[Node]] = {}
    for node_id, reports in cluster.entries.items():
        if sum(len(nodes) for _, nodes in reports) == total or all(
            line.flags & _LEFTOVER for line, _ in reports
        ):
            continue
        listed_by = {node.name for _, nodes in reports for node in nodes}
        lacking[node_id] = [node for node, _ in cluster.members if node.name not in listed_by]
    for holders, ids in by_group({i: nodes for i, nodes in lacking.items() if nodes}).items():
        alive = [i for i in ids if i in cluster.ids]
        first = next(n for n, _ in cluster.members if n.name == holders[0])
        yield Issue(
            listed(cluster.name(i) for i in ids),
            f"not known to {listed(holders)}, but known to the rest of the {total} nodes (CLUSTER NODES)",
            _meet_fix(checkup, cluster, first, alive[0]) if alive else _forget_fix(checkup, cluster, ids),
            about=tuple(_addresses(cluster, ids)),
            why="Nodes share their node lists, so this node will reappear on all of them. Until then, "
            "some nodes send no client there, and do not notice if it fails.",
        )


def _meet_fix(checkup: Checkup, cluster: Cluster, node: Node, other: str) -> Fix:
    if slots := contested_slots(cluster, other):
        return (
            f"first save the keys of {slots} slots that both this node and others claim: one side "
            "deletes its keys when they meet",
            explain_command("slots-disputed"),
        )
    return meet(checkup, cluster, node, other)


@rule("foreign-node", "error", needs=("cluster",))
def foreign_node(checkup: Checkup) -> Iterator[Issue]:
    all_clusters = clusters(checkup)
    for cluster in all_clusters:
        yield from _duplicate_ids(checkup, cluster)
        yield from _not_in_file(checkup, cluster)
    yield from _other_clusters(checkup, all_clusters)


def _duplicate_ids(checkup: Checkup, cluster: Cluster) -> Iterator[Issue]:
    for node_id, nodes in cluster.ids.items():
        if len({n.live_view.run_id for n in nodes if n.live_view}) > 1:
            yield Issue(
                listed(nodes),
                f"the same node ID {node_id[:12]} (CLUSTER NODES) with different run IDs (INFO server)",
                _duplicate_id_fix(checkup, cluster, node_id, nodes),
                why="One server has a copy of the other's nodes.conf. The Cluster regards both as one node: clients are "
                "sent to one or the other, and each has its own data.",
            )


def _duplicate_id_fix(checkup: Checkup, cluster: Cluster, node_id: str, nodes: list[Node]) -> Fix:
    """Gives each empty clone a new node ID. Servers refuse CLUSTER RESET on a primary that has keys."""
    with_keys = [n for n in nodes if n.live_view and n.live_view.keys]
    empty = [n for n in nodes if n.live_view and not n.live_view.keys and n.live_view.role == "primary"]
    if len(with_keys) + len(empty) < len(nodes) or len(with_keys) > 1:
        keys = listed(f"{n} has {n.live_view.keys} keys" for n in nodes if n.live_view)
        return f"{keys}: delete nothing, and first check which server clients use", explain_command(
            "foreign-node"
        )
    original = with_keys[0] if with_keys else empty[0]
    other = next((i for i in cluster.ids if i != node_id), node_id)
    commands: list[str] = []
    for copy in (n for n in empty if n is not original):
        commands.append(
            f"{copy} is an empty copy of {original}. It gets an ID of its own, and joins as a new node:"
        )
        commands.append(cli(checkup, copy, "CLUSTER", "RESET", "HARD"))
        commands.append(meet(checkup, cluster, copy, other))
    return tuple(commands)


def _not_in_file(checkup: Checkup, cluster: Cluster) -> Iterator[Issue]:
    if checkup.spec is None:
        return
    places = _known_addresses(checkup)
    foreign: dict[str, list[Node]] = {}
    for node_id, lines in cluster.lines.items():
        gone = all(line.flags & _LEFTOVER for _, line in lines)
        known = any((line.address.host, line.address.port) in places for _, line in lines)
        if node_id not in cluster.ids and not gone and not known:
            foreign[node_id] = [node for node, _ in lines]
    for holders, ids in by_group(foreign).items():
        yield Issue(
            listed(cluster.name(i) for i in ids),
            f"known to {listed(holders)} (CLUSTER NODES), but not in the deployment file",
            (
                "if these nodes belong here, add them to the file. Otherwise block the Cluster bus to them, then:",
                *_forget_fix(checkup, cluster, ids),
            ),
            why="Two Clusters whose nodes know each other become one: hash slots and replicas of one go to the other.",
        )


def _known_addresses(checkup: Checkup) -> set[tuple[str, int]]:
    """Addresses that nodes of the deployment file may announce."""
    addresses = {(n.address.host, n.address.port) for n in checkup.nodes}
    for host in checkup.spec.hosts if checkup.spec else ():
        ports = [n.address.port for n in checkup.nodes if n.host == host.name]
        addresses |= {(a, port) for a in (host.private, host.public) if a for port in ports}
    return addresses


def _other_clusters(checkup: Checkup, all_clusters: list[Cluster]) -> Iterator[Issue]:
    """Reports nodes of another Cluster at addresses that belong to the largest Cluster."""
    if len(all_clusters) < 2:
        return
    main = all_clusters[0]
    id_at = {line.address: node_id for node_id, lines in main.lines.items() for _, line in lines}
    for cluster in all_clusters[1:]:
        for node, view in cluster.members:
            expected_id = id_at.get(node.address, "")
            # two Clusters are fine if the user named both
            if expected_id or checkup.spec is not None or (main.voters and is_blank(node)):
                yield _foreign_issue(checkup, main, node, view, expected_id)


def _foreign_issue(checkup: Checkup, main: Cluster, node: Node, view: ClusterView, expected_id: str) -> Issue:
    others = len(view.nodes) - 1
    knows = f"it knows {others} other nodes, none of this Cluster" if others else "it knows no other node"
    expected = (
        f", where {listed(n for n, _ in main.members)} expect {expected_id[:12]}" if expected_id else ""
    )
    return Issue(
        node.name,
        f"its node ID is {view.my_id[:12]} (CLUSTER NODES){expected}; {knows}",
        _join_fix(checkup, main, node),
        about=(node, *_replaced_ids(main), *_without_replica(main)[:1]) if is_blank(node) else (),
        why="It belongs to another Cluster, or it has lost its nodes.conf. Clients that are sent there get the wrong data, "
        "or none.",
    )


def _join_fix(checkup: Checkup, main: Cluster, node: Node) -> Fix:
    if reason := meet_risk(node):
        return f"do not join it to this Cluster: {reason}", explain_command("foreign-node")
    if checkup.spec:
        return "redkeep apply lets it join again"
    primaries = _without_replica(main)
    if not (primaries and primaries[0].live_view and primaries[0].live_view.cluster):
        return "if this node is yours:", meet(checkup, main, node, main.members[0][1].my_id)
    primary_id = primaries[0].live_view.cluster.my_id
    forget = partial(cluster_cli, checkup, primaries[0], "call", "CLUSTER", "FORGET")
    return (
        f"if this node is yours, join it as the replica of {primaries[0]}, which has none:",
        *map(forget, _replaced_ids(main)[:_MAX_FORGET]),
        meet(checkup, main, node, primary_id),
        Command(f"sleep {_HANDSHAKE_S}"),
        cli(checkup, node, "CLUSTER", "REPLICATE", primary_id),
    )


#: Time for a CLUSTER MEET to complete. Until then, CLUSTER REPLICATE answers "Unknown node".
_HANDSHAKE_S = 2


def _replaced_ids(cluster: Cluster) -> list[str]:
    """Returns the IDs that can be forgotten because a server with another ID answers at their address."""
    return [
        node_id
        for node_id, lines in cluster.entries.items()
        if any("noaddr" in line.flags for line, _ in lines) and not forget_risk(cluster, node_id)
    ]


def _without_replica(cluster: Cluster) -> list[Node]:
    """Returns the primaries that own slots and have no running replica. Those that were promoted last come first."""
    replicated = {view.me.primary_id for _, view in cluster.members}
    newest_first = sorted(cluster.members, key=lambda member: -member[1].me.config_epoch)
    return [node for node, view in newest_first if view.me.slots and view.my_id not in replicated]


@rule("bus-unreachable", "error", needs=("cluster",))
def bus_unreachable(checkup: Checkup) -> Iterator[Issue]:
    blocked: dict[str, list[str]] = defaultdict(list)
    for (host, name), visit in checkup.bus_paths.items():
        if visit.outcome not in ("open", "refused"):
            blocked[name].append(f"{host} ({visit.detail or visit.outcome})")
    for node, view in checkup.servers:
        for line in view.cluster.nodes if view.cluster else ():
            if line.link_up or "handshake" in line.flags:
                continue
            other = checkup.by_id(line.id)
            if other is not None and other is not node:
                blocked[other.name].append(f"{node.name} (link disconnected in its CLUSTER NODES)")
    by_name = {n.name: n for n in checkup.nodes}
    for name, seen_by in blocked.items():
        target = by_name.get(name)
        bus = target.address.port + BUS_OFFSET if target else 0
        if target and target.live_view and target.live_view.cluster:
            bus = target.live_view.cluster.me.bus_port
        yield Issue(
            name,
            f"its bus, port {bus}, cannot be reached from {listed(seen_by)}",
            f"open TCP port {bus} of {target.address.host if target else name} to all nodes of the Cluster, and check "
            "cluster-announce-bus-port where a NAT or a container is in between",
        )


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
        node.live_view.cluster.my_id
        for node in (nodes[0], nodes[-1])
        if node.live_view and node.live_view.cluster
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
