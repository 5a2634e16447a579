"""``redkeep restore``"""

from __future__ import annotations

import os
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from redkeep.cli.datafiles import refuse_data_files
from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption, OwnerOption, YesOption, chosen_keys
from redkeep.cli.output import clean, err, out, out_json, wrapped
from redkeep.cli.restorereport import restore_lines
from redkeep.cli.running import run
from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.keys.typedpatterns import from_argument
from redkeep.model.typed.sizes import parse_duration

if TYPE_CHECKING:
    from redkeep.backup.restore.request import Restored, RestoreOptions
    from redkeep.model.deploymentfile.spec import Spec

_MAX_LIFETIME_S = 3650 * 86400


def restore(
    backup_id: str = typer.Argument(
        "",
        metavar="[ID]",
        help="Backup to restore (see 'redkeep backup list'). "
        "Default: the newest that is not empty, damaged or a safety backup.",
    ),
    at: str = typer.Option(
        "",
        "--at",
        metavar="TIME",
        help="Restore the keys as they were at this time, such as 14:03:05, '10 minutes ago', 'yesterday 14:03' or "
        "2026-12-24T14:03:05. Writes in that second are included. Local time, unless you add UTC or an offset like "
        "+08:00.",
    ),
    owner: OwnerOption = "",
    keys: list[str] | None = typer.Option(
        None,
        "--keys",
        metavar="PATTERN",
        help="Restore only keys that match this pattern, such as 'cart:*'. Other keys stay as they are, also "
        "matching keys that are not in the backup. Default: all keys. Repeatable.",
    ),
    prefix: str = typer.Option(
        "",
        "--prefix",
        metavar="TEXT",
        help="With --keys: add this text to the start of each key name, so that no current key is overwritten.",
    ),
    replace: bool = typer.Option(
        False, "--replace", help="With --prefix: overwrite keys that have the new names already."
    ),
    allow_eviction: bool = typer.Option(
        False,
        "--allow-eviction",
        help="With --keys: restore even if the servers must evict other keys to make room.",
    ),
    keep_expired: str = typer.Option(
        "",
        "--keep-expired",
        metavar="DURATION",
        help="Also restore the keys that have expired since the backup, with this time to live: 1h, 7d or forever. "
        "Default: leave them out.",
    ),
    no_safety_copy: bool = typer.Option(
        False, "--no-safety-copy", help="Do not save the current keys first. The restore cannot be undone."
    ),
    into: Path | None = typer.Option(
        None, "--into", metavar="FILE", help="Restore into another deployment, described by this file."
    ),
    output: Path | None = typer.Option(
        None, "--out", metavar="FILE", help="Write the keys to this new RDB file, and change no deployment."
    ),
    server: Path | None = typer.Option(
        None,
        "--server",
        help="The redis-server or valkey-server program that loads the backup on this computer. Implies --here. "
        "Default: one that Redkeep downloads.",
    ),
    here: bool = typer.Option(
        False,
        "--here",
        help="Load the backup on this computer, and send the keys over SSH. Default: the hosts do it.",
    ),
    follow: bool = typer.Option(
        False,
        "--follow",
        help="Show the progress of the restore that the hosts run, or the result of the last one.",
    ),
    cancel: bool = typer.Option(False, "--cancel", help="Stop the restore that the hosts run."),
    yes: YesOption = False,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Restore all keys, or selected keys, from a backup.

    Example: redkeep restore 20261222-193624

    Redkeep first saves the current keys, so that you can undo the restore. The hosts do the work. Stay connected until
    the command says that this computer may go offline. Applications are refused until all keys are back.
    Primaries restart to load a large backup. The backup may come from a deployment with another mode or number of shards.

    If the deployment file has a backup schedule (the key 'every'), Redkeep also stores the writes between two backups.
    Use --at to restore the data of a given time. Without --at, you get the data from the time of the backup.

    Exception: new hosts restore the backups of the hosts that they replace. If you give no ID, Redkeep then also
    restores all writes that were stored later.
    """
    refuse_data_files("restore", [backup_id], into or file)
    spec = load_spec(file)
    from redkeep.backup.restore.command import restore as restore_backup
    from redkeep.backup.restore.request import RestoreOptions
    from redkeep.backup.typedtime import parse_time

    if follow or cancel:
        others = (backup_id, at, owner, keys, prefix, replace, allow_eviction, keep_expired, no_safety_copy)
        if any((*others, into, output, server, here, follow and cancel)):
            option = "--follow" if follow else "--cancel"
            hint = Run("restore", option, file=into or file)
            raise UsageError(
                tr("{option} takes no ID and no other choices", option=option),
                where="redkeep restore",
                next=hint,
            )
        return _follow(spec, file, yes=yes, json=json) if follow else _cancel(spec, file, yes=yes, json=json)
    if at and backup_id:
        raise UsageError(
            tr("an ID and --at cannot be combined"), where=backup_id, next=tr("leave one of them out")
        )
    if into and output:
        raise UsageError(
            tr("--into and --out cannot be combined"), where=str(output), next=tr("leave one of them out")
        )
    if prefix and not keys:
        raise UsageError(tr("--prefix needs --keys"), where=prefix, next=tr("add --keys '*' for all keys"))
    if (replace or allow_eviction) and not keys:
        option = "--replace" if replace else "--allow-eviction"
        raise UsageError(
            tr("{option} needs --keys", option=option),
            where="redkeep restore",
            next=tr("leave {option} out", option=option),
        )
    if output and not os.access(output.parent, os.W_OK):
        raise UsageError(
            tr("the file's folder is not writable"),
            where=str(output),
            next=tr("name another file"),
        )
    point_in_time = parse_time(at, datetime.now(UTC)) if at else None
    if point_in_time is not None:
        moment = datetime.fromtimestamp(point_in_time, UTC)
        err(tr("--at means {local} ({moment2:%H:%M:%S} UTC)", local=moment.astimezone(), moment2=moment))
    other_deployment = (load_spec(into), into) if into else None
    match, prefix = chosen_keys(keys or [], "redkeep restore"), from_argument(prefix, is_pattern=False)
    options = RestoreOptions(
        *(backup_id, point_in_time, match, prefix, other_deployment, output, server),
        expired_lifetime_ms=_lifetime_ms(keep_expired),
        replace=replace,
        allow_eviction=allow_eviction,
        safety_copy=not no_safety_copy,
        owner=owner,
        here=here,
        yes=yes,
    )
    result = run(
        lambda approve, emit: restore_backup(spec, file, options, approve=approve, emit=emit), yes=yes
    )
    return _show(result, options, into or file, json=json)


def _follow(spec: Spec, file: Path, *, yes: bool, json: bool) -> int:
    from redkeep.backup.restore.follow import follow_last

    result, options = run(lambda approve, emit: follow_last(spec, file, approve=approve, emit=emit), yes=yes)
    return _show(result, options, file, json=json)


def _cancel(spec: Spec, file: Path, *, yes: bool, json: bool) -> int:
    from redkeep.backup.restore.follow import stop

    stopped = run(lambda approve, _: stop(spec, file, approve=approve), yes=yes)
    command = clean(stopped.command)
    if json:
        unfinished = stopped.keys_missing or stopped.changed
        next_ = stopped.command if unfinished else ""
        out_json({"cancelled": not stopped.completed, "changed": stopped.changed, "next": next_ or None})
    elif stopped.completed:
        out(
            tr("The restore had ended already. For its result: {restore}", restore=Run("restore", "--follow"))
        )
    elif stopped.filled:
        out(tr("The restore is stopped. All keys were back already."))
        out(tr("Finishing it deletes nothing: {command}", command=command))
    elif stopped.keys_missing:
        out(
            wrapped(
                tr(
                    "The restore is stopped. Keys may be missing, and applications are refused until it is finished."
                )
            )
        )
        out(tr("To finish it: {command}", command=command))
    elif not stopped.changed:
        out(tr("The restore is stopped. It has changed no key."))
    else:
        out(tr("The restore is stopped. It may have restored a part of the keys."))
        if command:
            out(tr("To restore all of them: {command}", command=command))
    return 0


def _show(result: Restored, options: RestoreOptions, file: Path, *, json: bool) -> int:
    if json:
        out_json(result.as_json())
    else:
        out("\n".join(restore_lines(result, options, file)))
    harmed = result.different or result.refused_libraries or (result.evicted and not options.allow_eviction)
    return 1 if harmed or result.doubtful or (options.match and not result.keys) else 0


def _lifetime_ms(text: str) -> int:
    from redkeep.backup.expired import FOREVER

    if text.lower() in ("", "forever"):
        return FOREVER if text else 0
    with suppress(ValueError):
        if 1 <= (seconds := parse_duration(text)) <= _MAX_LIFETIME_S:
            return int(seconds) * 1000
    raise UsageError(
        tr("not a time to live: {text}", text=text),
        where="--keep-expired",
        next=tr("write 1s to 3650d, such as 1h; or forever"),
    )
