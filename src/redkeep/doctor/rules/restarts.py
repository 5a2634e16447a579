"""Rules on data loss through restarts, failovers, changed settings and missing backups."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import TYPE_CHECKING

from redkeep.doctor.rules.fixes import by_key, cli, set_on_each
from redkeep.doctor.rules.registry import Issue, rule
from redkeep.model.checkup import Checkup, number
from redkeep.model.engine import immutable_settings
from redkeep.model.finding import Command, listed
from redkeep.model.sizes import duration
from redkeep.model.values import Value
from redkeep.planning.analysis.drift import Difference, differences

if TYPE_CHECKING:
    from redkeep.model.checkup import Checkup, Node
    from redkeep.model.process import ProcessFacts
    from redkeep.model.topology import NodeView

#: Time allowed for a failover after the failure is detected. A later restart is safe.
_ELECTION_S = 5.0
#: Tolerance for comparing uptime with file times: both are in whole seconds.
_PRECISION_S = 2.0


@rule("restart-rollback", "warning", needs=("config", "process", "restart"))
def restart_rollback(checkup: Checkup) -> Iterator[Issue]:
    def snapshots_only(node: Node) -> bool:
        return bool(node.setting("save")) and node.setting("appendonly") == "no"

    yield from _restart_issues(checkup, snapshots_only, "appendonly no, save {save} (CONFIG GET)")


@rule("empty-restart-wipe", "error", needs=("config", "process", "restart"))
def empty_restart_wipe(checkup: Checkup) -> Iterator[Issue]:
    def no_persistence(node: Node) -> bool:
        return node.setting("save") == "" and node.setting("appendonly") == "no"

    yield from _restart_issues(checkup, no_persistence, 'appendonly no, save "" (CONFIG GET)')


def _restart_issues(checkup: Checkup, persists: Callable[[Node], bool], template: str) -> Iterator[Issue]:
    """Primaries that are restarted before their replicas can take over. Redkeep's start gate prevents the loss."""
    groups: dict[tuple[str, str], list[Node]] = defaultdict(list)
    for node, view in checkup.primaries:
        process = node.process
        if process is None or not persists(node) or not _has_replicas(checkup, node, view):
            continue
        if restart := _early_restart(checkup, node, view, process):
            evidence = f"{template.format(save=node.setting('save'))}; {restart}"
            groups[evidence, process.gate].append(node)
    for (evidence, gate), nodes in groups.items():
        accepted = f"Redkeep's gate ({gate}) asks its peers first" if gate else ""
        fix = "nothing to do" if gate else _restart_fix(checkup, nodes)
        yield Issue(listed(nodes), evidence, fix, accepted=accepted)


def _restart_fix(checkup: Checkup, nodes: list[Node]) -> tuple[str, ...]:
    delay = "set RestartSec=60 in its unit, so that Sentinel or Cluster (if used) can promote a replica first"
    if checkup.spec is not None:
        return (f"set persistence: aof in the deployment file, then run redkeep apply. Or {delay}",)
    disks = {n.name: n.process.disk for n in nodes if n.process and n.process.disk}
    full = [
        n.name
        for n in nodes
        if n.live_view and n.name in disks and disks[n.name].free < 2 * n.live_view.memory
    ]
    if full:
        return (f"{delay}. Or set appendonly yes when there is space on the disk of {listed(full)}",)
    return (*(_enable_aof(checkup, n) for n in nodes), f"or {delay}")


def _enable_aof(checkup: Checkup, node: Node) -> Command:
    """Enables AOF. CONFIG REWRITE waits until the AOF is complete; otherwise a restart could find no data."""
    done = "aof_rewrite_(in_progress|scheduled):0|aof_last_bgrewrite_status:ok"
    info = cli(checkup, node, "INFO", "persistence")
    return Command(
        f"{cli(checkup, node, 'CONFIG', 'SET', 'appendonly', 'yes')} && "
        f"until [ $({info} | grep -cE '{done}') = 3 ]; do sleep 1; done && {cli(checkup, node, 'CONFIG', 'REWRITE')}"
    )


