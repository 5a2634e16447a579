"""Rules on failovers that cannot happen, start too late, or start too easily."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.acceptedrisks import short_failover_reason
from redkeep.doctor.rulehelpers.addresses import loopback_source_fix
from redkeep.doctor.rulehelpers.clusterfixes import cluster_cli, cluster_cli_prefix
from redkeep.doctor.rulehelpers.clusterviews import clusters
from redkeep.doctor.rulehelpers.commands import (
    cli,
    command_renames,
    restart_advice,
    set_and_save,
    set_on_each,
    tcp_address,
)
from redkeep.doctor.rulehelpers.logins import missing_rights_fix, missing_sentinel_rights, refused_sentinels
from redkeep.doctor.rulehelpers.promotion import (
    renamed_commands,
    renamed_sentinel_command,
    sentinels_in_tilt,
    why_ineligible,
)
from redkeep.doctor.rulehelpers.sentinelfixes import sentinel_set
from redkeep.doctor.rulehelpers.sentinelgroups import sentinel_groups
from redkeep.doctor.rulehelpers.timeouts import (
    MAX_DETECTION_MS,
    MIN_CLUSTER_DETECTION_MS,
    MIN_SENTINEL_DETECTION_MS,
    down_after_ms,
    node_timeout_ms,
)
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run, for_each
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.grouping import by_key
from redkeep.model.network.privateranges import is_loopback
from redkeep.observe.containerfacts import container_name

#: A Sentinel pings each server at this interval.
_PING_MS = 1000
#: The failure detection time that fixes suggest.
_SUGGESTED_MS = 5000
#: With fewer voting primaries, the loss of one leaves no majority.
_MIN_VOTERS = 3


@rule("failover-blocked", "error", needs=("acl",))
def failover_blocked(checkup: Checkup) -> Iterator[FindingDraft]:
    by_missing_rights = by_key(
        ((user, tuple(rights)), node)
        for node, _ in checkup.servers
        for user, rights in missing_sentinel_rights(node).items()
    )
    for (user, rights), nodes in by_missing_rights.items():
        denied = listed(right if right[0] == "&" else right.upper().replace("|", " ") for right in rights)
        source = "ACL DRYRUN" if nodes[0].details.missing_sentinel_rights else "ACL LIST"
        evidence = tr(
            "Sentinels log in as {user} (CLIENT LIST), and {user} may not use {denied} ({source})",
            user=user,
            denied=denied,
            source=source,
        )
        fix = [command for node in nodes for command in missing_rights_fix(checkup, node, user, rights)]
        yield FindingDraft(listed(nodes), evidence, fix)
    by_missing_commands = by_key((tuple(renamed_commands(checkup, n)), n) for n, _ in checkup.servers)
    for missing, nodes in by_missing_commands.items():
        if missing and checkup.sentinels:
            names = listed(missing).upper()
            evidence = tr(
                "no command {names} (COMMAND INFO): renamed, but the Sentinels still use the old name",
                names=names,
            )
            yield FindingDraft(listed(nodes), evidence, _rename_fix(checkup, nodes, missing), about=nodes)
    if renamed := renamed_sentinel_command(checkup):
        why = tr(
            "Sentinels ask each other for votes with this command, so no failover can happen. Clients need it to find "
            "the primary."
        )
        yield FindingDraft(tr("Sentinels"), renamed.evidence, renamed.fix, why)
    yield from _isolated_sentinels(checkup)
    yield from _too_few_voters(checkup)
    for name, tilted in sentinels_in_tilt(checkup).items():
        yield FindingDraft(
            name,
            tr("{sentinels}: TILT mode (INFO sentinel)", sentinels=listed(tilted)),
            tr(
                "wait 30 s and check again. If TILT returns, sync the clock with chrony (timedatectl), "
                "and check whether the host is overloaded (uptime)"
            ),
            why=tr(
                "The Sentinels' clock jumped, or they were blocked for 2 s or longer. They start no failover for 30 s."
            ),
        )


def _too_few_voters(checkup: Checkup) -> Iterator[FindingDraft]:
    """Reports a Cluster that would have enough primaries for a failover, if all had slots. For an outage, see host-down."""
    for cluster in clusters(checkup):
        voters, empty = cluster.voters, cluster.primaries_without_vote
        if not (cluster.has_majority and len(voters) < _MIN_VOTERS <= len(voters) + len(empty)):
            continue
        fix = [tr("give slots to every primary. This moves keys:")]
        if alone := [node for node in empty if not checkup.replicas_of(node)]:
            fix.insert(
                0,
                tr(
                    "first give {primaries} a replica, or the moved keys have only one copy",
                    primaries=listed(alone),
                ),
            )
        by_hand = cluster_cli(checkup, cluster.first_node, "rebalance", "--cluster-use-empty-masters")
        yield FindingDraft(
            listed(sorted(map(cluster.name_of, voters))),
            tr(
                "primaries without hash slots have no vote: {primaries}. So only {voters} of {count} primaries "
                "can vote (CLUSTER NODES)",
                primaries=listed(empty),
                voters=len(voters),
                count=len(voters) + len(empty),
            ),
            (*fix, Run("reshard", "--rebalance") if checkup.spec else by_hand),
            tr(
                "If a primary with slots fails, no majority is left to promote a replica, and all writes stop."
            ),
            severity=None if voters & cluster.replicated_ids else "warning",  # no-replica then comes first
        )


def _rename_fix(checkup: Checkup, nodes: list[Node], missing: Sequence[str]) -> Fix:
    """Returns the fix: give the Sentinels the new names from the servers' files, or else restore the commands."""
    names = command_renames(nodes)
    if names.keys() >= set(missing):
        return [
            cli(checkup, sentinel, "SENTINEL", "SET", entry.name, "rename-command", name.upper(), names[name])
            for sentinel, entry in checkup.monitored
            for name in missing
        ]
    files = listed(node.info.get("config_file") or tr("its configuration file") for node in nodes)
    return tr(
        "remove the lines rename-command {commands} from {files}, and {restart}. To deny these commands to the "
        "application, remove them from its user: {explain}",
        commands=listed(missing).upper(),
        files=files,
        restart=restart_advice(checkup),
        explain=Run("explain", "dangerous-commands"),
    )


