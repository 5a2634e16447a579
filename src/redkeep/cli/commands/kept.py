"""``redkeep kept`` and its subcommands."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

from redkeep.cli import keptreport
from redkeep.cli.commandline import Group
from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption, YesOption, chosen_keys
from redkeep.cli.output import CommandLineError, show
from redkeep.cli.running import INCOMPLETE, run
from redkeep.messages import tr
from redkeep.model.advice import SUBJECT, Run


class _ListByDefault(Group):
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if not args or (args[0].startswith("-") and args[0] not in ctx.help_option_names):
            args = ["list", *args]
        return super().parse_args(ctx, args)


kept = typer.Typer(
    name="kept",
    cls=_ListByDefault,
    help="Find and restore writes that a failover or a crash dropped.\n\nExample: redkeep kept\n\n"
    "Before a server replaces its data with another server's, its host keeps the old files for 7 days. "
    "Without a subcommand, this lists them.",
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    add_completion=False,
)

IdsArgument = Annotated[
    list[str] | None, typer.Argument(metavar="[ID]...", help="Kept copies (see 'redkeep kept list').")
]
AllOption = Annotated[bool, typer.Option("--all", help="All copies that 'redkeep status' reports.")]
KeysOption = Annotated[
    list[str] | None,
    typer.Option(
        "--keys", metavar="PATTERN", help="Only keys that match this pattern, such as 'order:*'. Repeatable."
    ),
]
AllKeysOption = Annotated[
    bool,
    typer.Option(
        "--all-keys", help="Also keys that the deployment has deleted or changed after the failover."
    ),
]
ServerOption = Annotated[
    Path | None,
    typer.Option(
        "--server",
        help="The redis-server or valkey-server program that loads the old files on this computer. Default: one that "
        "Redkeep downloads.",
    ),
]


@kept.command("list")
def list_(file: FileOption = DEFAULT_FILE, json: JsonOption = False) -> None:
    """List the kept copies, and the times of the writes that may be missing.

    Example: redkeep kept list
    """
    spec = load_spec(file)
    from redkeep.kept.records import list_copies

    listing = run(lambda approve, emit: list_copies(spec, file, approve=approve))
    show(listing, json, lambda _: keptreport.listing_text(listing))


@kept.command("show")
def show_(
    ids: IdsArgument = None,
    all_: AllOption = False,
    keys: KeysOption = None,
    all_keys: AllKeysOption = False,
    limit: int = typer.Option(20, "--limit", help="Number of keys to print. 0 and --json print all.", min=0),
    server: ServerOption = None,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """List the keys that differ between a kept copy and the deployment.

    Example: redkeep kept show sz-1:6379/20260301-021545

    The old files are downloaded to this computer, and loaded into a temporary server. That needs as much memory as
    the keys of one shard. Nothing on the hosts is changed.
    """
    chosen, spec = _chosen("show", ids, all_), load_spec(file)
    from redkeep.backup.storedwrites import stored_writes
    from redkeep.kept import recovery

    match = chosen_keys(keys or ["*"], "redkeep kept show")
    request = recovery.Request(chosen, stored_writes, match, server, all_keys=all_keys)
    result = run(lambda approve, emit: recovery.show(spec, file, request, approve=approve, emit=emit))
    show(result, json, lambda _: keptreport.differences_text(result, request, limit))
    return 0 if result.complete else INCOMPLETE


@kept.command("restore")
def restore(
    ids: IdsArgument = None,
    all_: AllOption = False,
    keys: KeysOption = None,
    all_keys: AllKeysOption = False,
    replace: bool = typer.Option(
        False, "--replace", help="Also overwrite keys that have another value or expiry now. Needs one ID."
    ),
    server: ServerOption = None,
    yes: YesOption = False,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Write back the keys of a kept copy that the deployment lacks.

    Example: redkeep kept restore sz-1:6379/20260301-021545 --keys 'order:*'

    A key that may have been deleted on purpose comes back only if --keys names it.
    Applications can keep running. The command refuses if a server
    has too little memory left, so that no other key is evicted.
    """
    chosen, spec = _chosen("restore", ids, all_), load_spec(file)
    from redkeep.backup.storedwrites import stored_writes
    from redkeep.kept import recovery

    request = recovery.Request(
        chosen,
        stored_writes,
        chosen_keys(keys or ["*"], "redkeep kept restore"),
        server,
        replace,
        all_keys,
        is_selection="--keys" in SUBJECT.get().options,
    )
    result = run(
        lambda approve, emit: recovery.restore(spec, file, request, approve=approve, emit=emit), yes=yes
    )
    show(result, json, lambda _: keptreport.restored_text(result, request))
    return 0 if result.complete else INCOMPLETE


@kept.command("undo")
def undo(
    time: str = typer.Argument(
        ..., metavar="TIME", help="The restore to undo, as 'redkeep kept restore' has printed it."
    ),
    server: ServerOption = None,
    yes: YesOption = False,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> None:
    """Take back the keys that 'redkeep kept restore' has written.

    Example: redkeep kept undo 20260301-093000-123456

    Added keys are deleted, and overwritten values come back. Keys that have changed since stay as they are.
    """
    spec = load_spec(file)
    from redkeep.kept.undo import undo as use_case

    result = run(
        lambda approve, emit: use_case(spec, file, time, server, approve=approve, emit=emit), yes=yes
    )
    show(result, json, keptreport.undone_text)


@kept.command("dismiss")
def dismiss(
    ids: IdsArgument = None,
    all_: AllOption = False,
    yes: YesOption = False,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> None:
    """End the notice about a kept copy, and delete its old files.

    Example: redkeep kept dismiss sz-1:6379/20260301-021545
    """
    chosen, spec = _chosen("dismiss", ids, all_), load_spec(file)
    from redkeep.kept import records

    result = run(lambda approve, emit: records.dismiss(spec, file, chosen, approve=approve), yes=yes)
    show(result, json, keptreport.dismissed_text)


def _chosen(command: str, ids: list[str] | None, all_: bool) -> list[str]:
    where = f"redkeep kept {command}"
    if bool(ids) == all_:
        raise CommandLineError(
            tr("give either the ID of a kept copy or --all"), where=where, next=Run("kept list")
        )
    return ids or []
