"""The memory that ``maxmemory: auto`` leaves to the other programs of a host.

It is measured once, and recorded on that host. So the limit does not follow those programs up and down.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.topology import HostFacts
from redkeep.planning.memory.budget import reserve_for

_NOT_AUTO = "none"


def measured_reserve(facts: HostFacts) -> int:
    return reserve_for(facts.programs.others)


def reserve_of(facts: HostFacts) -> int:
    """Servers without a record are from a release that reserved nothing. Their limit stays."""
    if facts.memory_reserve.isdecimal():
        return int(facts.memory_reserve)
    return 0 if facts.started_folders and not facts.memory_reserve else measured_reserve(facts)


def reserve_record(spec: Spec, facts: HostFacts | None) -> str:
    return f"{reserve_of(facts) if facts and spec.maxmemory == 'auto' else _NOT_AUTO}\n"


def with_reserves(facts: Mapping[str, HostFacts], reserves: Mapping[str, int]) -> dict[str, HostFacts]:
    """Returns the facts as they are once the hosts have recorded these reserves."""
    return {h: replace(f, memory_reserve=str(reserves[h])) if h in reserves else f for h, f in facts.items()}
