"""Finds a cut between the hosts. ``planning/health/cuts.py`` has its condition."""

from __future__ import annotations

from redkeep.model.health import Condition
from redkeep.observe.reachability import probe
from redkeep.planning.derive import State
from redkeep.planning.health.cuts import sides, with_cut
from redkeep.planning.health.hosts import open_port_conditions
from redkeep.planning.health.nodes import node_conditions
from redkeep.planning.health.sentinels import sentinel_conditions
from redkeep.planning.network.probes import wanted_probes
from redkeep.run.fleet import Fleet


async def sides_of(fleet: Fleet, state: State, conditions: list[Condition]) -> list[list[str]]:
    """Lets the hosts connect to each other, if nodes report trouble that no stopped node or firewall explains."""
    desired, observed = state.desired, state.observed
    if (
        all(c.answer == "yes" for c in conditions if c.topic in ("nodes", "failover"))
        or any(node.host in observed.facts and node.name not in observed.views for node in desired.nodes)
        or any(facts.firewall_fault == "changed" for facts in observed.facts.values())
        or any(c.answer != "yes" for c in open_port_conditions(desired, observed))
    ):
        return []
    wanted = wanted_probes(desired.spec, state.placement, state.addresses)
    between = [p for p in wanted if p.source != p.target and {p.source, p.target} <= observed.facts.keys()]
    return sides(await probe(fleet.reachable_hosts, between))


async def cut_of(fleet: Fleet, state: State) -> Condition | None:
    """For ``plan``. It asks nothing unless the observation shows trouble."""
    desired, observed = state.desired, state.observed
    logins = {
        (sentinel.name, server.name): True for sentinel in desired.sentinels for server in desired.servers
    }
    conditions = [*node_conditions(desired, observed), *sentinel_conditions(desired, observed, logins)]
    parts = await sides_of(fleet, state, conditions)
    return with_cut(desired, observed, [], parts)[0] if len(parts) > 1 else None
