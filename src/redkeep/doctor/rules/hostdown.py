"""The rule on hosts and servers that do not answer: whether writes work, what happens next, and what to do."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from redkeep.doctor.rulehelpers.clusterfixes import (
    cover_fix,
    newest_replica,
    orphaned_replicas,
    owners_down_fix,
)
from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters, slots_text
from redkeep.doctor.rulehelpers.commands import (
    cli,
    explain_command,
    fewer_replicas_fix,
    lacks_replicas,
    on_host,
    required_replicas,
)
from redkeep.doctor.rulehelpers.dataloss import newest_copy, reset_risk
from redkeep.doctor.rulehelpers.downnodes import DownShard, down_nodes, down_shard
from redkeep.doctor.rulehelpers.promotion import (
    demote_advice,
    in_tilt,
    obstacle,
    promote_by_hand,
    renamed_sentinel_command,
    why_ineligible,
)
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.doctor.rulehelpers.sentinelfixes import reset_fix, sentinel_failover
from redkeep.doctor.rulehelpers.sentinelgroups import sentinel_nodes
from redkeep.doctor.rulehelpers.startadvice import (
    how_to_start,
    overwrite_warning,
    promote_or_start,
    start_advice,
)
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.finding import Command, by_key, listed
from redkeep.model.sizes import duration
from redkeep.model.topology import Address, SentinelEntry
from redkeep.planning.analysis.trust import is_loopback
from redkeep.planning.quorum import votes


@rule("host-down", "error")
def host_down(checkup: Checkup) -> Iterator[Issue]:
    for host, silent in checkup.cached(down_nodes).items():
        nodes = []
        for node in silent:
            if bound := _loopback_only(checkup, node):
                yield _bind_issue(checkup, node, bound)
            else:
                nodes.append(node)
        if not nodes:
            continue
        visit = checkup.visit(nodes[0])
        off = visit is None or visit.outcome in ("timeout", "unreachable")
        off = off and not any(n.host == host and n.live_view for n in checkup.nodes)
        yield down_issue(
            checkup, host if off else listed(nodes), f"Host {host}" if off else nodes[0].name, nodes
        )


def _loopback_only(checkup: Checkup, node: Node) -> str:
    """Returns the loopback address that the node's port is bound to, if it is bound to no other address."""
    host, visit = checkup.hosts.get(node.host), checkup.visit(node)
    if is_loopback(node.address.host) or visit is None or visit.outcome != "refused":
        return ""
    listeners = (
        [item for item in host.live_facts.listeners if item.port == node.address.port]
        if host and host.live_facts
        else []
    )
    return listeners[0].address if listeners and all(is_loopback(item.address) for item in listeners) else ""


def _bind_issue(checkup: Checkup, node: Node, bound: str) -> Issue:
    address, local = checkup.ip_of(node), f"redis-cli -h {bound} -p {node.address.port}"
    return Issue(
        node.name,
        f"{node.name} does not answer: it runs, but listens only on {bound} (ss -ltn)",
        (
            f"add {address} to the bind line of this Sentinel's file, and restart it. It then needs a password "
            "(requirepass, the same on all Sentinels), or it refuses remote clients. This shows the file:",
            on_host(checkup, node, f"{local} INFO server | grep config_file"),
        )
        if node in sentinel_nodes(checkup)  # a Sentinel has no CONFIG SET
        else (
            "make the server listen on this address too. It then needs a password (requirepass), or it "
            "refuses remote clients:",
            on_host(checkup, node, f'{local} CONFIG SET bind "{bound} {address}" && {local} CONFIG REWRITE'),
        ),
        about=(node,),
        why="Only programs on its own host can connect. Remote replicas, Sentinels and applications cannot.",
    )


