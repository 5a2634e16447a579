"""Whether memory or a disk is nearly full, for ``status`` and ``check``. ``hostscripts/alerts/limits.sh`` has the same."""

from __future__ import annotations

import re
from collections.abc import Mapping

from redkeep.model.doctor.checkup import number
from redkeep.model.troubles import limit_of, threshold


def counted_memory(info: Mapping[str, str]) -> int:
    """The bytes that a server compares with ``maxmemory``."""
    return number(info.get("used_memory")) - number(info.get("mem_not_counted_for_evict"))


def key_counts(info: Mapping[str, str]) -> tuple[int, int]:
    """Returns the number of all keys, and of those with a TTL."""
    lines = (re.match(r"keys=(\d+),expires=(\d+)", text) for name, text in info.items() if name[:2] == "db")
    pairs = [(int(line[1]), int(line[2])) for line in lines if line]
    return sum(keys for keys, _ in pairs), sum(expiring for _, expiring in pairs)


def can_evict(info: Mapping[str, str]) -> bool:
    """Whether the policy finds any key to evict now."""
    policy = info.get("maxmemory_policy", "noeviction")
    return policy.startswith("allkeys-") or (policy != "noeviction" and key_counts(info)[1] > 0)


def is_memory_low(info: Mapping[str, str], limit: int, *, is_reported: bool = False) -> bool:
    """The policies volatile-* evict only keys with a TTL. A few locks or sessions make no room."""
    policy, (keys, expiring) = info.get("maxmemory_policy", "noeviction"), key_counts(info)
    if not limit or policy.startswith("allkeys-"):
        return False
    makes_room = can_evict(info) and expiring * 100 >= keys * limit_of("memory-low", "expiring")
    is_near = counted_memory(info) * 100 >= limit * threshold("memory-low", is_reported=is_reported)
    return is_near and (is_reported or not makes_room)


def needed_on_disk(size: int, data: int, *, is_reported: bool = False) -> int:
    """Returns the free bytes below which a disk is nearly full. ``data`` is the memory of the servers that save there."""
    reserve = min(size * limit_of("disk-low", "reserve_percent") // 100, limit_of("disk-low", "max_reserve"))
    return max(reserve, data) * threshold("disk-low", is_reported=is_reported) // 100
