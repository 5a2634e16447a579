"""Plans a switchover: chooses the candidate (the replica to promote), or explains why no replica qualifies.

The candidate must be eligible for promotion and nearly caught up. Among such replicas, the one that spreads the
primaries best over the hosts is chosen.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.model.advice import Run, for_each
from redkeep.model.engine.versions import Capability
from redkeep.model.plan import Step
from redkeep.model.slots import SLOTS
from redkeep.model.topology import Address, NodeView, Observed
from redkeep.model.values import Value
from redkeep.planning.copies.awaiting import current_wait
from redkeep.planning.copies.bestcopy import best_copy
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.placement.assignment import majority

#: An address where no server listens. A server that replicates from it accepts no writes, and keeps its data.
NOWHERE = Address("127.0.0.1", 1)
#: Maximum replication lag of a candidate: the amount that it can catch up while writes are paused.
MAX_LAG_BYTES = 16 * 1024**2
#: Maximum seconds since a candidate last heard from its primary, which pings every ten seconds.
MAX_SILENCE_SECONDS = 15
#: Lag is compared in units of this number of bytes, so that small differences do not count.
_LAG_UNIT_BYTES = 1024**2


class PrimaryChange(Value):
    """The node names of a primary and of the replica that replaces it."""

    shard: int
    primary: str
    replica: str

    def __str__(self) -> str:
        return tr(
            "{replica} becomes the primary instead of {primary}", replica=self.replica, primary=self.primary
        )


def switchover_step(desired: Desired, primary: str, replica: str, why: str) -> Step:
    """Returns the step that ``run/steps/failover/switchover.py`` runs."""
    node = desired.node(primary)
    return Step(
        "switchover", "switchover", node.host, primary, why=why, args={"from": primary, "to": replica}
    )


def primary_of_shard(desired: Desired, observed: Observed, shard: int) -> DesiredNode | None:
    """Returns the node that reports being the shard's primary, or ``None`` if no node or several nodes do."""
    primaries = [n for n in desired.servers if n.shard == shard and is_primary(observed, n)]
    if len(primaries) > 1 and desired.spec.mode != "cluster":
        with_replicas = [n for n in primaries if replicas_of(desired, observed, n)]
        primaries = with_replicas or primaries
    return primaries[0] if len(primaries) == 1 else None


def replica_to_promote(desired: Desired, observed: Observed) -> DesiredNode | None:
    """Returns the server to promote if all servers that answer are replicas and no automatic failover is expected.

    Normally this is the replica with the newest data. The result is ``None`` if a primary might still exist: a
    replica's primary is unreachable but not declared lost (--lost), or is outside the deployment and might still run.

    Exception: if a switchover was interrupted and its candidate is unreachable, the result is the old primary.
    """
    views = desired.answering_servers(observed)
    if any(view.primary is None for _, view in views):
        return None
    all_answer = len(views) == len(desired.all_servers)
    for node, view in views:
        source = desired.at(view.primary)
        if view.primary == NOWHERE:
            continue
        if source and (source.name in observed.views or source.host in desired.lost_hosts):
            continue
        if not source and not view.link_up and not desired.sentinels and all_answer:
            continue  # a dead address that cannot be our primary, since all our servers answer
        return node if source and _was_in_switchover(desired, observed, node, view) else None
    named = [desired.at(entry.address) for entry in desired.sentinel_entries(observed.nodes).values()]
    return best_copy(observed, sorted((node for node, _ in views), key=lambda node: node not in named))


def _was_in_switchover(desired: Desired, observed: Observed, node: DesiredNode, view: NodeView) -> bool:
    """Whether this replica is the old primary of an interrupted switchover, and so has every write.

    That is the case if it still runs FAILOVER TO, or if the Sentinels still report it as the primary.
    """
    if view.info.get("master_failover_state") == "failover-in-progress":
        return True
    reported = [desired.at(entry.address) for entry in desired.sentinel_entries(observed.nodes).values()]
    return bool(reported) and all(n == node for n in reported)


def is_primary(observed: Observed, node: DesiredNode) -> bool:
    """Whether the node reports being a primary. In a Cluster it must also own hash slots."""
    view = observed.views.get(node.name)
    if view is None or view.role != "primary":
        return False
    return view.cluster is None or bool(view.cluster.me.slots)


