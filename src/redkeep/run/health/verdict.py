"""One cause and one next step for a state. ``status``, ``check``, the page and the alerts all show this result. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from redkeep.model.advice import Run
from redkeep.model.health import MACHINES_ARE_MEMBERS, NOT_REPLACED, Condition, Health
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
    if any(p.name == MACHINES_ARE_MEMBERS and not p.run for p in problems):
        may_apply = False  # the file must be corrected first
    # An edit of ``hosts`` is the operator's answer to what has happened to the machines.
    last = [Condition("deployment", "", "no", command=door.text(Run("apply")))] if hosts_edited else []
    for problem in () if is_locked else (*_deciding(problems), *last):
        run = problem.run
        if problem.by_hand or not isinstance(run, Run) or run.command in _ONLY_LOOK:
            continue
        if may_apply or run.command != "apply":
            if problem in problems and not problem.follows and problem.stops and problems[0].stops:
                ordered = _with_first(ordered, problem)
            return Health(ordered, migrating, run)
    if is_locked or not problems or problems[0].by_hand or not isinstance(run := problems[0].run, Run):
        return Health(ordered, migrating)
    return Health(ordered, migrating, run if run.command in ("plan", "explain") else Run("check"))


def _deciding(problems: Sequence[Condition]) -> list[Condition]:
    """Returns the problems whose command may be the next step. A less urgent one must not hide the first."""
    if not problems:
        return []
    first, roots = problems[0], [p for p in problems if not p.follows]
    if (first.name, first.answer) == (NOT_REPLACED, "no"):
        return []
    ends_outage = [p for p in problems if p.follows and p.topic == "writes"]
    if first.by_hand and not first.stops:
        return []
    others = [p for p in roots if (p.topic == "writes" if first.by_hand else p.topic != "backups")]
    return [first, *(p for p in roots if p.stops), *ends_outage, *others]


def _with_first(conditions: Sequence[Condition], first: Condition) -> tuple[Condition, ...]:
    """Moves a cause without effects to the front, so that the next step belongs to the first problem."""
    has_effects = any(c.follows == first.name for c in conditions[conditions.index(first) + 1 :][:1])
    return tuple(conditions if has_effects else sorted(conditions, key=lambda c: c is not first))
