"""Compares the CLUSTER NODES output of all nodes of a Cluster. The output of one node is its *view*.

A *line* of a view describes one node. 200 nodes report 40,000 lines, so each view is read once, and equal lines are merged.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property

from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.model.slots import SLOTS, SlotRange, to_ranges
from redkeep.model.topology import ClusterNode, ClusterView
from redkeep.model.values import Value
from redkeep.observe.clusterlines import ReportedLine, cluster_members, group_lines, reported_lines

#: A node that answered, and its view.
Member = tuple[Node, ClusterView]

#: Maximum number of slot ranges in a message.
_MAX_RANGES = 8


class SlotMap(Value):
    """``owners[slot]`` is the node ID of the slot's owner (empty if none), in the views of the ``reporters``."""

    owners: tuple[str, ...]
    reporters: tuple[Node, ...]


class Cluster(Value):
    """A group of connected nodes. Two nodes are connected if the view of one of them lists the other.

    ``members`` has the nodes that answered. ``reports_by_id`` maps each listed node ID to the distinct lines about
    that node, each with the members that report the line.
    """

    members: tuple[Member, ...]
    reports_by_id: Mapping[str, list[ReportedLine]]

    @property
    def first_node(self) -> Node:
        """For callers that need one node of the Cluster, no matter which."""
        return self.members[0][0]

    @cached_property
    def lines_by_id(self) -> Mapping[str, list[tuple[Node, ClusterNode]]]:
        """For each node ID, the members that list it, each with its own line about that ID."""
        order = {node.name: place for place, (node, _) in enumerate(self.members)}
        pairs = {
            i: [(node, line) for line, nodes in reports for node in nodes]
            for i, reports in self.reports_by_id.items()
        }
        return {i: sorted(each, key=lambda pair: order[pair[0].name]) for i, each in pairs.items()}

    @cached_property
    def distinct_lines(self) -> list[ClusterNode]:
        return [line for reports in self.reports_by_id.values() for line, _ in reports]

    @cached_property
    def flags(self) -> frozenset[str]:
        """The flags that occur in any line. A rule can skip its search if a flag does not occur."""
        return frozenset(flag for line in self.distinct_lines for flag in line.flags)

    @cached_property
    def members_by_id(self) -> Mapping[str, list[Node]]:
        """The members with each node ID; usually one. If an ID is missing here, its node did not answer."""
        return by_key((view.my_id, node) for node, view in self.members)

    @cached_property
    def member_names(self) -> frozenset[str]:
        return frozenset(node.name for node, _ in self.members)

    @cached_property
    def replicated_ids(self) -> frozenset[str]:
        """IDs of the nodes that have a replica in any view."""
        return frozenset(line.primary_id for line in self.distinct_lines)

    @cached_property
    def slot_maps(self) -> list[SlotMap]:
        """The distinct slot maps, the most common first."""
        # A claim is a node ID with its slots. The other fields of a line differ between views, and are ignored.
        # Each claim gets a number, because numbers are faster to compare. A line without slots gets -1.
        claims: dict[tuple[str, tuple[SlotRange, ...]], int] = {}
        claim_of_line = {
            id(line): claims.setdefault((line.id, line.slots), len(claims)) if line.slots else -1
            for line in self.distinct_lines
        }
        by_claims = by_key(
            (frozenset(map(claim_of_line.__getitem__, map(id, view.nodes))) - {-1}, (node, view))
            for node, view in self.members
        )
        groups = sorted(by_claims.values(), key=len, reverse=True)
        slot_maps = []
        for group in groups:
            _, view = group[0]
            slot_maps.append(SlotMap(_slot_owners(view), tuple(node for node, _ in group)))
        return slot_maps

    @cached_property
    def voters(self) -> frozenset[str]:
        """The IDs of the primaries that own slots. Only they vote in a failover."""
        return frozenset(self.slot_maps[0].owners) - {""}

    @property
    def primaries_without_vote(self) -> list[Node]:
        """The primaries that answered and own no slots."""
        return [n for n, view in self.members if view.me.is_primary and not view.me.slots]

    @property
    def has_majority(self) -> bool:
        """Whether more than half of the voters answered."""
        return len(self.voters & self.members_by_id.keys()) * 2 > len(self.voters)

    def name_of(self, node_id: str) -> str:
        """Returns the node's name if known, else its address and short ID."""
        owners = self.members_by_id.get(node_id)
        if owners:
            return owners[0].name
        lines = self.reports_by_id.get(node_id, [])
        address = next((str(line.address) for line, _ in lines if line.address.host), "")
        return f"{address} ({node_id[:8]})" if address else tr("node ({id})", id=node_id[:8])


def clusters(checkup: Checkup) -> list[Cluster]:
    """Returns the Clusters that the observed nodes form, the largest first."""
    return checkup.cached(_find_clusters)


def _find_clusters(checkup: Checkup) -> list[Cluster]:
    """Groups the connected nodes with the union-find algorithm."""
    members = cluster_members(checkup.servers)
    parent = {view.my_id: view.my_id for _, view in members}
    id_by_name = {node.name: view.my_id for node, view in members}
    components = len(parent)

    def root(node_id: str) -> str:
        while parent[node_id] != node_id:
            parent[node_id] = parent[parent[node_id]]
            node_id = parent[node_id]
        return node_id

    for line, nodes in reported_lines(checkup):
        if components == 1:
            break
        if line.id in parent and "handshake" not in line.flags:
            for node in nodes:
                listed_root, reporter_root = root(line.id), root(id_by_name[node.name])
                if listed_root != reporter_root:
                    parent[listed_root] = reporter_root
                    components -= 1
    parts = by_key((root(view.my_id), (node, view)) for node, view in members)
    reports = [reported_lines(checkup)] if len(parts) == 1 else [group_lines(part) for part in parts.values()]
    result = [
        Cluster(tuple(part), by_key((entry[0].id, entry) for entry in lines))
        for part, lines in zip(parts.values(), reports, strict=True)
    ]
    return sorted(result, key=lambda cluster: -len(cluster.members))


def is_blank_node(node: Node) -> bool:
    """Whether this Cluster node has no keys and no slots, and lists no other node."""
    return bool(node.cluster and len(node.cluster.nodes) == 1 and not node.keys and not node.cluster.me.slots)


def _slot_owners(view: ClusterView) -> tuple[str, ...]:
    owners = [""] * SLOTS
    for line in view.nodes:
        for part in line.slots:
            owners[part.first : part.last + 1] = [line.id] * part.size
    return tuple(owners)


def slots_text(slots: Iterable[int]) -> str:
    """Returns a text such as "slot 5" or "slots 0-99, 200 and 3 more ranges"."""
    ranges = to_ranges(slots)
    shown = ", ".join(map(str, ranges[:_MAX_RANGES]))
    if len(ranges) > _MAX_RANGES:
        return tr("slots {ranges} and {count} more ranges", ranges=shown, count=len(ranges) - _MAX_RANGES)
    if sum(r.size for r in ranges) > 1:
        return tr("slots {ranges}", ranges=shown)
    return tr("slot {slot}", slot=shown)