def is_writable(desired: Desired, observed: Observed) -> bool:
    """Whether applications can write all keys, according to the servers."""
    primaries = [v for _, v in desired.answering_servers(observed) if v.role == "primary"]
    if desired.spec.mode != "cluster":
        return bool(primaries)
    return sum(v.cluster.me.slot_count for v in primaries if v.cluster and v.cluster.state_ok) >= SLOTS


def check_roles_known(desired: Desired, observed: Observed, nodes: Iterable[DesiredNode]) -> None:
    """Raises ``RefusedError`` for a node that does not answer and might still be the primary."""
    for node in nodes:
        shard_servers = [n for n in desired.servers if n.shard == node.shard]
        if observed.views.get(node.name) is None and not any(is_primary(observed, n) for n in shard_servers):
            raise RefusedError(
                tr(
                    "{node} does not answer, so its role is unknown and a switchover is not possible",
                    node=node.name,
                ),
                where=desired.shard_title(node.shard),
                next=tr(
                    "wait until automatic failover replaces a dead primary (see {status}), then retry",
                    status=Run("status"),
                ),
            )


def replicas_of(
    desired: Desired, observed: Observed, primary: DesiredNode, *, leaving: bool = False
) -> tuple[DesiredNode, ...]:
    """Returns the servers that report replicating from this primary. With ``leaving``, also those to be removed."""
    servers = desired.all_servers if leaving else desired.servers
    return tuple(n for n in servers if n != primary and _replicates_from(desired, observed, n, primary))


def _replicates_from(desired: Desired, observed: Observed, node: DesiredNode, primary: DesiredNode) -> bool:
    view, primary_view = observed.views.get(node.name), observed.views.get(primary.name)
    if view is None or view.role != "replica":
        return False
    if view.cluster is not None:
        primary_cluster = primary_view.cluster if primary_view else None
        return primary_cluster is not None and view.cluster.me.primary_id == primary_cluster.my_id
    return desired.at(view.primary) == primary


def choose_candidate(
    desired: Desired,
    observed: Observed,
    primary: DesiredNode,
    *,
    to: str | None = None,
    elsewhere: bool = False,
    one_way: bool = False,
) -> DesiredNode:
    """Returns the replica to promote in place of ``primary``. Raises ``RefusedError`` if no replica qualifies.

    - ``to`` is the name of the only replica to consider.
    - ``elsewhere`` excludes the replicas on the primary's host.
    - ``one_way`` accepts a replica with a newer version, although the old primary cannot load that version's data.
    """
    shard = desired.shard_title(primary.shard)
    if blockers := "; ".join(_shard_obstacles(desired, observed, primary)):
        raise RefusedError(
            tr("{primary} cannot do a switchover: {blockers}", primary=primary.name, blockers=blockers),
            where=shard,
            next=tr("fix what {status} shows, then run the command again", status=Run("status")),
        )
    replicas = replicas_of(desired, observed, primary)
    if to is not None:
        replicas = tuple(n for n in replicas if n.name == to)
    if elsewhere:
        replicas = tuple(n for n in replicas if n.host != primary.host)
    if not replicas:
        if to is not None:
            what = (
                tr("{node} is not its replica", node=to)
                if to in observed.views
                else tr("{node} does not answer", node=to)
            )
        elif elsewhere:
            what = tr("it has no replica on another host that answers")
        else:
            what = tr("it has no replica that answers")
        raise RefusedError(
            tr("no replica can take over from {primary}: {what}", primary=primary.name, what=what),
            where=shard,
            next=tr("see {status}", status=Run("status")),
        )
    problems = {
        n.name: list(
            promotion_obstacles(desired, observed, primary, n, named=to is not None, one_way=one_way)
        )
        for n in replicas
    }
    eligible = [n for n in replicas if not problems[n.name]]
    if not eligible:
        details = joined("; ", (f"{name} " + joined(", ", reasons) for name, reasons in problems.items()))
        raise RefusedError(
            tr("no replica can take over from {primary}: {details}", primary=primary.name, details=details),
            where=shard,
            next=tr("fix that or wait, then run the command again"),
        )
    other_primaries = [n for n in desired.servers if n != primary and is_primary(observed, n)]

    def rank(replica: DesiredNode) -> tuple[int, tuple[int, int], int, str]:
        lag = observed.views[primary.name].offset - observed.views[replica.name].offset
        return (
            max(0, lag) // _LAG_UNIT_BYTES,
            count_nearby_primaries(desired, replica, other_primaries),
            lag,
            replica.name,
        )

    return min(eligible, key=rank)


