"""``redkeep migrate``"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import load_spec
from redkeep.cli.options import (
    DEFAULT_FILE,
    FROM_OPTIONS,
    ApplicationsReadyOption,
    JsonOption,
    YesOption,
    or_yml,
    with_login_options,
)
from redkeep.cli.output import clean, show
from redkeep.cli.running import run
from redkeep.errors import UsageError

if TYPE_CHECKING:
    from redkeep.migrate.replicate import MigrationResult
    from redkeep.model.targets import Access

_MAX_LIST_LINES = 10


@with_login_options("trust_discovered")
def migrate(
    source: str = typer.Argument(
        "",
        metavar="[SOURCE]",
        help="The old server: redis://HOST:PORT, rediss://HOST:PORT (with TLS), or sentinel://HOST:PORT/NAME. "
        "Give it only in step 1.",
    ),
    into: Path = typer.Option(
        DEFAULT_FILE,
        "--into",
        "-f",
        "--file",
        metavar="FILE",
        help="Deployment file of the new deployment.",
        callback=or_yml,
    ),
    cut_over: bool = typer.Option(False, "--cut-over", help="Make the new deployment the primary."),
    back: bool = typer.Option(
        False, "--back", help="Undo --cut-over: make the old server the primary again."
    ),
    finish: bool = typer.Option(
        False, "--finish", help="End the migration when no client uses the old server any more."
    ),
    cancel: bool = typer.Option(
        False, "--cancel", help="Cancel the migration before --cut-over, and delete the copy."
    ),
    sample: float = typer.Option(
        0,
        "--sample",
        min=0,
        metavar="SECONDS",
        help="Watch the old server's commands with MONITOR for this many seconds, and list those that a Cluster "
        "would refuse. Default: do not watch them.",
    ),
    access: Access = FROM_OPTIONS,
    yes: YesOption = False,
    applications_ready: ApplicationsReadyOption = False,
    json: JsonOption = False,
) -> int:
    """Move a running Redis or Valkey into a new deployment.

    Example: redkeep migrate redis://10.0.0.5:6379

    Step 1: Run the command with SOURCE. Redkeep copies all keys while applications use the old server, keeps the copy
    up to date, and compares every key.

    Step 2: Run it with --cut-over. The new deployment becomes the primary, without losing a write.

    Step 3: When all applications use the new address, run it with --finish.

    After an interruption, run the same command again.
    """
    if [bool(source), cut_over, back, finish, cancel].count(True) != 1:
        raise UsageError(
            "give exactly one of: the old server, --cut-over, --back, --finish or --cancel",
            where="redkeep migrate",
            next="to start: redkeep migrate redis://HOST:6379",
        )
    spec = load_spec(into)
    from redkeep.migrate import cleanup, cutover
    from redkeep.migrate.replicate import migrate as copy_and_follow

    if source:
        result = run(
            lambda approve, emit: copy_and_follow(
                spec, into, source, access, sample_seconds=sample, approve=approve, emit=emit
            ),
            yes=yes,
        )
    else:
        if cut_over or back:
            action = cutover.cut_over if cut_over else cutover.go_back
        else:
            action = cleanup.finish if finish else cleanup.cancel
        result = run(
            lambda approve, emit: action(spec, into, approve=approve, emit=emit),
            yes=yes,
            applications_ready=applications_ready,
        )
    into_option = "" if into == DEFAULT_FILE else f" --into {into}"
    show(result, json, lambda migrated: _text(migrated, into_option, cluster=spec.mode == "cluster"))
    # Keys that are copied one by one can differ until --cut-over copies the latest changes.
    return 1 if result.different and not result.copied else 0


def _text(result: MigrationResult, into_option: str, *, cluster: bool) -> str:
    pause = "" if result.writes_held_ms is None else f" Writes stopped for {result.writes_held_ms:,} ms."
    file_option = into_option.replace("--into", "--file")
    # If the keys came by replication, only one server of the new Cluster took part in the migration.
    needs_apply = cluster and not result.copied
    match result.phase:
        case "cancelled":
            text = f"The migration was cancelled. Applications keep using {result.source}."
            if needs_apply:
                text += f"\nTo use the new deployment for something else, run redkeep apply{file_option}"
            return text
        case "finished":
            text = f"The migration from {result.source} has ended."
            if needs_apply:
                text += f"\nAdd the other servers:      redkeep apply{file_option}"
                text += f"\nSpread the keys over them:  redkeep reshard --rebalance{file_option}"
            return text
        case "back":
            return f"{result.source} is the primary.{pause}\nTo cut over again: redkeep migrate --cut-over{into_option}"
        case "following":
            return _before_cutover_text(result, into_option)
    lines = [
        f"The new deployment is the primary.{pause}",
        "Restart your applications with the new address: redkeep url --reveal",
    ]
    if result.clients:
        lines += [f"Clients of the old server ({len(result.clients)}):"]
        lines += [f"  {client}" for client in result.clients[:_MAX_LIST_LINES]]
        if len(result.clients) > _MAX_LIST_LINES:
            lines.append("  (--json lists all)")
    lines.append(f"List the old server's clients:      redkeep migrate --cut-over{into_option}")
    if result.way_back:
        lines.append(f"Return to the old server:           redkeep migrate --back{into_option}")
    else:
        lines.append("There is no way back to the old server: it does not replicate from the new one.")
    return "\n".join([*lines, f"End the migration:                  redkeep migrate --finish{into_option}"])


def _before_cutover_text(result: MigrationResult, into_option: str) -> str:
    if result.copied:
        summary = (
            f"{result.keys:,} keys are copied. --cut-over copies the latest changes, and stops writes for about "
            f"{max(1, round(result.behind_ms / 1000))} s."
        )
    elif result.different:
        lines = [f"FAILED: {result.different:,} of {result.keys:,} keys differ from {result.source}"]
        lines += [
            f"  {clean(d.key.decode(errors='replace'))}: {d.what}"
            for d in result.differences[:_MAX_LIST_LINES]
        ]
        lines.append("The old server is still the primary. To list every difference, add --json.")
        return "\n".join(lines)
    else:
        behind = max(1, round(result.behind_ms))
        summary = (
            f"All {result.keys:,} keys are copied and equal. New writes are replicated within {behind} ms."
        )
    return (
        f"{summary}\nPrepare your applications:  redkeep url --reveal\n"
        f"Then cut over:              redkeep migrate --cut-over{into_option}"
    )