def down_issue(checkup: Checkup, subject: str, name: str, nodes: list[Node]) -> Issue:
    addresses, visit = [n.address for n in nodes], checkup.visit(nodes[0])
    reason = (visit.detail or visit.outcome) if visit else getattr(nodes[0].view, "reason", "")
    reason = (
        "connection refused"
        if "connection refused" in reason
        else reason.replace("no answer in time", "timeout")
    )
    rest = f" Also down: {listed(nodes[1:])}." if nodes[1:] and subject != nodes[0].host else ""
    shard = down_shard(checkup, nodes[0])
    if shard is None:
        writes = f" Writes: {_writes(checkup, addresses)}." if checkup.primaries else ""
        for cluster in () if checkup.spec else clusters(checkup):
            if set(addresses) & set(orphaned_replicas(cluster)):
                why = (
                    "Its primary was removed from the Cluster, so the hash slots of that shard have no owner."
                )
                evidence = f"{name} does not answer: {reason}.{rest}{writes}"
                return Issue(subject, evidence, cover_fix(checkup, cluster), why, about=tuple(nodes))
        what = (
            "Sentinel"
            if set(addresses) <= {n.address for n in sentinel_nodes(checkup)}
            else "copy of the data"
        )
        reset = _forget_fix(checkup, addresses) if what == "Sentinel" else ()
        return Issue(
            subject,
            f"{name} does not answer: {reason}.{rest}{writes}",
            _replace_host_fix(checkup, nodes[0].host, addresses)
            if checkup.spec
            else (
                f"{start_advice(checkup, addresses)}. If it is gone for good:",
                *(reset or (explain_command("host-down"),)),
            ),
            about=tuple(nodes),
            why=_missing_votes(checkup, [e for _, v in checkup.sentinels for e in v.monitored])
            or f"{'One' if len(nodes) == 1 else 'At least one'} {what} is missing. The next failure may stop all writes.",
        )
    down_seconds = [number(v.info.get("master_link_down_since_seconds"), -1) for _, v in shard.replicas]
    since = (
        f"has not answered for {duration(max(down_seconds))}"
        if down_seconds and max(down_seconds) > 0
        else "does not answer"
    )
    part = "stopped"
    if shard.cluster:
        part = _writes(checkup, addresses)
        why, fix = _cluster_outage(checkup, shard.cluster, nodes)
    else:
        why, fix = (_sentinel_outage if checkup.sentinels else _standalone_outage)(checkup, shard, addresses)
    replicas = [n for n, _ in shard.replicas]
    strict = [n for n in replicas if required_replicas(n) >= len(replicas)]
    if strict and not isinstance(fix, str) and newest_copy(replicas):
        fix = (
            *fix,
            "the new primary will have too few replicas for min-replicas-to-write. To accept writes with fewer copies:",
            *fewer_replicas_fix(checkup, strict, len(replicas) - 1),
        )
    role = "a primary" if shard.cluster else "the primary"
    evidence = f"{name}, {role}, {since}: {reason}.{rest} Writes: {part}."
    return Issue(subject, evidence, fix, about=tuple(nodes), why=why)


def _forget_fix(checkup: Checkup, sentinels: list[Address]) -> tuple[str, ...]:
    """Returns commands that make the other Sentinels forget these; none if SENTINEL RESET is unsafe."""
    entries = [
        (s.name, e)
        for s, v in checkup.sentinels
        for e in v.monitored
        if any(w.address in sentinels for w in e.sentinel_details)
    ]
    if any(reset_risk(checkup, entry) for _, entry in entries):
        return ()
    by_primary = {entry.name: [n for n, e in entries if e.name == entry.name] for _, entry in entries}
    return tuple(line for name, names in by_primary.items() for line in reset_fix(checkup, name, names))


def _replace_host_fix(checkup: Checkup, host: str, addresses: list[Address]) -> Fix:
    """Returns the fix for a Redkeep deployment. ``apply`` also promotes a replica if there is no automatic failover."""
    return (
        f"{start_advice(checkup, addresses)}. If host {host} is lost for good, "
        "remove or replace it in the deployment file, then:",
        Command(f"redkeep apply --lost {host}"),
    )


