"""Reports the problems of ``redkeep status`` that no rule explains, so that ``check`` never passes what ``status`` fails."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.doctor.registry import FindingDraft, Fix
from redkeep.messages import tr, tr_in
from redkeep.model.advice import Run
from redkeep.model.checkup import Checkup
from redkeep.model.finding import Command, Finding
from redkeep.model.health import (
    PROXY_KINDS,
    Condition,
    Kind,
    Topic,
)

DEGRADED = "deployment-degraded"

#: A node that is down or cut off fails many conditions. These rules name the cause.
_NODE_RULES = {
    *("host-down", "start-failed", "address-changed", "maxclients-reached", "server-refuses", "oom-killed"),
    *("replication-auth", "replication-broken", "cannot-load", "resync-loop", "wrong-primary", "no-replica"),
    *("node-failing", "node-stale", "foreign-node", "bus-unreachable", "slots-uncovered", "slots-disputed"),
    *("certificate-expiring", "data-folder-missing", DEGRADED),
}
_FAILOVER_RULES = {
    *(
        "failover-blocked",
        "no-eligible-replica",
        "quorum-unreachable",
        "sentinel-ghost",
        "sentinels-disagree",
    ),
    *("sentinel-monitors-replica", "signs-of-intrusion"),
}
#: Topic -> the rules that say more about its problems.
_RULES: dict[Topic, set[str]] = {
    "writes": {*_NODE_RULES, "memory-full", "persistence-failing"},
    "failover": _NODE_RULES | _FAILOVER_RULES,
    "nodes": _NODE_RULES,
    "backups": {"backup-overdue", "backup-unproven"},
}
#: The same for the conditions that have rules of their own.
_RULES_BY_KIND: dict[Kind, set[str]] = {
    "memory-low": {"memory-full"},
    "disk-low": {"disk-low"},
    "disk-full": {"disk-low"},
    "certificate-due": {"certificate-expiring", DEGRADED},
    "certificate-expired": {"certificate-expiring", DEGRADED},
    "filter-broken": {DEGRADED},
    "removed-host-runs": {DEGRADED},
    "migration-stuck": {DEGRADED},
    "drift": {DEGRADED},
    "drift-unknown": {DEGRADED},
    "cannot-start": {DEGRADED},
    "would-not-start": {DEGRADED},
    "save-failed": {"persistence-failing"},
    "replica-lags": {"replication-lag", *_NODE_RULES},
    "replica-catching-up": {"replication-lag", *_NODE_RULES},
    "replica-differs": {"replica-differs"},
    "slots-open": {"slots-open"},
    "network-cut": set(),
    "modules-differ": set(),
    "clear-clients-lost": set(),
    "clock-wrong": {"clock-skew"},
    "backup-lost": set(),
    "backup-store-unseen": set(),
    "backup-program-missing": set(),
}
#: These are errors, like all problems with writes and failover.
_SERIOUS: tuple[Kind, ...] = ("restore-unfinished", "old-access", "network-cut")
_WHY: dict[Topic, str] = {
    "writes": tr("Applications cannot write."),
    "failover": tr("A failed primary might not be replaced."),
    "nodes": tr("The deployment has fewer copies of the data than its file requires."),
    "backups": tr("The newest data might not be restorable."),
    "deployment": tr("The deployment is not as its file describes it."),
}


def unexplained(
    checkup: Checkup, findings: Sequence[Finding], shown: Sequence[Finding]
) -> Iterator[FindingDraft]:
    """Yields drafts of the rule ``deployment-degraded``. ``findings`` are those of all rules.

    ``shown`` are those that the deployment file does not suppress. Only they can explain why writes fail.
    """
    for problem in checkup.health.problems if checkup.health else ():
        if problem.kind in PROXY_KINDS:
            continue  # endpoint.py reports these
        rules = _RULES_BY_KIND.get(problem.kind, _RULES.get(problem.topic, set()))
        serious = problem.topic in ("writes", "failover") or problem.kind in _SERIOUS
        if problem.cause and problem.cause.kind == "full-sync" and problem.topic != "writes":
            serious = False
        enough = ("error",) if serious else ("error", "warning")
        explaining = shown if problem.topic == "writes" else findings
        if any(f.rule in rules and f.severity in enough for f in explaining):
            continue
        fix: Fix = advised_fix(problem)
        if not fix and checkup.migration and checkup.migration.reshaped:
            fix = checkup.migration.line
        elif not fix:
            fix = tr("this command repairs what differs from the deployment file:"), Run("apply")
        yield FindingDraft(
            tr_in("topic", problem.topic),
            problem.fact,
            fix,
            why=_WHY[problem.topic],
            severity="error" if serious else "warning",
            code={"restore-unfinished": "NOPERM", "network-cut": "CUT"}.get(problem.kind, ""),
        )


def advised_fix(problem: Condition) -> tuple[str, ...]:
    """Returns the lines of a fix. Empty if the problem has no advice, except to run this check."""
    lines = []
    for advice in (each for each in problem.advice if not each.only_checks):
        if advice.instruction:
            lines.append(advice.instruction + ":" if advice.command else advice.instruction)
        if command := advice.command:
            lines.append(
                command.conditional if problem.by_hand and isinstance(command, Run) else Command(command)
            )
        if advice.cost:
            lines.append(tr("Cost: {cost}", cost=advice.cost))
    return tuple(lines)
