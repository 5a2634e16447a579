"""The order of causes. ``TROUBLES`` has every kind of problem, the most urgent first, and what can cause it.

A problem stands under the first of its possible causes that is present. A cause is as urgent as its most urgent effect.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from redkeep.model.health import Condition
from redkeep.model.troubles import TROUBLES


def by_cause(conditions: Iterable[Condition]) -> tuple[Condition, ...]:
    """Returns the problems in order and with their ``cause``, and then the other conditions."""
    conditions, kinds = list(conditions), list(TROUBLES)
    problems = [c for c in conditions if c.is_problem]

    def place(problem: Condition) -> float:
        earlier = next((p for p in problems if p.kind == TROUBLES[problem.kind].after), None)
        return place(earlier) + 0.5 if earlier else kinds.index(problem.kind)

    groups: dict[int, list[Condition]] = {}
    for problem in sorted(problems, key=place):
        root = _root(problem, problems)
        group = groups.setdefault(id(root), [root])
        if problem is not root:
            group.append(replace(problem, cause=root))
    return (*(c for group in groups.values() for c in group), *(c for c in conditions if not c.is_problem))


def _root(problem: Condition, problems: Sequence[Condition]) -> Condition:
    causes = [c for kind in TROUBLES[problem.kind].follows for c in problems if c.kind == kind]
    if problem.stops:
        causes = [c for c in causes if c.stops & problem.stops]
    is_explained = causes and problem.stops <= {node for c in causes for node in c.stops}
    return _root(causes[0], problems) if is_explained else problem
