"""Groups values by a key, in the order in which they come."""

from __future__ import annotations

from collections.abc import Iterable


def by_key[Key, Item](pairs: Iterable[tuple[Key, Item]]) -> dict[Key, list[Item]]:
    groups: dict[Key, list[Item]] = {}
    for key, value in pairs:
        groups.setdefault(key, []).append(value)
    return groups
