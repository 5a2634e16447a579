"""``redkeep destroy``"""

from __future__ import annotations

import shlex

import typer

from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption, YesOption
from redkeep.cli.output import bullets, out, out_json, wrapped
from redkeep.cli.running import run
from redkeep.messages import tr
from redkeep.model.advice import again


def destroy(
    delete_data: bool = typer.Option(
        False, "--delete-data", help="Also delete the data. This cannot be undone."
    ),
    yes: YesOption = False,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Stop the servers and remove them from their hosts.

    Example: redkeep destroy

    The servers' data is kept in a folder on each host, unless you add --delete-data. With 'persistence: none',
    the keys are lost.

    Folders that were kept earlier are listed, and never deleted.
    """
    spec = load_spec(file)
    from redkeep.backup.sftp.leaving import leave_store
    from redkeep.messages.lists import listed
    from redkeep.migrate.destroying import leave_migration
    from redkeep.model.grouping import by_key
    from redkeep.usecases.destroy import destroy as use_case

    result = run(
        lambda approve, emit: use_case(
            spec,
            file,
            approve=approve,
            emit=emit,
            leave_migration=leave_migration,
            leave_store=leave_store,
            delete_data=delete_data,
        ),
        yes=yes,
    )
    if json:
        out_json(result.as_json())
    else:
        for host, data_folder in sorted(result.kept.items()):
            kept = (
                tr("; their data is in {data_folder}", data_folder=data_folder)
                if spec.rdb or spec.aof
                else tr(
                    "; their files are in {data_folder}, without the current keys", data_folder=data_folder
                )
            )
            out(tr("{host}: servers removed", host=host) + (kept if data_folder else ""))
        for host, folders in sorted(result.earlier.items()):
            out(
                tr(
                    "{host}: data of servers that were removed earlier is still in {folders}",
                    host=host,
                    folders=", ".join(folders),
                )
            )
            if delete_data:
                command = shlex.join(["rm", "-r", *folders])
                out(tr("To delete that too, run on {host} as root:", host=host) + f"\n  {command}")
        for lines, hosts in by_key(
            (tuple(lines), host) for host, lines in sorted(result.stays.items())
        ).items():
            out(wrapped(tr("This stays on {hosts}:", hosts=listed(hosts))) + "\n" + bullets(lines))
        for host, reason in sorted(result.unreached.items()):
            out(
                tr(
                    "{host}: not reached ({reason}); run {command} again when the host is back",
                    host=host,
                    reason=reason,
                    command=again(),
                )
            )
    return 1 if result.unreached else 0