def _missing_votes(checkup: Checkup, entries: list[SentinelEntry]) -> str:
    """Returns an explanation if too few Sentinels are left for a failover, even before the others notice that."""
    down = {node.address for nodes in checkup.cached(down_nodes).values() for node in nodes}
    for same_name in by_key((entry.name, entry) for entry in entries).values():
        entry = max(same_name, key=lambda e: votes(e)[0])
        _, voters, needed = votes(entry)
        up = voters - sum(
            w.address in down or w.address in entry.down_sentinels for w in entry.sentinel_details
        )
        if up < needed:
            return f"Automatic failover is not possible: {up} of {voters} Sentinels answer, and {needed} must agree."
    return ""


_NO_COPY = "No replica that answers has a copy of the data. Writes stay stopped until the server is back."


def _sentinel_outage(checkup: Checkup, shard: DownShard, addresses: list[Address]) -> tuple[str, Fix]:
    fix = partial(promote_or_start, checkup, addresses)
    if not shard.watching:
        if renamed := renamed_sentinel_command(checkup):
            return f"The Sentinels cannot vote for a failover: {renamed.evidence}.", fix(*renamed.fix)
        return (
            "The Sentinels have not promoted a replica yet (INFO sentinel). They refuse SENTINEL MASTERS to this check.",
            fix("wait for the failover, or promote a replica by hand:", explain_command("host-down")),
        )
    sentinel, entry = max(shard.watching, key=lambda pair: votes(pair[1])[0])
    by_hand = sentinel_failover(checkup, sentinel, entry)
    replicas = [node for node, _ in shard.replicas]
    newest = newest_copy(replicas)
    if newest is None:
        if replicas and not checkup.spec:
            return _NO_COPY, (
                "keep the Sentinels from promoting an empty replica, because the old primary would then copy it:",
                *(cli(checkup, node, "CONFIG", "SET", "replica-priority", "0") for node in replicas),
                f"copy the primary's data folder, then {how_to_start(checkup, addresses)}. When the replica has "
                "its data, set replica-priority back to 100",
            )
        if not checkup.spec and not entry.replicas:
            return "The Sentinels list no replica, so writes stay stopped.", (
                f"if the primary has replicas, do not start it yet: {overwrite_warning()}. Name them to get the commands:",
                f"redkeep check {sentinel.address} REPLICA:PORT ...",
                f"if it has none, {how_to_start(checkup, addresses)}",
            )
        return _NO_COPY, start_advice(checkup, addresses)
    listed_replicas = [w for _, e in shard.watching for w in e.replica_details]
    if not checkup.spec and all(
        "s_down" in w.flags and checkup.at(w.address) is not newest for w in listed_replicas
    ):
        return (
            f"The Sentinels cannot promote {newest}, because they do not list it: they find replicas only through "
            "a running primary.",
            fix(
                f"promote {newest}, and point the other nodes to it (name all of them to redkeep check):",
                *promote_by_hand(checkup, newest, replicas, shard.watching),
                demote_advice(newest),
            ),
        )
    if why := _missing_votes(checkup, [entry]):
        return why, fix(
            "let this Sentinel promote a replica without the others. If the primary still runs, you will have two "
            "primaries:",
            *by_hand,
        )
    if entry.name in in_tilt(checkup):
        return (
            "The Sentinels are in TILT mode and start no failover for 30 s: their clock jumped, or they were blocked.",
            fix("wait 30 s for the failover, and check again"),
        )
    obstacles = [
        (n, obstacle(checkup, checkup.at(entry.address) or n, n, v, sentinel, entry))
        for n, v in shard.replicas
    ]
    if all(o for _, o in obstacles):
        reason = next(o for n, o in obstacles if n is newest and o)
        return (
            f"The Sentinels cannot promote a replica: {reason.evidence}. Writes stay stopped until the server is "
            "back or you fix that.",
            fix("promote the replica, in these steps:", *reason.fix),
        )
    after = duration(number(entry.settings.get("down-after-milliseconds"), 30_000) / 1000)
    return (
        f"The Sentinels promote a replica when the primary is down for {after}. Applications that use Sentinel follow.",
        fix(
            f"wait {after} and check again. If writes are still stopped then, promote a replica by hand:",
            *by_hand,
        ),
    )


