"""``redkeep backup`` and its subcommands."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption, OwnerOption, YesOption
from redkeep.cli.output import out, out_json, show, wrapped
from redkeep.cli.running import run
from redkeep.errors import UsageError
from redkeep.messages import tr, trn
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.backup.backups import Backup
    from redkeep.backup.rehearsal import Rehearsal

backup = typer.Typer(
    name="backup",
    help="Take encrypted backups, and let the engine verify each.\n\nExample: redkeep backup now",
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    add_completion=False,
    no_args_is_help=True,
)


@backup.command("now")
def now(file: FileOption = DEFAULT_FILE, json: JsonOption = False) -> None:
    """Take a backup, and let the engine verify it.

    Example: redkeep backup now

    A replica of each shard sends the snapshot. If no replica is healthy, the primary sends it.
    This also works if the hosts' disks are full. A restore stops a running backup.
    """
    spec = load_spec(file)
    from redkeep.backup.create import take

    taken = run(lambda approve, emit: take(spec, file, approve=approve, emit=emit))
    show(
        taken,
        json,
        lambda taken: tr(
            "{backup}  {summary}, {seconds:.0f} s",
            backup=taken.backup.id,
            summary=_summary(taken.backup),
            seconds=taken.seconds,
        ),
    )
    if not taken.backup.verified:
        if not json:
            out(tr("When the cause is corrected: {command}", command=Run("backup verify", taken.backup.id)))
        raise typer.Exit(1)


@backup.command("list")
def list_(file: FileOption = DEFAULT_FILE, json: JsonOption = False) -> None:
    """List the stored backups, newest first.

    Example: redkeep backup list

    Shows each backup's kind (scheduled, manual, or the safety backup of a restore) and its owner: the hosts that took
    it. For each owner, also shows the times that 'redkeep restore --at' accepts.
    """
    spec = load_spec(file)
    from redkeep.backup.create import list_backups
    from redkeep.cli.backuplist import list_json, list_text

    catalog = run(lambda approve, emit: list_backups(spec, file, approve=approve, emit=emit))
    if json:
        out_json(list_json(catalog))
    else:
        out(list_text(catalog, spec))


@backup.command("verify")
def verify(
    backup_id: str = typer.Argument(
        "", metavar="[ID]", help="Backup to verify (see 'redkeep backup list'). Default: the newest."
    ),
    owner: OwnerOption = "",
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> None:
    """Test a backup: read it back, and let the engine check it.

    Example: redkeep backup verify

    This runs on the hosts. If a host has memory for a second copy of the keys, a temporary server loads them too.
    """
    spec = load_spec(file)
    from redkeep.backup.create import verify as use_case

    result = run(lambda approve, emit: use_case(spec, file, backup_id, owner, approve=approve, emit=emit))
    show(result, json, lambda _: f"{result.id}  {_summary(result)}")


@backup.command("rehearse")
def rehearse(
    backup_id: str = typer.Argument(
        "",
        metavar="[ID]",
        help="Backup to load (see 'redkeep backup list'). Default: what new hosts would restore if all hosts were lost.",
    ),
    at: str = typer.Option("", "--at", metavar="TIME", help="Load the keys as they were at this time."),
    owner: OwnerOption = "",
    server: Path | None = typer.Option(
        None,
        "--server",
        help="The redis-server or valkey-server program that loads the backup. Default: one that Redkeep downloads.",
    ),
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> None:
    """Rehearse the loss of all hosts, without changing anything.

    Example: redkeep backup rehearse

    Restores a backup into temporary servers on this computer, and shows what came back and how long it took. Nothing is
    written to the store or the hosts. It needs the deployment file, the store's access keys, and the backup key: set
    REDKEEP_BACKUP_KEY to test the key that you saved. If this computer cannot read the store, a host reads it.
    """
    spec = load_spec(file)
    from redkeep.backup.rehearsal import rehearse as use_case
    from redkeep.backup.typedtime import parse_time

    if at and backup_id:
        raise UsageError(
            tr("an ID and --at cannot be combined"), where=backup_id, next=tr("leave one of them out")
        )
    second = parse_time(at, datetime.now(UTC)) if at else None
    result = run(
        lambda approve, emit: use_case(
            spec, file, id_=backup_id, second=second, owner=owner, server=server, approve=approve, emit=emit
        )
    )
    show(result, json, _rehearsal_text)


@backup.command("claim")
def claim(yes: YesOption = False, file: FileOption = DEFAULT_FILE, json: JsonOption = False) -> None:
    """Declare that these hosts have the deployment's data.

    Example: redkeep backup claim

    From then on, 'redkeep restore' uses their backups, here and on hosts that replace them. You need this if you do not
    want the data of earlier hosts, or if you moved to these hosts while the earlier ones still ran. Nothing is deleted.
    """
    spec = load_spec(file)
    from redkeep.backup.backups import short
    from redkeep.backup.create import claim as use_case

    owner = short(
        run(lambda approve, emit: use_case(spec, file, approve=approve, emit=emit), yes=yes).installation
    )
    show(
        {"owner": owner},
        json,
        lambda _: tr("A restore uses the backups of these hosts (owner {owner}).", owner=owner),
    )


@backup.command("key")
def key(
    replace: bool = typer.Option(
        False,
        "--replace",
        help="Make the key in REDKEEP_BACKUP_KEY the deployment's key. Then run 'redkeep apply'. The previous key is "
        "kept in the local state.",
    ),
    yes: YesOption = False,
    file: FileOption = DEFAULT_FILE,
) -> None:
    """Print the key that encrypts the backups. Keep it safe.

    Example: redkeep backup key

    If all hosts are lost, put this key into the environment variable REDKEEP_BACKUP_KEY before you run
    'redkeep apply' for the new hosts. If you forgot that, use --replace.
    """
    spec = load_spec(file)
    from redkeep.backup.create import key as print_key
    from redkeep.backup.create import replace_key

    use_case = replace_key if replace else print_key
    out(run(lambda approve, emit: use_case(spec, file, approve=approve), yes=yes))


def _rehearsal_text(result: Rehearsal) -> str:
    from redkeep.backup.backups import local_time
    from redkeep.model.typed.sizes import human

    count = trn("{count:,} key", "{count:,} keys", result.keys)
    details = [
        tr("Memory for the keys: {memory}", memory=human(result.memory)),
        result.databases.keys() - {0}
        and tr("Keys by database: ")
        + ", ".join(f"{number}: {n:,}" for number, n in result.databases.items()),
        result.libraries and tr("Function libraries: {libraries}", libraries=result.libraries),
        result.expired and tr("Keys that have expired since: {expired:,}", expired=result.expired),
        tr(
            "Time: {seconds:.1f} s, with {download_seconds:.1f} s for the download",
            seconds=result.seconds,
            download_seconds=result.download_seconds,
        ),
    ]
    return "\n".join(
        [
            tr(
                "{keys} came back, from {time} (owner {owner})",
                keys=count,
                time=local_time(result.backup.time),
                owner=result.backup.owner,
            ),
            *(wrapped(line, "  ", "    ") for line in details if isinstance(line, str)),
            tr("Nothing was changed. A restore also takes time to copy the keys to the hosts."),
        ]
    )


def _summary(result: Backup) -> str:
    from redkeep.model.typed.sizes import human

    status = (
        tr("verified, {count:,} keys", count=result.keys) if result.keys is not None else tr("NOT VERIFIED")
    )
    if result.has_duplicate_slots:
        status += tr(
            ": it contains old values from a former primary. Take a new backup: {backup_now}",
            backup_now=Run("backup now"),
        )
    return tr("{status}, {size} stored", status=status, size=human(result.bytes))
