"""``redkeep history``"""

from __future__ import annotations

import time
from pathlib import Path

import typer

from redkeep.cli.inputs import load_target_or_file
from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption, TargetArgument
from redkeep.cli.output import show, wrapped_lines
from redkeep.cli.running import run
from redkeep.errors import RedkeepError
from redkeep.messages import tr


def history(
    target: TargetArgument = "",
    days: float = typer.Option(30, metavar="DAYS", help="Number of past days to show.", min=0),
    compare: str = typer.Option(
        "",
        metavar="FILE|URL",
        help="Compare the outages with those of another deployment. Give its deployment file or its URL.",
    ),
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> None:
    """Show when writes failed, for how long, and why.

    Example: redkeep history --days 7

    The outages come from what 'redkeep watch' has recorded on this computer for the same deployment file or URL. For
    gaps in that record, you see events from the logs of the servers and hosts. Without a watch, use 'redkeep log'.
    """
    spec = load_target_or_file(target, file)
    from redkeep.watch.alerts.texts import incident_json, wrap_with_units
    from redkeep.watch.history.report import events_during, gaps, history_text
    from redkeep.watch.history.store import read

    since = time.time() - days * 86400
    if compare:
        from redkeep.watch.history.compare import OutageRecord, table, verdict

        is_url = "://" in compare
        path = file if is_url else Path(compare)
        other = load_target_or_file(compare if is_url else "", path)
        records = [OutageRecord.of(file, spec.name, since), OutageRecord.of(path, other.name, since)]
        document = {"deployments": [record.as_json() for record in records], "verdict": verdict(*records)}
        show(document, json, lambda _: table(*records))
        return
    incidents, watched = read(file, spec.name, since)
    log_events, missing_logs = [], []
    if unwatched := gaps(watched, since):
        from redkeep.usecases.log import log

        first_gap_start, _ = unwatched[0]
        hours = (time.time() - first_gap_start) / 3600
        try:
            timeline = run(lambda approve, emit: log(spec, file, hours=hours, approve=approve))
            log_events, missing_logs = events_during(unwatched, timeline.events), list(timeline.missing)
        except RedkeepError as error:
            missing_logs = [error.what]
    text = history_text(spec.name, incidents, watched, days, log_events)
    text += "".join(tr("\nLogs not read: {reason}", reason=reason) for reason in missing_logs)
    events = [*map(incident_json, incidents), *(event.as_json() | {"kind": "log"} for event in log_events)]
    events.sort(key=lambda event: event["time"])
    show({"events": events, "missing": missing_logs}, json, lambda _: wrap_with_units(text, wrapped_lines))
