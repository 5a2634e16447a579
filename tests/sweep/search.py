"""Gives each edit of a batch its own verdict, with as few attempts as possible."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from .edits import Edit
from .judge import ALLOWED, DONE, Verdict


def verdicts(
    edits: Sequence[Edit], attempt: Callable[[Sequence[Edit]], Verdict]
) -> Iterator[tuple[Sequence[Edit], Verdict]]:
    """A fault comes with several edits only if no part of them shows it. That verdict replaces their earlier ones."""
    if not edits:
        return
    verdict = attempt(edits)
    if verdict.outcome == DONE or len(edits) == 1:
        yield edits, verdict
        return
    if certain := [edit for edit in edits if edit.key in verdict.keys]:
        yield from (([edit], verdict) for edit in certain)
        yield from verdicts([edit for edit in edits if edit not in certain], attempt)
        return
    suspects = [edit for edit in edits if edit.is_named_in(verdict.detail)]
    if not 0 < len(suspects) < len(edits):
        suspects = list(edits[: len(edits) // 2])
    others = [edit for edit in edits if edit not in suspects]
    if verdict.outcome in ALLOWED:
        yield from verdicts(suspects, attempt)
        yield from verdicts(others, attempt)
        return
    # Nothing is yielded yet: after an interruption, the results of the parts would hide the fault of the whole.
    results = [*verdicts(suspects, attempt), *verdicts(others, attempt)]
    if all(found.outcome in ALLOWED for _, found in results):
        suspects = _shrink(suspects, lambda part: attempt(part + others).outcome == verdict.outcome)
        others = _shrink(others, lambda part: attempt(suspects + part).outcome == verdict.outcome)
        results.append((suspects + others, verdict))
    yield from results


def _shrink(edits: list[Edit], fails: Callable[[list[Edit]], bool]) -> list[Edit]:
    middle = len(edits) // 2
    for half in (edits[:middle], edits[middle:]) if middle else ():
        if fails(half):
            return _shrink(half, fails)
    return edits