def _has_replicas(checkup: Checkup, node: Node, view: NodeView) -> bool:
    return bool(view.replicas) or any(True for _ in checkup.replicas_of(node))


def _early_restart(checkup: Checkup, node: Node, view: NodeView, process: ProcessFacts) -> str:
    """Describes what restarts the server before a failover. Empty if nothing does, or if unknown (containers)."""
    if process.restart in ("no", "") and not (
        process.gate or process.supervisor.endswith(_INSTANT_SUPERVISORS)
    ):
        return ""
    detection = _detection_seconds(checkup, node, view)
    delay = process.restart_seconds
    if delay is not None and detection is not None and delay > detection + _ELECTION_S:
        return ""
    restarter = f"{process.supervisor} restarts it"
    if process.restart:
        restarter += (
            f" (Restart={process.restart}{f', after {duration(delay)}' if delay is not None else ''})"
        )
    failover = (
        "no replica is promoted automatically"
        if detection is None
        else f"a failover begins after {duration(detection)}"
    )
    return f"{restarter}, and {failover}"


#: Supervisors whose settings Redkeep does not read. All of them restart a process immediately.
_INSTANT_SUPERVISORS = ("supervise", "supervisord", "runsv", "circusd", "pm2")


def _detection_seconds(checkup: Checkup, node: Node, view: NodeView) -> float | None:
    """Returns the failure detection time in seconds, or ``None`` without automatic failover."""
    if view.cluster:
        timeout = number(node.setting("cluster-node-timeout"))
        return timeout / 1000 if timeout > 0 else None
    timeouts = [
        ms / 1000
        for _, sentinel in checkup.sentinels
        for e in sentinel.monitored
        if checkup.at(e.address) is node and (ms := number(e.settings.get("down-after-milliseconds"))) > 0
    ]
    return max(timeouts, default=None)


@rule("write-safety", "info", needs=("config",))
def write_safety(checkup: Checkup) -> Iterator[Issue]:
    groups = by_key(
        (evidence, (node, view))
        for node, view in checkup.primaries
        if _has_replicas(checkup, node, view) and (evidence := _unguarded_writes(node))
    )
    for evidence, pairs in groups.items():
        nodes = [n for n, _ in pairs]
        node, view = pairs[0]
        detection = _detection_seconds(checkup, node, view)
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


#: A primary and two replicas, so that one replica is left after a failover.
_MIN_SHARD_SIZE = 3


#: Stands in for the file name, so that nodes with the same drift in different files are grouped.
_FILE_PLACEHOLDER = "\0"


class _Drift(Value):
    """Differences between running settings and the file. Nodes are grouped by this value."""

    evidence: str
    names: tuple[str, ...]
    edited: bool


@rule("config-drift", "warning", needs=("config", "file"))
def config_drift(checkup: Checkup) -> Iterator[Issue]:
    groups: dict[_Drift, list[Node]] = defaultdict(list)
    for node, view in checkup.servers:
        diffs = list(differences(node))
        if diffs:
            edited = _edit_time(checkup, node, view)
            shown = listed((d.describe(_FILE_PLACEHOLDER) for d in diffs), 4, "; ")
            drift = _Drift(
                f"{shown}{_drift_origin(node, diffs, edited)}", tuple(d.name for d in diffs), bool(edited)
            )
            groups[drift].append(node)
    for drift, nodes in groups.items():
        files = list(dict.fromkeys(n.process.config_file if n.process else "its file" for n in nodes))
        file = files[0] if len(files) == 1 else f"its file ({listed(files, limit=2)})"
        yield Issue(
            listed(nodes), drift.evidence.replace(_FILE_PLACEHOLDER, file), _drift_fix(checkup, nodes, drift)
        )


def _edit_time(checkup: Checkup, node: Node, view: NodeView) -> datetime | None:
    """Returns when the configuration file was changed (local clock), if that was after the server started."""
    process, host = node.process, checkup.hosts.get(node.host)
    age = number(view.info.get("uptime_in_seconds"), -1)
    if process is None or process.file_changed is None or not host or not host.live_facts or age < 0:
        return None
    changed = process.file_changed - host.live_facts.clock_offset
    started = checkup.time.timestamp() - age
    return datetime.fromtimestamp(changed, checkup.time.tzinfo) if changed > started + _PRECISION_S else None


