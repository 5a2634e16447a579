"""Finds what a server's append-only file has, and the server would replay wrongly at its next start."""

from __future__ import annotations

import sys
from collections.abc import Collection
from dataclasses import replace

from redkeep.errors import HostError
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Unreplayable
from redkeep.model.topology import Observed
from redkeep.planning.desired import DesiredNode
from redkeep.planning.edits.replay import WITHOUT_LOSS, denied_writes
from redkeep.planning.hostfiles.managedconf import saved_settings
from redkeep.run.fleet import Fleet

#: ``check`` gives up earlier than a restart, and says so.
_SCAN_SECONDS, _CHECK_SECONDS = 600.0, 15.0


async def unreplayable(
    fleet: Fleet, node: DesiredNode, databases: int, denied: Collection[str], seconds: float = _SCAN_SECONDS
) -> Unreplayable:
    """Reads the whole file on the host. ``denied`` is from ``planning/edits/replay.py``. Raises ``HostError``."""
    script = invocation(
        "nodes/scanaof",
        DATA=node.paths.data,
        SERVER_USER=fleet.layout.user,
        COMMANDS="|".join(sorted({name.partition("|")[0] for name in denied})),
    )
    result = await fleet.hosts[node.host].run(
        script, timeout=seconds, title=tr("reading the append-only file")
    )
    found = [line.partition(" ") for line in result.stdout.splitlines()]
    highest = max((int(word) for kind, _, word in found if kind == "database"), default=0)
    commands = {word for kind, _, word in found if kind == "command" and (word != "select" or highest)}
    return Unreplayable(highest if highest >= databases else 0, tuple(sorted(commands)))


async def at_next_start(fleet: Fleet, node: DesiredNode, observed: Observed) -> Unreplayable:
    """Judges a start with the files that the host has. Reads the append-only file only if they restrict its replay."""
    facts, view = observed.facts.get(node.host), observed.views.get(node.name)
    saved, found = saved_settings(facts, node.paths), Unreplayable()
    written = saved.values.get("databases", "")
    databases = int(written) if written.isdecimal() and "databases" not in saved.defaulted else sys.maxsize
    if facts and saved.values.get("appendonly") == "yes":
        denied = denied_writes(facts.saved_users(node.paths.acl), node.engine)
        if denied - WITHOUT_LOSS or databases != sys.maxsize:
            try:
                found = await unreplayable(fleet, node, databases, denied, _CHECK_SECONDS)
            except HostError as error:
                found = Unreplayable(unread=error.what)
    used = [number for number in (view.used_databases if view else ()) if number >= databases]
    return replace(found, database=max([found.database, *used]))
