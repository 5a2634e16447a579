"""``rescue mysql`` and ``rescue postgres``: dump the databases of a lost host."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

from redkeep.cli.commands.rescue.disk import run_job
from redkeep.cli.options import JsonOption, MountOption, PartitionOption, SourceArgument
from redkeep.cli.output import clean, show
from redkeep.cli.running import INCOMPLETE
from redkeep.errors import UsageError
from redkeep.messages import joined, tr, tr_in
from redkeep.messages.columns import left, width
from redkeep.messages.recognition import recognized
from redkeep.messages.translation import translated
from redkeep.model.typed.sizes import human

#: Maximum number of lines per list. ``--json`` has all entries.
_MAX_LINES = 40

OutOption = Annotated[Path, typer.Option("--out", metavar="FOLDER", help="New folder for the dumps.")]
DatadirOption = Annotated[
    str,
    typer.Option(
        "--datadir",
        metavar="PATH",
        help="Path of the database's data folder on the old host. Default: Redkeep searches for it.",
    ),
]
ServerOption = Annotated[
    str,
    typer.Option(
        "--server",
        metavar="FOLDER",
        help="Folder with the database's programs, such as an unpacked download. Default: the programs "
        "that are installed on this computer.",
    ),
]
PatienceOption = Annotated[
    float,
    typer.Option(
        "--patience",
        min=0.1,
        metavar="SECONDS",
        help="Stop the database server if it makes no progress for this many seconds.",
    ),
]
AgainOption = Annotated[bool, typer.Option("--again", help="Dump again, even if the dumps exist.")]


def mysql(
    source: SourceArgument,
    out: OutOption,
    datadir: DatadirOption = "",
    server: ServerOption = "",
    mysqld: str = typer.Option("", "--mysqld", hidden=True, help="Like --server, but the server program."),
    force_recovery: int = typer.Option(
        0,
        "--force-recovery",
        min=0,
        max=6,
        help="First value of innodb_force_recovery to try. Redkeep tries higher values until the server starts.",
    ),
    patience: PatienceOption = 300,
    again: AgainOption = False,
    partition: PartitionOption = "",
    mount: MountOption = False,
    json: JsonOption = False,
) -> int:
    """Dump MySQL or MariaDB databases from a copy of their files.

    Example: redkeep rescue mysql /mnt/old --out dumps

    The report says for each table whether it is complete. The exit status is 1 if data is missing.
    """
    if server and mysqld:
        raise UsageError(
            tr("--mysqld cannot be combined with --server"), where="--mysqld", next=tr("use only --server")
        )
    options = {"out": str(out), "datadir": datadir, "patience": patience, "again": again}
    options |= {"kind": "mysql", "server": server or mysqld, "first_mode": force_recovery}
    return _dump(source, partition, mount, json, options)


def postgres(
    source: SourceArgument,
    out: OutOption,
    datadir: DatadirOption = "",
    server: ServerOption = "",
    patience: PatienceOption = 300,
    again: AgainOption = False,
    partition: PartitionOption = "",
    mount: MountOption = False,
    json: JsonOption = False,
) -> int:
    """Dump PostgreSQL databases from a copy of their files.

    Example: redkeep rescue postgres /mnt/old --out dumps

    The report says for each table whether it is complete. The exit status is 1 if data is missing.
    """
    options = {"out": str(out), "datadir": datadir, "patience": patience, "again": again}
    return _dump(source, partition, mount, json, options | {"kind": "postgres", "server": server})


def _dump(source: Path, partition: str, mount: bool, json: bool, options: dict[str, object]) -> int:
    from redkeep.rescue.databases import job

    result = run_job(job.run, source, partition, mount, **options)
    show(result, json, _text)
    return 0 if result["complete"] else INCOMPLETE


def _text(document: dict[str, Any]) -> str:
    """Formats the result. Names come from an untrusted disk and are escaped."""
    from redkeep.cli.commands.rescue.report import binary_logs_text, missing_data_text, paragraphs

    document = _recognized(document) if document["again"] else document
    advice = [tr("{out} has the dumps, and this report in rescue.json.", out=clean(document["out"]))]
    if any(schema["dump"] for schema in document["schemas"]):
        advice += [
            tr("Load each file in data/ into the new server, then verify it there:"),
            f"  {document['load']}",
            f"  {document['verify']}",
        ]
    if any(schema["uncertain_dump"] for schema in document["schemas"]):
        advice.append(
            tr("Tables in uncertain/ might have missing or wrong rows: check them before you load them.")
        )
    parts = [
        missing_data_text(document),
        _heading(document),
        *map(_schema_text, document["schemas"]),
        _titled_list(tr("LEFT OUT"), document["left_out"]),
        _titled_list(
            tr("READ BEFORE YOU LOAD: an intruder might have added or changed these"), document["look_at"]
        ),
        binary_logs_text([document["binary_logs"]]),
        "\n".join(advice),
    ]
    return paragraphs(parts)


def _recognized(value: Any, key: str = "") -> Any:
    """Makes the sentences in the stored report of an earlier run translatable."""
    if isinstance(value, dict):
        return {name: _recognized(item, name) for name, item in value.items()}
    if isinstance(value, list):
        return list(map(_recognized, value))
    return recognized(value) if key in ("what", "why", "hint") else value


def _heading(document: dict[str, Any]) -> str:
    original = document["was"]  # describes the server that wrote the files
    tables_by_state = document["tables"]
    total = sum(tables_by_state.values())
    # "way" says how Redkeep had to start the server, for example with which recovery level
    server = joined(" ", filter(None, [clean(document["server"]), tr(document["way"])]))
    lines = [
        tr(
            "{datadir}: written by {flavor} {version}, {state} ({reason})",
            datadir=clean(document["datadir"]),
            flavor=original["flavor"],
            version=clean(original["version"]),
            state=tr_in("disk", original["state"]),
            reason=clean(original["why"]),
        ),
        tr(
            "read by {server}; {size}; {seconds:.1f} s",
            server=server,
            size=human(original["bytes"]),
            seconds=document["seconds"],
        ),
    ]
    reasons = dict.fromkeys(attempt["why"] for attempt in document["refused"])
    lines += [
        tr("  the server did not start at a lower recovery level: {reason}", reason=clean(why))
        for why in reasons
    ]
    summary = tr("all {count} tables are exact", count=total) if total else tr("no table was found")
    if document["complete"]:
        lines.append(tr("COMPLETE: {summary}", summary=summary))
    elif tables_by_state["exact"] == total:
        lines.append(tr("PARTIAL: {summary}, but other data could not be read (see below)", summary=summary))
    else:
        states = joined(
            ", ",
            (f"{number} " + tr_in("tables", state) for state, number in tables_by_state.items() if number),
        )
        lines.append(tr("PARTIAL: {count} tables: {states}", count=total, states=states))
    lines += [tr("hint: {hint}", hint=clean(document["hint"]))] if document["hint"] else []
    lines += [tr("this dump exists already; use --again to make a new one")] if document["again"] else []
    return joined("\n", lines)


def _schema_text(schema: dict[str, Any]) -> str:
    """Lists the tables of one database. The "exact" tables (known to be complete and unchanged) come last."""
    tables = sorted(schema["tables"], key=lambda table: table["state"] == "exact")
    exact_rows = sum(table["rows"] or 0 for table in tables if table["state"] == "exact")
    lines = [
        tr(
            "{schema}: {count} tables, {rows:,} rows in exact tables",
            schema=clean(schema["name"]),
            count=len(tables),
            rows=exact_rows,
        )
    ]
    columns = min(max((width(clean(table["name"])) for table in tables), default=0), 40)
    for table in tables[:_MAX_LINES]:
        rows = "" if table["rows"] is None else tr("  {count:,} rows", count=table["rows"])
        name, state = left(clean(table["name"]), columns), translated(tr_in("disk", table["state"]))
        lines.append(f"  {name}  {state}{rows}  {clean(table['why'])}".rstrip())
    return "\n".join(lines + _more_line(len(tables)))


def _titled_list(title: str, items: list[dict[str, str]]) -> str:
    lines = [f"  {clean(item['what'])}: {clean(item['why'])}" for item in items[:_MAX_LINES]]
    return "\n".join([f"{title} ({len(items)})", *lines, *_more_line(len(items))]) if items else ""


def _more_line(count: int) -> list[str]:
    return (
        [tr("  and {count} more, in --json and rescue.json", count=count - _MAX_LINES)]
        if count > _MAX_LINES
        else []
    )
