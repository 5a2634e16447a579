"""Why no turn can begin, besides what ``planning/restarts/stopping/`` says about each stop."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.endpoint import FRONT
from redkeep.model.state.lockholder import LockHolder
from redkeep.model.topology import HostFacts, NodeView
from redkeep.model.typed.sizes import duration
from redkeep.planning.hostfiles.layout import NodePaths
from redkeep.planning.restarts.stopping.guard import might_not_start
from redkeep.planning.restarts.stopping.health import Views

#: Seconds by which clocks may differ without being named as a cause.
_CLOCK_SECONDS = 60


def clock_obstacle(views: Views, now: float) -> str:
    """Explains why a host whose nodes answer takes no part. ``now`` is the time of this look."""
    for name, view in views.items():
        micros = view.info.get("server_time_usec", "") if isinstance(view, NodeView) else ""
        if micros.isdecimal() and (difference := abs(int(micros) / 1e6 - now)) > _CLOCK_SECONDS:
            return tr(
                "the hosts' clocks differ by {time}, as {node} shows", time=duration(difference), node=name
            )
    return ""


def host_obstacle(
    host: str, facts: HostFacts, nodes: Mapping[str, NodePaths], requests: Collection[str]
) -> str:
    """Says what only this host sees. ``requests`` are the keys of ``Unfinished.requests``."""
    if facts.lock_holder and not LockHolder.read(facts.lock_holder).window_minutes:
        return tr("a command is running: {holder}", holder=facts.lock_holder)
    if unfinished := sorted({*requests} - {FRONT}):
        return tr("a command is unfinished ({commands})", commands=listed(unfinished))
    if ("disk-full", host) in {words[:2] for words in facts.last_look}:
        return tr("the disk of {host} is nearly full", host=host)
    return might_not_start(facts, nodes)
