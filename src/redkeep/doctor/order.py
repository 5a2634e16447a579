"""The order of findings: outages, then other trouble that applications notice, then advice on the set-up."""

from __future__ import annotations

import re

from redkeep.model.finding import Finding
from redkeep.model.grouping import by_key

#: Rules whose errors already affect applications or lose data, the worst first. They are listed before all others.
URGENT = (
    "data-not-loaded",  # the fixes of other rules can overwrite the file
    "signs-of-intrusion",
    "data-folder-missing",
    "shared-data-files",
    "replay-incomplete",
    "start-failed",
    "service-mismatch",
    "address-changed",
    "deployment-degraded",
    "host-down",
    "maxclients-reached",
    "server-refuses",
    "wrong-password",
    "oom-killed",
    "server-crashed",
    "data-flushed",
    "memory-full",
    "persistence-failing",
    "slots-uncovered",
    "slots-disputed",
    "sentinel-monitors-replica",
    "wrong-primary",
    "node-failing",
    "foreign-node",
    "cannot-load",
    "resync-loop",
    "replication-auth",
    "replication-broken",
    "requests-refused",
    "evicting-jobs",
    "announce-loopback",
    "announce-unroutable",
    "dns-mismatch",
    "reached-by-ssh",
    "endpoint-down",
    "certificate-expiring",
    "application-errors",
    "slow-commands",
)

#: Rules whose warnings applications notice, or soon will. They follow the urgent errors, and precede all advice on the
#: set-up. A rule that names a cause comes before the rules that would report its effects.
TROUBLE = (
    "data-not-loaded",
    "server-refuses",
    "oom-killed",
    "server-crashed",
    "failover-happened",
    "data-flushed",
    "memory-full",
    "service-mismatch",
    "dns-mismatch",
    "clients-cannot-connect",
    "misdirected-clients",
    "monitor-running",
    "slow-commands",
    "client-buffers",
    "too-many-connections",
    "clients-blocked",
    "mass-expiry",
    "large-values",
    "hot-shard",
    "connection-churn",
    "busy-polling",
    "queue-growing",
    "big-key",
    "script-cache",
    "subscriptions-leaking",
    "tracking-table-large",
    "keys-without-expiry",
    "memory-fragmented",
    "application-errors",
    "refused-command",
    "events-not-sent",
    "evicting-early",
    "wasted-commands",
    "hot-key",
    "server-busy",
    "snapshots-too-often",
    "setting-harmful",
    "replica-differs",
    "fork-slow",
    "disk-slow",
    "swapping",
    "host-starved",
    "server-restarted",
    "replication-lag",
    "reached-by-ssh",
)

#: Rules whose fix changes the password. They follow the other rules, whose fixes assume the current password.
_CHANGE_THE_LOGIN = ("no-password", "weak-password")
#: The rule whose fix takes CONFIG and other commands away. It follows every fix that needs them.
_TAKES_RIGHTS = "dangerous-commands"
_NEEDS_RIGHTS = re.compile(r"CONFIG [GS]ET|REPLICAOF|SHUTDOWN|MODULE|DEBUG")
#: Rules about where servers run. They are the least urgent.
_PLACEMENT_RULES = ("no-replica", "sentinels-too-few", "colocated-replica", "host-majority", "zone-majority")


def is_outage(finding: Finding) -> bool:
    return finding.rule in URGENT and finding.severity == "error"


def is_trouble(finding: Finding) -> bool:
    return finding.rule in TROUBLE and finding.severity != "info" and not is_outage(finding)


def in_order_of_fixing(findings: list[Finding]) -> tuple[Finding, ...]:
    """Sorts by urgency and severity, except where a fix would take away what a later fix needs."""
    ordered = sorted(findings, key=_sort_key)
    revokes = by_key((f.rule == _TAKES_RIGHTS and "ACL SETUSER" in "".join(f.commands), f) for f in ordered)
    revoking, others = revokes.get(True, []), revokes.get(False, [])
    later = [f for f in others if revoking and _sort_key(f) > _sort_key(revoking[0])]
    needs_rights = any(_NEEDS_RIGHTS.search(command) for f in later for command in f.commands)
    return (*others, *revoking) if needs_rights else tuple(ordered)


def _sort_key(finding: Finding) -> tuple[int, int, bool, bool, int, str, str]:
    """Within each severity, causes come before their effects, and what goes on before what is over."""
    order: tuple[str, ...] = (*URGENT, "any other", *_CHANGE_THE_LOGIN, *_PLACEMENT_RULES, _TAKES_RIGHTS)
    if is_trouble(finding):
        order = TROUBLE
    place = order.index(finding.rule) if finding.rule in order else len(URGENT)
    urgency = 0 if is_outage(finding) else 1 if is_trouble(finding) else 2
    severity = ("error", "warning", "info").index(finding.severity)
    return urgency, severity, bool(finding.cause), finding.past, place, finding.rule, finding.subject
