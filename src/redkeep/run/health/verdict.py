"""One cause and one next step for a state. ``status``, ``check``, the page and the alerts all show this result. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from redkeep.model.advice import Run
from redkeep.model.health import Condition, Health
from redkeep.model.troubles import TROUBLES
from redkeep.run.health.causes import by_cause
from redkeep.run.health.postponed import Postponing

_ONLY_LOOK = ("check", "status", "plan", "explain")


def verdict(
    conditions: Iterable[Condition],
    door: Postponing,
    *,
    migrating: bool = False,
    is_locked: bool = False,
    may_apply: bool = True,
    hosts_edited: bool = False,
) -> Health:
    """``may_apply`` is false for a file that is older than the applied one."""
    ordered = tuple(map(door.condition, by_cause(conditions)))
    problems = Health(ordered).problems
    if is_locked:
        return Health(ordered, migrating)
    may_apply = may_apply and not any(TROUBLES[p.kind].bars_apply for p in problems)
    for problem in _deciding(problems):
        run = problem.run
        if problem.by_hand or not isinstance(run, Run) or run.command in _ONLY_LOOK:
            continue
        if may_apply or run.command != "apply":
            return Health(_with_first(ordered, problem), migrating, run)
    # An edit of ``hosts`` is the operator's answer to what has happened to the machines.
    if hosts_edited and may_apply and isinstance(apply := door.text(Run("apply")), Run):
        return Health(ordered, migrating, apply)
    if not problems or problems[0].by_hand or not isinstance(run := problems[0].run, Run):
        return Health(ordered, migrating)
    return Health(ordered, migrating, run if run.command in ("plan", "explain") else Run("check"))


def _deciding(problems: Sequence[Condition]) -> list[Condition]:
    """Returns the problems whose command may be the next step. A less urgent one must not hide the first."""
    if not problems or (problems[0].by_hand and not problems[0].stops):
        return []
    first, roots = problems[0], [p for p in problems if not p.cause]
    ends_outage = [p for p in problems if p.cause and p.topic == "writes"]
    others = [p for p in roots if (p.topic == "writes" if first.by_hand else p.topic != "backups")]
    return [first, *(p for p in roots if p.stops), *ends_outage, *others]


def _with_first(conditions: tuple[Condition, ...], first: Condition) -> tuple[Condition, ...]:
    """Of several unrelated reasons why nodes do not work, the one with the next step leads."""
    stands_alone = not first.cause and not any(c.cause and c.cause.fact == first.fact for c in conditions)
    if stands_alone and first.stops and conditions[0].stops:
        return (first, *(c for c in conditions if c is not first))
    return conditions