def promotion_obstacles(
    desired: Desired,
    observed: Observed,
    primary: DesiredNode,
    replica: DesiredNode,
    *,
    named: bool = False,
    one_way: bool = False,
) -> Iterator[str]:
    """Yields the reasons why this replica cannot be promoted, as phrases that follow its name.

    ``named`` is true if the user asked for this replica; settings that only restrict automatic failovers are then
    ignored. ``choose_candidate`` explains ``one_way``.
    """
    view, primary_view = observed.views.get(replica.name), observed.views.get(primary.name)
    if view is None:
        yield tr("does not answer")
        return
    if primary_view is None or not _replicates_from(desired, observed, replica, primary):
        yield tr("does not follow {primary}", primary=primary.name)
        return
    if view.info.get("loading") == "1":
        yield tr("is still loading its data")
    if view.syncing:
        yield tr("is still copying the data")
    elif not view.link_up:
        yield tr("has no link to the primary")
    elif int(view.info.get("master_last_io_seconds_ago", "0")) > MAX_SILENCE_SECONDS:
        yield tr(
            "has received nothing from the primary for {seconds} s",
            seconds=view.info["master_last_io_seconds_ago"],
        )
    behind = primary_view.offset - view.offset
    if behind > MAX_LAG_BYTES:
        yield tr(
            "is {behind:.0f} MiB behind (at most {limit})",
            behind=behind / 1024**2,
            limit=MAX_LAG_BYTES // 1024**2,
        )
    if setting := setting_against_promotion(desired, view, named=named):
        yield tr("must not be promoted ({setting})", setting=setting)
    if lacking := primary_view.module_names - view.module_names:
        yield tr("lacks the module {modules}", modules=", ".join(sorted(lacking)))
    if not one_way and not primary_view.engine.loads_from(view.engine):
        yield tr(
            "runs {engine}, and {primary_engine} cannot load its data afterwards",
            engine=view.engine,
            primary_engine=primary_view.engine,
        )
    if view.cluster is not None:
        voters = [n for n in view.cluster.nodes if n.is_primary and n.slots]
        old_primary = view.cluster.me.primary_id
        up = [n for n in voters if n.id == old_primary or (n.link_up and not n.flags & {"fail", "fail?"})]
        if len(up) < majority(len(voters)):
            yield tr(
                "reaches only {count} of {total} primaries, and a majority has to vote",
                count=len(up),
                total=len(voters),
            )


def setting_against_promotion(desired: Desired, replica: NodeView, *, named: bool = False) -> str:
    """Returns the setting that forbids promoting the replica, or an empty string.

    ``named`` is true if the user asked for this replica. Sentinels respect ``replica-priority 0`` even then.
    """
    if replica.is_barred_by_host and replica.link_up:  # its gate is about to end that
        return ""
    priority = replica.config.get("replica-priority") or replica.info.get("slave_priority")
    if priority == "0" and (desired.spec.mode == "sentinel" or not named):
        return "replica-priority 0"
    if replica.config.get("cluster-replica-no-failover") == "yes" and replica.cluster and not named:
        return "cluster-replica-no-failover"
    return ""


def _shard_obstacles(desired: Desired, observed: Observed, primary: DesiredNode) -> Iterator[str]:
    """Yields the reasons that prevent a switchover to any replica."""
    view = observed.views.get(primary.name)
    if view is None:
        yield tr("it does not answer, and a switchover without data loss needs the primary")
        return
    if view.cluster is not None:
        if view.cluster.me.migrating or view.cluster.me.importing:
            yield tr("its hash slots are being moved")
        return
    if not view.engine.supports(Capability.PAUSE_WRITES):
        yield tr("{engine} cannot pause only writes", engine=view.engine)
    if not desired.sentinels:
        return
    answering = [n for n in desired.sentinels if observed.views.get(n.name)]
    if len(answering) < majority(len(desired.sentinels)):
        yield tr(
            "{count} of {total} Sentinels answer, which is not a majority",
            count=len(answering),
            total=len(desired.sentinels),
        )


def count_nearby_primaries(
    desired: Desired, node: DesiredNode, primaries: Sequence[DesiredNode]
) -> tuple[int, int]:
    """Returns the number of ``primaries`` on the node's host, and in its zone."""
    zones = desired.spec.zones
    on_host = sum(n.host == node.host for n in primaries)
    return on_host, sum(zones.get(n.host) == zones.get(node.host) for n in primaries)


