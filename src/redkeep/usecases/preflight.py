"""Tries the network and judges the hosts, before anything is changed."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.errors import EngineError, RefusedError
from redkeep.model.finding import Finding, listed
from redkeep.model.plan import Plan
from redkeep.observe.reachability import probe
from redkeep.planning.placing.preflight import memory, preflight
from redkeep.planning.placing.probes import wanted_probes
from redkeep.planning.provision import started
from redkeep.run.deployment import Deployment, State
from redkeep.run.engines.common import fits

#: What belongs to others: refused, not failed.
_NOT_OURS = frozenset({"preflight-port-taken", "preflight-other-redis"})
#: Number of further problems that are named.
_NAMED = 5


async def preflighted(deployment: Deployment, state: State, plan: Plan) -> list[Finding]:
    """What speaks against the plan. Where no process is started for the first time, that is memory which is not there."""
    starting = {s.node for s in plan if s.action == "start"} - _started(state)
    if not starting:
        growing = {s.host for s in plan if "maxmemory" in s.args.get("settings", ())}
        return memory(deployment.spec, deployment.placement, state.observed.hosts, growing)
    wanted = wanted_probes(deployment.spec, deployment.placement, state.addresses)
    wanted = tuple(
        w
        for w in wanted
        if w.target not in deployment.returned  # its old firewall goes with its old servers
        and not _closed_by_us(state, plan, w.source, w.target, w.purpose)
    )
    probes = await probe(deployment.fleet.hosts, wanted)
    by_hand = starting & state.observed.views.keys()
    running = [n.name for n in state.desired.nodes if n.name not in starting - by_hand]
    found = preflight(
        deployment.spec, deployment.placement, state.addresses, probes, state.observed.hosts, running=running
    )
    return [*_another_engine(deployment), *map(_started_by_hand, sorted(by_hand)), *found]


def _started(state: State) -> set[str]:
    """Nodes whose processes run, and have their ports."""
    desired, facts = state.desired, state.observed.facts
    return {
        n.name for n in desired.nodes if n.host in facts and started(n, desired.hosts[n.host], facts[n.host])
    }


def _started_by_hand(node: str) -> Finding:
    """It answers to our password, and systemd does not run it."""
    return Finding(
        rule="preflight-started-by-hand",
        severity="error",
        subject=node,
        evidence=f"{node} was started by hand, and not by its unit",
        why="nothing would start it again after a crash",
        fix=f"stop it, and apply again: redkeep cli {node} SHUTDOWN",
    )


def _another_engine(deployment: Deployment) -> Iterator[Finding]:
    """What the source brings, as far as it is known before it is installed, is not what the file asks for."""
    want, engine = deployment.want, deployment.expected
    if want.source not in ("bundled", "tarball") or fits(want, engine):
        return
    yield Finding(
        rule="preflight-engine",
        severity="error",
        subject="engine",
        evidence=f"{want} was asked for, and this source has {engine}",
        why="Redkeep installs exactly the version: and flavor: of the file",
        fix=f"write flavor: {engine.flavor} and version: {engine.version} (or none), or take another source",
    )


def _closed_by_us(state: State, plan: Plan, source: str, target: str, purpose: str) -> bool:
    """A host's own firewall keeps a new host out until its rules are changed, which is a step of the plan."""
    facts, host = state.observed.facts.get(target), state.desired.hosts[target]
    new = state.observed.facts.get(source)
    return (
        facts is not None
        and new is not None
        and not new.identity
        and facts.services.get(host.layout.firewall_unit) == "active"
        and any(s.host == target and s.action == "prepare-host" for s in plan)
        and (purpose == "bus" or bool(state.desired.spec.allow_from))
    )


def refuse(found: list[Finding]) -> None:
    """Raises the first error in full, the others in short. What is not ours to touch is a refusal."""
    errors = [f for f in found if f.severity == "error"]
    if not errors:
        return
    first, rest = errors[0], errors[1:]
    also = f"; also {listed((f'{f.subject}: {f.evidence}' for f in rest), _NAMED, '; ')}" if rest else ""
    kind = RefusedError if first.rule in _NOT_OURS else EngineError
    raise kind(f"{first.evidence}; {first.why}", where=f"{first.subject}{also}", next=first.fix)
