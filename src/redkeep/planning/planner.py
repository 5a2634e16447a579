"""The whole plan of a deployment: a pure function of the desired state and the observation."""

from __future__ import annotations

from dataclasses import replace

from redkeep.model.plan import Plan, Step
from redkeep.model.topology import Observed, Unreachable
from redkeep.planning.backup.refill import refill_steps, refills
from redkeep.planning.cluster import cluster_steps
from redkeep.planning.desired import Desired
from redkeep.planning.edits.reconfigure import reconfigure_steps
from redkeep.planning.endpoint.proxies import proxy_steps
from redkeep.planning.failover.successor import successor_steps
from redkeep.planning.firewall.hostfirewall import firewall_steps
from redkeep.planning.growth.tls import tls_steps, urgent_steps
from redkeep.planning.growth.tocluster import conversion_steps, is_converting
from redkeep.planning.health.clientlimit import close_connection_steps
from redkeep.planning.network.readdress import readdress_steps
from redkeep.planning.placement.removal import removal_steps
from redkeep.planning.provision import has_other_credentials, is_displaced, provision_steps
from redkeep.planning.replication.replicas import monitoring_steps, replication_steps, sentinel_address_steps
from redkeep.planning.restarts.nextstart import next_start_steps
from redkeep.planning.restarts.reboots import reboot_steps
from redkeep.planning.slots.reshard import settle_steps
from redkeep.planning.slots.scaling import scaling_steps
from redkeep.planning.takeover.plan import takeover_steps
from redkeep.planning.takeover.sharedlogin import own_login_steps

_CLUSTER_CHANGES = ("slots", "meet", "replicate", "settle", "move", "in-turn")


def steps_left(desired: Desired, observed: Observed) -> tuple[Step, ...]:
    """Returns the steps that ``apply`` would run. Empty if a host or node does not answer (a refused login is an answer).

    Raises ``RedkeepError`` if the deployment file asks for a change that Redkeep refuses.
    """
    answers = [*observed.hosts.values(), *observed.nodes.values()]
    if any(isinstance(a, Unreachable) and not has_other_credentials(a) for a in answers):
        return ()
    return tuple(plan(desired, observed))


def plan(desired: Desired, observed: Observed) -> Plan:
    """Returns the remaining steps. If they are interrupted at any point, planning again returns the rest."""
    refilling = list(refill_steps(desired, observed))
    blank = {step.node for step in refilling if step.action == "clear-node"}
    first = [step for step in successor_steps(desired, observed) if step.node not in blank]
    first += readdress_steps(desired, observed)
    first += (step for step in refilling if step.id not in {s.id for s in first})
    promotes = any(step.stage == "successor" for step in first)
    return Plan.of(
        [*first, *(s for s in _plan(desired, observed) if not (promotes and s.action == "promote"))]
    )


def _plan(desired: Desired, observed: Observed) -> Plan:
    steps = [*close_connection_steps(desired, observed)]
    steps += provision_steps(desired, observed)
    steps += next_start_steps(desired, observed)
    steps += firewall_steps(desired, observed)
    if observed.adopted:  # nodes that Redkeep did not create: take them over, and plan the rest later
        return Plan.of([*steps, *takeover_steps(desired, observed)])
    if urgent := urgent_steps(desired, observed, steps):
        return Plan.of(urgent)
    if is_converting(desired, observed):  # as in a takeover, the rest is planned later
        return Plan.of([*conversion_steps(desired, observed, steps), *proxy_steps(desired, observed)])
    steps += tls_steps(desired, observed)
    if observed.left_out:  # roles and members stay as they are, because the missing nodes have a say in them
        steps += (*reconfigure_steps(desired, observed), *proxy_steps(desired, observed))
        return Plan.of(step for step in steps if step.host not in observed.left_out)
    steps += own_login_steps(desired, observed)
    if desired.spec.mode == "cluster":
        steps += cluster_steps(desired, observed, [each.node for each in refills(desired, observed)])
        if desired.final:  # repair interrupted slot moves only while nodes leave or shards join
            steps += settle_steps(desired, observed)
        steps += scaling_steps(desired, observed)
    else:
        steps += replication_steps(desired, observed)
    if desired.spec.mode == "sentinel":
        steps += monitoring_steps(desired, observed)
        steps += sentinel_address_steps(desired, observed)
    steps += reconfigure_steps(desired, observed)
    steps += reboot_steps(desired, observed)
    steps += proxy_steps(desired, observed)
    steps += removal_steps(desired, observed)
    return Plan.of(_displaced_first(desired, observed, steps))


def _displaced_first(desired: Desired, observed: Observed, steps: list[Step]) -> list[Step]:
    """A Cluster node exits if it cannot save a change of the Cluster. So it leaves a deleted folder before any change."""
    changes = any(step.stage in _CLUSTER_CHANGES or step.action == "switchover" for step in steps)
    if desired.spec.mode != "cluster" or not changes:
        return steps
    return [
        replace(step, stage="start")
        if step.action == "restart" and is_displaced(desired.node(step.node), observed)
        else step
        for step in steps
    ]
