"""Computes hash slot moves from the current contents of the shards.

    current = current_shards(desired, observed)
    moves = rebalance(current, weights={"sz-1:6379": 2.0})
    steps = move_steps(desired, moves, why="even shares")

A shard is named after its current primary. A source shard gives up its highest slots first, so the slots move in a few
large ranges. That matters because each atomic migration has a fixed cost.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from typing import Literal

from redkeep.messages import tr
from redkeep.model.engine.versions import Capability
from redkeep.model.plan import Plan, Step
from redkeep.model.slots import SlotRange, in_ranges, to_ranges
from redkeep.model.topology import ClusterView, Observed
from redkeep.model.values import Value
from redkeep.planning.cluster import cluster_views
from redkeep.planning.desired import Desired, DesiredNode

BalanceBy = Literal["slots", "keys", "memory"]
MoveMethod = Literal["atomic", "migrate"]

#: Maximum seconds that clients of the source wait during an atomic change of owner (measured: 0.07 to 0.17 on Valkey
#: 9.1, 0.05 on Redis 8.6).
ATOMIC_PAUSE_SECONDS = 0.2

#: When balancing by keys or memory, which change constantly, a deviation below this fraction of a shard's ideal
#: size is ignored. (redis-cli also uses 2 %.)
_TOLERANCE = 0.02
#: Number of slots that get test writes to measure client latency.
_PROBE_SLOTS = 8

_ATOMIC = (Capability.ATOMIC_MIGRATION_SOURCE, Capability.ATOMIC_MIGRATION_TARGET)


class Shard(Value):
    """A primary's slots and data."""

    name: str
    slots: tuple[SlotRange, ...]
    keys: int = 0
    #: the bytes that the shard's keys use
    memory: int = 0
    #: slot -> number of keys or bytes in that slot; if empty, all slots count as equally large
    sizes: Mapping[int, float] = field(default_factory=dict)

    @property
    def count(self) -> int:
        return sum(r.size for r in self.slots)

    def size(self, by: BalanceBy) -> int:
        return {"slots": self.count, "keys": self.keys, "memory": self.memory}[by]

    def slot_size(self, slot: int, by: BalanceBy) -> float:
        if by == "slots":
            return 1.0
        if self.sizes:
            return self.size(by) * self.sizes.get(slot, 0.0) / (sum(self.sizes.values()) or 1.0)
        return self.size(by) / max(self.count, 1)


class SlotMove(Value):
    """Hash slots to move between two primaries, given by node name."""

    source: str
    target: str
    slots: tuple[SlotRange, ...]

    @property
    def count(self) -> int:
        return sum(r.size for r in self.slots)


def current_shards(desired: Desired, observed: Observed) -> tuple[Shard, ...]:
    """Returns a shard for every reachable primary, with or without slots, in the order of ``desired``."""
    return tuple(
        Shard(node.name, view.cluster.me.slots, view.keys, data_bytes(view.info))
        for node, view in desired.answering_servers(observed)
        if view.cluster and view.cluster.me.is_primary
    )


def data_bytes(info: Mapping[str, str]) -> int:
    """Returns the memory that the keys use, without the server's buffers."""
    return int(info.get("used_memory_dataset", info.get("used_memory", "0")))


def rebalance(
    current: Sequence[Shard], *, by: BalanceBy = "slots", weights: Mapping[str, float] | None = None
) -> tuple[SlotMove, ...]:
    """Returns the fewest slot moves that size the shards in proportion to their weights.

    The default weight is 1, and 0 empties a shard. Balanced shards need no moves: slot counts are rounded, and keys
    and memory have a tolerance.
    """
    weight = {s.name: (weights or {}).get(s.name, 1.0) for s in current}
    if sum(weight.values()) <= 0:
        raise ValueError(tr("all weights are 0"))
    if by == "slots" or not sum(s.size(by) for s in current):
        # Shares are whole numbers of slots. Slots left over by rounding stay on their shard.
        total = sum(s.count for s in current)
        shares = _apportion(total, weight, {s.name: s.count for s in current}, capped=False)
        return distribute(current, shares)
    return distribute(current, _wanted_sizes(current, weight, by), by=by)


def drain_shard(current: Sequence[Shard], name: str) -> tuple[SlotMove, ...]:
    """Moves all slots of one shard to the others, filling the smallest first. No other slots move."""
    others = [s for s in current if s.name != name]
    source = next(s for s in current if s.name == name)
    if not others:
        raise ValueError(tr("the only shard cannot be emptied"))
    slot_counts = {name: 0} | {s.name: s.count for s in others}
    for _ in range(source.count):
        smallest = min(others, key=lambda s: slot_counts[s.name])
        slot_counts[smallest.name] += 1
    return distribute(current, slot_counts)


