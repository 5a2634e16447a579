"""Groups the lines of CLUSTER NODES. Each of N nodes reports N lines, and most lines repeat on every node."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.topology import ClusterNode, ClusterView, NodeView

#: A line, and the nodes that report it.
ReportedLine = tuple["ClusterNode", list["Node"]]


def group_lines(members: Iterable[tuple[Node, ClusterView]]) -> list[ReportedLine]:
    """Groups by object identity: ``cluster_node`` in wire/replies.py returns the same object for identical lines."""
    lines: dict[int, ClusterNode] = {}
    reporters: dict[int, list[Node]] = defaultdict(list)
    for node, view in members:
        object_ids = list(map(id, view.nodes))
        lines.update(zip(object_ids, view.nodes, strict=True))
        for object_id in object_ids:
            reporters[object_id].append(node)
    return [(line, reporters[object_id]) for object_id, line in lines.items()]


def cluster_members(answering: Iterable[tuple[Node, NodeView]]) -> list[tuple[Node, ClusterView]]:
    """Returns the servers that run in Cluster mode, with their Cluster views."""
    return [(n, v.cluster) for n, v in answering if v.cluster and v.role != "sentinel"]


def reported_lines(checkup: Checkup) -> list[ReportedLine]:
    return checkup.cached(_reported_lines)


def _reported_lines(checkup: Checkup) -> list[ReportedLine]:
    return group_lines(cluster_members(checkup.answering))
