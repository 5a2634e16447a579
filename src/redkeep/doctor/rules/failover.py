"""Rules on failovers that cannot happen, start too late, or start too easily."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence

from redkeep.doctor.rulehelpers.clusterfixes import cluster_tool
from redkeep.doctor.rulehelpers.clusterviews import clusters
from redkeep.doctor.rulehelpers.commands import (
    RESTART_ORDER,
    cli,
    new_names,
    save_users,
    set_and_save,
    set_on_each,
)
from redkeep.doctor.rulehelpers.logins import missing_sentinel_rights
from redkeep.doctor.rulehelpers.promotion import (
    CLUSTER_MIN_MS,
    SENTINEL_MIN_MS,
    SLOW_MS,
    in_tilt,
    renamed_commands,
    renamed_sentinel_command,
    why_ineligible,
)
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.doctor.rulehelpers.sentinelfixes import sentinel_set
from redkeep.doctor.rulehelpers.sentinelgroups import sentinel_groups
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.finding import Command, by_key, listed


@rule("failover-blocked", "error", needs=("acl",))
def failover_blocked(checkup: Checkup) -> Iterator[Issue]:
    grouped = by_key(
        ((user, tuple(lacking)), node)
        for node, _ in checkup.servers
        for user, lacking in missing_sentinel_rights(node).items()
    )
    for (user, commands), nodes in grouped.items():
        denied = listed(c.upper().replace("|", " ") for c in commands)
        rights = [c if c[0] == "&" else f"+{c}" for c in commands]
        source = "ACL DRYRUN" if nodes[0].details.missing_sentinel_rights else "ACL LIST"
        yield Issue(
            listed(nodes),
            f"Sentinels log in as {user} (CLIENT LIST), and {user} may not use {denied} ({source})",
            tuple(
                line
                for node in nodes
                for line in (cli(checkup, node, "ACL", "SETUSER", user, *rights), save_users(checkup, node))
            ),
        )

    by_renamed = by_key(
        (tuple(renamed_commands(checkup, n)), n) for n, _ in checkup.servers if checkup.sentinels
    )
    for missing, nodes in by_renamed.items():
        if missing:
            yield Issue(
                listed(nodes),
                f"no command {listed(c.upper() for c in missing)} (COMMAND INFO): renamed, and the "
                "Sentinels still use the old name",
                rename_fix(checkup, nodes, missing),
                about=tuple(nodes),
            )

    if renamed := renamed_sentinel_command(checkup):
        yield Issue(
            "Sentinels",
            renamed.evidence,
            renamed.fix,
            why="Sentinels ask each other for votes with this command, so no failover can happen. Clients need it to "
            "find the primary.",
        )
    yield from isolated_sentinels(checkup)
    for name, tilted in in_tilt(checkup).items():
        yield Issue(
            name,
            f"{listed(tilted)}: TILT mode (INFO sentinel)",
            "wait 30 s and check again. If TILT returns, sync the clock with chrony (timedatectl), and check whether the "
            "host is overloaded (uptime)",
            why="Their clock jumped, or they were blocked for two seconds or longer. They start no failover for 30 s.",
        )


@rule("no-replica", "error", needs=("cluster",))
def no_replica(checkup: Checkup) -> Iterator[Issue]:
    grouped: dict[str, list[Node]] = defaultdict(list)
    for node, view in checkup.primaries:
        if any(checkup.replicas_of(node)):
            continue
        if view.cluster:
            me = view.cluster.me
            listing = [n for n in view.cluster.nodes if n.primary_id == me.id]
            if me.slots and all("fail" in n.flags for n in listing):
                gone = listed(n.address for n in listing)
                grouped[f"its replica {gone} is marked fail" if gone else "no replica"].append(node)
        elif not view.replicas and not view.cluster_hidden:
            grouped["connected_slaves 0"].append(node)
    for evidence, nodes in grouped.items():
        cluster = nodes[0].live_view is not None and nodes[0].live_view.cluster is not None
        # no Sentinels, and no replica for an hour (repl-backlog-ttl): the single server is probably intended
        alone = not checkup.sentinels and all(
            n.live_view and n.live_view.info.get("repl_backlog_active") == "0" for n in nodes
        )
        caches = all((n.setting("maxmemory-policy") or "").startswith("allkeys-") for n in nodes)
        yield Issue(
            listed(nodes),
            f"{evidence} ({'CLUSTER NODES' if cluster else 'INFO replication'})",
            _add_replica(checkup, nodes[0], "marked fail" in evidence),
            severity="warning" if not cluster and alone else None,
            accepted="a cache, which may lose any key (maxmemory-policy allkeys-...)"
            if caches and not cluster
            else "",
            about=tuple(nodes),
        )


def _add_replica(checkup: Checkup, primary: Node, down: bool) -> str | tuple[str, ...]:
    if down:
        return "start the replica again; if it is gone for good, add another one"
    if checkup.spec is not None:
        return "write replicas: 1 (or more) into the deployment file, then run redkeep apply"
    view = primary.live_view
    if view and view.cluster:
        if spare := _spare_node(checkup, primary):
            return (
                f"{spare} has no slots and no keys. Unless it is meant for a new shard, make it the replica of {primary}:",
                cli(checkup, spare, "CLUSTER", "REPLICATE", view.cluster.my_id),
            )
        return (
            "start an empty server on another host, and put its address in place of NEW:PORT:",
            Command(
                f"{cluster_tool(checkup, primary)} add-node NEW:PORT {primary.address} --cluster-slave "
                f"--cluster-master-id {view.cluster.my_id}"
            ),
        )
    host, port = primary.address.host, primary.address.port
    return (
        "on an empty server on another host (its data is replaced):",
        f"REPLICAOF {host} {port}",
        "CONFIG REWRITE",
    )


def _spare_node(checkup: Checkup, primary: Node) -> Node | None:
    """Returns an unused primary of the same Cluster, if possible on another host."""
    spare = [
        node
        for cluster in clusters(checkup)
        if primary.name in cluster.names
        for node, view in cluster.members
        if view.me.is_primary
        and not (view.me.slots or view.me.importing)
        and node.live_view
        and not node.live_view.keys
        and view.my_id not in cluster.replicated_ids
    ]
    return min(spare, key=lambda node: node.host == primary.host, default=None)


@rule("no-eligible-replica", "error", needs=("cluster", "sentinel"))
def no_eligible_replica(checkup: Checkup) -> Iterator[Issue]:
    for primary, _ in checkup.primaries:
        replicas = list(checkup.replicas_of(primary))
        reasons = [why_ineligible(checkup, primary, node, view) for node, view in replicas]
        if not replicas or not all(reasons):
            continue
        grouped: dict[str, list[str]] = defaultdict(list)
        for (node, _), reason in zip(replicas, reasons, strict=True):
            assert reason is not None
            grouped[reason.evidence].append(node.name)
        evidence = "; ".join(f"{listed(names)}: {reason}" for reason, names in grouped.items())
        linked = [
            (n, r) for (n, v), r in zip(replicas, reasons, strict=True) if r and r.setting and v.link_up
        ]
        yield Issue(
            primary.name,
            f"no replica can be promoted: {evidence}",
            set_and_save(checkup, linked[0][0], linked[0][1].setting, linked[0][1].value)
            if linked
            else "fix the link first (see replication-broken)",
            about=(primary, *(n for n, v in replicas if not v.link_up)),
        )


#: Milliseconds without an answer; a Sentinel pings every second.
_SILENT_MS = 1000


def isolated_sentinels(checkup: Checkup) -> Iterator[Issue]:
    """Reports Sentinels that cannot reach a primary that this check can reach."""
    grouped: dict[tuple[str, str], list[Node]] = defaultdict(list)
    by_name = {node.name: node for node, _ in checkup.servers}
    for sentinel, view in checkup.sentinels:
        for entry in view.monitored:
            other, silent = checkup.at(entry.address), number(entry.settings.get("last-ping-reply"))
            if "s_down" in entry.flags and other and other.live_view and silent > _SILENT_MS:
                grouped[entry.name, other.name].append(sentinel)
    for (name, primary), sentinels in grouped.items():
        other = by_name[primary]
        visit = checkup.visit(other)
        fix = f"allow the hosts of these Sentinels to connect to {other.address} (firewall, bind)"
        if visit and visit.tls and not all((v := checkup.visit(s)) and v.tls for s in sentinels):
            fix = (
                "the primary accepts only TLS. Add two lines to the Sentinels' files, and restart them: "
                "tls-replication yes; "
                "tls-ca-cert-file with the CA of the servers"
            )
        yield Issue(
            name,
            f"{listed(sentinels)} regard the primary {other} as down (SENTINEL MASTER {name}), but it answers here",
            fix,
            about=(other, *sentinels),
            why="Sentinels that cannot reach a healthy primary start needless failovers, or their votes are missing when a "
            "failover is needed.",
        )


def rename_fix(checkup: Checkup, nodes: list[Node], missing: Sequence[str]) -> Fix:
    """Returns the fix: give the Sentinels the new names from the servers' files, or else restore the commands."""
    names = new_names(nodes)
    if names.keys() >= set(missing):
        return tuple(
            cli(checkup, sentinel, "SENTINEL", "SET", entry.name, "rename-command", name.upper(), names[name])
            for sentinel, view in checkup.sentinels
            for entry in view.monitored
            for name in missing
        )
    files = [n.live_view.info.get("config_file") or "its configuration file" for n in nodes if n.live_view]
    return (
        f"remove the lines rename-command {listed(n.upper() for n in missing)} from {listed(files)}, and "
        f"{RESTART_ORDER}. To deny these commands to the application, remove them from its user: redkeep explain "
        "dangerous-commands"
    )