def _isolated_sentinels(checkup: Checkup) -> Iterator[FindingDraft]:
    """Reports Sentinels that cannot reach a primary that this check can reach."""
    refused = {(r.sentinel.name, r.server.name) for r in refused_sentinels(checkup)}  # see replication-auth
    for primary, _ in checkup.servers:
        isolated = by_key(
            (entry.name, sentinel)
            for sentinel, entry in checkup.sentinels_of(primary)
            if "s_down" in entry.flags and number(entry.settings.get("last-ping-reply")) > _PING_MS
            if (sentinel.name, primary.name) not in refused
        )
        for name, sentinels in isolated.items():
            fix = tr(
                "allow the hosts of these Sentinels to connect to {address} (firewall, bind)",
                address=primary.address,
            )
            if not is_loopback(primary.address.host):
                fix = next(filter(None, map(loopback_source_fix, sentinels)), fix)
            visit = checkup.visit(primary)  # the result of this check's attempt to connect
            if visit and visit.tls and not all((v := checkup.visit(s)) and v.tls for s in sentinels):
                fix = tr(
                    "the primary accepts only TLS. Add two lines to the Sentinels' files, and restart the Sentinels: "
                    "tls-replication yes; tls-ca-cert-file with the CA of the servers"
                )
            yield FindingDraft(
                name,
                tr(
                    "{sentinels} report the primary {primary} as down (SENTINEL MASTER {name}), but it answers "
                    "this check",
                    sentinels=listed(sentinels),
                    primary=primary,
                    name=name,
                ),
                fix,
                about=(primary, *sentinels),
                why=tr(
                    "Sentinels that cannot reach a healthy primary start needless failovers, or their votes are missing "
                    "when a failover is needed."
                ),
            )


