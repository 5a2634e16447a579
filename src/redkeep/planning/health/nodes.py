"""Whether all nodes answer, replicate and agree, and whether each shard has a replica that may be promoted."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run, for_each
from redkeep.model.grouping import by_key
from redkeep.model.health import Advice, Answer, Condition, for_the_fix, to_repair
from redkeep.model.network.transfer import Transfer
from redkeep.model.slots import SLOTS
from redkeep.model.state.lockholder import LockHolder
from redkeep.model.topology import NodeView, Observed, Unreachable
from redkeep.model.troubles import Kind
from redkeep.planning.datafiles.datadisk import missing_disk, missing_disk_problem
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.switchover import is_primary, replicas_of
from redkeep.planning.growth.tocluster import one_shard_problem
from redkeep.planning.health.clientlimit import describe_top_client
from redkeep.planning.health.replaced import replacement
from redkeep.planning.health.replicas import full_syncs, sync_conditions
from redkeep.planning.placement.assignment import majority
from redkeep.planning.provision import has_other_credentials, is_started

COST_OF_LOST = tr("writes that no other host and no backup has are lost")
_NODES_ANSWER = tr("every node answers")
_NO_FAILOVER = "cluster-replica-no-failover"


def link_conditions(
    desired: Desired, observed: Observed, syncs: Mapping[str, Transfer] | None = None
) -> Iterator[Condition]:
    """``syncs`` is the result of ``full_syncs``, if the caller has added the rates."""
    syncs = full_syncs(desired, observed) if syncs is None else syncs
    for condition in answering_conditions(desired, observed):
        yield (
            replace(condition, fact="") if condition.stops and condition.stops <= syncs.keys() else condition
        )
    yield from sync_conditions(syncs)
    views = {n.name: view for n in desired.nodes if (view := observed.views.get(n.name))}
    unlinked = listed(n for n, v in views.items() if v.role == "replica" and not v.link_up and n not in syncs)
    if syncs and not unlinked:
        return
    yield Condition.unless(
        unlinked and tr("no replication link: {nodes}", nodes=unlinked),
        "nodes",
        tr("every replica is linked"),
        "replica-unlinked",
        for_the_fix(),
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
    name = tr("there is one primary")
    if len(primaries) > 1:
        fact = tr(
            "{primaries} are all primaries, but only one should be. The others lose their writes when they "
            "become replicas again",
            primaries=listed(primaries),
        )
        yield Condition(
            "nodes", name, "no", "two-primaries", fact, (Advice(tr("For the fix"), Run("check")),)
        )
    else:
        answers = primaries or any(is_primary(observed, node) for node in desired.all_servers)
        yield Condition.unless(
            "" if answers else tr("no primary answers"), "nodes", name, "no-writes", for_the_fix()
        )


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
        yield replace(reason, fact=listed(nodes) + reason.fact, stops=frozenset(nodes))
    if not reasons:
        yield Condition("nodes", _NODES_ANSWER, "yes", "node-down")


def _why_silent(node: DesiredNode, view: Unreachable, desired: Desired, observed: Observed) -> Condition:
    """The fact of the result follows the names of the nodes."""

    def because(fact: str, *advice: Advice) -> Condition:
        command = advice[-1].command
        return Condition(
            "nodes", _NODES_ANSWER, "no", "node-down", fact, advice, command, by_hand=not command
        )

    holders = (LockHolder.read(facts.lock_holder) for facts in observed.facts.values())
    has_turn = any(holder.window_minutes and holder.host == node.host for holder in holders)
    wait = Advice(tr("Wait for the end of its host's turn in the window"))
    if isinstance(host := observed.hosts.get(node.host), Unreachable):
        fact = ": " + tr("the host cannot be reached")
        ways = (wait,) if has_turn else _for_absent_host(host, desired, observed)
        return Condition("nodes", _NODES_ANSWER, "unknown", "host-down", fact, ways, by_hand=True)
    if has_turn:
        return because(": " + view.reason, wait)
    if disk := missing_disk(node, observed):
        fact, advice = missing_disk_problem(node, disk)
        return because(": " + fact, advice)
    if view.client_counts:
        fact = tr(" accepts no new client: {top}", top=describe_top_client(view))
        return because(fact, Advice(tr("To close these connections"), Run("apply")))
    if has_other_credentials(view):
        fact = tr(
            "it has other passwords or another CA ({reason}), as after a rollback of its disk. Old passwords might "
            "still work there",
            reason=view.reason.rstrip("."),
        )
        return because(": " + fact, to_repair())
    if view.kind == "timeout":
        cost = tr("if it must be killed, it loses the writes that only its memory has")
        restart = Advice(tr("If it hangs"), Run("restart", node.name), cost)
        return because(": " + view.reason, Advice(tr("If it only runs a slow command, wait")), restart)
    if host and view.refused and (kind := LockHolder.read(host.lock_holder).kind) in ("restart", "update"):
        fact = tr("it is stopped while `{command}` runs", command=kind)
        return because(": " + fact, Advice(tr("Wait for that command")))
    if host and node.paths.name in host.awaiting_majority:
        return because(": " + tr("it waits for other hosts"), Advice(tr("Start these hosts")))
    if host and not is_started(node, desired.hosts[node.host], host):
        return because(": " + view.reason, Advice(tr("To start it"), Run("apply")))
    return because(": " + view.reason, for_the_fix())


def _for_absent_host(host: Unreachable, desired: Desired, observed: Observed) -> tuple[Advice, ...]:
    if host.advice:
        return (Advice(tr("First {advice}", advice=host.advice)),)
    start = Advice(tr("Start it, or let this computer reach its SSH port"))
    if replacement(desired, observed):  # it might have the newest data
        return (start,)
    absent = [
        name for name, facts in observed.hosts.items() if isinstance(facts, Unreachable) and not facts.advice
    ]
    action = tr("If it is lost for good, remove or replace it in the deployment file, then")
    return start, Advice(action, Run("apply", *for_each("--lost", absent)).conditional, COST_OF_LOST)


def _cluster_conditions(servers: dict[str, NodeView]) -> Iterator[Condition]:
    def condition(name: str, problem: str) -> Condition:
        return Condition.unless(problem, "nodes", name, "cluster-broken", for_the_fix())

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
        short and tr("too few replicas follow {primaries}", primaries=short),
        "nodes",
        tr("every primary has its replicas"),
        "replica-unlinked",
        for_the_fix(),
    )
    if spec.mode == "standalone":
        return
    name = tr("every primary has a replica that may be promoted")
    # Hosts that do not answer this computer might still answer the other hosts.
    doubt: Answer = "no" if len(observed.facts) == len(observed.hosts) else "unknown"
    if not primaries:
        yield Condition("failover", name, "unknown", "no-writes", tr("no primary answers"), (for_the_fix(),))
    for primary, replicas in linked.items():
        if not replicas:
            fact = tr(
                "no replica is ready to replace {primary}, so new writes have one copy", primary=primary
            )
            yield Condition("failover", name, doubt, "no-failover", fact, (for_the_fix(),))
        elif all(_is_barred(observed.views[n.name]) for n in replicas):
            yield _barred_condition(desired, name, primary, replicas[0].name)
        else:
            yield Condition("failover", name, "yes", "no-failover")
    name = tr("enough primaries can vote")
    fact, advice = one_shard_problem(desired)
    if fact:
        yield Condition("failover", name, "no", "failover-barred", fact, advice, by_hand=True)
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
        problem += tr(", too few to elect a replica if one of them fails")
        kind: Kind = "failover-barred" if len(primaries) == total else "no-failover"
        enough = len(primaries) - 1 >= majority(total)
        yield Condition.unless(
            "" if enough else problem, "failover", name, kind, Advice(tr("Next"), command), answer=doubt
        )


def _is_barred(replica: NodeView) -> bool:
    """Whether a setting keeps this replica from being promoted. A Cluster ignores ``replica-priority``."""
    if replica.is_barred_by_host:
        return False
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
    fact = tr(
        "no replica may replace {primary}: {replica} has {key} {value}",
        primary=primary,
        replica=replica,
        key=key,
        value=value,
    )
    by_hand = desired.spec.settings.get(key) == value
    return Condition(
        "failover", name, "no", "failover-barred", fact, (Advice(advice, command),), by_hand=by_hand
    )
