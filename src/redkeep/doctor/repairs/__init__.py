"""Plans the repairs of ``redkeep check --fix``. It does no I/O: ``doctor/runrepairs.py`` runs the repairs.

This package detects no problems: each finding lists its repairs. If a rule yields ``FindingDraft(..., safe=True)``,
the commands of that fix become repairs. Other repairs need a password, a certain order, or more safety checks. For
those, the rule puts a function of this folder into ``FindingDraft.repairs``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from redkeep.doctor.repairs.repair import HostRepair, Repair, RepairInput, Secret, config_set
from redkeep.doctor.rulehelpers.commands import SettingCommand
from redkeep.doctor.rulehelpers.inspectedhosts import HostCommand
from redkeep.model.grouping import by_key
from redkeep.model.plan import Plan


def repairs(inputs: RepairInput) -> tuple[Repair, ...]:
    """Returns the server repairs that are possible now. Repairs that must wait for them follow after the next check."""
    if inputs.checkup.spec is not None:  # Redkeep manages the servers, so ``redkeep apply`` repairs them
        return ()
    planned = [
        Repair(
            finding.rule,
            change.node.name,
            finding.evidence,
            *config_set(change.node, (change.name, change.value)),
        )
        for finding in inputs.findings
        for change in finding.changes
        if isinstance(change, SettingCommand)
    ]
    for planner in dict.fromkeys(planner for finding in inputs.findings for planner in finding.repairs):
        planned += planner(inputs)
    # several findings can ask for the same commands
    by_commands = by_key(((repair.node, repair.commands_text), repair) for repair in planned)
    return tuple(same[0] for same in by_commands.values())


def steps(
    inputs: RepairInput, pending: Iterable[Repair | HostRepair]
) -> tuple[Plan, Mapping[str, Repair | HostRepair]]:
    """Returns a plan with one step for each repair, and the repair for each step ID."""
    planned = [(repair, repair.step(inputs)) for repair in pending]
    return Plan.of(step for _, step in planned), {step.id: repair for repair, step in planned}


def host_repairs(inputs: RepairInput) -> Iterator[HostRepair]:
    """Yields the repairs of kernel settings, for the hosts where this check may run commands as root."""
    for finding in inputs.findings:
        for command in finding.changes:
            for host in command.hosts if isinstance(command, HostCommand) else ():
                if host.facts.root and (inputs.is_local or host.login):
                    yield HostRepair(finding.rule, host.name, finding.evidence, str(command), host.login)


__all__ = ["HostRepair", "Repair", "RepairInput", "Secret", "host_repairs", "repairs", "steps"]
