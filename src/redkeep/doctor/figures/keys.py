"""``slots`` and ``consistent-hashing``: where keys are, and what moves when servers come or go, computed on sample keys."""

from __future__ import annotations

import hashlib
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache

from redkeep.doctor.figures.shape import DeploymentShape, Figure, Member, figure, percent
from redkeep.model.slots import SLOTS, even_shares, key_slot
from redkeep.model.values import Value
from redkeep.planning.reshard import Shard, rebalance

#: Number of sample keys to hash.
SAMPLES = 20_000
#: Ring points per server, as in libketama and most clients.
POINTS = 160


class Spread(Value):
    """``moved``: the fraction of sample keys that change servers.
    ``uneven``: how far the fullest server is above the average before the change, as a fraction.
    """

    moved: float
    uneven: float


def compare_hashing(shards: int, wanted: int) -> dict[str, Spread]:
    """Compares ``slots``, ``modulo`` and ``ring`` for a change from ``shards`` to ``wanted`` servers (both at least
    1).
    """
    before, after = ([f"server-{i}" for i in range(n)] for n in (shards, wanted))

    def modulo(servers: Sequence[str]) -> list[str]:
        return [servers[_hash(k) % len(servers)] for k in keys()]

    def ring(servers: Sequence[str]) -> list[str]:
        """Each key belongs to the next point. The points of a server stay if others come or go."""
        points = sorted((_hash(f"{s}-{i}".encode()), s) for s in servers for i in range(POINTS))
        places = [p for p, _ in points]
        return [points[bisect_right(places, _hash(k)) % len(points)][1] for k in keys()]

    methods: dict[str, Callable[[Sequence[str]], list[str]]] = {"modulo": modulo, "ring": ring}
    spreads = {"slots": _spread(*_slots(before, after))}
    return spreads | {name: _spread(place(before), place(after)) for name, place in methods.items()}


def _spread(before: list[str], after: list[str]) -> Spread:
    moved = sum(a != b for a, b in zip(before, after, strict=True)) / len(before)
    held = Counter(before)
    return Spread(moved, max(held.values()) * len(held) / len(before) - 1)


@lru_cache(maxsize=1)
def keys() -> tuple[bytes, ...]:
    return tuple(f"user:{i}:profile".encode() for i in range(SAMPLES))


def _slots(before: Sequence[str], after: Sequence[str]) -> tuple[list[str], list[str]]:
    """Returns each key's server before and after the minimal moves of ``redkeep reshard --rebalance``."""
    if len(after) < len(before):
        new, old = _slots(after, before)
        return old, new
    owner = [name for name, share in zip(before, even_shares(len(before)), strict=True) for _ in share]
    shards = [Shard(n, (s,)) for n, s in zip(before, even_shares(len(before)), strict=True)]
    shards += [Shard(n, ()) for n in after[len(before) :]]
    later = list(owner)
    for move in rebalance(shards):
        for slots in move.slots:
            later[slots.first : slots.last + 1] = [move.target] * slots.size
    return [owner[key_slot(k)] for k in keys()], [later[key_slot(k)] for k in keys()]


def _hash(key: bytes) -> int:
    return int.from_bytes(hashlib.blake2b(key, digest_size=8).digest())


#: The second and third share a hash tag, so they share a slot.
_KEYS = ("user:1000", "{user:1000}.cart", "{user:1000}.orders", "user:1001")
#: Maximum number of shards to list.
_MAX_SHARDS = 12
#: Maximum number of ranges to show per shard.
_MAX_RANGES = 4


def slots(shape: DeploymentShape) -> Iterator[Figure]:
    primaries = [m for m in shape.primaries if m.slots]
    if not primaries:
        yield figure(
            "slots.none", mode=shape.mode, keys=", ".join(f"{k} = {key_slot(k.encode())}" for k in _KEYS)
        )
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
    for key in _KEYS:
        slot = key_slot(key.encode())
        owner = next((m.name for m in primaries for r in m.slots if slot in r), "?")
        yield figure("slots.key", key=key, slot=slot, node=owner)
    yield _added_shard(primaries)


def _added_shard(primaries: list[Member]) -> Figure:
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
    yield figure("hashing.sample", keys=SAMPLES)
    for wanted in (shards + 1, shards - 1):
        if not wanted:
            continue
        spreads = compare_hashing(shards, wanted)
        yield figure(
            "hashing.change",
            shards=shards,
            wanted=wanted,
            slots=percent(spreads["slots"].moved),
            ring=percent(spreads["ring"].moved),
            modulo=percent(spreads["modulo"].moved),
            least=percent(abs(wanted - shards) / max(wanted, shards)),
        )
    spreads = compare_hashing(shards, shards + 1)
    yield figure(
        "hashing.uneven",
        slots=percent(spreads["slots"].uneven),
        ring=percent(spreads["ring"].uneven),
        modulo=percent(spreads["modulo"].uneven),
    )
