"""Reports the problems of ``redkeep status`` that no rule explains, so that ``check`` never passes what ``status`` fails."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.doctor.registry import FindingDraft, Fix
from redkeep.doctor.rulehelpers.windowturn import Turn
from redkeep.messages import tr, tr_in
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup
from redkeep.model.finding import Finding
from redkeep.model.health import Condition, Topic
from redkeep.model.troubles import TROUBLES

DEGRADED = "deployment-degraded"

_WHY: dict[Topic, str] = {
    "writes": tr("Applications cannot write."),
    "failover": tr("A failed primary might not be replaced."),
    "nodes": tr("The deployment has fewer copies of the data than its file requires."),
    "backups": tr("The newest data might not be restorable."),
    "deployment": tr("The deployment is not as its file describes it."),
}


def unexplained(
    checkup: Checkup, findings: Sequence[Finding], shown: Sequence[Finding]
) -> Iterator[FindingDraft]:
    """Yields drafts of the rule ``deployment-degraded``. ``findings`` are those of all rules.

    ``shown`` are those that the deployment file does not suppress. Only they can explain why writes fail.
    """
    turn = Turn(checkup)
    for problem in checkup.health.problems if checkup.health else ():
        row = TROUBLES[problem.kind]
        if row.proxy:
            continue  # endpoint.py reports these
        if turn.explains(problem):
            continue
        rules = {*row.rules, *row.explained_by}
        serious = problem.topic in ("writes", "failover") or row.is_serious
        if problem.cause and problem.cause.kind == "full-sync" and problem.topic != "writes":
            serious = False
        enough = ("error",) if serious else ("error", "warning")
        explaining = shown if problem.topic == "writes" else findings
        if any(f.rule in rules and f.severity in enough for f in explaining):
            continue
        fix: Fix = advised_fix(problem)
        if not fix and checkup.migration and checkup.migration.reshaped:
            fix = checkup.migration.line
        elif not fix:
            fix = tr("this command repairs what differs from the deployment file:"), Run("apply")
        yield FindingDraft(
            tr_in("topic", problem.topic),
            problem.fact,
            fix,
            why=row.why or _WHY[problem.topic],
            severity="error" if serious else "warning",
            code=row.code,
        )


def advised_fix(problem: Condition) -> tuple[str, ...]:
    """Returns the lines of a fix. Empty if the problem has no advice, except to run this check."""
    lines = []
    for advice in (each for each in problem.advice if not each.only_checks):
        if advice.instruction:
            lines.append(advice.instruction + ":" if advice.command else advice.instruction)
        if command := advice.command:
            lines.append(
                command.conditional if problem.by_hand and isinstance(command, Run) else Command(command)
            )
        if advice.cost:
            lines.append(tr("Cost: {cost}", cost=advice.cost))
    return tuple(lines)
