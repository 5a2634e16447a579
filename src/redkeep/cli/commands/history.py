"""``redkeep history``"""

from __future__ import annotations

import time
from pathlib import Path

import typer

from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption
from redkeep.cli.output import show, wrapped_lines
from redkeep.cli.inputs import run
from redkeep.cli.target import TargetArgument, load_deployment
from redkeep.errors import RedkeepError


def history(
    target: TargetArgument = "",
    days: float = typer.Option(30, metavar="DAYS", help="Number of past days to show.", min=0),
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

    Shows what redkeep watch has recorded on this computer for the same deployment file or URL. For times when redkeep
    watch was not running, it shows events from the server and host logs.

    Example: redkeep history --days 7
    """
    spec = load_deployment(target, file)
    from redkeep.watch.history import read
    from redkeep.watch.historyreport import events_during, gaps, history_text
    from redkeep.watch.texts import incident_json

    since = time.time() - days * 86400
    if compare:
        from redkeep.watch.comparing import OutageRecord, table, verdict

        is_url = "://" in compare
        path = file if is_url else Path(compare)
        other = load_deployment(compare if is_url else "", path)
        both = [OutageRecord.of(file, spec.name, since), OutageRecord.of(path, other.name, since)]
        document = {"deployments": [record.as_json() for record in both], "verdict": verdict(*both)}
        show(document, json, lambda _: table(*both))
        return
    incidents, watched = read(file, spec.name, since)
    logged, unread_logs = [], []
    if unwatched := gaps(watched, since):
        from redkeep.usecases.log import log

        hours = (time.time() - unwatched[0][0]) / 3600
        try:
            timeline = run(lambda approve, emit: log(spec, file, hours=hours, approve=approve))
            logged, unread_logs = events_during(unwatched, timeline.events), list(timeline.missing)
        except RedkeepError as error:
            unread_logs = [error.what]
    text = history_text(spec.name, incidents, watched, days, logged)
    text += "".join(f"\nLogs not read: {reason}" for reason in unread_logs)
    events = [*map(incident_json, incidents), *(event.as_json() | {"kind": "log"} for event in logged)]
    events.sort(key=lambda event: event["time"])
    show({"events": events, "missing": unread_logs}, json, lambda _: wrapped_lines(text))
