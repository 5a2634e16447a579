"""Orders the problems of a deployment: the most urgent first, and under each cause the problems that follow from it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from redkeep.model.advice import Run
from redkeep.model.health import (
    ACCEPTS_WRITES,
    LAST_BACKUP_WORKED,
    MACHINES_ARE_MEMBERS,
    MATCHES_FILE,
    MIGRATION_IN_ORDER,
    NO_FULL_SYNC,
    NODES_ANSWER,
    NOT_REPLACED,
    SERVERS_SAVE,
    TOPICS,
    Condition,
)

#: These follow from any other problem that stops the same nodes.
_HAVE_A_REASON = (NODES_ANSWER, SERVERS_SAVE)


def by_cause(conditions: Iterable[Condition]) -> tuple[Condition, ...]:
    """Sets ``follows``. A problem that has it already follows from nodes that do not work, if there are any."""
    ordered = sorted(conditions, key=_urgency)
    if any((c.name, c.answer) == (MATCHES_FILE, "no") for c in ordered):
        # A change by hand can make backups fail, and no new backup undoes it.
        ordered.sort(key=lambda c: c.name == LAST_BACKUP_WORKED)
    problems = [c for c in ordered if c.answer != "yes" and c.text]
    stopping = [c for c in problems if c.stops]
    # Without a failed node, a change by hand is the likeliest cause.
    first = next(iter(stopping or [c for c in problems if c.name == MATCHES_FILE and c.answer == "no"]), None)

    def cause_of(problem: Condition) -> Condition | None:
        if problem.name in _HAVE_A_REASON:
            return _reason_of(problem, stopping)
        is_effect = _is_symptom(problem) or bool(problem.follows and stopping)
        return first if is_effect and not problem.stops else None

    causes = [cause_of(problem) for problem in problems]
    result = []
    for root, own_cause in zip(problems, causes, strict=True):
        if own_cause is None:
            effects = (c for c, cause in zip(problems, causes, strict=True) if cause is root)
            result += [replace(root, follows=None), *(replace(c, follows=root.name) for c in effects)]
    if first and not stopping and any(causes):  # it is as urgent as its effects
        result.sort(key=lambda c: not _leads(c) and (c.follows or c.name) != first.name)
    return (*result, *(c for c in ordered if c not in problems))


def _reason_of(effect: Condition, stopping: Sequence[Condition]) -> Condition | None:
    reasons = [c for c in stopping if c.name not in _HAVE_A_REASON and c.stops & effect.stops]
    return reasons[0] if reasons and effect.stops <= {node for c in reasons for node in c.stops} else None


def _is_symptom(problem: Condition) -> bool:
    """Whether it only says that roles, links or votes are wrong, and has no cure of its own."""
    return (
        problem.topic in ("writes", "failover", "nodes")
        and problem.command == Run("check")
        and not problem.by_hand
        and problem.name not in (NOT_REPLACED, ACCEPTS_WRITES)
    )


def _leads(condition: Condition) -> bool:
    """Other repairs wait for a migration, and would give up the newer data of a replaced primary."""
    return (condition.name, condition.answer) == (NOT_REPLACED, "no") or condition.name == MIGRATION_IN_ORDER


def _urgency(condition: Condition) -> tuple[int, ...]:
    return (
        (condition.name, condition.answer) != (NOT_REPLACED, "no"),
        not _leads(condition),
        condition.name != MACHINES_ARE_MEMBERS,
        not condition.stops,
        condition.name == NO_FULL_SYNC,  # it ends by itself
        condition.name == NODES_ANSWER,
        condition.name == SERVERS_SAVE,
        bool(condition.stops) and condition.answer != "unknown",  # a host that is off comes before a process
        TOPICS.index(condition.topic),
    )