def take_slots(
    current: Sequence[Shard], sources: Sequence[str], target: str, count: int
) -> tuple[SlotMove, ...]:
    """Moves ``count`` slots to ``target``, taken from the sources in proportion to their slot counts.

    Raises ``ValueError`` if the sources have too few slots.
    """
    from_shards = [s for s in current if s.name in sources and s.name != target]
    total = sum(s.count for s in from_shards)
    if not from_shards:
        raise ValueError(tr("--from and --to are the same shard (primary: {target})", target=target))
    if count > total:
        raise ValueError(
            tr("cannot move {count} slots: the sources have only {total} slots", count=count, total=total)
        )
    counts = {s.name: s.count for s in from_shards}
    taken = _apportion(count, counts, counts)
    return tuple(
        SlotMove(s.name, target, to_ranges(in_ranges(s.slots)[-taken[s.name] :]))
        for s in from_shards
        if taken[s.name]
    )


def remaining_moves(current: Sequence[Shard], wanted: Mapping[str, Iterable[int]]) -> tuple[SlotMove, ...]:
    """Returns the moves still needed to bring the ``wanted`` slots to their shards. Skips slots without an owner."""
    owner = {slot: s.name for s in current for slot in in_ranges(s.slots)}
    moves: dict[tuple[str, str], list[int]] = {}
    for target, slots in wanted.items():
        for slot in slots:
            if (source := owner.get(slot)) is not None and source != target:
                moves.setdefault((source, target), []).append(slot)
    return tuple(SlotMove(a, b, to_ranges(slots)) for (a, b), slots in moves.items())


def emptied_shards(current: Iterable[Shard], moves: Iterable[SlotMove]) -> tuple[str, ...]:
    """Returns the shards that have no slots left after the moves."""
    slots_gained: Counter[str] = Counter()
    for move in moves:
        slots_gained[move.source] -= move.count
        slots_gained[move.target] += move.count
    return tuple(s.name for s in current if s.count and s.count + slots_gained[s.name] <= 0)


def probe_slots(current: Sequence[Shard], plan: Plan) -> list[int]:
    """Returns the slots for measuring client latency: the first slot of each move, and one that its source keeps."""
    slots_of = {shard.name: in_ranges(shard.slots) for shard in current}
    chosen: dict[int, None] = {}
    for step in plan:
        if step.action == "move-slots":
            moved = set(in_ranges(step.args["slots"]))
            staying = [slot for slot in slots_of.get(step.node, ()) if slot not in moved]
            chosen |= dict.fromkeys((min(moved), *staying[:1]))
    return list(chosen)[:_PROBE_SLOTS]


def slots_by_target(moves: Iterable[SlotMove]) -> dict[str, tuple[SlotRange, ...]]:
    """Returns target -> the slots that it receives, regardless of their current owner."""
    by_target: dict[str, list[int]] = {}
    for move in moves:
        by_target.setdefault(move.target, []).extend(in_ranges(move.slots))
    return {name: to_ranges(slots) for name, slots in by_target.items()}


def move_steps(desired: Desired, moves: Iterable[SlotMove], *, why: str) -> Iterator[Step]:
    """Yields one ``move-slots`` step per move. The steps run in parallel."""
    for move in moves:
        nodes = {"from": move.source, "to": move.target}
        yield desired.node(move.source).step("move", "move-slots", why, slots=move.slots, **nodes)


def settle_steps(desired: Desired, observed: Observed, stray_slots: Iterable[int] = ()) -> Iterator[Step]:
    """Yields one step that repairs ("settles") all slots whose move was interrupted, if there are any.

    ``stray_slots`` are repaired too. They have keys on a node that does not own them, which CLUSTER NODES does not show.
    """
    slots = sorted({*unsettled_slots(cluster_views(desired, observed)), *stray_slots})
    if slots:
        why = tr("a hash slot was left in the middle of a move")
        if len(slots) > 1:
            why = tr("{count} hash slots were left in the middle of a move", count=len(slots))
        yield Step("settle", "settle-slots", "", why=why, args={"slots": to_ranges(slots)})


def unsettled_slots(views: Mapping[str, ClusterView]) -> tuple[int, ...]:
    """Returns the slots of interrupted moves.

    Such a slot is marked as migrating or importing, claimed by several primaries, or assigned to a primary that does
    not claim it.
    """
    primaries = [v for v in views.values() if v.me.is_primary]
    slots: set[int] = set()
    claimed: set[int] = set()
    for view in primaries:
        own = set(in_ranges(view.me.slots))
        slots |= {*view.me.migrating, *view.me.importing} | (claimed & own)
        claimed |= own
    ids = {v.my_id for v in primaries}
    assigned = {ranges for v in primaries for n in v.nodes if n.id in ids for ranges in n.slots}
    return tuple(sorted(slots | (set(in_ranges(assigned)) - claimed)))


