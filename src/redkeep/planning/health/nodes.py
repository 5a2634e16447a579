"""Whether all nodes answer, replicate and agree, and whether each shard has a replica that may be promoted."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from redkeep.messages import tr
from redkeep.model.advice import Run, for_each
from redkeep.model.finding import by_key, listed
from redkeep.model.health import NODES_ANSWER, ONE_PRIMARY, Answer, Condition, for_the_fix
from redkeep.model.lockholder import LockHolder
from redkeep.model.slots import SLOTS
from redkeep.model.topology import NodeView, Observed, Unreachable
from redkeep.model.transfer import Transfer
from redkeep.planning.clientlimit import describe_top_client
from redkeep.planning.datadisk import missing_disk, missing_disk_text
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.growth.tocluster import one_shard_note
from redkeep.planning.health.replaced import replacement
from redkeep.planning.health.replicas import full_syncs, sync_conditions
from redkeep.planning.placing.placement import majority
from redkeep.planning.provision import has_other_credentials, is_started
from redkeep.planning.switchover import is_primary, replicas_of

_NO_FAILOVER = "cluster-replica-no-failover"


def link_conditions(
    desired: Desired, observed: Observed, syncs: Mapping[str, Transfer] | None = None
) -> Iterator[Condition]:
    """``syncs`` is the result of ``full_syncs``, if the caller has added the rates."""
    syncs = full_syncs(desired, observed) if syncs is None else syncs
    for condition in answering_conditions(desired, observed):
        yield (
            replace(condition, text="") if condition.stops and condition.stops <= syncs.keys() else condition
        )
    yield from sync_conditions(syncs)
    views = {n.name: view for n in desired.nodes if (view := observed.views.get(n.name))}
    unlinked = listed(n for n, v in views.items() if v.role == "replica" and not v.link_up and n not in syncs)
    if syncs and not unlinked:
        return
    yield Condition.unless(
        unlinked and tr("no replication link: {nodes}. {advice}", nodes=unlinked, advice=for_the_fix()),
        "nodes",
        tr("every replica is linked"),
    )


def node_conditions(
    desired: Desired, observed: Observed, syncs: Mapping[str, Transfer] | None = None
) -> Iterator[Condition]:
    yield from link_conditions(desired, observed, syncs)
    views = {n.name: view for n in desired.nodes if (view := observed.views.get(n.name))}
    if desired.spec.mode == "cluster":
        yield from _cluster_conditions({n.name: views[n.name] for n in desired.servers if n.name in views})
        return
    primaries = [n for n, v in views.items() if v.role == "primary"]
    problem = "" if primaries else tr("no primary answers. {advice}", advice=for_the_fix())
    if len(primaries) > 1:
        problem = tr(
            "{primaries} are all primaries, but only one should be. The others lose their writes when they "
            "become replicas again. For the fix: {check}",
            primaries=listed(primaries),
            check=Run("check"),
        )
    yield Condition.unless(problem, "nodes", ONE_PRIMARY)


def answering_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    """Yields one condition for each reason why nodes do not answer, or one that holds."""
    silent = [
        (node, view)
        for node in desired.nodes
        if isinstance(view := observed.nodes.get(node.name, Unreachable(tr("not asked"))), Unreachable)
        and node.host not in observed.left_out
    ]
    reasons = by_key((_why_silent(node, view, desired, observed), node.name) for node, view in silent)
    for reason, nodes in reasons.items():
        yield replace(reason, text=listed(nodes) + reason.text, stops=frozenset(nodes))
    if not reasons:
        yield Condition("nodes", NODES_ANSWER, "yes")


def _why_silent(node: DesiredNode, view: Unreachable, desired: Desired, observed: Observed) -> Condition:
    """The text of the result follows the names of the nodes."""

    def because(text: str, command: str) -> Condition:
        return Condition("nodes", NODES_ANSWER, "no", text, command)

    if isinstance(host := observed.hosts.get(node.host), Unreachable):
        text = tr(": the host cannot be reached. {advice}", advice=_for_absent_host(host, desired, observed))
        return Condition("nodes", NODES_ANSWER, "unknown", text, by_hand=True)
    apply = Run("apply")
    if disk := missing_disk(node, observed):
        return because(": " + missing_disk_text(node, disk), apply)
    if view.client_counts:
        text = tr(" accepts no new client: {top}; {apply} closes these connections")
        return because(text.format(top=describe_top_client(view), apply=apply), apply)
    if has_other_credentials(view):
        text = tr(
            ": it has other passwords or another CA ({reason}), as after a rollback of its disk. Old passwords might "
            "still work there. To repair that: {apply}"
        )
        return because(text.format(reason=view.reason.rstrip("."), apply=apply), apply)
    if view.kind == "timeout":
        text = tr(": {reason}. If it only runs a slow command, wait. If it hangs: {restart}")
        return because(
            text.format(reason=view.reason, restart=Run("restart", node.name)), Run("restart", node.name)
        )
    if host and view.refused and (kind := LockHolder.read(host.lock_holder).kind) in ("restart", "update"):
        text = tr(": it is stopped while `{command}` runs. Wait for that command", command=kind)
        return Condition("nodes", NODES_ANSWER, "no", text, by_hand=True)
    if host and not is_started(node, desired.hosts[node.host], host):
        return because(tr(": {reason}. To start it: {apply}", reason=view.reason, apply=apply), apply)
    return because(": " + view.reason + ". " + for_the_fix(), Run("check"))


def _for_absent_host(host: Unreachable, desired: Desired, observed: Observed) -> str:
    if host.advice:
        return tr("First {advice}", advice=host.advice)
    advice = tr("Start it, or let this computer reach its SSH port")
    if replacement(desired, observed):  # it might have the newest data
        return advice
    absent = [
        name for name, facts in observed.hosts.items() if isinstance(facts, Unreachable) and not facts.advice
    ]
    return tr(
        "{advice}. If it is lost for good, remove or replace it in the deployment file, then: {apply}",
        advice=advice,
        apply=Run("apply", *for_each("--lost", absent)).conditional,
    )


def _cluster_conditions(servers: dict[str, NodeView]) -> Iterator[Condition]:
    def condition(name: str, problem: str) -> Condition:
        return Condition.unless(problem and problem + ". " + for_the_fix(), "nodes", name)

    views = {n: v.cluster for n, v in servers.items() if v.cluster}
    failing = listed(n for n in servers if n not in views or not views[n].state_ok)
    yield condition(
        tr("every node reports a healthy cluster"),
        failing and tr("the Cluster is down for {nodes}", nodes=failing),
    )
    slot_maps = {
        tuple(sorted((r.first, r.last, m.id) for m in v.nodes for r in m.slots)) for v in views.values()
    }
    missing = max((SLOTS - sum(last - first + 1 for first, last, _ in m) for m in slot_maps), default=0)
    yield condition(
        tr("all 16384 hash slots are served"),
        tr("{count} hash slots have no owner", count=missing) if missing else "",
    )
    yield condition(
        tr("all nodes agree on the owners of the slots"),
        tr("the nodes disagree about the owners of hash slots") if len(slot_maps) > 1 else "",
    )
    cut_off = listed(
        n
        for n, v in views.items()
        if any(
            m.id != v.my_id and (not m.link_up or m.flags & {"fail", "fail?", "handshake"}) for m in v.nodes
        )
    )
    yield condition(
        tr("every node is connected with every other"),
        cut_off and tr("{nodes} cannot reach all other nodes", nodes=cut_off),
    )


def promotion_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    """Whether each primary has its replicas, and could be replaced by one of them."""
    spec = desired.spec
    if not spec.replicas:
        return
    primaries = [n for n in desired.all_servers if is_primary(observed, n)]
    linked = {
        primary.name: [
            n for n in replicas_of(desired, observed, primary, leaving=True) if observed.views[n.name].link_up
        ]
        for primary in primaries
    }
    all_linked = all((view := observed.views.get(n.name)) and view.link_up for n in desired.servers)
    # A replica that is down or has no link is reported already. Here, a replica follows the wrong server.
    short = listed(name for name, replicas in linked.items() if all_linked and len(replicas) < spec.replicas)
    yield Condition.unless(
        short and tr("too few replicas follow {primaries}. {advice}", primaries=short, advice=for_the_fix()),
        "nodes",
        tr("every primary has its replicas"),
    )
    if spec.mode == "standalone":
        return
    name = tr("every primary has a replica that may be promoted")
    # Hosts that do not answer this computer might still answer the other hosts.
    doubt: Answer = "no" if len(observed.facts) == len(observed.hosts) else "unknown"
    if not primaries:
        yield Condition("failover", name, "unknown", tr("no primary answers. {advice}", advice=for_the_fix()))
    for primary, replicas in linked.items():
        if not replicas:
            yield Condition(
                "failover",
                name,
                doubt,
                tr(
                    "no replica is ready to replace {primary}. {advice}",
                    primary=primary,
                    advice=for_the_fix(),
                ),
            )
        elif all(_is_barred(observed.views[n.name]) for n in replicas):
            yield _barred_condition(desired, name, primary, replicas[0].name)
        else:
            yield Condition("failover", name, "yes")
    if note := one_shard_note(desired):
        yield Condition("failover", tr("enough primaries can vote"), "no", note, by_hand=True)
    elif spec.mode == "cluster" and primaries:
        # A failed primary still counts for the majority, but does not vote.
        clusters = [cluster for n in primaries if (cluster := observed.views[n.name].cluster)]
        total = max(sum(bool(m.slots) for m in cluster.nodes) for cluster in clusters)
        problem, command = (
            tr("{count} of {total} primaries answer", count=len(primaries), total=total),
            Run("check"),
        )
        if len(primaries) == total:
            problem = tr("only {total} primaries have hash slots", total=total)
            # After a migration, the other servers must join the Cluster first.
            all_joined = all(len(cluster.nodes) >= len(desired.servers) for cluster in clusters)
            command = Run("reshard", "--rebalance") if all_joined else Run("apply")
        problem += tr(", too few to elect a replica if one of them fails. Next: {command}", command=command)
        enough = len(primaries) - 1 >= majority(total)
        yield Condition.unless(
            "" if enough else problem, "failover", tr("enough primaries can vote"), doubt, command
        )


def _is_barred(replica: NodeView) -> bool:
    """Whether a setting keeps this replica from being promoted. A Cluster ignores ``replica-priority``."""
    if replica.cluster:
        return replica.config.get(_NO_FAILOVER) == "yes"
    return replica.config.get("replica-priority") == "0"


def _barred_condition(desired: Desired, name: str, primary: str, replica: str) -> Condition:
    key, value = (_NO_FAILOVER, "yes") if desired.spec.mode == "cluster" else ("replica-priority", "0")
    advice, command = tr("To repair that"), Run("apply")
    if desired.spec.settings.get(key) == value:
        advice = tr("Remove {key} from the deployment file, then", key=key)
    elif key not in desired.node(replica).settings:
        command = Run("cli", replica, "CONFIG", "SET", key, "no")
    text = tr(
        "no replica may replace {primary}: {replica} has {key} {value}. {advice}: {command}",
        primary=primary,
        replica=replica,
        key=key,
        value=value,
        advice=advice,
        command=command,
    )
    return Condition("failover", name, "no", text, command, by_hand=desired.spec.settings.get(key) == value)
