"""The output of ``redkeep history``: incidents by day, and server logs for the times in which no watch ran."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime
from itertools import groupby, pairwise

from redkeep.model.serverlog import LogEvent
from redkeep.watch.clock import now
from redkeep.watch.history import GAP, Period
from redkeep.watch.incidents import Incident
from redkeep.watch.texts import ENGLISH, clock_time


def gaps(watched: Sequence[Period], since: float) -> list[Period]:
    """Returns the periods after ``since`` in which the watch had stopped."""
    return [
        (max(stopped, since), started)
        for (_, stopped), (started, _) in pairwise([*watched, (now(), now())])
        if started - stopped > GAP and started > since
    ]


def events_during(periods: Sequence[Period], events: Sequence[LogEvent]) -> list[LogEvent]:
    return [event for event in events if any(a <= event.time.timestamp() <= b for a, b in periods)]


def history_text(
    name: str,
    incidents: Sequence[Incident],
    watched: Sequence[Period],
    days: float,
    logged: Sequence[LogEvent] = (),
) -> str:
    """Formats the history in local time, oldest first. ``logged``: server log events from times in which no watch ran."""
    faults = [i for i in incidents if not i.planned]
    lines = [f"{name}: {len(faults) or 'no'} incident{'s' * (len(faults) != 1)} in the last {days:g} days."]
    totals: defaultdict[int, float] = defaultdict(float)
    for incident in (i for i in faults if not i.unreachable):
        for shard, seconds in incident.without_writes(now()).items():
            totals[shard] += seconds
    if totals:
        lines.append(f"{ENGLISH.outage_durations(totals)} in total.")
    for day, group in groupby(incidents, lambda i: datetime.fromtimestamp(i.began).date()):
        lines.append(f"\n{day:%A, %Y-%m-%d}")
        for i in group:
            change, still_open = f"{i.planned}: " if i.planned else "", "" if i.ended else " (not over)"
            lines.append(f"  {clock_time(i.began)}  {change}{ENGLISH.summary(i)}{still_open}")
            if not i.planned and any(o.errors for o in i.outages):
                lines.append(f"            Cause: {ENGLISH.reason(i.outages, i.unreachable)[0]}")
            lines += [f"            {clock_time(at)}  {subject}: {text}" for at, subject, text in i.log]
    missed = gaps(watched, now() - days * 86400)
    if watched:
        lines.append(f"\nWatched since {_date(watched[0][0])}" + (", but not:" if missed else "."))
    for start, end in missed:
        lines.append(
            f"  since {_date(start)}" if end > watched[-1][1] else f"  {_date(start)} to {_date(end)}"
        )
        for event in events_during([(start, end)], logged):
            lines.append(f"    {event.time.astimezone():%m-%d %H:%M:%S}  {event.subject}: {event.text}")
    return "\n".join(lines)


def _date(at: float) -> str:
    return f"{datetime.fromtimestamp(at):%Y-%m-%d %H:%M}"
