"""Rules on servers whose running state differs from their configuration file, or from the deployment file."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.commands import why_no_rewrite
from redkeep.doctor.rulehelpers.downnodes import down_nodes
from redkeep.doctor.rulehelpers.settingdifferences import (
    SettingDifference,
    is_on_command_line,
    setting_differences,
)
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.engine.versions import immutable_settings

#: Tolerance for comparing uptime with file times: both are in whole seconds.
_PRECISION_S = 2.0

#: Stands for the file name, so that nodes with the same difference in different files share one finding.
_FILE_PLACEHOLDER = "\0"


@rule("config-drift", "warning", needs=("config", "file"))
def config_drift(checkup: Checkup) -> Iterator[FindingDraft]:
    if checkup.older_file:
        yield FindingDraft(
            tr("the deployment file"),
            checkup.older_file,
            tr("get the current file, or write the applied values into this one"),
            why=tr("The deployment does not match its file."),
        )
    elif checkup.edited_keys:
        yield FindingDraft(
            tr("the deployment file"),
            tr("an edit waits for apply: {keys}", keys=listed(checkup.edited_keys)),
            (tr("this shows what to do:"), Run("plan")),
            severity="info",
            why=tr("The other findings are about the file that was applied last."),
        )
    groups: dict[tuple[str, tuple[str, ...], bool], list[Node]] = defaultdict(list)
    for node, _ in checkup.servers:
        if not node.container and (diffs := list(setting_differences(node))):  # see container-drift
            edited_at = _edit_time(checkup, node)
            evidence = _drift_evidence(checkup, node, _FILE_PLACEHOLDER)
            groups[evidence, tuple(d.name for d in diffs), bool(edited_at)].append(node)
    for (_, names, was_edited), nodes in groups.items():
        files = list(dict.fromkeys(n.process.config_file if n.process else tr("its file") for n in nodes))
        file = files[0] if len(files) == 1 else tr("its file ({files})", files=listed(files, limit=2))
        fix = _drift_fix(checkup, nodes, set(names), was_edited)
        yield FindingDraft(listed(nodes), _drift_evidence(checkup, nodes[0], file), fix)


def _drift_evidence(checkup: Checkup, node: Node, file: str) -> str:
    diffs = list(setting_differences(node))
    evidence = listed((d.describe(file) for d in diffs), limit=4, between="; ")
    return evidence + _describe_cause(node, diffs, _edit_time(checkup, node))


def _edit_time(checkup: Checkup, node: Node) -> datetime | None:
    """Returns when the configuration file was changed, if that was after the server started.

    The time is converted from the host's clock to the clock of the operator's computer.
    """
    facts, uptime = checkup.facts_of(node), number(node.info.get("uptime_in_seconds"), -1)
    if node.process is None or node.process.file_changed is None or facts is None or uptime < 0:
        return None
    changed, started = node.process.file_changed - facts.clock_offset, checkup.time.timestamp() - uptime
    return datetime.fromtimestamp(changed, checkup.time.tzinfo) if changed > started + _PRECISION_S else None


def _describe_cause(node: Node, diffs: list[SettingDifference], edited_at: datetime | None) -> str:
    file_diffs = [d for d in diffs if d.file is not None]
    if not file_diffs or node.process is None or node.process.file_changed is None:
        return ""
    if all(is_on_command_line(node, d.name) for d in file_diffs):
        return tr("; no CONFIG SET has run since the start, so this comes from its command line")
    if all(d.by_server for d in file_diffs):
        return tr(
            "; the server wrote its file itself (CONFIG REWRITE), and the setting was changed after that"
        )
    if edited_at is not None:
        return tr(
            "; the file was changed {edited_at:%Y-%m-%d %H:%M} UTC, after the server's start",
            edited_at=edited_at,
        )
    if number(node.info.get("uptime_in_seconds"), -1) >= 0:
        return tr("; the file is older than the server's start, so this was set at run time (CONFIG SET)")
    return ""


def _drift_fix(checkup: Checkup, nodes: list[Node], names: set[str], edited: bool) -> str:
    """Returns advice but no command, because the difference might be intended."""
    if checkup.spec:
        return tr(
            "{apply} restores the values of the deployment file. To keep the running values, add them there first",
            apply=Run("apply").conditional if checkup.edited_keys else Run("apply"),
        )
    view = nodes[0].live_view
    if edited and view and names <= immutable_settings(view.engine):
        return tr(
            "these settings need a restart. Restart replicas first, and a primary only after a failover"
        )
    if all(is_on_command_line(node, name) for node in nodes for name in names):
        return tr("decide which value is right, and keep it either in the file or on the command line")
    keep = tr("CONFIG REWRITE saves the running values")
    if any(map(why_no_rewrite, nodes)):
        keep = tr("To keep the running values, write them into the file yourself")
    if names & {"appendonly", "save"}:
        keep += tr(", even if that means weaker persistence: compare appendonly and save first")
    return tr(
        "decide which value is right. {keep}; CONFIG SET restores a value from the file, on {nodes}",
        keep=keep,
        nodes=listed(nodes),
    )


@rule("deployment-degraded", "error")
def deployment_degraded(checkup: Checkup) -> Iterator[FindingDraft]:
    if migration := checkup.migration:
        yield FindingDraft(
            tr("migration"),
            migration.text,
            (joined("; ", (choice.text for choice in migration.choices)),)
            if migration.choices
            else (tr("this command continues the migration:"), Command(migration.next)),
            severity="info" if migration.healthy else None,
            why=tr("Roles and failover are checked again after the migration."),
        )
    if turn := checkup.window_turn:
        why = tr("That host's nodes can be down meanwhile. Check again afterwards.")
        yield FindingDraft(tr("deployment"), *turn, why=why, severity="info")
    if checkup.plan_error:
        yield FindingDraft(
            tr("deployment"),
            tr("it cannot be compared with its file: {plan_error}", plan_error=checkup.plan_error),
            (tr("this shows what to do:"), Run("plan")),
            why=tr("Until this is solved, redkeep apply cannot repair the deployment."),
        )
    if checkup.steps:
        unreachable = any(node.live_view is None for node in checkup.nodes)
        broken = unreachable or not checkup.primaries or not all(view.link_up for _, view in checkup.replicas)
        nodes = [s.node or s.host or tr("deployment") for s in checkup.steps]
        reasons = [f"{s.node or s.host}: {s.why}" if s.node or s.host else s.why for s in checkup.steps]
        yield FindingDraft(
            listed(nodes),
            listed(reasons, limit=3, between="; "),
            (tr("this shows what to do:"), Run("plan"))  # apply would also carry out the edit, or refuse it
            if checkup.edited_keys
            else (tr("this command repairs the deployment:"), Run("apply")),
            severity=None if broken else "warning",
            about=nodes,
            why=tr("The deployment does not match its file."),
        )
    for name, addresses in checkup.returned_hosts.items():
        yield FindingDraft(
            name,
            tr("the host is no longer in the deployment file, but its old servers still run"),
            (tr("this stops them, and keeps their data:"), Run("apply")),
            about=(name, *addresses),
            why=tr(
                "Applications with old addresses might write to these servers, and the host's Sentinel might vote."
            ),
        )
    down = {node.host for node in down_nodes(checkup)}
    for host in checkup.skipped_hosts:
        if host.purpose == "host" and host.name not in down:
            why = tr(
                "Redkeep cannot log in to this host. Its servers might still run, but Redkeep cannot change or repair them."
            )
            yield FindingDraft(host.name, host.reason, host.next, why)
