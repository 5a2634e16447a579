"""Shows whether the old server has accepted a write between two moments.

A *mark* describes the old server at one moment. It has the write counters of INFO, as far as the server reports them. If
the server cannot be made to refuse all writes, the mark also has a digest of its keys, because a proxy can leave out
counters, or report those of a different shard each time. A server that reports its changes needs no
digest (``changes.py``).
"""

from __future__ import annotations

import hashlib

from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.scanning import for_each_batch, split_by_size
from redkeep.keys.values import ValueFeatures, key_infos, read_values
from redkeep.migrate.oldserver import command_calls
from redkeep.planning.migrate.latewrites import Mark, counters_of

_PLAIN_VALUES = ValueFeatures(fields_expire=False, stream_counters=False, target_is_replica=False)
_MODULUS = 1 << 128


async def take_mark(old: Primaries, *, with_keys: bool) -> Mark:
    await old.refresh()
    mark: Mark = {
        "servers": {node.name: counters_of(node.info, await command_calls(node)) for node in old.nodes}
    }
    return mark | {"keys": await _digest(old)} if with_keys else mark


async def _digest(old: Primaries) -> dict[str, int]:
    """Sums up the keys with and without an expiry separately, because the former disappear without a write."""
    totals = {"lasting": 0, "expiring": 0, "expiring_count": 0, "last_expiry": 0}

    async def add(node: Primary, keys: list[bytes]) -> None:
        for infos in split_by_size(await key_infos(node, keys)):
            for info, value in zip(infos, await read_values(node.client, infos, _PLAIN_VALUES), strict=True):
                if value is None:
                    continue
                digest = hashlib.sha256(b"%d %b %b" % (node.database, value.digest, info.key)).digest()
                kind = "lasting" if info.expires < 0 else "expiring"
                totals[kind] = (totals[kind] + int.from_bytes(digest, "big")) % _MODULUS
                totals["expiring_count"] += info.expires >= 0
                totals["last_expiry"] = max(totals["last_expiry"], info.expires)

    for database in old.databases:
        await old.select(database)
        await for_each_batch(old, add)
    return totals