def primary_of_node(name: str, desired: Desired, observed: Observed) -> DesiredNode | None:
    """Returns the primary of this node's shard, which may be the node itself, or ``None`` if unknown."""
    views = cluster_views(desired, observed)
    view = views.get(name)
    if view is None:
        return None
    primary_id = view.my_id if view.me.is_primary else view.me.primary_id
    return next((desired.node(n) for n, v in views.items() if v.my_id == primary_id), None)


def move_method(observed: Observed, source: str, target: str, max_pause: float | None) -> MoveMethod:
    """Chooses how to move slots: by atomic migration, or key by key with MIGRATE.

    Atomic migration needs support on both nodes, and it pauses clients. ``max_pause`` is the longest allowed pause in
    seconds, or ``None`` for no limit. It is ignored if a node has several databases: MIGRATE handles only one.
    """
    views = [observed.views.get(name) for name in (source, target)]
    supported = any(all(v and v.engine.supports(c) for v in views) for c in _ATOMIC)
    several_databases = any(v and int(v.config.get("cluster-databases", "1")) > 1 for v in views)
    pause_is_allowed = max_pause is None or max_pause >= ATOMIC_PAUSE_SECONDS
    return "atomic" if supported and (pause_is_allowed or several_databases) else "migrate"


def _apportion(
    count: int, weight: Mapping[str, float], slots_now: Mapping[str, int], *, capped: bool = True
) -> dict[str, int]:
    """Splits ``count`` into integers in proportion to the weights.

    If ``capped`` is true, no shard gets more than its entry in ``slots_now``.
    """
    total = sum(weight.values()) or 1.0
    exact = {name: count * w / total for name, w in weight.items()}
    shares = {name: int(part) for name, part in exact.items()}
    remainder = count - sum(shares.values())
    # The remainder goes to the shards that lost most by rounding. But if the shares are not capped, shards that
    # already have more than their share come first, so that their extra slot need not move.
    order = sorted(
        (n for n in weight if weight[n] > 0),
        key=lambda n: (capped or slots_now[n] <= shares[n], shares[n] - exact[n]),
    )
    while remainder:
        for name in order:
            if remainder and (not capped or shares[name] < slots_now[name]):
                shares[name] += 1
                remainder -= 1
    return shares


def _wanted_sizes(
    current: Sequence[Shard], weight: Mapping[str, float], by: BalanceBy
) -> Mapping[str, float]:
    """Returns the size that each shard should have. Keeps the current sizes if all are within the tolerance."""
    total, all_weights = sum(s.size(by) for s in current), sum(weight.values())
    wanted = {s.name: total * weight[s.name] / all_weights for s in current}
    close_enough = {
        s.name: s.size(by)
        for s in current
        if (weight[s.name] > 0 or not s.count)
        and abs(s.size(by) - wanted[s.name]) <= _TOLERANCE * max(wanted[s.name], 1.0)
    }
    return wanted if len(close_enough) < len(current) else close_enough


def distribute(
    current: Sequence[Shard], wanted: Mapping[str, float], *, by: BalanceBy = "slots"
) -> tuple[SlotMove, ...]:
    """Moves slots from shards above their ``wanted`` size to shards below it.

    The order is fixed, so a resumed change has the same result as an uninterrupted one.
    """
    surplus = {s.name: s.size(by) - wanted[s.name] for s in current}  # negative if a shard is too small
    remaining = {s.name: in_ranges(s.slots) for s in current}
    by_name = {s.name: s for s in current}
    moves: dict[tuple[str, str], list[int]] = {}
    for source in [n for n in surplus if surplus[n] > 0 or (wanted[n] == 0 and remaining[n])]:
        is_emptied = wanted[source] == 0
        for target in [n for n in surplus if surplus[n] < 0]:
            while remaining[source] and surplus[target] < 0 and (is_emptied or surplus[source] > 0):
                slot = remaining[source].pop()
                size = by_name[source].slot_size(slot, by)
                # Keep a slot if moving it would put the target or the source further from its wanted size.
                if not is_emptied and size >= -2 * surplus[target]:
                    remaining[source].append(slot)
                    break
                if not is_emptied and (not size or size >= 2 * surplus[source]):
                    continue
                moves.setdefault((source, target), []).append(slot)
                surplus[source] -= size
                surplus[target] += size
        if is_emptied and remaining[source]:
            emptiest = min((n for n in surplus if wanted[n] > 0), key=lambda n: surplus[n])
            moves.setdefault((source, emptiest), []).extend(remaining[source])
            remaining[source] = []
    return tuple(SlotMove(a, b, to_ranges(slots)) for (a, b), slots in moves.items())
