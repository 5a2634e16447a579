"""``redkeep keys``"""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import default_file, load_spec, with_adopted_password
from redkeep.cli.options import (
    FROM_OPTIONS,
    SOCKET_HELP,
    JsonOption,
    OptionalFileOption,
    OwnerOption,
    SshOption,
    with_login_options,
)
from redkeep.cli.output import err, out_json, out_verbatim
from redkeep.cli.running import run
from redkeep.errors import RedkeepError, UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.model.events import Approve, Emit
    from redkeep.model.memory.contents import KeysReport
    from redkeep.model.typed.targets import Access


@with_login_options()
def keys(
    source: str = typer.Argument(
        "",
        metavar="[TARGET|FILE.rdb]",
        help=f"{SOCKET_HELP} Or the path of an RDB file. Default: the servers of the deployment file.",
    ),
    file: OptionalFileOption = None,
    ssh: SshOption = None,
    every_key: bool = typer.Option(
        False, "--all", help="Measure every key. Default: a sample, which takes less than three seconds."
    ),
    backup: str | None = typer.Option(
        None,
        "--backup",
        metavar="ID",
        help="Describe this backup instead of the running servers. Give 'latest' for the newest one.",
    ),
    owner: OwnerOption = "",
    since: str | None = typer.Option(
        None,
        "--since",
        metavar="DURATION",
        help="Also show what has grown in this time, such as 7d. Needs backups.",
    ),
    html: Path | None = typer.Option(
        None,
        "--html",
        metavar="FILE",
        help="Also write a page with a treemap, which opens without a network.",
    ),
    server: Path | None = typer.Option(
        None,
        "--server",
        metavar="PATH",
        help="The redis-server or valkey-server that loads a file or backup. Default: the version closest to the one "
        "that wrote it.",
    ),
    access: Access = FROM_OPTIONS,
    json: JsonOption = False,
) -> None:
    """Show what fills the memory: patterns of keys, and the largest keys.

    Example: redkeep keys redis://10.0.0.5:6379

    This works with any deployment, even one that Redkeep did not create. It reads from a replica if there is one,
    changes nothing, and never shows values.
    """
    if (source or ssh) and file is not None:
        raise UsageError(
            tr("a target and a deployment file cannot be combined"),
            where="redkeep keys",
            next=tr("remove one"),
        )
    if (source or ssh) and (backup is not None or since is not None):
        what = tr(
            "--backup and --since use the backups of a deployment file, so they cannot be combined with a target"
        )
        raise UsageError(
            what, where="redkeep keys", next=tr("remove the target, and give the file with -f FILE")
        )
    if owner and backup is None:
        raise UsageError(tr("--owner is only for --backup"), where="redkeep keys", next=tr("add --backup ID"))
    if source and os.path.isfile(dump := os.path.join(source, "dump.rdb")):  # noqa: PTH113, PTH118  never raises
        as_host = "" if "/" in source else tr(", or for a host of this name: redis://{source}", source=source)
        hint = Run("keys", Path(dump)) + as_host
        raise UsageError(tr("this is a folder"), where=source, next=hint)
    if html:
        _require_page_path(html)
    since_s = None if since is None else _seconds(since)
    file = file or default_file()
    spec = None if source or ssh else load_spec(file)
    login = with_adopted_password(access, spec, file) if spec else replace(access, machines=tuple(ssh or ()))

    async def work(approve: Approve, emit: Emit) -> KeysReport:
        if spec is None and not ssh and _is_path(source):
            from redkeep.backup.keyfile import keys_of_snapshot

            return await keys_of_snapshot(Path(source), server, emit)
        from redkeep.keys import accounting
        from redkeep.model.typed.targets import parse_target

        if spec is None:
            targets = [parse_target(source, sockets=True)] if source else []
            return await accounting.keys_at(targets, login, every_key=every_key, approve=approve, emit=emit)
        if backup is not None or since_s:
            from redkeep.backup.keyhistory import keys_in_backups

            id_ = "" if backup == "latest" else backup
            return await keys_in_backups(
                spec,
                file,
                id_=id_,
                owner=owner,
                since_s=since_s,
                every_key=every_key,
                server=server,
                approve=approve,
                emit=emit,
            )
        if spec.adopted:
            from redkeep.doctor.check import targets_of_file

            return await accounting.keys_of_adopted(
                spec, file, targets_of_file(spec), login, every_key=every_key, approve=approve, emit=emit
            )
        return await accounting.keys_of_file(spec, file, every_key=every_key, approve=approve, emit=emit)

    # A closed terminal ends the command like Ctrl-C, which deletes the temporary copy of a snapshot.
    for number in (signal.SIGHUP, signal.SIGTERM):
        if signal.getsignal(number) == signal.SIG_DFL and signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
            signal.signal(number, lambda *_: signal.raise_signal(signal.SIGINT))
    report = run(work)
    if not json:
        from redkeep.cli.keysreport import report_text

        out_verbatim(report_text(report))  # before the page, because saving it can fail
    if html:
        _save(report, html)
    if json:
        out_json(report.as_json())


def _is_path(source: str) -> bool:
    """A host's name has no slash, and does not end like a data file. An address with a login is never a path."""
    from redkeep.model.typed.targets import names_socket

    with suppress(OSError):
        if names_socket(source) or Path(source).is_socket():
            return False
    if "://" in source or (not os.path.exists(source) and "@" in source):  # noqa: PTH110  never raises
        return False
    return "/" in source or source.lower().endswith((".rdb", ".gz", ".aof")) or os.path.isfile(source)  # noqa: PTH113


def _seconds(text: str) -> float:
    from redkeep.model.typed.sizes import parse_duration

    try:
        if (seconds := parse_duration(text)) > 0:
            return seconds
    except ValueError:
        pass
    raise UsageError(
        tr("not a duration: {text}", text=text),
        where="--since",
        next=tr("write a number and a unit, such as 12h or 7d"),
    )


def _require_page_path(path: Path) -> None:
    """Fails before a long scan."""
    try:
        if path.is_dir() or not path.parent.is_dir():
            problem = tr("this is a folder") if path.is_dir() else tr("its folder does not exist")
        else:
            return
    except OSError as error:
        problem = str(error.strerror)
    raise UsageError(
        tr("the page cannot be saved: {problem}", problem=problem),
        where=str(path),
        next=tr("give a name like --html keys.html"),
    )


def _save(report: KeysReport, path: Path) -> None:
    from redkeep.cli.keyspage import report_page

    try:
        # Names of keys can be secret, such as those of sessions.
        with open(
            path, "w", encoding="utf-8", errors="replace", opener=lambda p, flags: os.open(p, flags, 0o600)
        ) as page:
            page.write(report_page(report))
    except OSError as error:
        hint = tr("choose another file with --html FILE")
        raise RedkeepError(
            tr("the page cannot be saved: {problem}", problem=error.strerror), where=str(path), next=hint
        ) from None
    err(tr("The page is in {path}", path=path))