_SUGGESTED_MS = 5_000


@rule("failover-slow", "warning", needs=("config", "cluster", "sentinel"))
def failover_slow(checkup: Checkup) -> Iterator[Issue]:
    yield from _timeout_issues(checkup, lambda ms, cluster: ms > SLOW_MS)


@rule("failover-hair-trigger", "warning", needs=("config", "cluster", "sentinel", "latency"))
def failover_hair_trigger(checkup: Checkup) -> Iterator[Issue]:
    yield from _timeout_issues(
        checkup, lambda ms, cluster: ms < (CLUSTER_MIN_MS if cluster else SENTINEL_MIN_MS)
    )
    yield from _stalled(checkup)


def _timeout_issues(checkup: Checkup, wrong: Callable[[int, bool], bool]) -> Iterator[Issue]:
    """Reports Cluster nodes and Sentinels whose failure detection time matches ``wrong``."""
    nodes = by_key(
        (number(node.setting("cluster-node-timeout")), node) for node, v in checkup.servers if v.cluster
    )
    for ms, members in nodes.items():
        if ms and wrong(ms, True):
            yield Issue(
                listed(members),
                f"cluster-node-timeout {ms} (CONFIG GET)",
                set_on_each(checkup, members, "cluster-node-timeout", str(_SUGGESTED_MS)),
            )
    for group in sentinel_groups(checkup):
        watching = by_key(
            (number(e.settings.get("down-after-milliseconds")), node) for node, e in group.entries
        )
        for ms, members in watching.items():
            if ms and wrong(ms, False):
                options = (
                    "down-after-milliseconds",
                    str(_SUGGESTED_MS),
                    "failover-timeout",
                    str(3 * _SUGGESTED_MS),
                )
                yield Issue(
                    group.name,
                    f"down-after-milliseconds {ms} at {listed(members)} (SENTINEL MASTER)",
                    sentinel_set(checkup, members, group.name, *options),
                )


