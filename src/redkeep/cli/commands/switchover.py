"""``redkeep switchover``"""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption, ProbeOption, ReadyOption, YesOption
from redkeep.cli.output import show
from redkeep.cli.inputs import load_spec, run
from redkeep.errors import UsageError

if TYPE_CHECKING:
    from redkeep.usecases.switchover import SwitchoverResult


def switchover(
    subject: str = typer.Argument(
        "",
        metavar="[SHARD|NODE|HOST]",
        help="Primary to replace: a shard number, a node, or a host (all primaries on it).",
    ),
    to: str | None = typer.Option(
        None, "--to", metavar="NODE|HOST", help="Replica that becomes the primary."
    ),
    restore: bool = typer.Option(
        False,
        "--restore",
        help="Move the primaries back to their planned hosts, for example after a failover.",
    ),
    probe: ProbeOption = False,
    yes: YesOption = False,
    ready: ReadyOption = False,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Make a replica the primary, without losing a write.

    Give the primary to replace, or use --to to choose the replica to promote. After an interruption, run the command
    again to finish. If you give a node or host, it is safe to repeat the command. If you give a shard number and the
    switchover has finished, repeating the command starts a new switchover.

    Example: redkeep switchover --to sz-2
    """
    if restore and (subject or to):
        raise UsageError(
            "--restore cannot be combined with a shard or --to",
            where="redkeep switchover",
            next="use --restore alone",
        )
    spec = load_spec(file)
    from redkeep.usecases.switchover import SwitchoverRequest
    from redkeep.usecases.switchover import switchover as use_case

    request = SwitchoverRequest(subject, to, restore=restore, probe=probe)
    result = run(
        lambda approve, emit: use_case(spec, file, request, approve=approve, emit=emit), yes=yes, ready=ready
    )
    show(result, json, _text)
    return 0 if result.ok else 1


def _text(result: SwitchoverResult) -> str:
    if not result.moves:
        return f"nothing to do: {result.reason}"
    lines = []
    for move in result.moves:
        change, probed = move.change, move.probed
        lines.append(
            f"shard {change.shard + 1}: {change.replica} is the primary now (before: {change.primary})"
        )
        if probed:
            lines.append(
                f"  writes paused for {probed.window_ms:.0f} ms; "
                f"{probed.audit.acknowledged} were acknowledged, {probed.audit.lost} of them lost"
            )
    return "\n".join(lines)
