"""Finds why a server refuses writes: full memory, or failed saves. ``limits.py`` warns before that."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import number
from redkeep.model.health import Advice, Condition
from redkeep.model.topology import NodeView, Observed
from redkeep.model.troubles.fullness import can_evict, counted_memory, is_memory_low
from redkeep.model.typed.sizes import human
from redkeep.planning.memory.budget import has_room_to_grow

ACCEPTS_WRITES = tr("every primary accepts a write")


def can_raise_maxmemory(observed: Observed) -> bool:
    return all(has_room_to_grow(facts.memory, facts.programs) for facts in observed.facts.values())


def raise_maxmemory(*, has_room: bool) -> Advice:
    if not has_room:
        return Advice(
            tr("The hosts have no memory for a higher limit. To see what you can delete"), Run("keys")
        )
    return Advice(tr("Raise `maxmemory` in the deployment file, then run"), Run("apply"))


def refusals(
    name: str, view: NodeView, *, answers_oom: bool = False, has_room: bool = True
) -> Iterator[Condition]:
    """A server can answer OOM although its memory is just below the limit, as it is between requests."""
    info, limit, counted = view.info, maxmemory_of(view), counted_memory(view.info)
    if is_memory_low(info, limit) and (answers_oom or (counted >= limit and not can_evict(info))):
        used = tr("{memory} of {limit}", memory=human(counted), limit=human(limit))
        fact = tr("{name} refuses writes: its memory is full ({used})", name=name, used=used)
        ways = (raise_maxmemory(has_room=has_room),)
        yield Condition(
            "writes", ACCEPTS_WRITES, "no", "memory-full", fact, ways, Run("check"), by_hand=True, node=name
        )
    saves = view.config.get("save", "") != ""
    stops_on_error = saves and view.config.get("stop-writes-on-bgsave-error", "yes") == "yes"
    if info.get("aof_last_write_status") == "err" or (
        info.get("rdb_last_bgsave_status") == "err" and stops_on_error
    ):
        fact = tr("{name} refuses writes: it cannot save to its disk", name=name)
        advice = (Advice(tr("For details"), Run("check")),)
        yield Condition("writes", ACCEPTS_WRITES, "no", "writes-refused", fact, advice, node=name)


def maxmemory_of(view: NodeView) -> int:
    """``maxmemory`` in bytes; 0 without a limit."""
    return number(view.info.get("maxmemory"))


def failed_saves(view: NodeView) -> list[str]:
    """Returns the fields of INFO which say that the last snapshot, append or rewrite has failed."""
    of_aof = (
        ("aof_last_write_status", "aof_last_bgrewrite_status") if view.info.get("aof_enabled") == "1" else ()
    )
    return [field for field in ("rdb_last_bgsave_status", *of_aof) if view.info.get(field) == "err"]
