"""Compares the shards of a Cluster, and finds the hash slot behind a shard that stands out."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Literal

from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.doctor.usage import CrowdedSlot, Usage
from redkeep.model.slots import key_slot
from redkeep.model.values import Value
from redkeep.observe.usage.servertime import commands_per_second, traffic
from redkeep.wire import replies
from redkeep.wire.client import Client

Resource = Literal["commands", "keys", "traffic", "memory"]
#: Resource -> its amount on one server, and the smallest excess that matters.
_RESOURCES: dict[Resource, tuple[Callable[[Node, Usage], float], float]] = {
    "commands": (lambda _, usage: commands_per_second(usage) if usage.seconds else 0.0, 500),
    "keys": (lambda node, _: node.keys, 5000),
    "traffic": (lambda _, usage: sum(traffic(usage)), 5 * 1024**2),
    "memory": (lambda _, usage: usage.now("used_memory_dataset"), 64 * 1024**2),
}
#: A shard stands out if it has this many times as much per hash slot as the others.
_FACTOR = 2
#: The number of random keys in which a crowded slot is looked for.
_SAMPLE = 200


class Outlier(Value):
    node: str
    resource: Resource
    amount: float
    #: the average of the other shards
    others: float


def slot_count(node: Node) -> int:
    return sum(r.last - r.first + 1 for r in node.cluster.me.slots) if node.cluster else 0


def outliers(checkup: Checkup) -> list[Outlier]:
    """Returns, for each resource, the shard that uses far more of it than the others."""
    shards = [(n, n.usage, slot_count(n)) for n, _ in checkup.primaries if n.usage and slot_count(n)]
    found = []
    for resource, (amount_of, excess) in _RESOURCES.items():
        needs_rates = resource in ("commands", "traffic")
        rows = [(amount_of(n, u), slots, n.name) for n, u, slots in shards if u.seconds or not needs_rates]
        if len(rows) < 2:
            continue
        amount, slots, name = max(rows)
        rest, other_slots = sum(row[0] for row in rows) - amount, sum(row[1] for row in rows) - slots
        expected = max(rest / other_slots * slots, rest / (len(rows) - 1))
        if amount >= max(_FACTOR * expected, expected + excess):
            found.append(Outlier(name, resource, amount, rest / (len(rows) - 1)))
    return found


async def crowded_slot(client: Client, keys: Sequence[bytes] = ()) -> CrowdedSlot | None:
    """Returns the slot that has at least a fifth of ``keys``; by default, of random keys of the server."""
    keys = keys or [k for k in await client.pipeline([("RANDOMKEY",)] * _SAMPLE) if isinstance(k, bytes)]
    for slot, count in Counter(map(key_slot, keys)).most_common(1):
        if count >= max(5, len(keys) / 5):
            tags = Counter(m[0] for k in keys if key_slot(k) == slot and (m := re.search(rb"\{[^}]+\}", k)))
            (total,) = await client.pipeline([("CLUSTER", "COUNTKEYSINSLOT", slot)])
            tag = replies.text(tags.most_common(1)[0][0]) if tags else ""
            return CrowdedSlot(slot, total if isinstance(total, int) else 0, tag)
    return None