@rule("no-replica", "error", needs=("cluster",))
def no_replica(checkup: Checkup) -> Iterator[FindingDraft]:
    by_evidence: dict[str, list[Node]] = defaultdict(list)
    for node, view in checkup.primaries:
        if checkup.replicas_of(node):
            continue
        if view.cluster:
            replicas = [n for n in view.cluster.nodes if n.primary_id == view.cluster.my_id]
            if view.cluster.me.slots and all("fail" in n.flags for n in replicas):
                failed = listed(n.address for n in replicas)
                by_evidence[
                    tr("its replica {replica} is marked fail", replica=failed) if failed else tr("no replica")
                ].append(node)
        elif not view.replicas and not view.cluster_hidden:
            by_evidence["connected_slaves 0"].append(node)
    for evidence, nodes in by_evidence.items():
        fix: Fix = tr("start the replica again; if it is gone for good, add another one")
        cluster = nodes[0].cluster
        if not (cluster and any(n.primary_id == cluster.my_id for n in cluster.nodes)):
            fix = _add_replica_fix(checkup, nodes[0])
        if nodes[0].cluster:
            yield FindingDraft(
                listed(nodes), tr("{evidence} (CLUSTER NODES)", evidence=evidence), fix, about=nodes
            )
            continue
        # A server drops its backlog an hour after its last replica left (repl-backlog-ttl). Without a backlog and
        # without Sentinels, a single server is probably intended.
        intended = not checkup.sentinels and all(n.info.get("repl_backlog_active") == "0" for n in nodes)
        is_cache = all((n.setting("maxmemory-policy") or "").startswith("allkeys-") for n in nodes)
        # A cache may lose its keys. But with Sentinels, or replicas in the file, its owner expects a failover.
        is_cache = is_cache and not (checkup.sentinels or (checkup.spec and checkup.spec.replicas))
        yield FindingDraft(
            listed(nodes),
            tr("{evidence} (INFO replication)", evidence=evidence),
            fix,
            severity="warning" if intended else None,
            accepted=tr("a cache, which may lose any key (maxmemory-policy allkeys-...)") if is_cache else "",
            about=nodes,
        )


def _add_replica_fix(checkup: Checkup, primary: Node) -> Fix:
    if checkup.spec is not None and checkup.spec.replicas:
        return tr("this shows what to do:"), Run("plan")
    if checkup.spec is not None:
        return tr(
            "write `replicas: 1` (or more) into the deployment file, then run {apply}", apply=Run("apply")
        )
    if primary.cluster is None and (name := container_name(checkup, primary)):
        return tr(
            "a deployment on three hosts has replicas: {init}",
            init=Run("init", "--from", name, *for_each("--host", ("HOST1", "HOST2", "HOST3"))).conditional,
        )
    if primary.cluster is None:
        host, port = tcp_address(primary)
        if is_loopback(host) and (checkup.entered or not primary.address.port):
            return tr(
                "let it listen on a private address, with a password. Then send REPLICAOF with that address to an empty "
                "server on another host"
            )
        follow = f"REPLICAOF {host} {port}"
        return tr("on an empty server on another host (its data is replaced):"), follow, "CONFIG REWRITE"
    if spare := _spare_node(checkup, primary):
        return (
            tr(
                "{spare} has no slots and no keys. Unless it is meant for a new shard, make it the replica of {primary}:",
                spare=spare,
                primary=primary,
            ),
            cli(checkup, spare, "CLUSTER", "REPLICATE", primary.cluster.my_id),
        )
    add = f"add-node NEW:PORT {primary.address} --cluster-slave --cluster-master-id {primary.cluster.my_id}"
    advice = tr("start an empty server on another host, and put its address in place of NEW:PORT:")
    return advice, Command(f"{cluster_cli_prefix(checkup, primary)} {add}")


def _spare_node(checkup: Checkup, primary: Node) -> Node | None:
    """Returns an unused primary of the same Cluster, if possible on another host."""
    cluster = next(cluster for cluster in clusters(checkup) if primary.name in cluster.member_names)
    spare = [
        node
        for node, view in cluster.members
        if view.me.is_primary and not (view.me.slots or view.me.importing or node.keys)
        if view.my_id not in cluster.replicated_ids
    ]
    return min(spare, key=lambda node: node.host == primary.host, default=None)


@rule("no-eligible-replica", "error", needs=("cluster", "sentinel"))
def no_eligible_replica(checkup: Checkup) -> Iterator[FindingDraft]:
    for primary, _ in checkup.primaries:
        replicas = checkup.replicas_of(primary)
        reasons = [
            (n, view, reason) for n, view in replicas if (reason := why_ineligible(checkup, primary, n))
        ]
        if not replicas or len(reasons) < len(replicas):
            continue
        by_reason = by_key((reason.evidence, node) for node, _, reason in reasons)
        evidence = "; ".join(f"{listed(nodes)}: {reason}" for reason, nodes in by_reason.items())
        fixes = [
            set_and_save(checkup, n, r.setting, r.value) for n, v, r in reasons if r.setting and v.link_up
        ]
        unlinked = [n for n, view in replicas if not view.link_up]
        names = {n.name for n, _ in replicas}
        refused = [r.sentinel for r in refused_sentinels(checkup) if r.server.name in names]
        advice = tr("let the Sentinels connect and log in to the replicas (firewall, bind, passwords)")
        if unlinked:
            advice = tr("fix the link first (see replication-broken)")
        yield FindingDraft(
            primary.name,
            tr("no replica can be promoted: {evidence}", evidence=evidence),
            fixes[0] if fixes else next((r.advice for _, _, r in reasons if r.advice), advice),
            about=(primary, *unlinked, *refused),
            severity="warning" if any(v.syncing and not r.setting for _, v, r in reasons) else None,
        )


