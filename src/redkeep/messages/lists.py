"""Joins names into a text for users."""

from __future__ import annotations

from collections.abc import Iterable

from redkeep.messages import joined, tr


def listed(names: Iterable[object], limit: int = 6, between: str = ", ") -> str:
    """Returns ``a, b, c and 4 more``, without duplicates."""
    unique = list(dict.fromkeys(map(str, names)))
    shown = joined(between, unique[:limit])
    if len(unique) <= limit:
        return shown
    return tr("{names} and {count} more", names=shown + between.strip(", "), count=len(unique) - limit)


def either(names: Iterable[str]) -> str:
    """Returns ``a or b or c``."""
    first, *rest = [*names] or [""]
    return tr("{first} or {second}", first=first, second=either(rest)) if rest else first


def all_of(names: Iterable[str]) -> str:
    """Returns ``a and b and c``."""
    first, *rest = [*names] or [""]
    return tr("{first} and {second}", first=first, second=all_of(rest)) if rest else first
