"""Rules on replication links: broken, not saved, lagging, with a small backlog, or not required for writes."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator

from redkeep.doctor.rulehelpers.commands import cli, set_on_each
from redkeep.doctor.rulehelpers.logins import login_error
from redkeep.doctor.rulehelpers.promotion import detection_seconds, has_replicas
from redkeep.doctor.rulehelpers.registry import Fix, Issue, rule
from redkeep.doctor.rulehelpers.startadvice import start_advice
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.finding import by_key, listed
from redkeep.model.sizes import duration, human
from redkeep.model.topology import NodeView, ReplicaLine
from redkeep.planning.analysis.replicationrate import BACKLOG_S, MAX_LAG_BYTES, write_rate


@rule("replication-broken", "error")
def replication_broken(checkup: Checkup) -> Iterator[Issue]:
    grouped: dict[tuple[str, str], list[tuple[Node, str]]] = defaultdict(list)
    for node, view in checkup.replicas:
        if view.link_up or view.primary is None:
            continue
        primary, port = checkup.primary_of(node), node.address.port
        lines = primary.live_view.replicas if primary and primary.live_view else ()
        # the primary has accepted it, and sends nothing yet (repl-diskless-sync-delay)
        waits = any(ln.address.port == port and ln.state in ("wait_bgsave", "send_bulk") for ln in lines)
        if view.syncing or waits:
            evidence = "a full sync is running"
            fix = (
                "wait, and watch master_sync_left_bytes in INFO replication. If the sync keeps "
                "restarting, the primary's client-output-buffer-limit for replicas or repl-timeout is too small"
            )
        else:
            evidence, fix = f"its primary {view.primary}: {_primary_state(checkup, node, view)}", ""
        since = view.info.get("master_link_down_since_seconds", "")
        grouped[evidence, fix].append((node, since))
    for (evidence, fix), members in grouped.items():
        since = ", ".join(dict.fromkeys(f"{s} s" for _, s in members if s and s != "-1"))
        down = f", down for {since}" if since else ""
        yield Issue(
            listed(node for node, _ in members),
            f"master_link_status down{down} (INFO replication); {evidence}",
            fix or _link_fix(checkup, members[0][0]),
            about=tuple(
                a
                for node, _ in members
                for a in (node, node.live_view.primary if node.live_view else None)
                if a
            ),
        )


def _primary_state(checkup: Checkup, node: Node, view: NodeView) -> str:
    """Describes the state of the replica's primary, to explain a broken link."""
    primary = checkup.primary_of(node)
    if refused := login_error(checkup, node):
        return refused
    if primary is not None and primary.live_view is not None:
        primary_visit = checkup.visit(primary)
        if primary_visit and node.setting("tls-replication") == ("no" if primary_visit.tls else "yes"):
            only, off = ("only TLS", "no") if primary_visit.tls else ("no TLS", "yes")
            return f"it accepts {only} there, but tls-replication is {off}"
        return "it is up, but the link is down"
    visit = checkup.visits.get(view.primary) if view.primary else None
    if visit is None or visit.outcome == "untried":
        return "not known here"
    return visit.detail or ("it answers here" if visit.connects else visit.outcome)


def _link_fix(checkup: Checkup, node: Node) -> Fix:
    view = node.live_view
    primary = checkup.primary_of(node)
    visit = checkup.visit(primary) if primary else None
    encrypted = node.setting("tls-replication")
    if primary and visit and visit.connects and encrypted and (encrypted == "yes") != visit.tls:
        return set_on_each(checkup, [node, primary], "tls-replication", "yes" if visit.tls else "no")
    address = view.primary if view else None
    if login_error(checkup, node):
        return "fix replication-auth; the replica then reconnects within a second"
    if primary is not None and primary.live_view is not None:
        return (
            f"allow {node.host} to connect to {address}, and read the replica's log. If the sync keeps restarting, the "
            "primary's client-output-buffer-limit for replicas is too small"
        )
    return (
        f"{start_advice(checkup, [address] if address else [])}. If it runs, allow {node.host} to connect. "
        "If it is gone for good, promote the replica with the highest master_repl_offset (INFO replication)"
    )


