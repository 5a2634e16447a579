"""Which replicas of a Cluster log in as a user that only their own shard has.

A replica copies whatever answers at its primary's address. If that address comes to lead to another shard, this login
fails, and the replica keeps its data.
"""

from __future__ import annotations

from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.growth.tocluster import is_converting
from redkeep.planning.hostfiles.acl import shard_user
from redkeep.planning.hostfiles.managedconf import saved_settings


def common_logins(desired: Desired, observed: Observed) -> frozenset[str]:
    """Returns the servers that must log in as the user that all shards have."""
    if desired.spec.mode != "cluster" or desired.spec.is_local:
        return frozenset()
    if observed.adopted or is_converting(desired, observed) or _has_moved_replica(desired, observed):
        return frozenset(node.name for node in desired.all_servers)
    waiting = {node.shard for node in desired.all_servers if _lacks_user(desired, observed, node)}
    return frozenset(
        node.name
        for node in desired.servers
        if node.shard in waiting
        and saved_settings(observed.facts.get(node.host), node.paths).values.get("masteruser")
        != shard_user(node.shard)
    )


def _has_moved_replica(desired: Desired, observed: Observed) -> bool:
    """Whether a replica was given to another shard by hand."""
    views = {n.name: view.cluster for n, view in desired.answering_servers(observed) if view.cluster}
    shards = {view.my_id: desired.node(name).shard for name, view in views.items()}
    return any(
        shards.get(views[node.name].me.primary_id, node.shard) != node.shard
        for node in desired.servers
        if node.name in views
    )


def _lacks_user(desired: Desired, observed: Observed, node: DesiredNode) -> bool:
    """Whether a server that an earlier Redkeep has set up might refuse the shard's user."""
    facts, view = observed.facts.get(node.host), observed.views.get(node.name)
    if facts is None:
        return node not in desired.leaving
    users = view.acl if view else facts.saved_users(node.paths.acl)
    return bool(users) and not any(line.split()[1:2] == [shard_user(node.shard)] for line in users)
