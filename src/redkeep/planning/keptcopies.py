"""Decides which kept copies mean that acknowledged writes may be missing."""

from __future__ import annotations

from collections.abc import Iterable

from redkeep.model.kept import KeptCopy
from redkeep.model.topology import Address, Observed
from redkeep.planning.desired import Desired


def kept_copies(observed: Observed) -> list[KeptCopy]:
    """Returns every copy on the reachable hosts, oldest first."""
    return oldest_first(copy for facts in observed.facts.values() for copy in facts.kept.copies)


def oldest_first(copies: Iterable[KeptCopy]) -> list[KeptCopy]:
    return sorted(copies, key=lambda copy: (copy.until or copy.kept or 0, copy.id))


def possible_losses(desired: Desired, observed: Observed) -> tuple[KeptCopy, ...]:
    """Returns the copies that the operator must be told about, oldest first."""
    return tuple(
        copy
        for copy in kept_copies(observed)
        if not copy.dismissed and not is_harmless(copy, desired, observed)
    )


def is_harmless(copy: KeptCopy, desired: Desired, observed: Observed) -> bool:
    """Whether a replica only copied again from a primary that had lost nothing since the replica last followed it."""
    if copy.reason != "replica" or copy.primary is None or copy.linked is None:
        return False
    primary = desired.at(Address(*copy.primary))
    if primary is None or primary.host not in observed.facts:
        return False
    complete_since = observed.facts[primary.host].kept.complete_since.get(primary.port)
    return complete_since is not None and complete_since <= copy.linked