@rule("replication-not-persisted", "error", needs=("process",))
def replication_not_persisted(checkup: Checkup) -> Iterator[Issue]:
    grouped: dict[str, list[Node]] = defaultdict(list)
    for node, view in checkup.replicas:
        process = node.process
        if view.cluster or view.primary is None or process is None or process.settings is None:
            continue
        if process.options & {"replicaof", "slaveof"}:  # set on the command line at every start
            continue
        written = (*process.settings.get("slaveof", ()), *process.settings.get("replicaof", ()))
        running = f"{view.primary.host} {view.primary.port}"
        if written and " ".join(written[-1].split()) == running:
            continue
        if written:
            grouped[f"its file says replicaof {written[-1]}, but it follows {view.primary}"].append(node)
        elif process.config_file:
            grouped["its file has no replicaof"].append(node)
        elif not process.supervisor:  # a supervisor may start it with --replicaof
            grouped["it was started without a file"].append(node)
    for evidence, nodes in grouped.items():
        files = listed(n.process.config_file for n in nodes if n.process and n.process.config_file)
        yield Issue(
            listed(nodes),
            f"{evidence} ({files or 'INFO server: config_file'}), role slave (INFO replication)",
            tuple(cli(checkup, node, "CONFIG", "REWRITE") for node in nodes)
            if files
            else "start the server with its own writable configuration file, then run REPLICAOF and CONFIG REWRITE",
        )


#: The default of min-replicas-max-lag. Replicas report their offset every second.
_LAG_S = 10

#: Replicas report every second: two reports are missing.
_SILENT_S = 2

#: Allowed lag, in seconds of writes at the current rate.
_IN_FLIGHT_S = 3


@rule("replication-lag", "warning")
def replication_lag(checkup: Checkup) -> Iterator[Issue]:
    for primary, view in checkup.primaries:
        allowed = number(primary.setting("min-replicas-max-lag"), _LAG_S) or _LAG_S
        rate = write_rate(primary, view)
        for line in view.replicas:
            if line.state != "online":
                continue
            replica = checkup.at(line.address)
            behind = _lag_bytes(primary, view, line, replica)
            if line.lag <= allowed and behind <= max(MAX_LAG_BYTES, _IN_FLIGHT_S * rate):
                continue
            name = replica.name if replica else str(line.address)
            # do not suggest min-replicas-to-write: the primary would refuse all writes while the replica lags
            advice = "find the cause of the lag: the replica's CPU or disk, the network to the primary, or slow commands"
            fix = (f"{advice}:", cli(checkup, replica, "SLOWLOG", "GET", "10")) if replica else (advice,)
            yield Issue(
                name,
                f"{human(behind)} behind {primary.name}, last report {line.lag} s ago (INFO replication of "
                f"{primary.name}: offset {line.offset} of {view.offset}, lag {line.lag})",
                fix,
            )


def _lag_bytes(primary: Node, view: NodeView, line: ReplicaLine, replica: Node | None) -> int:
    """Returns the lag in bytes: the minimum of the primary's two samples and the replica's own report.

    An unreachable replica counts as lagging only if it has not reported to its primary for two seconds.
    """
    behind = [view.offset - line.offset]
    later = primary.details.second_sample
    for key, value in later.items():
        if not (key.startswith("slave") and key[5:].isdecimal()):
            continue
        fields = dict(part.split("=", 1) for part in value.split(",") if "=" in part)
        if (fields.get("ip"), fields.get("port")) == (line.address.host, str(line.address.port)):
            behind.append(number(later.get("master_repl_offset")) - number(fields.get("offset")))
    if replica is not None and replica.live_view is not None:
        behind.append(view.offset - replica.live_view.offset)
    elif line.lag < _SILENT_S:
        return 0
    return max(0, min(behind))


#: Safety factor for a suggested backlog size.
_HEADROOM = 2

#: Largest backlog to set automatically, in bytes. It needs memory in addition to maxmemory.
LARGEST_BACKLOG = 256 * 1024**2


@rule("backlog-too-small", "warning")
def backlog_too_small(checkup: Checkup) -> Iterator[Issue]:
    for primary, view in checkup.primaries:
        backlog, rate = number(view.info.get("repl_backlog_size")), write_rate(primary, view)
        if not (bytes_wanted := wanted_backlog(primary, view)):
            continue
        group = [primary, *(node for node, _ in checkup.replicas_of(primary))]
        nodes = [n for n in group if number(n.setting("repl-backlog-size")) < bytes_wanted]
        yield Issue(
            primary.name,
            f"repl-backlog-size {human(backlog)} holds {backlog / rate:.0f} s: {human(int(rate))} are written each second "
            f"(INFO replication twice, {primary.details.sample_seconds:.1f} s apart)",
            _backlog_fix(checkup, nodes, bytes_wanted),
            safe=True,
        )


