"""Lets ``apply`` finish an interrupted ``reshard`` or ``switchover``, even one started on another computer."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit
from redkeep.usecases import reshard, switchover
from redkeep.usecases.apply.command import ApplyResult


async def resume(
    spec: Spec, file: Path, applied: ApplyResult, *, approve: Approve, emit: Emit
) -> ApplyResult:
    """Finishes the commands in ``applied.unfinished``, and returns ``applied`` with updated checks."""
    if "switchover" in applied.unfinished:
        await switchover.switchover(
            spec, file, switchover.SwitchoverRequest(resume=True), approve=approve, emit=emit
        )
    checks = applied.checks
    if "reshard" in applied.unfinished:
        result = await reshard.reshard(spec, file, reshard.ReshardRequest(), approve=approve, emit=emit)
        checks = result.checks or checks
    return replace(applied, changed=True, checks=checks)
