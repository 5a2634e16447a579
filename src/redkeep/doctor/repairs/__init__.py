"""Plans the repairs of ``redkeep check --fix``. No I/O.

Only rules detect problems, and each finding carries its repairs. A rule that yields ``FindingDraft(..., safe=True)`` lets
``check --fix`` run the commands of its fix. Other repairs need a password, a certain order, or further safety checks:
for those, the rule puts a function of this folder into ``FindingDraft.repairs``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from redkeep.doctor.repairs.repair import MachineRepair, Repair, RepairInput, Secret, config_set
from redkeep.doctor.rulehelpers.commands import SettingCommand
from redkeep.doctor.rulehelpers.machines import HostCommand
from redkeep.model.finding import by_key
from redkeep.model.plan import Plan


def repairs(case: RepairInput) -> tuple[Repair, ...]:
    """Returns the server repairs that are possible now. Repairs that depend on them are planned after the next check."""
    if case.checkup.spec is not None:  # in Redkeep deployments, ``redkeep apply`` repairs the servers
        return ()
    planned = [
        Repair(
            finding.rule,
            change.node.name,
            finding.evidence,
            *config_set(change.node, (change.name, change.value)),
        )
        for finding in case.findings
        for change in finding.changes
        if isinstance(change, SettingCommand)
    ]
    for plan in dict.fromkeys(plan for finding in case.findings for plan in finding.repairs):
        planned += plan(case)
    # several findings can ask for the same commands
    return tuple(same[0] for same in by_key(((r.node, r.shown), r) for r in planned).values())


def steps(
    case: RepairInput, pending: Iterable[Repair | MachineRepair]
) -> tuple[Plan, Mapping[str, Repair | MachineRepair]]:
    """The plan, and the repair of each of its steps."""
    planned = [(repair, repair.step(case)) for repair in pending]
    return Plan.of(step for _, step in planned), {step.id: repair for repair, step in planned}


def machine_repairs(case: RepairInput) -> Iterator[MachineRepair]:
    for finding in case.findings:
        for command in finding.changes:
            for machine in command.machines if isinstance(command, HostCommand) else ():
                if machine.facts.root and (case.is_here or machine.login):
                    yield MachineRepair(
                        finding.rule, machine.name, finding.evidence, str(command), machine.login
                    )


__all__ = ["MachineRepair", "Repair", "RepairInput", "Secret", "machine_repairs", "repairs", "steps"]
