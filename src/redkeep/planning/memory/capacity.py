"""Checks that each primary stays below ``maxmemory`` when it receives keys or its limit is lowered.

Above that limit, a server without eviction refuses writes (OOM) during the change, and a server with eviction drops
unrelated application keys.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from math import ceil

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.topology import NodeView, Observed
from redkeep.model.typed.sizes import format_size, human
from redkeep.model.values import Value
from redkeep.planning.desired import Desired
from redkeep.planning.hostfiles.redisconf import setting_bytes
from redkeep.planning.memory.maxmemory import counted_memory
from redkeep.planning.slots.reshard import SlotMove
from redkeep.planning.slots.scaling import move_size, scaling_moves

#: Hash table overhead per key in bytes, which ``used_memory_dataset`` does not include.
_KEY_OVERHEAD_BYTES = 72


class MemoryOverflow(Value):
    """A primary for which ``used`` plus ``incoming`` bytes exceed ``limit``, its ``maxmemory``."""

    node: str
    used: int
    incoming: int
    limit: int
    eviction_policy: str

    @property
    def evicts(self) -> bool:
        return self.eviction_policy != "noeviction"

    def __str__(self) -> str:
        addition = (
            tr(" and would get about {incoming} more", incoming=human(self.incoming)) if self.incoming else ""
        )
        return tr(
            "{node} has {used}{addition}, with maxmemory {limit}",
            node=self.node,
            used=human(self.used),
            addition=addition,
            limit=format_size(self.limit),
        )


def memory_overflows(
    desired: Desired, observed: Observed, moves: Iterable[tuple[SlotMove, int, float]] | None = None
) -> tuple[MemoryOverflow, ...]:
    """Returns the primaries that would exceed ``maxmemory``.

    Each entry of ``moves`` is (slot move, number of keys, bytes). These moves are checked against the servers' current
    limits. Without ``moves``, the moves of ``apply`` are checked against the limit in the deployment file, because
    ``apply`` changes settings before it moves keys.
    """
    is_apply = moves is None
    if moves is None:
        estimates = ((move, move_size(observed, move)) for move in scaling_moves(desired, observed))
        moves = ((move, estimate.keys, estimate.bytes) for move, estimate in estimates)
    incoming: Counter[str] = Counter()
    for move, keys, size in moves:
        incoming[move.target] += int(size) + keys * _KEY_OVERHEAD_BYTES
    overflows = []
    for node in desired.servers if is_apply else desired.all_servers:
        view, added = observed.views.get(node.name), incoming[node.name]
        running_settings = view.config if view else {}
        settings = node.settings if is_apply else running_settings
        limit = int(settings.get("maxmemory", "0"))
        if not limit or (view is not None and view.role != "primary"):
            continue
        used = counted_memory(view) if view else 0
        if is_apply and view and "mem_replication_backlog" in view.info:
            with suppress(ValueError):  # not a size, which the engine reports
                backlog, before = (
                    setting_bytes(settings["repl-backlog-size"]),
                    int(view.config["repl-backlog-size"]),
                )
                used -= max(0, min(before, int(view.info["mem_replication_backlog"])) - backlog)
                if "repl-backlog-size" in desired.spec.settings and desired.spec.replicas:
                    added += max(0, backlog - before)
        running_limit = int(view.config.get("maxmemory", "0")) if view else limit
        lowered = not running_limit or limit < running_limit
        if (added or lowered) and used + added > limit:
            policy = settings.get("maxmemory-policy", "noeviction")
            if policy.startswith("volatile-") and view and used * _share_without_expiry(view) > limit:
                policy = "noeviction"  # it would evict every key that it may, and still refuse writes
            overflows.append(MemoryOverflow(node.name, used, added, limit, policy))
    return tuple(overflows)


def _share_without_expiry(view: NodeView) -> float:
    counts = re.findall(r"\bexpires=(\d+)", " ".join(view.info[f"db{n}"] for n in view.used_databases))
    return 1 - sum(map(int, counts)) / view.keys if counts and view.keys else 0.0


def check_keys_fit(overflows: Iterable[MemoryOverflow], *, where: str, instead: str) -> None:
    """Raises ``RefusedError`` if a server would refuse writes. ``instead`` is advice other than more memory."""
    full = [o for o in overflows if not o.evicts]
    if full:
        needed = max(o.used + o.incoming for o in full)
        # Add 20 % headroom and round up to MiB, in the notation of the deployment file.
        suggested = f"{ceil(needed * 6 / 5 / 1024**2)}MiB"
        raise RefusedError(
            tr(
                "the keys would not fit: {full}; without eviction, writes are refused there",
                full="; ".join(map(str, full)),
            ),
            where=where,
            next=tr(
                "set maxmemory: {suggested} or more, or {instead}; nothing was changed",
                suggested=suggested,
                instead=instead,
            ),
        )


def eviction_risk(overflows: Iterable[MemoryOverflow]) -> RefusedError | None:
    """Returns an error if keys would be evicted, otherwise ``None``."""
    evicting = [o for o in overflows if o.evicts]
    if not evicting:
        return None
    return RefusedError(
        tr(
            "keys would be evicted ({eviction_policy}), because they do not fit: {evicting}",
            eviction_policy=evicting[0].eviction_policy,
            evicting="; ".join(map(str, evicting)),
        ),
        where=", ".join(o.node for o in evicting),
        next=tr("raise maxmemory"),
    )
