"""The order of causes. ``ORDER`` has every kind of problem, the most urgent first, and what can cause it.

A problem stands under the first of its possible causes that is present. A cause is as urgent as its most urgent effect.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from redkeep.model.health import Condition, Kind


class Row(NamedTuple):
    #: The possible causes, the likeliest first. If the problem stops nodes, they must stop all of these nodes too.
    follows: tuple[Kind, ...] = ()
    #: if this kind is present, it comes first, although it is not known to be the cause
    after: Kind | None = None
    #: whether a person must act before ``apply`` can be the next step
    bars_apply: bool = False


_WHY_DOWN: tuple[Kind, ...] = (
    *("host-removed", "address-changed", "host-empty", "port-taken", "address-wrong", "network-cut"),
    *("module-missing", "load-failed", "data-missing", "cannot-start", "disk-full", "certificate-expired"),
)
_DOWN: tuple[Kind, ...] = (*_WHY_DOWN, "save-failed", "host-down", "node-down", "full-sync")
#: Without a failed node, a change by hand is the likeliest cause of wrong roles, links and votes.
_DOWN_OR_DRIFT: tuple[Kind, ...] = (*_DOWN, "drift")

ORDER: dict[Kind, Row] = {
    # Other repairs would give up the newer data, or wait for the migration.
    "primary-replaced": Row(),
    "migration-stuck": Row(),
    # Nodes do not work.
    "host-removed": Row(),
    "address-changed": Row(),
    "host-empty": Row(),
    "port-taken": Row(bars_apply=True),
    "address-wrong": Row(bars_apply=True),
    "network-cut": Row(),
    "module-missing": Row(),
    "load-failed": Row(),
    "data-missing": Row(),
    "cannot-start": Row(),
    "disk-full": Row(),
    "certificate-expired": Row(),
    "save-failed": Row(_WHY_DOWN),
    "host-down": Row(_WHY_DOWN),
    "node-down": Row(_WHY_DOWN),
    "full-sync": Row(),  # it ends by itself
    # Writes fail.
    "no-writes": Row(_DOWN_OR_DRIFT),
    "memory-full": Row(),
    "writes-refused": Row(("network-cut",)),
    "writes-need-nodes": Row(_DOWN),
    "clear-clients-lost": Row(("network-cut",)),
    "proxy-no-majority": Row(_DOWN),
    "proxy-down": Row(("network-cut",)),
    "proxy-no-writes": Row(("memory-full", "writes-refused", "writes-need-nodes", *_DOWN_OR_DRIFT)),
    "promotion-needed": Row(_DOWN),
    # A failover would fail.
    "sentinel-broken": Row(),
    "sentinels-disagree": Row(_DOWN_OR_DRIFT),
    "sentinels-down": Row(_DOWN),
    "no-failover": Row(_DOWN_OR_DRIFT),
    "module-file": Row(bars_apply=True),
    "modules-differ": Row(),
    "failover-barred": Row(),
    "proxy-cut-off": Row(_DOWN_OR_DRIFT),
    "foreign-replica": Row(),
    # Copies are missing, or differ.
    "replica-unlinked": Row(_DOWN_OR_DRIFT),
    "two-primaries": Row(_DOWN_OR_DRIFT),
    "cluster-broken": Row(_DOWN_OR_DRIFT),
    "replica-lags": Row(_DOWN_OR_DRIFT),
    "slots-open": Row(),
    "foreign-node": Row(_DOWN_OR_DRIFT),
    "replica-differs": Row(("modules-differ",)),
    "module-versions": Row(),
    "replica-catching-up": Row(),
    "primary-uncertain": Row(_DOWN),
    # Backups
    "backup-not-running": Row(),
    "backup-program-missing": Row(),
    "backup-lost": Row(),
    "backup-store-unseen": Row(),
    "backup-unknown": Row(),
    "backup-other-store": Row(),
    "backup-failed": Row(after="drift"),  # no new backup undoes a change by hand
    "backup-overdue": Row(),
    "backup-unverified": Row(),
    "clock-wrong": Row(),
    # Nothing fails yet.
    "proxy-unchecked": Row(),
    "proxy-outdated": Row(),
    "filter-broken": Row(),
    "keep-timed-out": Row(),
    "would-not-start": Row(),
    "memory-low": Row(),
    "disk-low": Row(),
    "certificate-due": Row(),
    "port-blocked": Row(),
    "removed-host-runs": Row(),
    "restore-unfinished": Row(),
    "host-behind": Row(_DOWN),
    "old-access": Row(),
    "host-outdated": Row(),
    "drift-unknown": Row(),
    "drift": Row(),
}


def by_cause(conditions: Iterable[Condition]) -> tuple[Condition, ...]:
    """Returns the problems in order and with their ``cause``, and then the other conditions."""
    conditions, kinds = list(conditions), list(ORDER)
    problems = [c for c in conditions if c.is_problem]

    def place(problem: Condition) -> float:
        earlier = next((p for p in problems if p.kind == ORDER[problem.kind].after), None)
        return place(earlier) + 0.5 if earlier else kinds.index(problem.kind)

    groups: dict[int, list[Condition]] = {}
    for problem in sorted(problems, key=place):
        root = _root(problem, problems)
        group = groups.setdefault(id(root), [root])
        if problem is not root:
            group.append(replace(problem, cause=root))
    return (*(c for group in groups.values() for c in group), *(c for c in conditions if not c.is_problem))


def _root(problem: Condition, problems: Sequence[Condition]) -> Condition:
    causes = [c for kind in ORDER[problem.kind].follows for c in problems if c.kind == kind]
    if problem.stops:
        causes = [c for c in causes if c.stops & problem.stops]
    is_explained = causes and problem.stops <= {node for c in causes for node in c.stops}
    return _root(causes[0], problems) if is_explained else problem