@rule("failover-slow", "warning", needs=("config", "cluster", "sentinel"))
def failover_slow(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _timeout_findings(checkup, lambda ms, _: ms > MAX_DETECTION_MS)


@rule("failover-hair-trigger", "warning", needs=("config", "cluster", "sentinel", "latency"))
def failover_hair_trigger(checkup: Checkup) -> Iterator[FindingDraft]:
    # The file can choose a short time. It cannot accept a stall that was longer.
    for draft in _timeout_findings(checkup, lambda ms, minimum: ms < minimum):
        yield replace(draft, accepted=short_failover_reason(checkup.spec))
    yield from _long_stalls(checkup)


def _timeout_findings(checkup: Checkup, is_wrong: Callable[[int, int], bool]) -> Iterator[FindingDraft]:
    """Reports failure detection times for which ``is_wrong(configured_ms, recommended_minimum_ms)`` is true."""
    for ms, nodes in by_key((node_timeout_ms(n, 0), n) for n, v in checkup.servers if v.cluster).items():
        if ms and is_wrong(ms, MIN_CLUSTER_DETECTION_MS):
            fix = set_on_each(checkup, nodes, "cluster-node-timeout", str(_SUGGESTED_MS))
            yield FindingDraft(listed(nodes), f"cluster-node-timeout {ms} (CONFIG GET)", fix)
    suggested = ("down-after-milliseconds", str(_SUGGESTED_MS), "failover-timeout", str(3 * _SUGGESTED_MS))
    for group in sentinel_groups(checkup):
        for ms, nodes in by_key((down_after_ms(entry, 0), n) for n, entry in group.entries).items():
            if ms and is_wrong(ms, MIN_SENTINEL_DETECTION_MS):
                evidence = tr(
                    "down-after-milliseconds {ms} at {nodes} (SENTINEL MASTER)", ms=ms, nodes=listed(nodes)
                )
                yield FindingDraft(group.name, evidence, sentinel_set(checkup, nodes, group.name, *suggested))


def _long_stalls(checkup: Checkup) -> Iterator[FindingDraft]:
    """Reports servers that were blocked for longer than the failure detection time."""
    monitored = {str(checkup.at(e.address)): (g, e) for g in sentinel_groups(checkup) for _, e in g.entries}
    for node, view in checkup.servers:
        stalls = [(number(view.info.get("latest_fork_usec")) // 1000, tr("latest_fork_usec of INFO stats"))]
        stalls += [
            (ms, tr("{event} in LATENCY LATEST", event=event)) for event, ms in node.details.stalls.items()
        ]
        longest_ms, source = max(stalls)
        blocked = tr("it was blocked for {longest_ms} ms ({source})", longest_ms=longest_ms, source=source)
        new_ms = str(max(_SUGGESTED_MS, 3 * longest_ms))
        if view.cluster:
            if 0 < (timeout := node_timeout_ms(node, 0)) < longest_ms:
                members = [n for n, v in checkup.servers if v.cluster]
                fix = set_on_each(checkup, members, "cluster-node-timeout", new_ms)
                yield FindingDraft(
                    node.name,
                    tr(
                        "{blocked}, and cluster-node-timeout is {timeout} (CONFIG GET)",
                        blocked=blocked,
                        timeout=timeout,
                    ),
                    fix,
                )
        elif (primary := str(checkup.primary_of(node) or node)) in monitored:
            group, entry = monitored[primary]
            if 0 < (timeout := down_after_ms(entry, 0)) < longest_ms:
                evidence = tr(
                    "{blocked}, and down-after-milliseconds is {timeout} (SENTINEL MASTER {group})",
                    blocked=blocked,
                    timeout=timeout,
                    group=group.name,
                )
                fix = sentinel_set(checkup, group.sentinels, group.name, "down-after-milliseconds", new_ms)
                yield FindingDraft(node.name, evidence, fix)
