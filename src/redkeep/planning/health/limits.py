"""Limits that are near. ``hostscripts/alerts/limits.sh`` judges the same readings on the hosts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import number
from redkeep.model.health import Advice, Condition, for_the_fix
from redkeep.model.topology import NodeView, Observed
from redkeep.model.troubles import TROUBLES, Alert, Kind, threshold
from redkeep.model.troubles.fullness import counted_memory, is_memory_low, needed_on_disk
from redkeep.model.troubles.values import no_room_to_save
from redkeep.model.typed.sizes import human
from redkeep.planning.health.writewarnings import (
    can_raise_maxmemory,
    failed_saves,
    maxmemory_of,
    raise_maxmemory,
)
from redkeep.planning.memory.budget import held_by_others, room_for_saves, save_needs
from redkeep.planning.placement.assignment import host_of

_HAS_ROOM = tr("memory and disks have room")


def limit_conditions(observed: Observed, known: Iterable[Condition] = ()) -> Iterator[Condition]:
    """Yields a failing condition for each limit that is near, unless ``known`` says that it is reached."""
    full = {c.node for c in known if c.kind == "memory-full" and c.node}
    for name, view in observed.views.items():
        if view.role == "primary":
            if name not in full:
                yield from _memory(observed, name, view)
            yield from _connections(observed, name, view)
    for host in observed.facts:
        yield from _disks(observed, host)
        yield from _host_memory(observed, host)


def is_reported(observed: Observed, kind: Kind, name: str) -> bool:
    """Whether the last look of a host has this trouble for this node or host."""
    alert = TROUBLES[kind].alert
    lines = (line for facts in observed.facts.values() for line in facts.last_look)
    return isinstance(alert, Alert) and any(line[0] == alert.name and name in line[1:3] for line in lines)


def _memory(observed: Observed, name: str, view: NodeView) -> Iterator[Condition]:
    limit = maxmemory_of(view)
    if is_memory_low(view.info, limit, is_reported=is_reported(observed, "memory-low", name)):
        used = tr("{memory} of {limit}", memory=human(counted_memory(view.info)), limit=human(limit))
        fact = tr("{name} will soon refuse writes: its memory is nearly full ({used})", name=name, used=used)
        advice = (raise_maxmemory(has_room=can_raise_maxmemory(observed)),)
        yield Condition(
            "deployment", _HAS_ROOM, "no", "memory-low", fact, advice, Run("check"), by_hand=True, node=name
        )


def _connections(observed: Observed, name: str, view: NodeView) -> Iterator[Condition]:
    used = number(view.info.get("connected_clients"))
    limit = number(view.info.get("maxclients") or view.config.get("maxclients"))
    percent = threshold("connections-low", is_reported=is_reported(observed, "connections-low", name))
    if limit and used * 100 >= limit * percent:
        fact = tr(
            "the connections of {node} are nearly used up ({used} of {limit})",
            node=name,
            used=used,
            limit=limit,
        )
        title = tr("there is room for connections")
        yield Condition("deployment", title, "no", "connections-low", fact, (for_the_fix(),), node=name)


def _disks(observed: Observed, host: str) -> Iterator[Condition]:
    facts, reported = observed.facts[host], is_reported(observed, "disk-low", host)
    views = {name: view for name, view in observed.views.items() if host_of(name) == host}
    data = sum(view.memory for view in views.values() if view.role != "sentinel")
    for free, size, stored in (facts.disk_free, facts.disk_size, data), (*facts.system_disk, 0):
        if free >= needed_on_disk(size, stored, is_reported=reported):
            continue
        if free < stored:
            fact = tr(
                "{host}: {disk_free} of free disk space; a snapshot can need {used}",
                host=host,
                disk_free=human(free),
                used=human(stored),
            )
        else:
            fact = tr(
                "the disk of {host} is nearly full ({free} of {size} free)",
                host=host,
                free=human(free),
                size=human(size),
            )
        stops = frozenset(name for name in views if failed_saves(views[name]))
        kind, advice = "disk-full" if stops else "disk-low", Advice(tr("Make room there"))
        yield Condition("deployment", _HAS_ROOM, "no", kind, fact, (advice,), by_hand=True, stops=stops)
        return


def _host_memory(observed: Observed, host: str) -> Iterator[Condition]:
    """Without other programs, ``check`` judges the limits instead (``maxmemory-over-host``)."""
    facts = observed.facts[host]
    programs, room = facts.programs, room_for_saves(facts.memory, facts.programs)
    percent = threshold("host-memory-low", is_reported=is_reported(observed, "host-memory-low", host))
    needed = save_needs(programs.largest_server)
    if programs.servers and held_by_others(programs.others) and room * 100 < needed * percent:
        fact = no_room_to_save(host, room, needed, *programs.largest[0])
        advice = Advice(tr("Let that program use less, or give the host more memory"))
        yield Condition("deployment", _HAS_ROOM, "no", "host-memory-low", fact, (advice,), by_hand=True)
