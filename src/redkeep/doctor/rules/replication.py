"""Rules on replication: broken links, unsaved REPLICAOF, lag, small backlogs, and writes that no replica has."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import partial

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.repairs.replicationrepairs import save_replicaof
from redkeep.doctor.rulehelpers.addresses import loopback_source_fix
from redkeep.doctor.rulehelpers.commands import cli, save_commands, set_on_each
from redkeep.doctor.rulehelpers.logins import replication_login_error
from redkeep.doctor.rulehelpers.startadvice import start_advice
from redkeep.doctor.rulehelpers.timeouts import detection_seconds
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.finding import Severity
from redkeep.model.grouping import by_key
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.network.transfer import sync_transfer
from redkeep.model.topology import Address, NodeView, ReplicaLine
from redkeep.model.typed.sizes import duration, human
from redkeep.observe.replicationrate import BACKLOG_S, MAX_LAG_BYTES, write_rate
from redkeep.planning.hostfiles.events import is_watched


@rule("replication-broken", "error")
def replication_broken(checkup: Checkup) -> Iterator[FindingDraft]:
    groups = by_key(
        (_link_problem(checkup, node, view, view.primary), (node, view.primary))
        for node, view in checkup.replicas
        if view.primary and not view.link_up
    )
    for node, address in groups.pop(_SYNCING, ()):
        primary = checkup.primary_of(node)
        problems = checkup.health.problems if checkup.health else ()
        measured = next((p.progress for p in problems if p.progress and node.name in p.stops), None)
        progress = measured or sync_transfer(node.info, primary.info if primary else {})
        evidence = joined(": ", [_SYNCING, progress.text])
        # The link of a sync stays open for a minute after its primary has gone.
        severity: Severity = "warning" if primary and primary.live_view else "error"
        yield FindingDraft(node.name, evidence, _WAIT_FOR_SYNC, severity=severity, about=[node, address])
    for problem, links in groups.items():
        seconds = [node.info.get("master_link_down_since_seconds", "") for node, _ in links]
        since = ", ".join(dict.fromkeys(tr("{count} s", count=s) for s in seconds if s not in ("", "-1")))
        down_for = tr(", down for {since}", since=since) if since else ""
        yield FindingDraft(
            listed(node for node, _ in links),
            tr(
                "master_link_status down{down_for} (INFO replication); {problem}",
                down_for=down_for,
                problem=problem,
            ),
            _link_fix(checkup, *links[0]),
            about=[end for link in links for end in link],
        )


_SYNCING = tr("a full sync is running")

_WAIT_FOR_SYNC = tr(
    "wait until it ends. If the sync keeps restarting, the primary's "
    "client-output-buffer-limit for replicas or repl-timeout is too small"
)


def _link_problem(checkup: Checkup, node: Node, view: NodeView, address: Address) -> str:
    """Describes why the replica has no link to its primary at ``address``."""
    primary = checkup.primary_of(node)
    lines = primary.live_view.replicas if primary and primary.live_view else ()
    # the primary has accepted the replica, but might not be sending data yet (repl-diskless-sync-delay)
    accepted = any(
        r.address.port == node.address.port and r.state in ("wait_bgsave", "send_bulk") for r in lines
    )
    error = replication_login_error(checkup, node)
    if accepted or (view.syncing and not error):  # a replica also reports a sync until its SYNC is refused
        return _SYNCING
    if error:
        state = error.text
    elif primary and primary.live_view:
        visit, tls = checkup.visit(primary), node.setting("tls-replication")
        if visit and visit.tls and tls == "no":
            state = tr("it accepts only TLS, but the replica has tls-replication no")
        elif visit and not visit.tls and tls == "yes":
            state = tr("it accepts no TLS, but the replica has tls-replication yes")
        else:
            state = tr("it is up, but the link is down")
    elif (visit := checkup.visits.get(address)) and visit.outcome != "untried":
        state = visit.detail or (tr("it answers this check") if visit.connects else visit.outcome)
    else:
        state = tr("this check did not try its address")
    return tr("its primary {address}: {state}", address=address, state=state)


def _link_fix(checkup: Checkup, node: Node, address: Address) -> Fix:
    primary, tls = checkup.primary_of(node), node.setting("tls-replication")
    if (
        primary
        and tls
        and (visit := checkup.visit(primary))
        and visit.connects
        and (tls == "yes") != visit.tls
    ):
        return set_on_each(checkup, [node, primary], "tls-replication", "yes" if visit.tls else "no")
    if replication_login_error(checkup, node):
        return tr("first fix the finding replication-auth; the replica then reconnects within a second")
    if not is_loopback(address.host) and (fix := loopback_source_fix(node)) and primary and primary.live_view:
        return fix
    if primary and primary.live_view:
        return tr(
            "allow {host} to connect to {address}, and read the replica's log. If the sync keeps restarting, the "
            "primary's client-output-buffer-limit for replicas is too small",
            host=node.host,
            address=address,
        )
    return tr(
        "{advice}. If it runs, allow {host} to connect. "
        "If it is gone for good, {check} with the addresses of all replicas shows which one to promote",
        check=Run("check").conditional,
        advice=start_advice(checkup, [address]),
        host=node.host,
    )


@rule("replication-not-persisted", "error", needs=("process",))
def replication_not_persisted(checkup: Checkup) -> Iterator[FindingDraft]:
    groups: dict[str, list[Node]] = defaultdict(list)
    no_replicaof = tr("its file has no replicaof")
    for node, view in checkup.replicas:
        process = node.process
        if view.cluster or view.primary is None or process is None or process.settings is None:
            continue
        if process.options & {"replicaof", "slaveof"}:  # set on the command line at every start
            continue
        if written := (*node.file_values("slaveof"), *node.file_values("replicaof")):
            if written[-1].split() != [view.primary.host, str(view.primary.port)]:
                evidence = tr(
                    "its file says replicaof {written}, but it follows {primary}",
                    written=written[-1],
                    primary=view.primary,
                )
                groups[evidence].append(node)
        elif process.config_file or (node.container and node.container.shows_its_options):
            groups[no_replicaof].append(node)
        elif not process.supervisor:  # a supervisor might start it with --replicaof
            groups[tr("it was started without a configuration file")].append(node)
    for evidence, nodes in groups.items():
        files = listed(n.process.config_file for n in nodes if n.process and n.process.config_file)
        saves = [
            line
            for node in nodes
            for line in save_commands(
                checkup, node, f"replicaof {node.info.get('master_host')} {node.info.get('master_port')}"
            )
        ]
        # In a deployment, a replica of a foreign server is wrong, and its file is right.
        is_astray = checkup.health and not checkup.migration and not any(map(checkup.primary_of, nodes))
        yield FindingDraft(
            listed(nodes),
            tr(
                "{evidence} ({files}), role slave (INFO replication)",
                evidence=evidence,
                files=files or "INFO server: config_file",
            ),
            (Run("apply") if is_astray else saves)
            if files or nodes[0].container
            else tr(
                "start the server with its own writable configuration file, then run REPLICAOF and CONFIG REWRITE"
            ),
            repairs=[
                partial(save_replicaof, node) for node in nodes if evidence == no_replicaof and not is_astray
            ],
        )


#: The default of min-replicas-max-lag. Replicas report their offset every second.
_DEFAULT_MAX_LAG_S = 10

#: A replica that has been silent for this many seconds has missed two offset reports.
_SILENT_S = 2

#: Allowed lag, in seconds of writes at the current rate.
_ALLOWED_LAG_S = 3


#: What each of two replicas gets of the thinnest link that the clouds sell.
_THIN_LINK_MBIT = 0.5


@rule("replication-lag", "warning")
def replication_lag(checkup: Checkup) -> Iterator[FindingDraft]:
    for primary, view in checkup.primaries:
        max_lag = number(primary.setting("min-replicas-max-lag"), _DEFAULT_MAX_LAG_S) or _DEFAULT_MAX_LAG_S
        rate = write_rate(primary, view)
        for line in view.replicas:
            if line.state != "online":
                continue
            replica = checkup.at(line.address)
            behind = _lag_bytes(primary, view, line, replica)
            if line.lag <= max_lag and behind <= max(MAX_LAG_BYTES, _ALLOWED_LAG_S * rate):
                continue
            # do not suggest min-replicas-to-write: the primary would refuse all writes while the replica lags
            advice = tr(
                "find the cause of the lag: the replica's CPU or disk, the network to the primary, or slow commands"
            )
            fix = (f"{advice}:", cli(checkup, replica, "SLOWLOG", "GET", "10")) if replica else (advice,)
            yield FindingDraft(
                str(replica or line.address),
                tr(
                    "{behind} behind {primary}, last report {lag} s ago (INFO replication of "
                    "{primary}: offset {offset} of {primary_offset}, lag {lag})",
                    behind=human(behind),
                    primary=primary.name,
                    lag=line.lag,
                    offset=line.offset,
                    primary_offset=view.offset,
                ),
                (*_needed_bandwidth(rate), *fix),
            )


def _needed_bandwidth(bytes_per_second: float) -> Iterator[str]:
    if (mbit := bytes_per_second * 8 / 1e6) >= _THIN_LINK_MBIT:
        yield tr(
            "the writes need {mbit:.1f} Mbit/s for each replica. If the link has less, write less or raise its bandwidth",
            mbit=mbit,
        )


def _lag_bytes(primary: Node, view: NodeView, line: ReplicaLine, replica: Node | None) -> int:
    """Returns the smallest of three measurements of the lag: two samples of the primary's INFO, and the replica's INFO.

    Returns 0 if the replica did not answer this check, but has reported to its primary in the last two seconds.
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

