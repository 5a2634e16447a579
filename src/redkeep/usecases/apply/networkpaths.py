"""Tests the connections between hosts that a plan needs, except those that the plan itself must open first."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from redkeep.messages import tr
from redkeep.model.finding import Finding
from redkeep.model.plan import Plan
from redkeep.observe.origins import origin
from redkeep.observe.reachability import probe
from redkeep.planning.derive import State
from redkeep.planning.firewall.allowfrom import covers
from redkeep.planning.firewall.hostfirewall import FirewallChanges, firewall_changes
from redkeep.planning.network.probes import HERE, Probe, blocked_paths, wanted_probes
from redkeep.planning.network.readdress import readdressed_hosts
from redkeep.run.session import Session


async def new_address_findings(deployment: Session, state: State, plan: Plan) -> list[Finding]:
    """Tests the addresses that running nodes are about to announce. A wrong one would cut them off."""
    if not (moved := _hosts_with_new_address(state)):
        return []
    probes = await probe_paths(deployment, state, plan, moved)
    return [
        replace(
            finding,
            # A new address can end an outage, also if this computer may not connect to it.
            severity="warning" if finding.rule == "preflight-client-closed" else finding.severity,
            fix=tr("check this new address in the deployment file. If it is right: {fix}", fix=finding.fix),
        )
        for finding in blocked_paths(deployment.spec, state.addresses, probes)
    ]


async def probe_paths(deployment: Session, state: State, plan: Plan, targets: Collection[str]) -> list[Probe]:
    changes = {name: firewall_changes(state.desired, state.observed, name) for name in targets}
    # An interrupted apply can have prepared a new host, but not the firewalls of the others.
    new_hosts = {name for name, f in state.observed.facts.items() if not (f.identity and f.started_folders)}
    wanted = [
        w
        for w in wanted_probes(deployment.spec, state.placement, state.addresses)
        if w.target in targets
        # A host that was removed and has come back still has its old firewall, which ``apply`` removes.
        and w.target not in state.outline.returned_hosts
        and state.request.left_out.isdisjoint((w.source, w.target))
        and not (w.source in new_hosts and _awaits_own_firewall(state, plan, w))
        and not _awaits_opening(state, w, changes[w.target])
    ]
    moved = _hosts_with_new_address(state)
    return [
        p
        for p in await probe(deployment.fleet.hosts, await _without_excluded(deployment, wanted))
        if not (
            p.outcome == "timeout"
            and p.source in moved
            and _awaits_own_firewall(state, plan, p, deployment.edit.touches("allow_from"))
        )
    ]


async def _without_excluded(deployment: Session, wanted: list[Probe]) -> list[Probe]:
    """Leaves out the tests from this computer if ``allow_from`` is known not to admit it."""
    admitted, excluded = deployment.spec.allow_from, set()
    for address in {w.address for w in wanted if w.source == HERE and admitted}:
        source = (await origin(None, address, deployment.fleet.reachable_hosts.values())).address
        if source and not covers(admitted, source):
            excluded.add(address)
    return [w for w in wanted if w.source != HERE or w.address not in excluded]


def _hosts_with_new_address(state: State) -> set[str]:
    return set(readdressed_hosts(state.desired, state.observed)) | {
        node.host
        for node in state.desired.nodes
        if (view := state.observed.views.get(node.name))
        and (view.announce or view.config.get("replica-announce-ip", "")) not in ("", node.network.announce)
    }


def _awaits_own_firewall(state: State, plan: Plan, wanted: Probe, was_restricted: bool = False) -> bool:
    """Whether Redkeep's firewall on the target drops a new source address until the plan updates its rules."""
    target = wanted.target
    facts, host = state.observed.facts.get(target), state.desired.hosts[target]
    return (
        facts is not None
        and facts.services.get(host.layout.firewall_unit) == "active"
        and any(s.host == target and s.action == "prepare-host" for s in plan)
        and (wanted.purpose == "bus" or bool(state.desired.spec.allow_from) or was_restricted)
    )


def _awaits_opening(state: State, wanted: Probe, changes: list[FirewallChanges]) -> bool:
    """Whether the plan opens this port in the target's own firewall. ``require_open_paths`` tests it afterwards."""
    if wanted.source == HERE:
        return any(wanted.port in rule.ports for c in changes for rule in c.to_open)
    sources = state.addresses.source_addresses(wanted.source, wanted.target)
    return any(c.opens(source, wanted.port) for c in changes for source in sources)
