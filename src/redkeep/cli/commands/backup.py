"""``redkeep backup`` and its subcommands."""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption
from redkeep.cli.output import out, out_json, show
from redkeep.cli.running import run

if TYPE_CHECKING:
    from redkeep.backup.backups import Backup

backup = typer.Typer(
    name="backup",
    help="Take encrypted backups, and verify that each can be loaded.\n\nExample: redkeep backup now",
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    add_completion=False,
    no_args_is_help=True,
)


@backup.command("now")
def now(file: FileOption = DEFAULT_FILE, json: JsonOption = False) -> None:
    """Take a backup, and verify that it can be loaded.

    Example: redkeep backup now

    A replica of each shard sends the snapshot. If no replica is healthy, the primary sends it.
    Nothing is written to the hosts' disks.
    """
    spec = load_spec(file)
    from redkeep.backup.create import take

    taken = run(lambda approve, emit: take(spec, file, approve=approve, emit=emit))
    show(taken, json, lambda taken: f"{taken.backup.id}  {_summary(taken.backup)}, {taken.seconds:.0f} s")


@backup.command("list")
def list_(file: FileOption = DEFAULT_FILE, json: JsonOption = False) -> None:
    """List the stored backups, newest first.

    Example: redkeep backup list
    """
    spec = load_spec(file)
    from redkeep.backup.backups import local_time, overdue
    from redkeep.backup.create import list_backups

    backups = run(lambda approve, emit: list_backups(spec, file, approve=approve, emit=emit))
    if json:
        out_json({"backups": [b.as_json() for b in backups]})
        return
    if warning := overdue(backups, spec):
        out(warning)
    out("ID (in UTC)      Taken (this computer's time)" if backups else "No backups yet: redkeep backup now")
    for b in backups:
        out(f"{b.id}  {local_time(b.time)[:16]}  {_summary(b)}")


@backup.command("verify")
def verify(
    backup_id: str = typer.Argument(
        "", metavar="[ID]", help="Backup to verify (see 'redkeep backup list'). Default: the newest."
    ),
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> None:
    """Test a backup: load it into a temporary, empty server.

    Example: redkeep backup verify

    The temporary server runs on one of the hosts, and needs as much memory as the keys of one shard.
    """
    spec = load_spec(file)
    from redkeep.backup.create import verify as use_case

    result = run(lambda approve, emit: use_case(spec, file, backup_id, approve=approve, emit=emit))
    show(result, json, lambda _: f"{result.id}  {_summary(result)}")


@backup.command("key")
def key(file: FileOption = DEFAULT_FILE) -> None:
    """Print the key that encrypts the backups. Keep it safe.

    Example: redkeep backup key

    If all hosts are lost, put this key into the environment variable REDKEEP_BACKUP_KEY before you run
    'redkeep apply' for the new hosts.
    """
    spec = load_spec(file)
    from redkeep.backup.create import key as use_case

    out(run(lambda approve, emit: use_case(spec, file, approve=approve)))


def _summary(result: Backup) -> str:
    from redkeep.model.sizes import human

    status = f"verified, {result.keys:,} keys" if result.keys is not None else "NOT VERIFIED"
    if result.has_duplicate_slots:
        status += ": it contains old values from a former primary. Take a new backup: redkeep backup now"
    return f"{status}, {human(result.bytes)} stored"