def _standalone_outage(checkup: Checkup, shard: DownShard, addresses: list[Address]) -> tuple[str, Fix]:
    """Returns the explanation and fix without Sentinels: promote the most up-to-date replica, and repoint the others."""
    replicas = [node for node, _ in shard.replicas]
    newest = newest_copy(replicas)
    if newest is None:
        return _NO_COPY, start_advice(checkup, addresses)
    if checkup.spec and (node := checkup.at(addresses[0])):
        return (
            "There are no Sentinels, so no replica is promoted automatically. Writes stay stopped until the server is back.",
            _replace_host_fix(checkup, node.host, addresses),
        )
    best = (
        ", which has the newest data"
        if len(replicas) > 1
        else f". If there are more replicas, first compare them (redkeep check {newest.address} OTHER)"
    )
    return (
        "There are no Sentinels, so no replica is promoted automatically. Writes stay stopped until the server is "
        "back or you promote a replica.",
        promote_or_start(
            checkup,
            addresses,
            f"promote {newest}{best}:",
            *promote_by_hand(checkup, newest, replicas),
            f"then give the applications {newest.address}",
            demote_advice(newest),
        ),
    )


def _writes(checkup: Checkup, addresses: list[Address]) -> str:
    """Returns the state of writes in the whole deployment of these nodes."""
    down = [node for nodes in checkup.cached(down_nodes).values() for node in nodes]
    owners = {shard.node_id for node in down if (shard := down_shard(checkup, node))}
    for cluster in clusters(checkup):
        if any(line.address in addresses for lines in cluster.entries.values() for line, _ in lines):
            states = [v.state_ok for _, v in cluster.members if v.me.slots]
            if len(owners) * 2 >= len(cluster.voters) or (states and not any(states)):
                return "stopped for all slots"
            slots = [s for s, owner in enumerate(cluster.maps[0].owners) if not owner or owner in owners]
            if slots:
                return f"stopped for {slots_text(slots)}"
    refusing = [n for n, view in checkup.primaries if lacks_replicas(n, view)]
    return f"refused by {listed(refusing)}" if refusing else "going on"


def _cluster_outage(checkup: Checkup, cluster: Cluster, nodes: list[Node]) -> tuple[str, Fix]:
    owners = [shard.node_id for node in nodes if (shard := down_shard(checkup, node))]
    fix = owners_down_fix(checkup, cluster, owners, [node.address for node in nodes])
    if not cluster.has_majority:
        return (
            f"No majority for a failover: {len(cluster.voters & cluster.ids.keys())} of {len(cluster.voters)} primaries "
            "answer, and more than half must. Applications get CLUSTERDOWN for all keys.",
            fix,
        )
    for owner in owners:
        newest = newest_replica(cluster, owner)
        if newest is None or newest.live_view is None:
            return (
                f"{cluster.name(owner)} has no replica that could be promoted. Its keys cannot be read or written until "
                "it is back; with cluster-require-full-coverage yes, no key can.",
                fix,
            )
        if reason := why_ineligible(checkup, newest, newest, newest.live_view):
            return (
                f"The Cluster does not promote its replica {newest}: {reason.evidence}. Writes stay stopped until the "
                "server is back or you promote it.",
                fix,
            )
    timeout = duration(number(cluster.members[0][0].setting("cluster-node-timeout"), 15_000) / 1000)
    return (
        f"The Cluster promotes the replica when the primary is down for {timeout}. Applications follow automatically.",
        (f"wait {timeout} and check again. If writes are still stopped then, {fix[0]}", *fix[1:]),
    )
