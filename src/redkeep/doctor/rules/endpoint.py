"""Rules on the proxies of ``endpoint:``. ``run/health/proxies.py`` judges them, for ``redkeep status`` too."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.checkup import Checkup
from redkeep.model.finding import Command
from redkeep.model.health import PROXIES_CURRENT, PROXIES_WORK


@rule("endpoint-down", "error")
def endpoint_down(checkup: Checkup) -> Iterator[FindingDraft]:
    for problem in checkup.health.problems if checkup.health else ():
        if problem.name != PROXIES_WORK:
            continue
        fix: Fix = Command(problem.command)
        if problem.answer == "unknown":
            fix = tr("make that host reachable by SSH, or take it out of `endpoint` in the deployment file")
        elif problem.command == Run("check"):
            fix = tr(
                "make sure that the nodes run, and that the security group lets that host reach all their ports"
            )
        yield FindingDraft(
            "endpoint", problem.text, fix, severity="warning" if problem.answer == "unknown" else None
        )


@rule("endpoint-outdated", "warning")
def endpoint_outdated(checkup: Checkup) -> Iterator[FindingDraft]:
    for problem in checkup.health.problems if checkup.health else ():
        if problem.name == PROXIES_CURRENT:
            yield FindingDraft("endpoint", problem.text, Command(problem.command))
