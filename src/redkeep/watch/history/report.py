"""The output of ``redkeep history``: incidents by day, and server logs for the times in which no watch ran."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime
from itertools import groupby, pairwise

from redkeep.messages import joined, tr, trn
from redkeep.messages.language import ENGLISH, language
from redkeep.model.logs.serverlog import LogEvent
from redkeep.sending.phrases import clock_time
from redkeep.watch.alerts.incidents import Incident
from redkeep.watch.alerts.texts import Texts
from redkeep.watch.clock import now
from redkeep.watch.history.store import MAX_SILENCE_S, Period


def gaps(watched: Sequence[Period], since: float) -> list[Period]:
    """Returns the periods after ``since`` in which the watch had stopped."""
    return [
        (max(stopped, since), started)
        for (_, stopped), (started, _) in pairwise([*watched, (now(), now())])
        if started - stopped > MAX_SILENCE_S and started > since
    ]


def events_during(periods: Sequence[Period], events: Sequence[LogEvent]) -> list[LogEvent]:
    return [
        event for event in events if any(start <= event.time.timestamp() <= end for start, end in periods)
    ]


def history_text(
    name: str,
    incidents: Sequence[Incident],
    watched: Sequence[Period],
    days: float,
    logged: Sequence[LogEvent] = (),
) -> str:
    """Formats the history in local time, oldest first.

    ``watched`` has the periods in which a watch ran. ``logged`` has server log events from the times in between.
    """
    texts = Texts(language())
    faults = [i for i in incidents if not i.planned]
    count = trn("1 incident", "{count} incidents", len(faults)) if faults else tr("no incidents")
    lines = [tr("{name}: {incidents} in the last {days:g} days.", name=name, incidents=count, days=days)]
    since = now() - days * 86400
    seconds_watched = sum(max(0, end - max(start, since)) for start, end in watched)
    if not faults and seconds_watched < days * 86400 - MAX_SILENCE_S:
        lines.append(
            tr("The watch ran for only {duration} of that time.", duration=texts.duration(seconds_watched))
        )
    totals: defaultdict[int, float] = defaultdict(float)
    for incident in (i for i in faults if not i.unreachable):
        for shard, seconds in incident.without_writes(now()).items():
            totals[shard] += seconds
    if totals:
        at_least = any(incident.cut_short for incident in faults)
        lines.append(tr("{outages} in total.", outages=texts.outage_durations(totals, at_least=at_least)))
    for day, group in groupby(incidents, lambda i: datetime.fromtimestamp(i.began).date()):
        lines.append(f"\n{day:%A, %Y-%m-%d}" if language() == ENGLISH else f"\n{day}")
        for incident in group:
            command = f"{incident.planned}: " if incident.planned else ""
            still_open = "" if incident.ended else tr(" (not over)")
            still_open = tr(" (the watch stopped before it ended)") if incident.cut_short else still_open
            lines.append(f"  {clock_time(incident.began)}  {command}{texts.summary(incident)}" + still_open)
            if not incident.planned and any(o.errors for o in incident.outages):
                cause = texts.cause(incident.outages, incident.unreachable)
                lines.append(tr("            Cause: {cause}", cause=cause))
            lines += [
                f"            {clock_time(at)}  {subject}: {texts.quoted(text)}"
                for at, subject, text in incident.log
            ]
    missed = gaps(watched, since)
    if watched:
        lines.append(
            tr("\nWatched since {time}", time=_date(watched[0][0]))
            + (tr(", except in these periods:") if missed else ".")
        )
    for start, end in missed:
        lines.append(
            tr("  since {time}", time=_date(start))
            if end > watched[-1][1]
            else tr("  {start} to {end}", start=_date(start), end=_date(end))
        )
        for event in events_during([(start, end)], logged):
            lines.append(
                f"    {event.time.astimezone():%m-%d %H:%M:%S}  {event.subject}: {texts.quoted(event.text)}"
            )
    return joined("\n", lines)


def _date(at: float) -> str:
    return f"{datetime.fromtimestamp(at):%Y-%m-%d %H:%M}"
