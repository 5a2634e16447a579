"""``redkeep history``"""

from __future__ import annotations

import time
from pathlib import Path

import typer

from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption
from redkeep.cli.output import show, wrapped_lines
from redkeep.cli.session import run
from redkeep.cli.target import TargetArgument, load_deployment


def history(
    target: TargetArgument = "",
    days: float = typer.Option(30, metavar="DAYS", help="How far back to look.", min=0),
    compare: str = typer.Option(
        "",
        metavar="FILE|URL",
        help="Compare the outages with those of another deployment.",
        show_default=False,
    ),
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> None:
    """Show when writes failed, for how long, and why.

    Needs redkeep watch to run on this machine, with the same deployment file or URL. For times in which it had
    stopped, shows events from the logs of the servers and hosts.

    Example: redkeep history --days 7
    """
    spec = load_deployment(target, file)
    from redkeep.watch import texts
    from redkeep.watch.history import gap_events, read

    since = time.time() - days * 86400
    if compare:
        from redkeep.watch.comparing import OutageRecord, table, verdict

        url = "://" in compare
        path = file if url else Path(compare)
        other = load_deployment(compare if url else "", path)
        both = [OutageRecord.of(file, spec.name, since), OutageRecord.of(path, other.name, since)]
        document = {"deployments": [record.as_json() for record in both], "verdict": verdict(*both)}
        show(document, json, lambda _: table(*both))
        return
    incidents, watched = read(file, spec.name, since)
    gaps = texts.gaps(watched, since)
    logs = run(lambda approve, emit: gap_events(spec, file, gaps, approve)) if gaps else None
    logged, missing = (logs.events, logs.missing) if logs else ((), ())
    lines = [
        texts.history(spec.name, incidents, watched, days, logged),
        *(f"Logs not read: {m}" for m in missing),
    ]
    text = wrapped_lines("\n".join(lines))
    events = [*map(texts.as_json, incidents), *(event.as_json() | {"kind": "log"} for event in logged)]
    events.sort(key=lambda event: event["time"])
    show({"events": events, "missing": missing}, json, lambda _: text)