def _stalled(checkup: Checkup) -> Iterator[Issue]:
    """Reports servers that were blocked for longer than the failure detection time."""
    watched = {
        e.address: (g.name, number(e.settings.get("down-after-milliseconds")), [n for n, _ in g.entries])
        for g in sentinel_groups(checkup)
        for _, e in g.entries
    }
    by_primary = {n.name: w for address, w in watched.items() if (n := checkup.at(address))}
    for node, view in checkup.servers:
        # (milliseconds, source)
        stalls = [(number(view.info.get("latest_fork_usec")) // 1000, "latest_fork_usec of INFO stats")]
        stalls += [(ms, f"{event} in LATENCY LATEST") for event, ms in node.details.stalls.items()]
        longest, source = max(stalls)
        timeout = number(node.setting("cluster-node-timeout"))
        wanted = str(max(_SUGGESTED_MS, 3 * longest))
        if view.cluster and timeout and longest > timeout:
            yield Issue(
                node.name,
                f"it was blocked for {longest} ms ({source}), and cluster-node-timeout is {timeout} (CONFIG GET)",
                set_on_each(
                    checkup, [n for n, v in checkup.servers if v.cluster], "cluster-node-timeout", wanted
                ),
            )
        primary = checkup.primary_of(node) or node
        if not view.cluster and primary.name in by_primary:
            name, down_after, sentinels = by_primary[primary.name]
            if 0 < down_after < longest:
                yield Issue(
                    node.name,
                    f"it was blocked for {longest} ms ({source}), and down-after-milliseconds is {down_after} "
                    f"(SENTINEL MASTER {name})",
                    sentinel_set(checkup, sentinels, name, "down-after-milliseconds", wanted),
                )