# Where primaries should be -------------------------------------------------------------------------------------------


def restoring_switchovers(desired: Desired, observed: Observed) -> tuple[PrimaryChange, ...]:
    """Returns the switchovers that restore the planned primaries. Skips a shard if either node is unreachable."""
    changes = []
    for node in desired.servers:
        if node.initial_role != "primary" or is_primary(observed, node):
            continue
        primary = primary_of_shard(desired, observed, node.shard)
        if primary is not None and observed.views.get(node.name) is not None:
            changes.append(PrimaryChange(node.shard, primary.name, node.name))
    return tuple(changes)


def _primary_imbalance(desired: Desired, observed: Observed) -> str:
    """Returns a note if a host or zone has more primaries than the planned maximum, or else an empty string."""
    if not restoring_switchovers(desired, observed):
        return ""
    current = [n for n in desired.servers if is_primary(observed, n)]
    planned = [n for n in desired.servers if n.initial_role == "primary"]
    if len(current) < len(planned):  # the outage comes first
        return ""
    hosts = desired.spec.hosts
    for kind, group_of in (
        (tr("host"), {h.name: h.name for h in hosts}),
        (tr("zone"), {h.name: h.zone for h in hosts}),
    ):
        counts = Counter(group_of[n.host] for n in current if group_of[n.host])
        planned_counts = Counter(group_of[n.host] for n in planned if group_of[n.host])
        for name, count in counts.most_common(1):
            if count > max(planned_counts.values(), default=0):
                return tr(
                    "{kind} {name} has {count} of {total} primaries",
                    kind=kind,
                    name=name,
                    count=count,
                    total=len(current),
                )
    return ""


def nodes_exist(desired: Desired, change: PrimaryChange) -> bool:
    """Whether the primary and the replica of this change are both still in the deployment."""
    return {change.primary, change.replica} <= {n.name for n in desired.servers}


def needs_new_approval(desired: Desired, observed: Observed, change: PrimaryChange) -> bool:
    """Whether an interrupted switchover needs new approval.

    In standalone mode, applications use the primary's address. So if the replica was not promoted yet, the user must
    confirm the switchover again.
    """
    return desired.spec.mode == "standalone" and not is_primary(observed, desired.node(change.replica))


def primary_hints(
    desired: Desired, observed: Observed, unfinished: Sequence[PrimaryChange] = ()
) -> tuple[str, ...]:
    """Returns hints about a primary that is missing or waits to start, interrupted switchovers, and uneven primaries."""
    for node in desired.all_servers:
        facts = observed.facts.get(node.host)
        if facts and node.paths.name in facts.awaiting_promotion:
            return ()  # ``promotions`` in recovery.py reports it
        if facts and node.paths.name in facts.awaiting_majority:
            unreachable = [host for host in observed.hosts if host not in observed.facts]
            options = for_each("--lost", unreachable)
            hosts = ", ".join(unreachable) or tr("other hosts")
            hint = tr(
                "{node} was the primary, and does not start: {hosts} might have newer data. Start those hosts",
                node=node.name,
                hosts=hosts,
            )
            if unreachable:
                hint += tr(
                    ". If they are lost for good, replace them in the deployment file, then run: {apply}",
                    apply=Run("apply", *options).conditional,
                )
            return (hint,)
    if replica_to_promote(desired, observed) and not current_wait(desired, observed):
        return (
            tr(
                "no server accepts writes: the primary stopped, or a change of the primary was interrupted. "
                "{apply} promotes the replica with the newest data",
                apply=Run("apply"),
            ),
        )
    hints = [
        tr(
            "a switchover was interrupted ({change}) before the primary changed; {switchover} starts it again",
            change=change,
            switchover=Run("switchover"),
        )
        if needs_new_approval(desired, observed, change)
        else tr(
            "a switchover was interrupted ({change}); {apply} continues it", change=change, apply=Run("apply")
        )
        for change in unfinished
        if nodes_exist(desired, change)
    ]
    if reason := _primary_imbalance(desired, observed):
        changes = "; ".join(map(str, restoring_switchovers(desired, observed)))
        hints.append(
            tr(
                "{reason}; {switchover} spreads the primaries again ({changes})",
                reason=reason,
                changes=changes,
                switchover=Run("switchover", "--restore"),
            )
        )
    return tuple(hints)
