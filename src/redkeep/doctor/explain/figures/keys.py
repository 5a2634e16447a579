"""Numbers for ``redkeep explain slots`` and ``consistent-hashing``: where keys are, and how many a new shard moves."""

from __future__ import annotations

import hashlib
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence

from redkeep.doctor.explain.figures.shape import DeploymentShape, Figure, ServerSummary, figure, percent
from redkeep.model.slots import SLOTS, even_shares, key_slot
from redkeep.model.values import Value
from redkeep.planning.slots.reshard import Shard, rebalance

#: Number of sample keys to hash.
_SAMPLE_KEYS = 20_000
#: Number of points that each server has on the ring of consistent hashing, as in libketama and most clients.
_RING_POINTS = 160


class Spread(Value):
    """How one hashing method spreads keys when the number of servers changes.

    ``moved`` is the fraction of the sample keys that move to another server. ``uneven`` is 0.1 if, before the change,
    the fullest server has 10% more keys than the average.
    """

    moved: float
    uneven: float


def compare_hashing(old_count: int, new_count: int) -> dict[str, Spread]:
    """Compares hash slots, modulo and a hash ring when the number of servers changes. Both counts must be above 0."""
    keys = [f"user:{i}:profile".encode() for i in range(_SAMPLE_KEYS)]
    hashes = list(map(_hash, keys))
    before, after = ([f"server-{i}" for i in range(n)] for n in (old_count, new_count))

    def modulo(servers: Sequence[str]) -> list[str]:
        return [servers[h % len(servers)] for h in hashes]

    def ring(servers: Sequence[str]) -> list[str]:
        """A key belongs to the next point on the ring. A server keeps its points when other servers come or go."""
        points = sorted((_hash(f"{s}-{i}".encode()), s) for s in servers for i in range(_RING_POINTS))
        positions = [position for position, _ in points]
        return [points[bisect_right(positions, h) % len(points)][1] for h in hashes]

    old, new = _slot_owners(before, after)
    return {
        "slots": _spread([old[key_slot(key)] for key in keys], [new[key_slot(key)] for key in keys]),
        "modulo": _spread(modulo(before), modulo(after)),
        "ring": _spread(ring(before), ring(after)),
    }


def _spread(before: list[str], after: list[str]) -> Spread:
    moved = sum(a != b for a, b in zip(before, after, strict=True)) / len(before)
    counts = Counter(before)
    return Spread(moved, max(counts.values()) * len(counts) / len(before) - 1)


def _slot_owners(before: Sequence[str], after: Sequence[str]) -> tuple[list[str], list[str]]:
    """Returns each slot's server before and after ``redkeep reshard --rebalance``, which moves the fewest slots."""
    if len(after) < len(before):
        new, old = _slot_owners(after, before)
        return old, new
    shares = dict(zip(before, even_shares(len(before)), strict=True))
    old = [name for name, share in shares.items() for _ in share]
    new = list(old)
    for move in rebalance([Shard(name, (shares[name],) if name in shares else ()) for name in after]):
        for slots in move.slots:
            new[slots.first : slots.last + 1] = [move.target] * slots.size
    return old, new


def _hash(key: bytes) -> int:
    return int.from_bytes(hashlib.blake2b(key, digest_size=8).digest())


#: Example keys. The second and third have the same hash tag, so they are in the same slot.
_EXAMPLE_KEYS = ("user:1000", "{user:1000}.cart", "{user:1000}.orders", "user:1001")
#: Maximum number of shards to list, and of slot ranges per shard.
_MAX_SHARDS, _MAX_RANGES = 12, 4


def slots(shape: DeploymentShape) -> Iterator[Figure]:
    primaries = [m for m in shape.primaries if m.slots]
    if not primaries:
        keys = ", ".join(f"{key} = {key_slot(key.encode())}" for key in _EXAMPLE_KEYS)
        yield figure("slots.none", mode=shape.mode, keys=keys)
        return
    for member in primaries[:_MAX_SHARDS]:
        ranges = [str(r) for r in member.slots]
        shown = ", ".join(ranges[:_MAX_RANGES]) + (", ..." if len(ranges) > _MAX_RANGES else "")
        yield figure(
            "slots.share",
            shard=member.shard + 1,
            node=member.name,
            ranges=shown,
            count=member.slot_count,
            share=percent(member.slot_count / SLOTS),
        )
    if len(primaries) > _MAX_SHARDS:
        yield figure("slots.more", count=len(primaries) - _MAX_SHARDS)
    uncovered = SLOTS - sum(m.slot_count for m in primaries)
    if uncovered > 0:
        yield figure("slots.uncovered", count=uncovered)
    for key in _EXAMPLE_KEYS:
        slot = key_slot(key.encode())
        owner = next((m.name for m in primaries for r in m.slots if slot in r), "?")
        yield figure("slots.key", key=key, slot=slot, node=owner)
    yield _added_shard(primaries)


def _added_shard(primaries: list[ServerSummary]) -> Figure:
    """Returns how much ``redkeep reshard --rebalance`` would move to a new shard, compared with modulo hashing."""
    shards = [Shard(m.name, m.slots) for m in primaries]
    moved = sum(m.count for m in rebalance([*shards, Shard("", ())]))
    modulo = compare_hashing(len(primaries), len(primaries) + 1)["modulo"].moved
    return figure(
        "slots.change",
        shards=len(primaries),
        wanted=len(primaries) + 1,
        slots=moved,
        share=percent(moved / SLOTS),
        modulo=percent(modulo),
    )


def hashing(shape: DeploymentShape) -> Iterator[Figure]:
    shards = max(len(shape.primaries), 1)
    if shape.mode != "cluster":
        yield figure("hashing.one", mode=shape.mode)
        shards = 3
    yield figure("hashing.sample", keys=_SAMPLE_KEYS)
    changes = {wanted: compare_hashing(shards, wanted) for wanted in (shards + 1, shards - 1) if wanted}
    for wanted, spreads in changes.items():
        moved = {method: percent(spread.moved) for method, spread in spreads.items()}
        least = percent(abs(wanted - shards) / max(wanted, shards))
        yield figure("hashing.change", shards=shards, wanted=wanted, **moved, least=least)
    uneven = {method: percent(spread.uneven) for method, spread in changes[shards + 1].items()}
    yield figure("hashing.uneven", **uneven)