def _backlog_fix(checkup: Checkup, nodes: list[Node], wanted: int) -> str | tuple[str, ...]:
    if checkup.spec is not None:
        return (
            f"set repl-backlog-size: {wanted} under settings: in the deployment file, then run redkeep "
            f"apply, for {listed(nodes)}"
        )
    if wanted > LARGEST_BACKLOG:
        return (
            f"set repl-backlog-size {wanted} on {listed(nodes)}, if their hosts have {human(wanted)} of spare memory "
            "per server beyond maxmemory"
        )
    return set_on_each(checkup, nodes, "repl-backlog-size", str(wanted))


def wanted_backlog(primary: Node, view: NodeView) -> int:
    """Returns the backlog size to suggest in bytes, or 0 if the current size is enough."""
    backlog, rate = number(view.info.get("repl_backlog_size")), write_rate(primary, view)
    if not view.replicas or backlog <= 0 or rate * BACKLOG_S <= backlog:
        return 0
    return int(max(1024**2, 2 ** math.ceil(math.log2(rate * BACKLOG_S * _HEADROOM))))


@rule("write-safety", "info", needs=("config",))
def write_safety(checkup: Checkup) -> Iterator[Issue]:
    groups = by_key(
        (evidence, (node, view))
        for node, view in checkup.primaries
        if has_replicas(checkup, node, view) and (evidence := _unguarded_writes(node))
    )
    for evidence, pairs in groups.items():
        nodes = [n for n, _ in pairs]
        node, view = pairs[0]
        detection = detection_seconds(checkup, node, view)
        cut_off = (
            f"for up to {duration(detection)} (cluster-node-timeout)"
            if view.cluster and detection is not None
            else "for as long as it is cut off"
        )
        yield Issue(
            listed(nodes),
            evidence,
            (*_safety_fix(checkup, nodes), "to protect a single write, send WAIT 1 100 after it"),
            why="Replicas get a write some milliseconds after it was confirmed. If the primary fails in between, the write "
            f"is lost. A primary that is cut off from the others confirms writes {cut_off}, and all of them are lost.",
        )


def _unguarded_writes(node: Node) -> str:
    """Returns evidence that the primary accepts writes without any replica; empty if it does not, or if unknown."""
    least = node.setting("min-replicas-to-write")
    lag = node.setting("min-replicas-max-lag")
    if least is None or (least != "0" and lag != "0"):
        return ""
    aof = node.setting("appendonly") == "yes"
    disk = f"appendonly yes, appendfsync {node.setting('appendfsync')}" if aof else "appendonly no"
    return f"min-replicas-to-write {least}, min-replicas-max-lag {lag}, {disk} (CONFIG GET)"


#: A primary and two replicas, so that one replica is left after a failover.
_MIN_SHARD_SIZE = 3


def _safety_fix(checkup: Checkup, nodes: list[Node]) -> tuple[str, ...]:
    """With a single replica, min-replicas-to-write would stop all writes during restarts and after failovers."""
    groups = [[node, *(n for n, _ in checkup.replicas_of(node))] for node in nodes]
    if min(map(len, groups)) < _MIN_SHARD_SIZE:
        return (
            "nothing to set with one replica: min-replicas-to-write 1 stops all writes whenever the "
            "replica restarts, and after a "
            "failover until the old primary is back. With a second replica it is safe",
        )
    if checkup.spec:
        return (
            "to refuse writes while all replicas are down, set settings: {min-replicas-to-write: 1} in the "
            "deployment file",
        )
    servers = [node for group in groups for node in group]
    no_max_lag = [n for n in servers if n.setting("min-replicas-max-lag") == "0"]
    return (
        "with this, writes stop while all replicas are down:",
        *set_on_each(checkup, no_max_lag, "min-replicas-max-lag", "10"),
        *set_on_each(checkup, servers, "min-replicas-to-write", "1"),
    )