def _drift_origin(node: Node, diffs: list[Difference], edited: datetime | None) -> str:
    """Where the difference comes from, if that is known."""
    on_disk = [d for d in diffs if d.file is not None]
    if not on_disk or node.process is None or node.process.file_changed is None:
        return ""
    if all(d.by_server for d in on_disk):
        return "; the server wrote its file itself (CONFIG REWRITE), and the setting was changed after that"
    if edited is not None:
        return f"; the file was changed {edited:%Y-%m-%d %H:%M} UTC, after the server's start"
    if node.live_view is not None and number(node.live_view.info.get("uptime_in_seconds"), -1) >= 0:
        return "; the file is older than the server's start, so this was set at run time (CONFIG SET)"
    return ""


def _drift_fix(checkup: Checkup, nodes: list[Node], drift: _Drift) -> str:
    """Returns advice but no command, because the difference may be intended."""
    if checkup.spec:
        return "redkeep apply restores the values of the deployment file. To keep the running values, add them there first"
    view = nodes[0].live_view
    if drift.edited and view and set(drift.names) <= immutable_settings(view.engine):
        return "these settings need a restart. Restart replicas first, and a primary only after a failover"
    keep = "CONFIG REWRITE saves the running values"
    if set(drift.names) & _PERSISTENCE:
        keep += ", even if that means weaker persistence: compare appendonly and save first"
    return (
        f"decide which value is right. {keep}; CONFIG SET restores a value from the file, on {listed(nodes)}"
    )


_PERSISTENCE = frozenset({"appendonly", "save"})


#: New writes are backed up every minute, but a large base snapshot takes longer.
_MAX_WRITES_AGE_S = 600
#: Backed-up writes are verified with the next base snapshot, once a day.
_MAX_UNVERIFIED_S = 3 * 86400


@rule("backup-overdue", "error")
def backup_overdue(checkup: Checkup) -> Iterator[Issue]:
    interval = checkup.spec.backup.every if checkup.spec and checkup.spec.backup else None
    if interval is None or checkup.backup is None:
        return
    now, writes = checkup.time.timestamp(), checkup.backup.writes
    age = now - checkup.backup.snapshot
    if age >= 2 * interval:
        old = f"the newest verified backup is {duration(age)} old"
        yield Issue(
            "deployment",
            f"{old if checkup.backup.snapshot else 'no backup is verified yet'}; the file requires one "
            f"every {duration(interval)}",
            (
                "Take a backup now. If it fails, the command shows why:",
                Command(f"redkeep backup now -f {shlex.quote(checkup.target)}"),
            ),
        )
    elif writes is not None and now - writes > _MAX_WRITES_AGE_S:
        evidence = f"new writes were not stored for {duration(now - writes)}"
        yield Issue(
            "deployment",
            evidence,
            ("see the log on the hosts:", Command(f"journalctl -u {_unit(checkup)}-writes")),
        )


@rule("backup-unproven", "warning")
def backup_unproven(checkup: Checkup) -> Iterator[Issue]:
    since = checkup.backup.unproved if checkup.backup else None
    if checkup.backup and checkup.backup.problem:
        evidence = f"the last backup failed on {checkup.backup.problem}"
        yield Issue("deployment", evidence, f"see the log on that host: journalctl -u '{_unit(checkup)}*'")
    elif since is not None and (age := checkup.time.timestamp() - since) > _MAX_UNVERIFIED_S:
        evidence = f"the writes stored in the last {duration(age)} were never verified by loading them"
        yield Issue(
            "deployment", evidence, ("see the log on the hosts:", Command(f"journalctl -u {_unit(checkup)}"))
        )


def _unit(checkup: Checkup) -> str:
    return f"redkeep-{checkup.spec.name if checkup.spec else 'NAME'}-backup"