#: A backlog that holds this number of seconds covers most breaks of a link.
_SHORT_BREAK_S = 10

#: Largest backlog to set automatically, in bytes. A backlog needs memory in addition to maxmemory.
MAX_BACKLOG_BYTES = 256 * 1024**2


@rule("backlog-too-small", "warning")
def backlog_too_small(checkup: Checkup) -> Iterator[FindingDraft]:
    for primary, view in checkup.primaries:
        backlog, rate = number(view.info.get("repl_backlog_size")), write_rate(primary, view)
        if not view.replicas or not 0 < backlog < rate * BACKLOG_S:
            continue
        wanted = int(max(1024**2, 2 ** math.ceil(math.log2(rate * BACKLOG_S * _HEADROOM))))
        nodes = [n for n in checkup.shard_of(primary) if number(n.setting("repl-backlog-size")) < wanted]
        yield FindingDraft(
            primary.name,
            tr(
                "repl-backlog-size {backlog} holds {seconds:.0f} s: {rate} are written each second "
                "(INFO replication twice)",
                backlog=human(backlog),
                seconds=backlog / rate,
                rate=human(int(rate)),
            ),
            _backlog_fix(checkup, nodes, wanted),
            severity="info" if backlog / rate >= _SHORT_BREAK_S else None,
            safe=True,
        )


