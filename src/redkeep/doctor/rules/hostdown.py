"""Hosts and servers that do not answer: whether applications can write, what happens next, and what to do."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from redkeep.doctor.rules.cluster import (
    cover_fix,
    newest_replica,
    orphaned_replicas,
    owners_down_fix,
)
from redkeep.doctor.rules.clusterviews import Cluster, clusters, slots_text
from redkeep.doctor.rules.dataloss import newest_copy, reset_risk
from redkeep.doctor.rules.fixes import (
    by_key,
    cli,
    explain_command,
    fewer_replicas_fix,
    how_to_start,
    lacks_replicas,
    on_host,
    overwrite_warning,
    promote_or_start,
    required_replicas,
    reset_fix,
    sentinel_nodes,
    start_advice,
    start_risks_data,
)
from redkeep.doctor.rules.promotion import (
    demote_advice,
    in_tilt,
    obstacle,
    promote_by_hand,
    renamed_sentinel_command,
    sentinel_failover,
    why_ineligible,
)
from redkeep.doctor.rules.registry import Fix, Issue, rule
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.finding import Command, listed
from redkeep.model.sizes import duration
from redkeep.model.topology import Address, NodeView, SentinelEntry, Unreachable
from redkeep.model.values import Value
from redkeep.planning.analysis.startfailures import restart, start_failure
from redkeep.planning.analysis.trust import is_loopback
from redkeep.planning.quorum import votes

#: Older replies do not prove that a node is up: Sentinels ping every second, primaries every ten seconds.
_RECENT_MS, _RECENT_S = 3000, 10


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
        yield _down_issue(
            checkup, host if off else listed(nodes), f"Host {host}" if off else nodes[0].name, nodes
        )


def down_nodes(checkup: Checkup) -> dict[str, list[Node]]:
    """Returns host -> its nodes that are down, primaries first."""
    by_host = by_key(
        (node.host, node) for node in checkup.nodes if checkup.answering and _is_down(checkup, node)
    )
    for nodes in by_host.values():
        nodes.sort(key=lambda n: _down_shard(checkup, n) is None)
    return dict(sorted(by_host.items(), key=lambda item: _down_shard(checkup, item[1][0]) is None))


def down_replicas(checkup: Checkup, primary: NodeView) -> list[Node]:
    """Returns the servers that are down and would follow this primary, including a former primary."""
    nodes = [n for same_host in checkup.cached(down_nodes).values() for n in same_host]
    if cluster := primary.cluster:
        others = {n.address for n in cluster.nodes if n.primary_id not in ("", cluster.my_id)}
        nodes = [n for n in nodes if n.address not in others]
    return [n for n in nodes if n not in sentinel_nodes(checkup) and _down_shard(checkup, n) is None]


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


def _is_down(checkup: Checkup, node: Node) -> bool:
    """Whether the node answers neither this check nor any other node."""
    if not isinstance(node.view, Unreachable) or node.view.client_counts:
        return False
    visit, host = checkup.visit(node), checkup.hosts.get(node.host)
    if visit is None or visit.outcome == "untried":
        silent = node.view.refused or (host is not None and host.live_facts is None)
    else:
        if visit.silent:
            return True  # it hangs; the other nodes notice that later
        silent = not visit.connects
    return silent and not _peers_reach(checkup, node)


def _peers_reach(checkup: Checkup, node: Node) -> bool:
    if any(not v.link_up and not v.syncing and checkup.primary_of(n) is node for n, v in checkup.replicas):
        return False
    for _, view in checkup.answering:
        heard_s = number(view.info.get("master_last_io_seconds_ago"), _RECENT_S)
        if view.primary and view.link_up and heard_s < _RECENT_S and checkup.at(view.primary) is node:
            return True
        if any(r.address == node.address and r.state == "online" and r.lag <= 2 for r in view.replicas):
            return True
        for entry in view.monitored:
            lines = [(entry.address, entry.flags, entry.settings)]
            lines += [
                (w.address, w.flags, w.fields) for w in (*entry.replica_details, *entry.sentinel_details)
            ]
            for address, flags, fields in lines:
                answered = number(fields.get("last-ok-ping-reply"), _RECENT_MS)
                if (
                    address == node.address
                    and not flags & {"s_down", "disconnected"}
                    and answered < _RECENT_MS
                ):
                    return True
        for line in view.cluster.nodes if view.cluster else ():
            if line.address == node.address and line.link_up and not line.flags & {"fail", "fail?", "myself"}:
                return True
    return False


class _DownShard(Value):
    """The replicas and Sentinels of a primary that does not answer. ``cluster`` and ``node_id``: in a Cluster."""

    replicas: tuple[tuple[Node, NodeView], ...] = ()
    watching: tuple[tuple[Node, SentinelEntry], ...] = ()
    cluster: Cluster | None = None
    node_id: str = ""


def _down_shard(checkup: Checkup, node: Node) -> _DownShard | None:
    """Returns the shard that has lost this primary, or ``None`` if other nodes do not list it as a primary."""
    for cluster in clusters(checkup):
        for node_id, lines in cluster.lines.items():
            matching = [line for _, line in lines if line.address == node.address]
            if matching and node_id not in cluster.ids:
                if not any(line.is_primary and line.slots for line in matching):
                    return None
                replicas = [
                    (n, n.live_view) for n, v in cluster.members if v.me.primary_id == node_id and n.live_view
                ]
                return _DownShard(tuple(replicas), cluster=cluster, node_id=node_id)
    watching = [(s, e) for s, v in checkup.sentinels for e in v.monitored if checkup.at(e.address) is node]
    orphans = [(n, v) for n, v in checkup.replicas if checkup.primary_of(n) is node]
    in_info = any(checkup.at(a) is node for _, v in checkup.sentinels for a in v.monitored_addresses.values())
    if not watching and not in_info and (not orphans or checkup.sentinels):
        return None  # the Sentinels have promoted another one
    return _DownShard(tuple(orphans), tuple(watching))


def _down_issue(checkup: Checkup, subject: str, name: str, nodes: list[Node]) -> Issue:
    addresses, visit = [n.address for n in nodes], checkup.visit(nodes[0])
    reason = (visit.detail or visit.outcome) if visit else getattr(nodes[0].view, "reason", "")
    reason = (
        "connection refused"
        if "connection refused" in reason
        else reason.replace("no answer in time", "timeout")
    )
    rest = f" Also down: {listed(nodes[1:])}." if nodes[1:] and subject != nodes[0].host else ""
    shard = _down_shard(checkup, nodes[0])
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


def _sentinel_outage(checkup: Checkup, shard: _DownShard, addresses: list[Address]) -> tuple[str, Fix]:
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


def _standalone_outage(checkup: Checkup, shard: _DownShard, addresses: list[Address]) -> tuple[str, Fix]:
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
    owners = {shard.node_id for node in down if (shard := _down_shard(checkup, node))}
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
    owners = [shard.node_id for node in nodes if (shard := _down_shard(checkup, node))]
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


@rule("start-failed", "error", needs=("host",))
def start_failed(checkup: Checkup) -> Iterator[Issue]:
    for node in checkup.nodes:
        if node.live_view or node.log is None or not node.log.unit:
            continue
        failure, state = start_failure(node.log), node.log.properties
        commands = [c for c in failure.commands if checkup.spec is None or c != restart(node.log)]
        lines = [on_host(checkup, node, line) for line in commands]
        if checkup.spec:  # apply also rewrites the unit file
            lines = [*([] if state.get("LoadState") == "masked" else lines), Command("redkeep apply")]
        fix: Fix = (failure.advice, *lines)
        if start_risks_data(checkup, [node.address]):
            first = _down_issue(checkup, node.name, node.name, [node]).fix
            # as text, so that pasting the commands does not start the server too early
            later = f"after that, {failure.advice} {'; '.join(lines)}"
            fix = (first, later) if isinstance(first, str) else (*first, later)
        unit = f"container {node.log.unit}" if node.log.container else node.log.unit
        yield Issue(
            node.name,
            f"{unit} is {state.get('ActiveState', 'not active')} ({state.get('SubState', '?')}): {failure.log_line}",
            fix,
        )


#: Maximum number of reasons in one finding.
_MAX_REASONS = 3


@rule("deployment-degraded", "error")
def deployment_degraded(checkup: Checkup) -> Iterator[Issue]:
    if migration := checkup.migration:
        yield Issue(
            "migration",
            migration.text,
            ("this continues it:", Command(migration.next)),
            severity="info" if migration.healthy else None,
            why="Roles and failover are checked again after the migration.",
        )
    if checkup.steps:
        silent = any(node.live_view is None for node in checkup.nodes)
        broken = silent or not checkup.primaries or not all(view.link_up for _, view in checkup.replicas)
        nodes = list(dict.fromkeys(s.node or s.host or "deployment" for s in checkup.steps))
        reasons = [f"{s.node or s.host}: {s.why}" if s.node or s.host else s.why for s in checkup.steps]
        yield Issue(
            listed(nodes),
            listed(reasons, _MAX_REASONS, "; "),
            ("this repairs it:", Command("redkeep apply")),
            severity=None if broken else "warning",
            about=tuple(nodes),
            why="The deployment does not match its file.",
        )
    for name, addresses in checkup.returned_hosts.items():
        yield Issue(
            name,
            "the host is no longer in the deployment file, but its old servers still run",
            ("this stops them, and keeps their data:", Command("redkeep apply")),
            about=(name, *addresses),
            why="Applications with old addresses may write there, and its Sentinel may vote.",
        )
    down = {node.host for nodes in checkup.cached(down_nodes).values() for node in nodes}
    for host in checkup.skipped_hosts:
        if host.purpose == "host" and host.name not in down:
            yield Issue(
                host.name,
                host.reason,
                host.next,
                why="Redkeep cannot log in to this host. Its servers keep running, but Redkeep cannot change "
                "or repair them.",
            )
