"""``rescue mysql`` and ``rescue postgres``: dump the databases of a lost server."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any

import typer

from redkeep.cli.options import JsonOption, MountOption, PartitionOption, SourceArgument
from redkeep.cli.output import clean, show
from redkeep.cli.session import INCOMPLETE, run
from redkeep.model.sizes import human as size

_MAX_LINES = 40  # per list; --json has all


def command(kind: str, name: str) -> Callable[..., int]:
    """Builds the command for one database. ``kind``: see ``rescue/databases/job.py``. ``name``: shown in the help."""

    def dump(
        source: SourceArgument,
        out: Annotated[Path, typer.Option("--out", metavar="FOLDER", help="New folder for the dumps.")],
        datadir: str = typer.Option(
            "", "--datadir", metavar="PATH", help="Path of the data folder on the disk."
        ),
        server: str = typer.Option(
            "",
            "--server",
            metavar="FOLDER",
            help="Unpacked database server to use instead of an installed one.",
        ),
        patience: float = typer.Option(
            300,
            "--patience",
            min=1,
            metavar="SECONDS",
            help="Give up after this many seconds without progress.",
        ),
        again: bool = typer.Option(False, "--again", help="Repeat dumps that already exist."),
        partition: PartitionOption = "",
        mount: MountOption = False,
        json: JsonOption = False,
    ) -> int:
        from redkeep.rescue.isolation import run_isolated

        options = {
            "source": str(source),
            "out": str(out),
            "datadir": datadir,
            "server": server,
            "again": again,
        }
        options |= {"kind": kind, "partition": partition, "mount": mount, "patience": patience}
        result = run(
            lambda approve, emit: run_isolated("redkeep.rescue.databases.job:job", options, emit, approve)
        )
        show(result, json, _text)
        return 0 if result["complete"] else INCOMPLETE

    dump.__doc__ = f"""Dump {name} databases from a copy of their files.

    Reports for each table whether it is complete. Exit status 1: data is missing.

    Example: redkeep rescue {kind} /mnt/old --out dumps
    """
    return dump


def _text(d: dict[str, Any]) -> str:
    """Formats the result. Names come from an untrusted disk and are escaped."""
    from redkeep.cli.rescuereport import binary_logs_text, missing_data_text, paragraphs

    parts = [missing_data_text(d), _heading(d), *map(_schema, d["schemas"])]
    parts.append(_list("LEFT OUT", d["left_out"]))
    parts.append(_list("READ BEFORE YOU LOAD: an intruder may have left something there", d["look_at"]))
    parts.append(binary_logs_text([d.get("binary_logs", "")]))
    lines = [f"{clean(d['out'])} has the dumps, and this report in rescue.json."]
    if any(schema["dump"] for schema in d["schemas"]):
        lines += [
            "Load each file of data/, then compare on that server:",
            f"  {d['load']}",
            f"  {d['verify']}",
        ]
    if any(schema["uncertain_dump"] for schema in d["schemas"]):
        lines.append("Tables in uncertain/ are not exact: check them before you load them.")
    parts.append("\n".join(lines))
    return paragraphs(parts)


def _heading(d: dict[str, Any]) -> str:
    original, count = d["was"], d["tables"]
    total = sum(count.values())
    lines = [
        f"{clean(d['datadir'])}: written by {original['flavor']} {clean(original['version'])}, "
        f"{original['state']} ({clean(original['why'])})"
    ]
    lines.append(
        f"read by {clean(d['server'])} {d['way']}".rstrip()
        + f"; {size(original['bytes'])}; {d['seconds']:.1f} s"
    )
    reasons = dict.fromkeys(attempt["why"] for attempt in d["refused"])
    lines += [f"  the server did not start at a lower recovery level: {clean(why)}" for why in reasons]
    exact = f"all {total} tables are exact" if total else "no table was found"
    if d["complete"]:
        lines.append(f"COMPLETE: {exact}")
    elif count["exact"] == total:
        lines.append(f"PARTIAL: {exact}, and not everything was read (below)")
    else:
        lines.append(
            f"PARTIAL: of {total} tables " + ", ".join(f"{n} {state}" for state, n in count.items() if n)
        )
    lines += [f"hint: {clean(d['hint'])}"] if d["hint"] else []
    lines += ["this dump exists already; --again repeats it"] if d["again"] else []
    return "\n".join(lines)


def _schema(schema: dict[str, Any]) -> str:
    tables = sorted(schema["tables"], key=lambda table: table["state"] == "exact")
    proven = sum(table["rows"] or 0 for table in tables if table["state"] == "exact")
    lines = [f"{clean(schema['name'])}: {len(tables)} tables, {proven:,} rows proven"]
    width = min(max((len(clean(table["name"])) for table in tables), default=0), 40)
    for table in tables[:_MAX_LINES]:
        rows = "" if table["rows"] is None else f"  {table['rows']:,} rows"
        lines.append(
            f"  {clean(table['name']).ljust(width)}  {table['state']}{rows}  {clean(table['why'])}".rstrip()
        )
    return "\n".join(lines + _more(len(tables)))


def _list(title: str, items: list[dict[str, str]]) -> str:
    lines = [f"  {clean(item['what'])}: {clean(item['why'])}" for item in items[:_MAX_LINES]]
    return "\n".join([f"{title} ({len(items)})", *lines, *_more(len(items))]) if items else ""


def _more(count: int) -> list[str]:
    return [f"  and {count - _MAX_LINES} more, in --json and rescue.json"] if count > _MAX_LINES else []
