"""The output of ``redkeep history``: incidents by day, and server logs for the times in which no watch ran."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime
from itertools import groupby, pairwise

from redkeep.model.serverlog import LogEvent
from redkeep.watch.clock import now
from redkeep.watch.history import MAX_SILENCE_S, Period
from redkeep.watch.incidents import Incident
from redkeep.watch.texts import ENGLISH, clock_time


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
    faults = [i for i in incidents if not i.planned]
    count = {0: "no incidents", 1: "1 incident"}.get(len(faults), f"{len(faults)} incidents")
    lines = [f"{name}: {count} in the last {days:g} days."]
    since = now() - days * 86400
    seconds_watched = sum(max(0, end - max(start, since)) for start, end in watched)
    if not faults and seconds_watched < days * 86400 - MAX_SILENCE_S:
        lines.append(f"The watch ran for only {ENGLISH.duration(seconds_watched)} of that time.")
    totals: defaultdict[int, float] = defaultdict(float)
    for incident in (i for i in faults if not i.unreachable):
        for shard, seconds in incident.without_writes(now()).items():
            totals[shard] += seconds
    if totals:
        at_least = any(incident.cut_short for incident in faults)
        lines.append(f"{ENGLISH.outage_durations(totals, at_least=at_least)} in total.")
    for day, group in groupby(incidents, lambda i: datetime.fromtimestamp(i.began).date()):
        lines.append(f"\n{day:%A, %Y-%m-%d}")
        for incident in group:
            command = f"{incident.planned}: " if incident.planned else ""
            still_open = "" if incident.ended else " (not over)"
            still_open = " (the watch stopped before it ended)" if incident.cut_short else still_open
            lines.append(f"  {clock_time(incident.began)}  {command}{ENGLISH.summary(incident)}{still_open}")
            if not incident.planned and any(o.errors for o in incident.outages):
                cause, _ = ENGLISH.cause_and_advice(incident.outages, incident.unreachable)
                lines.append(f"            Cause: {cause}")
            lines += [
                f"            {clock_time(at)}  {subject}: {text}" for at, subject, text in incident.log
            ]
    missed = gaps(watched, since)
    if watched:
        lines.append(
            f"\nWatched since {_date(watched[0][0])}" + (", except in these periods:" if missed else ".")
        )
    for start, end in missed:
        lines.append(
            f"  since {_date(start)}" if end > watched[-1][1] else f"  {_date(start)} to {_date(end)}"
        )
        for event in events_during([(start, end)], logged):
            lines.append(f"    {event.time.astimezone():%m-%d %H:%M:%S}  {event.subject}: {event.text}")
    return "\n".join(lines)


def _date(at: float) -> str:
    return f"{datetime.fromtimestamp(at):%Y-%m-%d %H:%M}"
