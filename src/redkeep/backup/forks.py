"""Limits each chain to the seconds of its own history, so that a stored second never changes.

After a restart, a salvage or a promotion, a new chain begins with an old base. It then spans seconds that an earlier chain
has stored, and might lack their writes. ``hostscripts/backup/fork.sh`` records the times of such a fork.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from redkeep.backup.backups import Chain

#: After a rewrite, the end of a chain and the next base can overlap by up to this number of seconds.
_OVERLAP_SECONDS = 1


def own_periods(chain: Chain, chains: Sequence[Chain]) -> Iterator[Chain]:
    """Yields the chain once for each period of which it has all writes, the latest first."""
    earlier = [c for c in chains if c.name == chain.name and c.id < chain.id]
    same_base = [
        c for c in earlier if c.receipt["sha256"] == chain.receipt["sha256"] and c.since == chain.since
    ]
    # Receipts of releases have no times of the fork. But a restart shows in an overlap with the server's earlier chain.
    overlapping = [c.until + 1 for c in earlier if c in same_base or c.until > chain.since + _OVERLAP_SECONDS]
    live = int(chain.receipt.get("live", max(overlapping, default=0)))
    live = max(live, int(chain.receipt.get("rejoined", 0)))
    lost = [(int(first), int(last)) for first, last in chain.receipt.get("lost", ())]
    if not lost and any(
        c.pieces and chain.pieces and chain.pieces[0][0] < c.pieces[-1][0] for c in same_base
    ):
        # The file became shorter, at the latest just before its first upload.
        lost = [(0, int(chain.receipt.get("live", chain.pieces[0][1])) - 1)]
    lost += [(int(first), int(last)) for first, last in chain.receipt.get("unwritten", ())]
    rest, periods = replace(chain, live=live), []
    for first, last in sorted(lost):
        if rest.since < first:
            periods.append(replace(rest, clock_valid_until=min(rest.clock_valid_until, first - 1)))
        rest = replace(rest, since=max(rest.since, last + 1))
    yield from (rest, *reversed(periods))


def by_descent(chains: Sequence[Chain], second: int) -> list[Chain]:
    """Returns the chains that have ``second``, the preferred one first. ``chains`` are sorted newest first."""
    covering = [chain for chain in chains if chain.since <= second <= chain.until]
    return [c for c in covering if c.live <= second] + [c for c in reversed(covering) if c.live > second]
