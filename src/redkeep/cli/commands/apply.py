"""``redkeep apply``"""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from redkeep.cli.commands.plan import plan_text
from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption, ReadyOption, YesOption
from redkeep.cli.output import bullets, clean, err, show, table
from redkeep.cli.inputs import ADOPTED, load_to_change, run

if TYPE_CHECKING:
    from redkeep.model.events import Approve, Emit
    from redkeep.usecases.apply import ApplyResult


def apply(
    yes: YesOption = False,
    ready: ReadyOption = False,
    remove: list[str] | None = typer.Option(
        None, "--remove", metavar="HOST", help="Confirm the removal of this host's servers. Repeatable."
    ),
    lost: list[str] | None = typer.Option(
        None,
        "--lost",
        metavar="HOST",
        help="Continue without this host, which will not come back. Data that only this host has is lost. "
        "Repeatable.",
    ),
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Create or change the deployment as the file describes it.

    Shows the plan and asks for confirmation. After an interruption, run it again.

    Example: redkeep apply
    """
    spec, adopt = load_to_change(file)
    from redkeep.usecases.preconnect import connect_early

    async def work(approve: Approve, emit: Emit) -> ApplyResult:
        sessions = await connect_early(spec, file, approve, needed="redkeep.usecases.apply")
        from redkeep.backup.hosts import set_up
        from redkeep.usecases.apply import apply as use_case

        applied = await use_case(
            spec,
            file,
            approve=approve,
            emit=emit,
            show=lambda planned: err(plan_text(planned)),
            sessions=sessions,
            remove=remove or (),
            lost=lost or (),
            after=set_up,
            adopt=adopt,
        )
        if not (applied.ok and applied.unfinished):
            return applied
        from redkeep.usecases.resume import resume

        return await resume(spec, file, applied, approve=approve, emit=emit)

    result = run(work, yes=yes, ready=ready)
    if adopt is not None and result.ok:
        file.write_text(ADOPTED.sub("", file.read_text(encoding="utf-8-sig")), encoding="utf-8")
    show(result, json, lambda applied: _text(applied, spec.name))
    return 0 if result.ok else 1


def _text(result: ApplyResult, name: str) -> str:
    failed = [c for c in result.checks if not c.ok]
    if failed:
        problems = bullets(c.failure for c in failed)
        return f"{name} is not ready after {result.seconds:.1f} s:\n{problems}\nFor details: redkeep status"
    # Do not show the number of steps: a password change repeats the approved steps several times.
    note = "" if result.changed else "nothing to do, "
    lines = [f"{name} is ready ({note}{result.seconds:.1f} s)", ""]
    if result.problems:
        lines = [
            f"{name} matches its deployment file ({note}{result.seconds:.1f} s), but has problems:",
            bullets(result.problems),
            "",
        ]
    rows = [[e.kind, e.node, str(e.address)] for e in result.endpoints]
    lines.append(table(rows, indent="  "))
    lines += ["", "For your application:", *(f"  {clean(line)}" for line in result.application)]
    return "\n".join(lines)
