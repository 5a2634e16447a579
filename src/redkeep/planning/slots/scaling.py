"""Plans the hash slot moves when the number of shards changes, and estimates their size and duration.

Every remaining shard gets an equal share. A shard always gives away its highest slots, and the receiving shards are
filled in order. So a resumed change has the same result as an uninterrupted one.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.plan import Plan, Step
from redkeep.model.slots import SLOTS, even_shares
from redkeep.model.topology import Observed
from redkeep.model.typed.sizes import duration, human
from redkeep.model.values import Value
from redkeep.planning.cluster import cluster_views, primaries_by_shard
from redkeep.planning.desired import Desired
from redkeep.planning.modules.running import module_reason
from redkeep.planning.modules.slotmoves import require_removable, require_same_modules
from redkeep.planning.replication.replicas import current_primary
from redkeep.planning.slots.reshard import Shard, SlotMove, data_bytes, distribute, move_steps

#: Minimum throughput of a move on two cores (Redis 7.0, values of 100 B and of 10 KB).
KEYS_PER_SECOND, BYTES_PER_SECOND = 20_000, 50 * 1024**2


class TransferSize(Value):
    """The estimated size of a slot move or a full sync. ``bytes`` is the size in memory."""

    slots: int
    keys: int
    bytes: int

    @property
    def seconds(self) -> float:
        return max(self.keys / KEYS_PER_SECOND, self.bytes / BYTES_PER_SECOND)

    def __str__(self) -> str:
        return tr(
            "about {keys:,} keys, {bytes}, {duration}",
            keys=self.keys,
            bytes=human(self.bytes),
            duration=duration(self.seconds),
        )

    def __add__(self, other: TransferSize) -> TransferSize:
        return TransferSize(self.slots + other.slots, self.keys + other.keys, self.bytes + other.bytes)

    def as_json(self) -> dict[str, Any]:
        return self.as_dict("slots", "keys", "bytes") | {"seconds": round(self.seconds, 1)}


def scaling_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Yields the steps that move slots into new shards and out of removed shards. Raises ``RefusedError``."""
    removed, moves = _removed_shards(desired), scaling_moves(desired, observed)
    if desired.spec.mode == "cluster":
        require_removable(desired, observed, removed)
    try:
        require_same_modules(desired, observed, moves)
    except RefusedError:
        # Once a new shard runs, only this plan can restart a server with its modules. The moves follow after that.
        servers = desired.answering_servers(observed)
        has_begun = any(node.shard in desired.joining for node, _ in servers)
        if has_begun and not removed and any(module_reason(desired, *server) for server in servers):
            return
        raise
    for move in moves:
        size = move_size(observed, move)
        receiver = (
            tr("a new shard") if desired.node(move.target).shard in desired.joining else tr("the others")
        )
        shard = desired.node(move.source).shard
        change = (
            tr("shard {shard} leaves", shard=shard + 1)
            if shard in removed
            else tr("shard {shard} shrinks", shard=shard + 1)
        )
        why = tr("{change}: {count} slots to {receiver}", change=change, count=move.count, receiver=receiver)
        yield from move_steps(desired, [move], why=f"{why}; {size}")


def scaling_moves(desired: Desired, observed: Observed) -> tuple[SlotMove, ...]:
    """Returns the moves that a changed number of shards requires."""
    if desired.spec.mode != "cluster" or not (desired.joining or _removed_shards(desired)):
        return ()
    shares = {number: share.size for number, share in enumerate(even_shares(desired.spec.shards))}
    views = cluster_views(desired, observed)
    current, wanted = [], {}
    for number, name in sorted(primaries_by_shard(desired, views).items()):
        view = views.get(name)
        current.append(Shard(name, view.me.slots if view and view.me.is_primary else ()))
        wanted[name] = shares.get(number, 0)
    # Slots are missing while the Cluster is being created or a primary is unreachable.
    return distribute(current, wanted) if sum(s.count for s in current) == SLOTS else ()


def _removed_shards(desired: Desired) -> set[int]:
    return {n.shard for n in desired.leaving if n.shard >= desired.spec.shards and not n.sentinel}


def move_size(observed: Observed, move: SlotMove) -> TransferSize:
    """Estimates the size of a move, assuming that the source's keys are spread evenly over its slots."""
    view = observed.views.get(move.source)
    if view is None or view.cluster is None or not view.cluster.me.slot_count:
        return TransferSize(move.count, 0, 0)
    part = move.count / view.cluster.me.slot_count
    return TransferSize(move.count, round(view.keys * part), round(data_bytes(view.info) * part))


def total_move_size(desired: Desired, observed: Observed) -> TransferSize:
    sizes = (move_size(observed, move) for move in scaling_moves(desired, observed))
    return sum(sizes, TransferSize(0, 0, 0))


def sync_size(desired: Desired, observed: Observed, plan: Plan) -> TransferSize:
    """Estimates the data that new replicas copy from their primaries, in parallel. The result has no ``slots``."""
    sources = [s.args["primary"] for s in plan if s.action == "replicate"]
    if desired.spec.mode != "cluster":
        new = {s.node for s in plan if s.action == "write-files"} - observed.views.keys()
        sources += [current_primary(desired, observed).name for n in desired.servers if n.name in new]
    total = TransferSize(0, 0, 0)
    for name in sources:
        if view := observed.views.get(name):
            total += TransferSize(0, view.keys, data_bytes(view.info))
    return total
