"""Plans the change from standalone or Sentinel to a Cluster of one shard. ``scaling.py`` adds the other shards later.

1. The Sentinels stop.
2. One replica, the deputy, restarts in Cluster mode. Its nodes.conf names the primary, the origin, so it still follows it.
3. The origin is fenced, and the deputy takes all hash slots (hostscripts/migrate/cutover.sh).
4. The origin restarts in Cluster mode, and gets its role back, because applications have its address.
5. The other replicas restart in Cluster mode.

The node IDs of these two servers show their parts, so nothing else is stored. hostscripts/gate/growth.sh handles a crash
of either one. A server without a replica restarts as the owner of all slots.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Literal

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.health import Advice, as_text
from redkeep.model.plan import Step
from redkeep.model.topology import Address, Observed
from redkeep.planning.cluster import cluster_views
from redkeep.planning.copies.bestcopy import best_copy, why_chosen
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.edits.heldback import files_for
from redkeep.planning.engine.upgrade import awaits_engine
from redkeep.planning.growth.forms import cluster_members, serves_keys, silent_only_primary
from redkeep.planning.placement.removal import removal_steps
from redkeep.planning.provision import changed_files, is_displaced, is_removed

#: The origin has the config epoch 1, so the deputy takes the slots with this one. Each later election has a higher one.
_DEPUTY_EPOCH = 2


def node_id(desired: Desired, node: DesiredNode, part: Literal["origin", "deputy", "other"]) -> str:
    return hashlib.sha256(f"{desired.deployment_id} {node.name} {part}".encode()).hexdigest()[:40]


def unconverted(desired: Desired) -> list[DesiredNode]:
    return [node for node in desired.all_servers if node.plain_files]


def is_converting(desired: Desired, observed: Observed) -> bool:
    """Also true once the only primary is lost, because the same steps then choose its successor."""
    silent = silent_only_primary(desired, observed) if desired.lost_hosts else None
    is_lost = silent and silent.host in desired.lost_hosts
    return bool(unconverted(desired) or _owed_role(desired, observed) or is_lost)


def conversion_steps(desired: Desired, observed: Observed, provision: Sequence[Step]) -> Iterator[Step]:
    """Yields the whole plan while ``is_converting``. ``provision`` are the steps for hosts, files and starts."""
    old = [*unconverted(desired), *cluster_members(desired, observed)]
    silent = [node for node in old if node.name not in observed.views]
    # New nodes start last. They are empty primaries, which the start gate of a plain server could follow.
    names = {node.name for node in old}
    starts = [step for step in provision if step.stage == "start"]
    own_starts = [step for step in starts if step.node in names]
    yield from (step for step in provision if step not in starts)
    for node in unconverted(desired):
        if node in desired.leaving and changed_files(files_for(node, observed), observed.facts[node.host]):
            yield node.step("files", "write-files", tr("its scripts must not wait for Sentinels"))
    if silent or own_starts:
        for step in own_starts or (node.step("start", "start", tr("it is not running")) for node in silent):
            yield replace(step, why=step.why + tr("; the other steps to a Cluster are planned once it runs"))
        return
    yield from (step for step in removal_steps(desired, observed) if step.stage == "unmonitor")
    yield from _role_steps(desired, observed, old)
    yield from starts


def _role_steps(desired: Desired, observed: Observed, old: Sequence[DesiredNode]) -> Iterator[Step]:
    views, plain = observed.views, unconverted(desired)
    primaries = [node for node in old if serves_keys(views[node.name])]
    if len(primaries) > 1:
        raise RefusedError(
            tr(
                "more than one server is a primary with data of its own, and Redkeep cannot decide which data is right"
            ),
            where=listed(node.name for node in primaries),
            next=tr(
                "compare them by hand, make the others replicas with REPLICAOF, and run {apply} again",
                apply=Run("apply"),
            ),
        )
    if not primaries:

        def usual_order(node: DesiredNode) -> tuple[bool, bool]:
            cluster = views[node.name].cluster
            return not (cluster and cluster.my_id == node_id(desired, node, "origin")), node not in plain

        replicas = [node for node in old if views[node.name].role == "replica"]
        best = best_copy(observed, sorted(replicas or old, key=usual_order))
        assert best is not None
        yield best.step("convert", "resume-writes", why_chosen(desired, observed, best))
        return
    primary, joins = primaries[0], tr("it restarts in Cluster mode, as a replica")
    if len(old) == 1:
        why = tr("it saves its keys, and restarts in Cluster mode")
        why += tr("; it has no replica, so its data is unavailable until it runs again")
        yield primary.step("convert", "enable-cluster", why)
        return
    if primary in plain:
        origin = primary
        deputy = min(
            (node for node in old if node != origin),
            key=lambda node: (node in plain, not views[node.name].link_up, node in desired.leaving),
        )
        view = views[deputy.name]
        # A restart also gives a full sync to a replica that has failed to run a command, such as SELECT.
        has_skipped = view.info.get("unexpected_error_replies", "0") != "0"
        if deputy in plain or view.primary != origin.announced or has_skipped:
            yield deputy.step("convert", "enable-cluster", joins, primary=origin.name)
        why = tr("it is the primary while {node} restarts", node=origin.name)
        yield deputy.step("convert", "take-slots", why, primary=origin.name)
        pair: Sequence[DesiredNode] = (deputy, origin)
    else:
        pair = _owed_role(desired, observed)
    if pair:
        deputy, primary = pair
        if primary in plain:
            yield primary.step("convert", "enable-cluster", joins, primary=deputy.name)
        why = tr("it is the primary again, because applications have its address")
        yield primary.step("convert", "take-role-back", why, primary=deputy.name)
    for node in plain:
        if node not in pair:
            yield node.step("convert", "enable-cluster", joins, primary=primary.name)


def _owed_role(desired: Desired, observed: Observed) -> tuple[DesiredNode, ...]:
    """Returns the deputy and the origin, if the deputy has the slots, and has not given them back yet."""
    for name, view in cluster_views(desired, observed).items():
        if view.me.slots and view.me.config_epoch == _DEPUTY_EPOCH:
            deputy = desired.node(name)
            for node in desired.all_servers if view.my_id == node_id(desired, deputy, "deputy") else ():
                if view.by_id(node_id(desired, node, "origin")) and not is_removed(node, observed):
                    return deputy, node
    return ()


def check_conversion(desired: Desired, observed: Observed) -> None:
    """Raises ``RefusedError`` if the servers cannot restart in Cluster mode now."""
    has_begun = bool(cluster_members(desired, observed))
    for node in unconverted(desired):
        if view := observed.views.get(node.name):
            require_database_0(node, view.used_databases)
        stays = node.host in desired.spec.zones and not awaits_engine(desired, observed, node)
        if not has_begun and (not stays or is_displaced(node, observed)):
            raise RefusedError(
                tr(
                    "the change to a Cluster cannot also remove a host, change the engine, or repair a data folder"
                ),
                where=node.name,
                next=tr("apply that with the old mode first; nothing was changed"),
            )


def require_database_0(node: DesiredNode, used: Sequence[int]) -> None:
    if others := sorted(set(used) - {0}):
        raise RefusedError(
            tr("keys or connected clients use database {numbers}", numbers=listed(others)),
            where=node.name,
            next=tr("a Cluster has database 0 only: move those keys there, or use `mode: sentinel`"),
        )


def conversion_changes(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields what applications must do, in its order."""
    views = observed.views
    for node in unconverted(desired):
        if node.name in views and serves_keys(views[node.name]):
            yield tr("in Cluster mode, all keys of one command need the same hash slot, even with one shard")
            yield tr(
                "a client with the one address {address} cannot write while that server restarts and gets in sync",
                address=Address(node.network.for_clients, node.port),
            )
    owners = [view for view in cluster_views(desired, observed).values() if view.me.slots]
    if desired.joining and (unconverted(desired) or len(owners) == 1):
        text = tr("once hash slots move, applications need a Cluster client: {client}", client=Run("client"))
        if unconverted(desired):
            yield tr(
                "a Cluster client cannot connect before this change. To move applications one by one: apply "
                "`shards: 1`, give them Cluster clients, then raise `shards`"
            )
        yield text
        if desired.spec.settings.get("notify-keyspace-events"):
            yield tr(
                "in a Cluster, each primary announces only its own keys: subscribe to keyspace events on all"
            )


def one_shard_problem(desired: Desired) -> tuple[str, tuple[Advice, ...]]:
    if desired.spec.mode != "cluster" or desired.spec.shards > 1:
        return "", ()
    advice = Advice(tr("Once all applications have a Cluster client, write `shards: 3`"))
    return tr("a Cluster of one shard has no failover if the primary's host fails"), (advice,)


def one_shard_note(desired: Desired) -> str:
    return as_text(*one_shard_problem(desired))