def _backlog_fix(checkup: Checkup, nodes: list[Node], wanted: int) -> Fix:
    if checkup.spec is not None:
        return tr(
            "write `repl-backlog-size: {wanted}` under the key `settings` in the deployment file, then run "
            "{apply}, for {nodes}",
            wanted=wanted,
            nodes=listed(nodes),
            apply=Run("apply"),
        )
    if wanted > MAX_BACKLOG_BYTES:
        return tr(
            "set repl-backlog-size {wanted} on {nodes}, if their hosts have {size} of spare memory "
            "per server beyond maxmemory",
            wanted=wanted,
            nodes=listed(nodes),
            size=human(wanted),
        )
    return set_on_each(checkup, nodes, "repl-backlog-size", str(wanted))


@rule("write-safety", "info", needs=("config",))
def write_safety(checkup: Checkup) -> Iterator[FindingDraft]:
    if checkup.spec and is_watched(checkup.spec):  # its hosts stop a primary that is cut off
        return
    groups = by_key(
        (_evidence_of_unsafe_writes(node), node)
        for node, _ in checkup.primaries
        if checkup.has_replicas(node)
    )
    groups.pop("", None)
    for evidence, nodes in groups.items():
        how_long = tr("until it is connected again")
        if nodes[0].cluster and (seconds := detection_seconds(checkup, nodes[0])):
            how_long = tr("for up to {duration} (cluster-node-timeout)", duration=duration(seconds))
        yield FindingDraft(
            listed(nodes),
            evidence,
            (
                *_safety_fix(checkup, nodes),
                tr(
                    "to protect a single write, send WAIT 1 100 after it: "
                    "that command waits up to 100 ms until one replica has it"
                ),
            ),
            why=tr(
                "Replicas get a write some milliseconds after it was confirmed. If the primary fails in between, the write "
                "is lost. A primary that cannot reach the other nodes confirms writes {how_long}. These writes are lost.",
                how_long=how_long,
            ),
        )


def _evidence_of_unsafe_writes(node: Node) -> str:
    """Returns evidence that the primary accepts writes without any replica; empty if it does not, or if unknown."""
    min_replicas = node.setting("min-replicas-to-write")
    lag = node.setting("min-replicas-max-lag")
    if min_replicas is None or (min_replicas != "0" and lag != "0"):
        return ""
    aof = node.setting("appendonly") == "yes"
    disk = f"appendonly yes, appendfsync {node.setting('appendfsync')}" if aof else "appendonly no"
    return tr(
        "it confirms writes without waiting for a replica. Its settings: {settings} (CONFIG GET)",
        settings=f"min-replicas-to-write {min_replicas}, min-replicas-max-lag {lag}, {disk}",
    )


def _safety_fix(checkup: Checkup, primaries: list[Node]) -> Sequence[str]:
    counts = [checkup.spec.replicas] if checkup.spec else [len(checkup.replicas_of(p)) for p in primaries]
    if any(count < 2 for count in counts):
        return [
            tr(
                "nothing to set with one replica: min-replicas-to-write 1 stops all writes whenever the replica restarts, "
                "and after a failover until the old primary is back. With two replicas, that setting is safe"
            )
        ]
    if checkup.spec:
        return [
            tr(
                "to refuse writes while all replicas are down, set `settings: {min-replicas-to-write: 1}` in the "
                "deployment file"
            )
        ]
    servers = [node for primary in primaries for node in checkup.shard_of(primary)]
    no_max_lag = [n for n in servers if n.setting("min-replicas-max-lag") == "0"]
    return (
        tr("to refuse writes while all replicas are down:"),
        *set_on_each(checkup, no_max_lag, "min-replicas-max-lag", "10"),
        *set_on_each(checkup, servers, "min-replicas-to-write", "1"),
    )
