"""``redkeep migrate``"""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import typer

from redkeep.cli.datafiles import refuse_data_files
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
from redkeep.cli.output import show
from redkeep.cli.running import run
from redkeep.errors import RedkeepError, UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.migrate.result import MigrationResult
    from redkeep.model.events import Approve, Emit
    from redkeep.model.typed.targets import Access


@with_login_options("trust_discovered")
def migrate(
    source: str = typer.Argument(
        "",
        metavar="[SOURCE]",
        help="The old server: redis://HOST:PORT, rediss://HOST:PORT (with TLS), sentinel://HOST:PORT/NAME, "
        "docker://HOST/NAME, or the deployment file OLD.yaml. Give it in step 1, and again if the old server has moved.",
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
    abandon: bool = typer.Option(
        False,
        "--abandon",
        help="After --cut-over: go on with the old server, also if the new hosts are dead. Gives up the writes "
        "that it lacks.",
    ),
    sample: float = typer.Option(
        0,
        "--sample",
        min=0,
        metavar="SECONDS",
        help="Watch the old server's commands with MONITOR for this many seconds, and list those that a Cluster "
        "would refuse. Default: do not watch them.",
    ),
    copy: bool = typer.Option(
        False,
        "--copy",
        help="Copy key by key, even if replication is possible. The old server does not fork.",
    ),
    write_settings: bool = typer.Option(
        False,
        "--write-settings",
        help="Only write the old server's settings that applications notice into the deployment file. Copy no keys.",
    ),
    accept_loss: bool = typer.Option(
        False,
        "--accept-loss",
        help="Go on although keys or writes can be lost: the old server has lost keys, has accepted writes after "
        "--cut-over, or does not answer to --cancel; or the next primary has too little memory.",
    ),
    reveal: bool = typer.Option(False, "--reveal", help="Show the password in the lines for a Compose file."),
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
    refuse_data_files("migrate", [source], into)
    is_file = "://" not in source and source.endswith((".yaml", ".yml"))
    given = [
        bool(source) and not (abandon or (is_file and (finish or cancel))),
        cut_over,
        back,
        finish,
        cancel,
        abandon,
    ]
    if given.count(True) != 1:
        raise UsageError(
            tr("give exactly one of: the old server, --cut-over, --back, --finish, --cancel or --abandon"),
            where="redkeep migrate",
            next=tr("to start: {migrate}", migrate=Run("migrate", "redis://HOST:6379")),
        )
    if (copy or write_settings) and not given[0]:
        option = "--copy" if copy else "--write-settings"
        raise UsageError(
            tr("{option} belongs to the first step, which needs the old server", option=option),
            where="redkeep migrate",
            next=Run("migrate", "redis://HOST:6379", option),
        )
    spec = load_spec(into)
    from redkeep.migrate import command
    from redkeep.migrate.oldside import Choices
    from redkeep.model.events import Note
    from redkeep.usecases import partners

    can_ask = not yes and sys.stdin.isatty() and sys.stderr.isatty()
    goals: Final = ("start", "cut-over", "back", "finish", "cancel", "abandon")
    choices = Choices(
        goals[given.index(True)],
        sample,
        copy,
        "yes" if write_settings else "ask" if can_ask else "no",
        accept_loss,
        reveal,
    )

    async def use_case(approve: Approve, emit: Emit) -> MigrationResult:
        url, login = "" if is_file else source, access
        old = (load_spec(Path(source)), Path(source)) if is_file else None
        try:
            if old and given[0]:
                url, login = await partners.open_source(old, (spec, into), access, approve, emit)
            result = await command.migrate(spec, into, url, login, choices, approve=approve, emit=emit)
            if result.phase == "finished" and result.container and spec.backup:
                from redkeep.backup.first import back_up_migrated

                result = replace(result, backup=await back_up_migrated(spec, into, approve, emit))
            return result
        finally:
            if (path := old[1] if old else partners.remembered_source(spec, into)) and not (cut_over or back):
                try:
                    await partners.close_source(
                        old or (load_spec(path), path), (spec, into), choices.goal, approve, emit
                    )
                except RedkeepError as error:
                    emit(
                        Note(
                            tr(
                                "warning: the firewalls of {file} might still be open: {reason}",
                                file=path,
                                reason=error.what,
                            )
                        )
                    )

    result = run(use_case, yes=yes, applications_ready=applications_ready)
    from redkeep.cli.migratereport import migration_text, settings_text

    if result.phase == "settings-written":
        show(result, json, lambda written: settings_text(written, source, access, copy=copy))
    else:
        show(result, json, lambda migrated: migration_text(migrated, cluster=spec.mode == "cluster"))
    # Keys that are copied one by one can differ until --cut-over copies the latest changes.
    return 1 if result.different and not (result.copied or abandon) else 0
