"""Promotes a replica before anything else happens, if its primary has lost its files or its host.

After a host was reinstalled, or a node's folder was deleted, an empty server must not start at the primary's address: its
replicas would copy it. After ``apply --lost``, the engine might have no majority for a failover. The stages of these
steps (``run/steps/failover/successor.py``) come before any file is written, because systemd starts a failing server
again as soon as it has its files.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.model.topology import ClusterNode, NodeView, Observed
from redkeep.planning.cluster import cluster_views, entries_for
from redkeep.planning.copies.bestcopy import best_copy, data_age, doubt, has_copy
from redkeep.planning.datafiles.datadisk import missing_disk
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.quorum import can_elect
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.growth.tocluster import is_converting
from redkeep.planning.network.readdress import readdressed_hosts
from redkeep.planning.provision import has_no_data, is_started
from redkeep.planning.replication.replicas import current_primary


def successor_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Yields the steps that replace each primary that has lost its files or its host.

    Raises ``RefusedError`` if a server that might have the newest data cannot be asked.
    """
    if observed.adopted or readdressed_hosts(desired, observed):  # old addresses would name the wrong servers
        return
    cluster = desired.spec.mode == "cluster" and not is_converting(desired, observed)
    if cluster and (views := cluster_views(desired, observed)):
        running_ids = {view.my_id for view in views.values()}
        if all(n.id in running_ids for view in views.values() for n in view.nodes if n.slots):
            return
    empty = {n.name for n in desired.all_servers if has_no_data(n, observed, cluster=cluster)}
    given_up = desired.lost_hosts - observed.facts.keys()
    steps: dict[str, Step] = {}  # two lost primaries can need the same start
    gone = [
        node
        for node in desired.servers
        if node.name in empty or (cluster and _is_blank_member(observed.views.get(node.name)))
    ]
    # Sentinels that can elect do that by themselves. For standalone mode, see ``replication_steps``.
    entries = desired.sentinel_entries(observed.nodes).values()
    if cluster or (entries and not can_elect(entries)):
        gone += [node for node in desired.leaving if node.host in given_up and not node.sentinel]
    for node in gone:
        others = [
            n for n in desired.all_servers if n != node and n.name not in empty and n.host not in given_up
        ]
        planned = (_in_cluster if cluster else _in_replication)(desired, observed, node, others)
        steps |= {step.id: step for step in planned}
    yield from steps.values()


def _is_blank_member(view: NodeView | None) -> bool:
    """Whether an empty server runs already. The hash slots of its former ID still need an owner."""
    return bool(view and view.cluster and view.role == "primary" and not (view.keys or view.cluster.me.slots))


def _in_cluster(
    desired: Desired, observed: Observed, lost: DesiredNode, others: list[DesiredNode]
) -> Iterator[Step]:
    views = cluster_views(desired, observed)
    running_ids = {view.my_id for view in views.values()}
    replicas: list[DesiredNode] = []
    former: ClusterNode | None = None
    for node in others:
        view = views.get(node.name)
        source = desired.at(observed.views[node.name].primary) if view else None
        # The new machine of the lost server can have another address.
        if view and (source == lost or (source is None and node.shard == lost.shard)):
            entry = view.by_id(view.me.primary_id)
            if entry and entry.slots and entry.id not in running_ids:
                replicas.append(node)
                former = entry
    former = former or next(
        (
            e
            for view in views.values()
            for e in entries_for(lost, view)
            if e.slots and e.id not in running_ids
        ),
        None,
    )
    if former is None and views:
        return
    slot = former.slots[0].first if former else -1
    owners = [n for n in others if n.name in views and any(slot in r for r in views[n.name].me.slots)]
    if owners:  # the failover has happened
        if replicas:
            yield promotion_step(desired, observed, owners[0], lost)
        return
    entries = (e for view in views.values() for e in view.nodes if former and e.primary_id == former.id)
    listed = {server.name for entry in entries if (server := desired.at(entry.address))}
    silent = [n for n in others if (n.name in listed or n.shard == lost.shard) and _is_silent(observed, n)]
    yield from _steps(desired, observed, lost, replicas, silent)


