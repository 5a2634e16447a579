"""Reports the problems of ``redkeep status`` that no rule explains, so that ``check`` never passes what ``status`` fails."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.doctor.registry import FindingDraft, Fix
from redkeep.messages import tr, tr_in
from redkeep.model.advice import Run
from redkeep.model.checkup import Checkup
from redkeep.model.finding import Command, Finding
from redkeep.model.health import (
    CLEAR_CLIENTS,
    CLOCKS_ARE_RIGHT,
    HOSTS_CONNECT,
    NO_FULL_SYNC,
    NO_HALF_RESTORE,
    NO_OPEN_SLOTS,
    PROXIES_CURRENT,
    PROXIES_WORK,
    REPLICAS_ARE_CURRENT,
    REPLICAS_ARE_EQUAL,
    SERVERS_SAVE,
    STORE_IS_WHOLE,
    TIMERS_HAVE_PROGRAMS,
    WOULD_START,
    Topic,
    for_the_fix,
)
from redkeep.planning.health.behind import NO_OLD_ACCESS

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
_RULES_BY_CONDITION = {
    "memory and disks have room": {"memory-full", "disk-low"},
    "the certificates are valid": {"certificate-expiring", DEGRADED},
    "the firewall is loaded": {DEGRADED},
    "removed hosts run no servers": {DEGRADED},
    "the migration is in order": {DEGRADED},
    "the deployment matches its file": {DEGRADED},
    WOULD_START: {DEGRADED},
    SERVERS_SAVE: {"persistence-failing"},
    REPLICAS_ARE_CURRENT: {"replication-lag", *_NODE_RULES},
    REPLICAS_ARE_EQUAL: {"replica-differs"},
    NO_OPEN_SLOTS: {"slots-open"},
    HOSTS_CONNECT: set(),
    CLEAR_CLIENTS: set(),
    CLOCKS_ARE_RIGHT: {"clock-skew"},
    STORE_IS_WHOLE: set(),
    TIMERS_HAVE_PROGRAMS: set(),
}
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
        if problem.name in (PROXIES_WORK, PROXIES_CURRENT):
            continue  # endpoint.py reports these
        rules = _RULES_BY_CONDITION.get(problem.name, _RULES.get(problem.topic, set()))
        serious = problem.topic in ("writes", "failover") or problem.name in (
            NO_HALF_RESTORE,
            NO_OLD_ACCESS,
            HOSTS_CONNECT,
        )
        serious = serious and (problem.follows != NO_FULL_SYNC or problem.topic == "writes")
        enough = ("error",) if serious else ("error", "warning")
        explaining = shown if problem.topic == "writes" else findings
        if any(f.rule in rules and f.severity in enough for f in explaining):
            continue
        evidence = problem.text.removesuffix(f". {for_the_fix()}")
        fix: Fix = Command(problem.command)
        if problem.by_hand and problem.command == Run("check"):
            fix = tr("do what is written above, and check again")
        elif problem.command == Run("check") and checkup.migration and checkup.migration.reshaped:
            fix = checkup.migration.line
        elif problem.command == Run("check"):
            fix = tr("this command repairs what differs from the deployment file:"), Run("apply")
        yield FindingDraft(
            tr_in("topic", problem.topic),
            evidence,
            fix,
            why=_WHY[problem.topic],
            severity="error" if serious else "warning",
            code={NO_HALF_RESTORE: "NOPERM", HOSTS_CONNECT: "CUT"}.get(problem.name, ""),
        )
