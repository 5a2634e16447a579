"""Rules on servers that differ from their configuration file, or from the deployment file."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime

from redkeep.doctor.rulehelpers.downnodes import down_nodes
from redkeep.doctor.rulehelpers.registry import Issue, rule
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.engine import immutable_settings
from redkeep.model.finding import Command, listed
from redkeep.model.topology import NodeView
from redkeep.model.values import Value
from redkeep.planning.analysis.drift import Difference, differences

#: Tolerance for comparing uptime with file times: both are in whole seconds.
_PRECISION_S = 2.0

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