def _in_replication(
    desired: Desired, observed: Observed, lost: DesiredNode, others: list[DesiredNode]
) -> Iterator[Step]:
    # A new server at the same address has no keys either, so only a lost host needs an empty replica as its successor.
    is_given_up = lost.host not in observed.facts
    copies = [
        n
        for n in others
        if (view := observed.views.get(n.name)) and (view.keys or (is_given_up and has_copy(view)))
    ]
    silent = [n for n in others if _is_silent(observed, n) and _might_be_a_copy(observed, n)]
    primary = None
    with suppress(RefusedError):  # two primaries: ``replication_steps`` reports that
        primary = current_primary(desired, observed) if copies or silent else None
    is_followed = any(desired.at(observed.views[n.name].primary) == lost for n in copies)
    if primary is None or not (primary == lost or is_followed):
        return
    if promoted := [n for n in copies if is_primary(observed, n)]:
        yield promotion_step(desired, observed, primary if primary in promoted else promoted[0], lost)
    elif primary == lost or primary.name in observed.views:
        yield from _steps(desired, observed, lost, copies, silent)


def _might_be_a_copy(observed: Observed, node: DesiredNode) -> bool:
    """A server whose file makes it a primary follows no address."""
    facts = observed.facts.get(node.host)
    if facts is None or missing_disk(node, observed):
        return True
    return node.paths.name in facts.used_folders and facts.saved_primaries.get(node.paths.name) != ""


def _is_silent(observed: Observed, node: DesiredNode) -> bool:
    view = observed.views.get(node.name)
    return view is None or view.info.get("loading") == "1"


def _steps(
    desired: Desired,
    observed: Observed,
    lost: DesiredNode,
    replicas: list[DesiredNode],
    silent: list[DesiredNode],
) -> Iterator[Step]:
    """Starts the ``silent`` servers, because one of them might have the newest data. Then promotes the best replica."""
    if not (replicas or silent):
        return
    missing = [n.host for n in silent if n.host not in observed.facts] + sorted(observed.left_out)
    if missing:
        raise RefusedError(
            tr(
                "{node} has lost its data, and no replica can be promoted safely while {hosts} cannot be reached",
                node=lost.name,
                hosts=", ".join(dict.fromkeys(missing)),
            ),
            where=f"{lost.host}: {lost.paths.data}",
            next=tr(
                "start that host, then run {apply} again. If it is lost for good, take it out of the deployment "
                "file, then run {lost}",
                apply=Run("apply"),
                lost=Run("apply", "--lost", missing[0]),
            ),
        )
    # A Sentinel that starts later would still name the lost primary.
    stopped_sentinels = [
        n
        for n in desired.sentinels
        if (facts := observed.facts.get(n.host))
        and n.paths.name in facts.started_folders
        and n.name not in observed.views
        and not is_started(n, desired.hosts[n.host], facts)
    ]
    why = tr("{node} has lost its files, and this node is needed to replace it", node=lost.name)
    if lost.host not in observed.facts:
        why = tr("{node} is lost with its host, and this node is needed to replace it", node=lost.name)
    yield from (node.step("survivors", "start-survivor", why) for node in (*silent, *stopped_sentinels))
    if best := best_copy(observed, replicas):
        yield promotion_step(desired, observed, best, lost)


def promotion_step(desired: Desired, observed: Observed, node: DesiredNode, lost: DesiredNode) -> Step:
    why = tr("{node} has lost its files, so this server replaces it as the primary", node=lost.name)
    if lost.host not in observed.facts:
        why = tr(
            "the host of {node} does not answer, so this copy with {keys} keys replaces it as the primary",
            node=lost.name,
            keys=observed.views[node.name].keys,
        )
    if observed.views[node.name].role == "replica" and (unsure := doubt(desired, observed, node)):
        own = tr(
            "{node} has {keys} keys{age}",
            node=node.name,
            keys=observed.views[node.name].keys,
            age=data_age(observed, node),
        )
        why = joined(". ", [why, own, unsure])
    return node.step("successor", "replace-primary", why, lost=lost.name)
