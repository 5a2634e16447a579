"""Plans the repairs of ``redkeep check --fix``. No I/O.

Most repairs come from a rule that yields ``Issue(..., safe=True)``. This folder has those that need more: a password,
a certain order, or the effect of an earlier step. Repairs are planned from the observation, so a completed repair is
not planned again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from redkeep.doctor.repairs.announce import repair_cluster_nodes, repair_replicas, repair_sentinels
from redkeep.doctor.repairs.base import (
    MachineRepair,
    Repair,
    RepairInput,
    Secret,
    config_set,
    machine_repairs,
)
from redkeep.doctor.repairs.cluster import node_stale, slots_open
from redkeep.doctor.repairs.replication import (
    primary_cannot_rejoin,
    replication_auth,
    replication_not_persisted,
)
from redkeep.doctor.repairs.sentinels import monitored_address, quorum, sentinel_ghost
from redkeep.doctor.rulehelpers.commands import SettingCommand
from redkeep.model.plan import Plan

#: (rule IDs, function that plans their repairs)
REPAIRS: tuple[tuple[frozenset[str], Callable[[RepairInput], Iterator[Repair]]], ...] = (
    (frozenset({"primary-cannot-rejoin"}), primary_cannot_rejoin),
    (frozenset({"replication-auth", "replication-broken"}), replication_auth),
    (frozenset({"announce-loopback", "announce-unroutable", "announce-differs"}), repair_replicas),
    (frozenset({"announce-loopback", "announce-unroutable"}), repair_sentinels),
    (frozenset({"announce-loopback", "announce-unroutable"}), repair_cluster_nodes),
    (frozenset({"announce-loopback", "announce-unroutable"}), monitored_address),
    (frozenset({"sentinel-ghost"}), sentinel_ghost),
    (frozenset({"quorum-too-low", "quorum-too-high"}), quorum),
    (frozenset({"replication-not-persisted"}), replication_not_persisted),
    (frozenset({"slots-open"}), slots_open),
    (frozenset({"node-stale"}), node_stale),
)


def repairs(case: RepairInput) -> tuple[Repair, ...]:
    """Returns the server repairs that are possible now. Repairs that depend on them are planned after the next check."""
    if case.checkup.spec is not None:  # redkeep apply does it
        return ()
    planned: dict[tuple[str, str], Repair] = {}
    for finding in case.findings:
        for change in finding.changes:
            if isinstance(change, SettingCommand):
                commands, keeps = config_set(change.node, (change.name, change.value))
                repair = Repair(finding.rule, change.node.name, finding.evidence, commands, keeps)
                planned.setdefault((repair.node, repair.shown), repair)
    for rules, function in REPAIRS:
        if rules & case.rules:
            for repair in function(case):
                planned.setdefault((repair.node, repair.shown), repair)
    return tuple(planned.values())


def steps(
    case: RepairInput, pending: Iterable[Repair | MachineRepair]
) -> tuple[Plan, Mapping[str, Repair | MachineRepair]]:
    """The plan, and the repair of each of its steps."""
    planned = [(repair, repair.step(case)) for repair in pending]
    return Plan.of(step for _, step in planned), {step.id: repair for repair, step in planned}


__all__ = ["MachineRepair", "Repair", "RepairInput", "Secret", "machine_repairs", "repairs", "steps"]
