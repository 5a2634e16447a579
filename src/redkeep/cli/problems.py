"""Lays out the problems of health for the terminal: each cause, what to do about it, and its effects."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.cli.output import wrapped
from redkeep.messages import joined, tr
from redkeep.messages.columns import as_sentence
from redkeep.messages.lists import listed
from redkeep.messages.translation import translated
from redkeep.model.grouping import by_key
from redkeep.model.health import Advice, Condition, harm

#: The effects of a host that is off are many, and change nothing about what to do.
_MAX_EFFECTS_OF_HOST = 2


def problem_forms(problems: Sequence[Condition]) -> Iterator[tuple[list[str], list[str]]]:
    """Yields for each cause the text with its steps, and that of its effects. Each has several forms, the longest first."""
    for index, (cause, *effects) in enumerate(by_key(((p.cause or p).fact, p) for p in problems).values()):
        effects = [e for e in {e.fact: e for e in effects}.values() if e.fact != cause.fact]
        steps = [(cause, way) for way in cause.advice]
        steps += ((e, way) for e in effects for way in e.advice if not (way.only_checks or way.postponed))
        steps.sort(key=lambda step: harm(step[1]))
        # One promotion leads to the others: it includes them, or the next ``status`` names them.
        further = [step for step in steps if step[0].kind == "promotion-needed"][1:]
        forms = [_cause(cause, steps), _cause(cause, [step for step in steps if step not in further])]
        said = [problem for problem, _ in steps if problem.kind != "promotion-needed"]
        facts = [e.fact for e in effects if e not in said]
        count = min(len(facts), _MAX_EFFECTS_OF_HOST) if cause.kind == "host-down" else len(facts)
        if index:  # the first cause always keeps its steps
            forms.append(_cause(cause, []))
        yield forms, [_effects(facts, limit) for limit in range(count, -1, -1)]


def _cause(cause: Condition, steps: Sequence[tuple[Condition, Advice]]) -> str:
    lines = [wrapped(cause.fact, "  - ", "    ")]
    for number, (problem, advice) in enumerate(steps, 1):
        first = f"    {number}. " if len(steps) > 1 else "    "
        rest = " " * len(first)
        if problem is not cause and problem.kind != "promotion-needed":  # its advice refers to its fact
            lines.append(wrapped(problem.fact, first, rest))
            first = rest
        text = joined(": ", filter(None, [advice.instruction or tr("What to do"), advice.command]))
        lines.append(wrapped(as_sentence(translated(text)), first, rest))
        if advice.cost:
            lines.append(wrapped(tr("Cost: {cost}", cost=advice.cost), rest, rest))
    return "\n".join(lines)


def _effects(facts: Sequence[str], limit: int) -> str:
    if not limit:
        return ""
    return wrapped(tr("Effects: {facts}", facts=listed(facts, limit, "; ")), "    ", "      ")
