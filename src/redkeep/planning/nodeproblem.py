"""Why a node keeps every other node from being restarted. A command and the hosts' window ask the same."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.model.topology import NodeView, Unreachable


def node_problem(view: NodeView | Unreachable) -> str:
    """Returns the words that follow the node's name, or an empty string."""
    if isinstance(view, Unreachable):
        return tr("does not answer ({reason})", reason=view.reason)
    if view.syncing:
        return tr("is still copying the data")
    if not view.link_up:
        return tr("has no link to its primary")
    if view.cluster is not None and not view.cluster.state_ok:
        return tr("reports that the Cluster is down")
    return ""
