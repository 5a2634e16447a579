"""The rule on hosts and servers that do not answer: whether writes work, what happens next, and what to do."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.clusterfixes import (
    newest_replica,
    orphaned_replicas,
    owners_down_fix,
    uncovered_slots_fix,
)
from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters, slots_text
from redkeep.doctor.rulehelpers.commands import explain_command, on_host, set_now
from redkeep.doctor.rulehelpers.containerfixes import definition_of, recreation_advice
from redkeep.doctor.rulehelpers.dataloss import doubt_about, newest_copy, reset_risk
from redkeep.doctor.rulehelpers.downnodes import DownShard, down_nodes, down_shard
from redkeep.doctor.rulehelpers.minreplicas import fewer_replicas_fix, lacks_replicas, required_replicas
from redkeep.doctor.rulehelpers.ownservers import remedy_fix, restore_by_apply
from redkeep.doctor.rulehelpers.promotion import (
    demote_advice,
    promote_and_repoint,
    promote_by_hand,
    promotion_obstacle,
    renamed_sentinel_command,
    sentinels_in_tilt,
    why_ineligible,
)
from redkeep.doctor.rulehelpers.sentinelfixes import failover_fix, reset_fix, sentinels_by_apply
from redkeep.doctor.rulehelpers.sentinelgroups import sentinel_nodes
from redkeep.doctor.rulehelpers.startadvice import (
    host_answers,
    how_to_start,
    overwrite_warning,
    restart_command,
    start_advice,
    start_risks_data,
)
from redkeep.doctor.rulehelpers.timeouts import down_after_ms, node_timeout_ms
from redkeep.messages import tr, tr_in
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.grouping import by_key
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address, SentinelEntry
from redkeep.model.typed.sizes import duration
from redkeep.planning.failover.quorum import votes
from redkeep.planning.failover.recovery import waits_in_cluster
from redkeep.planning.health.writewarnings import refusals


@rule("host-down", "error")
def host_down(checkup: Checkup) -> Iterator[FindingDraft]:
    closed = {node.name: finding for node in checkup.nodes if (finding := _closed_container(checkup, node))}
    yield from closed.values()
    if not checkup.answering:  # down_nodes is empty then
        for node in checkup.nodes:
            if restart_command(checkup, [node.address]):
                evidence = tr("{node} accepts connections but does not answer", node=node.name)
                fix = _replace_host_fix(checkup, node.host, [node.address])
                yield FindingDraft(node.name, evidence, fix, tr("Applications cannot write."), about=[node])
    # Primaries come first, for two reasons: the first finding is reported as the cause of findings about the whole
    # deployment, and the first node of a finding determines its fix.
    primaries_first = sorted(down_nodes(checkup), key=lambda node: down_shard(checkup, node) is None)
    for host, down in by_key(
        (node.host, node) for node in primaries_first if node.name not in closed
    ).items():
        nodes = []
        for node in down:
            if finding := _listens_only_on_loopback(checkup, node):
                yield finding
            else:
                nodes.append(node)
        if not nodes:
            continue
        visit = checkup.visit(nodes[0])
        no_route = visit is None or visit.outcome in ("timeout", "unreachable")
        if no_route and not any(n.host == host for n, _ in checkup.answering):
            yield down_finding(checkup, host, tr("Host {host}", host=host), nodes)
        else:
            yield down_finding(checkup, listed(nodes), nodes[0].name, nodes)


def _closed_container(checkup: Checkup, node: Node) -> FindingDraft | None:
    """The server runs, but its host has no way to it (``observe/containerroutes.py``)."""
    container, visit = node.container, checkup.visit(node)
    if not (container and visit and visit.outcome == "refused" and visit.kind != "no-listener"):
        return None
    where = definition_of(container)
    if not container.address.host:
        fix = tr("remove `network_mode: none` from {where}", where=where)
    else:
        line = "bind 0.0.0.0" if container.port else "port 6379"
        fix = tr(
            "start it with `--{line}` and a password, in {where}. Only a published port is open to other hosts",
            line=line,
            where=where,
        )
    why = tr("Only programs in its own container can connect. Other containers and a published port cannot.")
    return FindingDraft(node.name, visit.detail, fix + recreation_advice(node), why)


def _listens_only_on_loopback(checkup: Checkup, node: Node) -> FindingDraft | None:
    facts, visit = checkup.facts_of(node), checkup.visit(node)
    if is_loopback(node.address.host) or facts is None or visit is None or visit.outcome != "refused":
        return None
    bound = [listener.address for listener in facts.listeners if listener.port == node.address.port]
    if not bound or not all(map(is_loopback, bound)):
        return None
    address, local_cli = checkup.ip_of(node), f"redis-cli -h {bound[0]} -p {node.address.port}"
    if node in sentinel_nodes(checkup):  # a Sentinel has no CONFIG SET
        advice = tr(
            "add {address} to the bind line of this Sentinel's file, and restart it. It then needs a password "
            "(requirepass, the same on all Sentinels), or it refuses remote clients. This shows the file's path:",
            address=address,
        )
        command = f"{local_cli} INFO server | grep config_file"
    else:
        advice = tr(
            "make the server listen on this address too, and add it to `bind` in its configuration. It then needs a "
            "password (requirepass), or it refuses remote clients:"
        )
        command = f'{local_cli} CONFIG SET bind "{bound[0]} {address}"'
    return FindingDraft(
        node.name,
        tr(
            "{node} does not answer: it runs, but listens only on {bound} (ss -ltn)",
            node=node.name,
            bound=bound[0],
        ),
        restore_by_apply() if checkup.spec else (advice, on_host(checkup, node, command)),
        why=tr(
            "Only programs on its own host can connect. Remote replicas, Sentinels and applications cannot."
        ),
    )


def down_finding(checkup: Checkup, subject: str, name: str, nodes: list[Node]) -> FindingDraft:
    """Returns the finding for nodes of one host that are down. ``name`` is what its text calls them."""
    addresses, visit = [n.address for n in nodes], checkup.visit(nodes[0])
    reason = (visit.detail or visit.outcome) if visit else getattr(nodes[0].view, "reason", "")
    kind = visit.kind if visit else getattr(nodes[0].view, "kind", "")
    if kind == "timeout":
        reason = tr_in("connection", "timeout")
    elif kind == "no-listener":
        reason = tr("connection refused")
    also = (
        tr(" Also down: {nodes}.", nodes=listed(nodes[1:])) if nodes[1:] and subject != nodes[0].host else ""
    )
    shard = down_shard(checkup, nodes[0])
    if shard is None:
        writes = (
            tr(" Writes: {state}.", state=_state_of_writes(checkup, addresses)) if checkup.primaries else ""
        )
        why, fix = _lost_redundancy(checkup, nodes)
        return FindingDraft(
            subject,
            tr(
                "{name} does not answer: {reason}.{also}{writes}",
                name=name,
                reason=reason,
                also=also,
                writes=writes,
            ),
            fix,
            why,
            about=nodes,
        )
    seconds = max((number(n.info.get("master_link_down_since_seconds")) for n in shard.replicas), default=0)
    since = (
        tr("has not answered for {duration}", duration=duration(seconds))
        if seconds > 0
        else tr("does not answer")
    )
    if shard.cluster:
        role, writes = tr("a primary"), _state_of_writes(checkup, addresses)
        why, fix = _cluster_outage(checkup, shard.cluster, nodes)
    else:
        role, writes = tr("the primary"), tr_in("writes", "stopped")
        describe_outage = _sentinel_outage if checkup.sentinels else _standalone_outage
        why, fix = describe_outage(checkup, shard, addresses)
    needing_more_replicas = [n for n in shard.replicas if required_replicas(n) >= len(shard.replicas)]
    if needing_more_replicas and not isinstance(fix, str) and newest_copy(shard.replicas):
        fix = (
            *fix,
            tr(
                "the new primary will have too few replicas for min-replicas-to-write. To accept writes with fewer copies:"
            ),
            *fewer_replicas_fix(checkup, needing_more_replicas, len(shard.replicas) - 1),
        )
    evidence = tr(
        "{name}, {role}, {since}: {reason}.{also} Writes: {writes}.",
        name=name,
        role=role,
        since=since,
        reason=reason,
        also=also,
        writes=writes,
    )
    return FindingDraft(subject, evidence, fix, why, about=nodes)


def _lost_redundancy(checkup: Checkup, nodes: list[Node]) -> tuple[str, Fix]:
    """Returns the explanation and fix for replicas and Sentinels that are down."""
    addresses = [n.address for n in nodes]
    for cluster in () if checkup.spec else clusters(checkup):
        if set(addresses) & set(orphaned_replicas(cluster)):
            why = tr(
                "Its primary was removed from the Cluster, so the hash slots of that shard have no owner."
            )
            return why, uncovered_slots_fix(checkup, cluster)
    only_sentinels = set(addresses) <= {n.address for n in sentinel_nodes(checkup)}
    if only_sentinels:
        one, several = tr("One Sentinel"), tr("At least one Sentinel")
    else:
        one, several = tr("One copy of the data"), tr("At least one copy of the data")
    missing = one if len(nodes) == 1 else several
    why = _why_too_few_votes(checkup, [entry for _, entry in checkup.monitored])
    why = why or tr("{missing} is missing. The next failure may stop all writes.", missing=missing)
    if checkup.health and (replaced := checkup.health.replaced):
        why = tr("{what}. {advice}", what=replaced.text, advice=why)
        if replaced.answer == "no":
            return why, start_advice(checkup, addresses)
    if checkup.spec:
        return why, _replace_host_fix(checkup, nodes[0].host, addresses)
    entries = [
        (n, e) for n, e in checkup.monitored if any(p.address in addresses for p in e.sentinel_details)
    ]
    reset_steps: list[str] = []
    if only_sentinels and not any(reset_risk(checkup, entry) for _, entry in entries):
        for name, sentinels in by_key((entry.name, node) for node, entry in entries).items():
            reset_steps += reset_fix(checkup, name, sentinels)
    advice = tr("{advice}. If it is gone for good:", advice=start_advice(checkup, addresses))
    return why, (advice, *(reset_steps or [explain_command("host-down")]))


def _replace_host_fix(checkup: Checkup, host: str, addresses: list[Address]) -> Fix:
    """Returns the fix if Redkeep manages the deployment. If no failover happens, redkeep apply promotes a replica."""
    if restart := restart_command(checkup, addresses):
        return tr(
            "host {host} is up, but a server there accepts connections and does not reply. Its log and dmesg might "
            "show why. To restart it:",
            host=host,
        ), Command(restart)
    if host_answers(checkup, addresses) and not start_risks_data(checkup, addresses):
        return tr(
            "host {host} is up, but nothing listens at {addresses}. Start what is stopped:",
            host=host,
            addresses=listed(addresses),
        ), Run("apply")
    return (
        tr(
            "{advice}. If host {host} is lost for good, remove or replace it in the deployment file, then:",
            advice=start_advice(checkup, addresses),
            host=host,
        ),
        Run("apply", "--lost", host).conditional,
    )


def _why_too_few_votes(checkup: Checkup, entries: list[SentinelEntry]) -> str:
    """Returns an explanation if too few Sentinels are left for a failover, even if they have not noticed that yet."""
    down = {node.address for node in down_nodes(checkup)}
    for same_name in by_key((entry.name, entry) for entry in entries).values():
        entry = max(same_name, key=lambda e: votes(e)[0])
        _, voters, needed = votes(entry)
        up = voters - sum(
            p.address in down or p.address in entry.down_sentinels for p in entry.sentinel_details
        )
        if up < needed:
            return tr(
                "Automatic failover is not possible: {up} of {voters} Sentinels answer, and {needed} must agree.",
                up=up,
                voters=voters,
                needed=needed,
            )
    return ""


_NO_COPY = tr("No replica that answers has a copy of the data. Writes stay stopped until the server is back.")


def _sentinel_outage(checkup: Checkup, shard: DownShard, addresses: list[Address]) -> tuple[str, Fix]:
    """Returns the explanation and fix for a primary that is down and that Sentinels monitor."""
    fix = partial(_promote_or_start, checkup, addresses)
    if not shard.sentinels:
        if renamed := renamed_sentinel_command(checkup):
            return tr(
                "The Sentinels cannot vote for a failover: {evidence}.", evidence=renamed.evidence
            ), fix(*renamed.fix)
        why = tr(
            "The Sentinels have not promoted a replica yet (INFO sentinel). They refused the command SENTINEL MASTERS."
        )
        return why, fix(
            tr("wait for the failover, or promote a replica by hand:"), explain_command("host-down")
        )
    # Use the Sentinel that reaches the most other Sentinels.
    sentinel, entry = max(shard.sentinels, key=lambda pair: votes(pair[1])[0])
    by_hand, newest = failover_fix(checkup, sentinel, entry), newest_copy(shard.replicas)
    if newest is None:
        return _outage_without_copy(checkup, shard, addresses, sentinel, entry)
    if not checkup.spec and (unsure := doubt_about(newest, shard.replicas)):
        why = tr("{doubt}. The Sentinels can promote the older one.", doubt=unsure)
        advice = tr("save a copy of each replica's data folder, and promote {newest}:", newest=newest)
        commands = promote_by_hand(checkup, newest, shard.replicas, shard.sentinels)
        return why, fix(advice, *commands, demote_advice(newest))
    peers = [peer for _, e in shard.sentinels for peer in e.replica_details]
    if not checkup.spec and all("s_down" in p.flags and checkup.at(p.address) is not newest for p in peers):
        why = tr(
            "The Sentinels cannot promote {newest}, because they do not list it: they find replicas only through "
            "a running primary.",
            newest=newest,
        )
        advice = tr(
            "promote {newest}, and point the other nodes to it (give all their addresses to {check}):",
            newest=newest,
            check=Run("check"),
        )
        commands = promote_by_hand(checkup, newest, shard.replicas, shard.sentinels)
        return why, fix(advice, *commands, demote_advice(newest))
    why, primary = _why_too_few_votes(checkup, [entry]), checkup.at(addresses[0])
    if primary and (remedy := checkup.promotions.get(primary.name)):
        start = tr("{start}. Or, if that takes too long:", start=how_to_start(checkup, addresses))
        return why or remedy.problem + ".", (start, *remedy_fix(remedy))
    if why:
        if checkup.spec:
            return why, fix(*sentinels_by_apply())
        advice = tr(
            "let this Sentinel promote a replica without the others. If the primary still runs, you will have two "
            "primaries:"
        )
        return why, fix(advice, *by_hand)
    if entry.name in sentinels_in_tilt(checkup):
        why = tr(
            "The Sentinels are in TILT mode and start no failover for 30 s: their clock jumped, or they were blocked."
        )
        return why, fix(tr("wait 30 s for the failover, and check again"))
    obstacles = {node.name: promotion_obstacle(checkup, node, sentinel, entry) for node in shard.replicas}
    if all(obstacles.values()) and (reason := obstacles[newest.name]):
        why = tr(
            "The Sentinels cannot promote a replica: {evidence}. Writes stay stopped until the server is "
            "back or you fix that.",
            evidence=reason.evidence,
        )
        return why, fix(tr("promote the replica, in these steps:"), *reason.fix)
    after = duration(down_after_ms(entry) / 1000)
    why = tr(
        "The Sentinels promote a replica when the primary is down for {after}. Sentinel clients then switch to it.",
        after=after,
    )
    if checkup.spec:
        return why, fix(tr("wait {after} for the failover. This names the next step:", after=after), *by_hand)
    advice = tr(
        "wait {after} and check again. If writes are still stopped then, promote a replica by hand:",
        after=after,
    )
    return why, fix(advice, *by_hand)


def _outage_without_copy(
    checkup: Checkup, shard: DownShard, addresses: list[Address], sentinel: Node, entry: SentinelEntry
) -> tuple[str, Fix]:
    """Returns the explanation and fix if the Sentinels have no replica with data to promote."""
    if shard.replicas and not checkup.spec:
        return _NO_COPY, (
            tr(
                "keep the Sentinels from promoting an empty replica, because the old primary would then lose its data too:"
            ),
            *(set_now(checkup, node, "replica-priority", "0") for node in shard.replicas),
            tr(
                "copy the primary's data folder, then {start}. When the replica has "
                "its data, set replica-priority back to 100",
                start=how_to_start(checkup, addresses),
            ),
        )
    if not checkup.spec and not entry.replicas:
        return tr("The Sentinels list no replica, so writes stay stopped."), (
            tr(
                "if the primary has replicas, do not start it yet: {warning}. For the commands, list the replicas:",
                warning=overwrite_warning(),
            ),
            Run("check", sentinel.address, "REPLICA:PORT", "..."),
            tr("if it has none, {start}", start=how_to_start(checkup, addresses)),
        )
    return _NO_COPY, start_advice(checkup, addresses)


def _standalone_outage(checkup: Checkup, shard: DownShard, addresses: list[Address]) -> tuple[str, Fix]:
    """Returns the explanation and fix without Sentinels: promote the most up-to-date replica, and repoint the others."""
    newest = newest_copy(shard.replicas)
    if newest is None:
        return _NO_COPY, start_advice(checkup, addresses)
    why = tr(
        "There are no Sentinels, so no replica is promoted automatically. Writes stay stopped "
        "until the server is back or you promote a replica."
    )
    if checkup.spec and (node := checkup.at(addresses[0])):
        if remedy := checkup.promotions.get(node.name):
            start = how_to_start(checkup, addresses)
            lost = tr(
                "if host {host} is lost for good, remove or replace it in the deployment file, and run {apply}",
                host=node.host,
                apply=Run("apply", "--lost", node.host).conditional,
            )
            return why, (
                tr("{start}. Or, if that takes too long:", start=start),
                *remedy_fix(remedy),
                lost,
            )
        why = tr(
            "There are no Sentinels, so no replica is promoted automatically. Writes stay stopped "
            "until the server is back."
        )
        return why, _replace_host_fix(checkup, node.host, addresses)
    advice = tr("promote {newest}, which has the newest data:", newest=newest)
    if unsure := doubt_about(newest, shard.replicas):
        advice = tr("promote {newest} ({doubt}):", newest=newest, doubt=unsure)
    if len(shard.replicas) == 1:
        advice = tr(
            "promote {newest}. If there are more replicas, first compare them ({check}):",
            newest=newest,
            check=Run("check", newest.address, "OTHER"),
        )
    steps = promote_and_repoint(checkup, newest, shard.replicas)
    return why, _promote_or_start(checkup, addresses, advice, *steps)


def _state_of_writes(checkup: Checkup, addresses: list[Address]) -> str:
    """Returns the words after "Writes:" in a finding. They describe the whole deployment, not only these nodes."""
    if checkup.health and (replaced := checkup.health.replaced) and replaced.answer == "no":
        return tr("accepted, but they might be dropped")
    owners = {shard.node_id for node in down_nodes(checkup) if (shard := down_shard(checkup, node))}
    for cluster in clusters(checkup):
        if any(line.address in addresses for line in cluster.distinct_lines):
            states = [v.state_ok for _, v in cluster.members if v.me.slots]
            if len(owners) * 2 >= len(cluster.voters) or (states and not any(states)):
                return tr("stopped for all slots")
            slots = [s for s, owner in enumerate(cluster.slot_maps[0].owners) if not owner or owner in owners]
            if slots:
                return tr("stopped for {slots}", slots=slots_text(slots))
    refusing = [
        node for node, view in checkup.primaries if lacks_replicas(node) or any(refusals(node.name, view))
    ]
    return tr("refused by {nodes}", nodes=listed(refusing)) if refusing else tr_in("writes", "working")


def _cluster_outage(checkup: Checkup, cluster: Cluster, nodes: list[Node]) -> tuple[str, Fix]:
    """Returns the explanation and fix for primaries of a Cluster that are down."""
    owners = [shard.node_id for node in nodes if (shard := down_shard(checkup, node))]
    fix = owners_down_fix(checkup, cluster, owners, [node.address for node in nodes])
    if why := _why_no_failover(checkup, cluster, owners):
        return why, fix
    timeout = duration(node_timeout_ms(cluster.first_node) / 1000)
    why = tr(
        "The Cluster promotes the replica when the primary is down for {timeout}. Applications then switch to it.",
        timeout=timeout,
    )
    return why, (
        tr(
            "wait {timeout} and check again. If writes are still stopped then, {fix}",
            timeout=timeout,
            fix=fix[0],
        ),
        *fix[1:],
    )


def _why_no_failover(checkup: Checkup, cluster: Cluster, owners: list[str]) -> str:
    if not cluster.has_majority:
        answering = cluster.voters & cluster.members_by_id.keys()
        why = tr(
            "No majority for a failover: {count} of {voters} primaries "
            "answer, and more than half must. Applications get CLUSTERDOWN for all keys.",
            count=len(answering),
            voters=len(cluster.voters),
        )
        if empty := cluster.primaries_without_vote:
            why += tr(
                " Primaries without hash slots have no vote: {primaries}. Give them slots when writes work again.",
                primaries=listed(empty),
            )
        return why
    for owner in owners:
        newest = newest_replica(cluster, owner)
        if newest is None:
            return tr(
                "{primary} has no replica that could be promoted. Its keys cannot be read or written until "
                "it is back; with cluster-require-full-coverage yes, no key can.",
                primary=cluster.name_of(owner),
            )
        if reason := why_ineligible(checkup, newest, newest):
            if checkup.spec and newest.live_view and waits_in_cluster(newest.live_view):
                return tr(
                    "{newest} has restarted, and its primary might return with newer data. So it stays out of "
                    "elections. {status} says for how long, and how to end that.",
                    newest=newest,
                    status=Run("status").conditional,
                )
            return tr(
                "The Cluster does not promote its replica {newest}: {evidence}. Writes stay stopped until the "
                "server is back or you promote it.",
                newest=newest,
                evidence=reason.evidence,
            )
    return ""


def _promote_or_start(
    checkup: Checkup, addresses: Sequence[Address], promote: str, *steps: str
) -> tuple[str, ...]:
    """Returns both ways to end the outage of a primary, in a safe order: start the primary, or promote a replica.

    ``promote`` is the sentence that is printed before the ``steps`` of the promotion.
    """
    advice = how_to_start(checkup, addresses)
    if not start_risks_data(checkup, addresses):
        return tr("{advice}. Or {promote}", advice=advice, promote=promote), *steps
    return (
        tr(
            "do not start the primary yet: {warning}. First {promote}",
            warning=overwrite_warning(),
            promote=promote,
        ),
        *steps,
        tr("only when a replica has become the primary (ROLE), {advice}", advice=advice),
    )
