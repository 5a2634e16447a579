"""Words for the age of a copy, and for copies that ``model/copies/comparison.py`` cannot put in order."""

from __future__ import annotations

from collections.abc import Iterable

from redkeep.messages import joined, tr
from redkeep.model.copies.comparison import Copy, compare


def ages(copy: Copy) -> str:
    """Returns the words that follow the number of its keys."""
    if copy.complete_age is None:
        if copy.last_age is None:
            return tr(", of unknown age")
        return tr(", and no write of the last {seconds} s", seconds=copy.last_age)
    text = tr(", and all writes up to {seconds} s ago", seconds=copy.complete_age)
    if copy.last_age is not None and 1 < copy.last_age < copy.complete_age:
        text += tr(" (perhaps up to {seconds} s ago)", seconds=copy.last_age)
    return text


def cannot_tell(name: str, copy: Copy, others: Iterable[tuple[str, Copy]]) -> str:
    """Returns a sentence for each of the others that might have writes which this copy lacks. Empty if none might."""
    sentences = (
        tr(
            "Redkeep cannot tell whether {other} has newer data than {name}: it has {keys} keys{age}",
            other=other_name,
            name=name,
            keys=other.keys,
            age=ages(other),
        )
        for other_name, other in others
        if compare(copy, other) in ("unknown", "not-newer")
    )
    return joined(". ", sentences)
