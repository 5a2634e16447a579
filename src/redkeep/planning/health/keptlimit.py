"""When a ``maxmemory: auto`` that ``apply`` would compute anew is no trouble. See ``planning/memory/maxmemory.py``."""

from __future__ import annotations

import re
from dataclasses import replace

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.topology import Observed
from redkeep.model.typed.sizes import format_size, human
from redkeep.planning.memory.maxmemory import counted_memory, is_nearly_full, memory_limit, running_limit
from redkeep.planning.placement.assignment import Placement


def harmless_limit(spec: Spec, placement: Placement, observed: Observed) -> int:
    """Returns the limit that the last ``apply`` wrote, if ``auto`` gives another one now and the servers still fit.

    Otherwise 0. Other deployments come and go without an ``apply`` of this one.
    """
    if spec.maxmemory != "auto":
        return 0
    files = (text for facts in observed.facts.values() for text in facts.managed_files.values())
    written = {int(size) for text in files for size in re.findall(r'(?m)^maxmemory "?(\d{1,20})"?$', text)}
    running = running_limit(spec, observed)
    goal = memory_limit(spec, placement, observed.facts, running)
    if len(written) != 1 or (applied := written.pop()) == goal:
        return 0
    if applied < goal:
        return applied
    alone = {host: replace(facts, neighbours=()) for host, facts in observed.facts.items()}
    fits_hosts = applied <= memory_limit(spec, placement, alone, running)
    keys = max(map(counted_memory, observed.views.values()), default=0)
    return applied if fits_hosts and not is_nearly_full(keys, goal) else 0


def outgrown_share(spec: Spec, placement: Placement, observed: Observed) -> str:
    """Says why a limit that was harmless beside other deployments no longer is. Otherwise returns an empty string."""
    names = sorted({other.name for facts in observed.facts.values() for other in facts.neighbours})
    if spec.maxmemory != "auto" or not names:
        return ""
    goal = memory_limit(spec, placement, observed.facts, running_limit(spec, observed))
    above = (view for view in observed.views.values() if int(view.config.get("maxmemory", 0)) > goal)
    keys = max(map(counted_memory, above), default=0)
    if not goal or not is_nearly_full(keys, goal):
        return ""
    return tr(
        "a server holds {size}, but beside {names}, maxmemory: auto leaves it only {limit}",
        size=human(keys),
        names=listed(names),
        limit=format_size(goal),
    )
