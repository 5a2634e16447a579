"""Where a history of writes forks, in the engine's own terms: a replication ID, and an offset in its stream."""

from __future__ import annotations

from collections.abc import Mapping

from redkeep.model.health import Answer
from redkeep.model.values import Value


class Position(Value):
    """Data that has the first ``offset`` bytes of the history ``id``."""

    id: str
    offset: int

    @classmethod
    def parse(cls, id_: str | None, offset: str | None) -> Position | None:
        known = id_ and id_.strip("0") and offset and offset.isdecimal() and len(offset) < 20
        return cls(str(id_), int(str(offset))) if known else None


def fork_of(info: Mapping[str, str]) -> Position | None:
    """Returns where a server left its previous history, by a promotion or by a start from a snapshot."""
    first_own = Position.parse(info.get("master_replid2"), info.get("second_repl_offset"))
    return first_own and Position(first_own.id, first_own.offset - 1)


def holds_writes_after(copy: Position | None, fork: Position | None) -> Answer:
    """Whether a copy goes beyond the fork. The stream also has pings, so "yes" does not prove that a key differs."""
    if copy is None or fork is None or copy.id != fork.id:
        return "unknown"
    return "yes" if copy.offset > fork.offset else "no"
