"""``redkeep history --compare``: shows which of two deployments is interrupted more often."""

from __future__ import annotations

from collections import Counter
from datetime import datetime
from math import exp, lgamma, log
from pathlib import Path
from typing import Any

from redkeep.messages import tr
from redkeep.messages.columns import left, right, width
from redkeep.messages.translation import translated
from redkeep.model.values import Value
from redkeep.sending.outageerrors import kind_of
from redkeep.watch.alerts.incidents import Outage
from redkeep.watch.alerts.texts import ENGLISH
from redkeep.watch.clock import now
from redkeep.watch.history.store import read, read_metrics

#: A difference is significant if its p-value is below this.
_SIGNIFICANCE = 0.01
#: Maximum number of days that the table lists.
_MAX_DAYS = 14
#: A write counts as slow if it takes at least this number of milliseconds.
_SLOW_MS = 100


class OutageRecord(Value):
    """One deployment's history, without planned changes."""

    name: str
    #: seconds for which the watch ran
    watched: float
    outages: list[Outage]
    #: start of a minute (Unix time) -> the slowest write to any shard in that minute, in milliseconds
    slowest: dict[int, int]

    @classmethod
    def of(cls, file: Path, name: str, since: float) -> OutageRecord:
        """Reads the history. Raises ``RedkeepError`` if there is none."""
        incidents, periods = read(file, name, since)
        outages = [o for i in incidents if not i.planned for o in i.outages]
        slowest_by_minute: dict[int, int] = {}
        for rows in read_metrics(file, name, since, 60).values():
            for time, _, slowest, _ in rows:
                if slowest is not None:
                    slowest_by_minute[time] = max(slowest_by_minute.get(time, 0), slowest)
        watched = sum(max(0, end - max(start, since)) for start, end in periods)
        return cls(name, watched, outages, slowest_by_minute)

    def percentile(self, share: float) -> str:
        """Formats a percentile of the values in ``slowest``. ``share`` is 0.99 for p99."""
        slowest = sorted(self.slowest.values())
        return f"{slowest[int(share * (len(slowest) - 1))]} ms" if slowest else "-"

    @property
    def disconnects(self) -> list[Outage]:
        """Outages in which the connection broke, and the same primary accepted writes afterwards."""
        broken = (o for o in self.outages if kind_of(o.errors.get(o.primary, "")) == "connection-failed")
        return [o for o in broken if not o.failover]

    @property
    def seconds_without_writes(self) -> float:
        return sum(o.seconds(now()) for o in self.outages)

    def by_day(self) -> dict[str, Counter[str]]:
        """Returns kind of problem -> date -> the number of such problems on that day."""
        times: dict[str, list[float]] = {
            "interruptions": [o.began for o in self.outages],
            "disconnects": [o.began for o in self.disconnects],
            "slow_minutes": [time for time, slowest in self.slowest.items() if slowest >= _SLOW_MS],
        }
        return {kind: Counter(f"{datetime.fromtimestamp(t):%Y-%m-%d}" for t in times[kind]) for kind in times}

    def as_json(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "watched_seconds": round(self.watched),
            "interruptions": len(self.outages),
            "failovers": sum(o.failover for o in self.outages),
            "disconnects": len(self.disconnects),
            "by_day": self.by_day(),
            "without_writes_seconds": round(self.seconds_without_writes, 3),
        }


def p_value(first: OutageRecord, second: OutageRecord) -> float:
    """Returns the p-value of the exact binomial test for equal outage rates."""
    total = len(first.outages) + len(second.outages)
    time_share = first.watched / ((first.watched + second.watched) or 1)
    if time_share in (0, 1):
        return 1.0
    # Logarithms, because the binomial coefficients of more than 1,029 outages do not fit a float.
    log_binomials = [lgamma(total + 1) - lgamma(n + 1) - lgamma(total - n + 1) for n in range(total + 1)]
    probabilities = [
        exp(w + n * log(time_share) + (total - n) * log(1 - time_share)) for n, w in enumerate(log_binomials)
    ]
    # Add up all outcomes that are at most as likely as the observed one. The factor allows for rounding errors.
    return min(1.0, sum(p for p in probabilities if p <= probabilities[len(first.outages)] * (1 + 1e-7)))


def verdict(first: OutageRecord, second: OutageRecord) -> str:
    if min(first.watched, second.watched) < 86400:
        return tr("Watch both for at least a day. Small differences need more time to show.")
    p = p_value(first, second)
    if p >= _SIGNIFICANCE:
        return tr("No difference: chance alone may explain these numbers of interruptions.")
    rates = [len(r.outages) / r.watched for r in (first, second)]
    worse = (first if rates[0] > rates[1] else second).name
    return tr(
        "{worse} is interrupted more often.\nChance alone causes this difference in 1 of {cases:,.0f} cases.",
        worse=worse,
        cases=1 / max(p, 1e-6),
    )


def table(first: OutageRecord, second: OutageRecord) -> str:
    records = (first, second)
    rows = [
        ("", *(r.name for r in records)),
        (tr("watched"), *(tr("{days:.1f} days", days=r.watched / 86400) for r in records)),
        (tr("interruptions of writes"), *(str(len(r.outages)) for r in records)),
        (tr("  a replica took over"), *(str(sum(o.failover for o in r.outages)) for r in records)),
        (tr("  disconnects"), *(str(len(r.disconnects)) for r in records)),
        (tr("  longer than a second"), *(str(sum(o.seconds(now()) > 1 for o in r.outages)) for r in records)),
        (tr("without writes"), *(ENGLISH.duration(r.seconds_without_writes) for r in records)),
        (tr("slowest write per minute, median"), *(r.percentile(0.5) for r in records)),
        (tr("slowest write per minute, p99"), *(r.percentile(0.99) for r in records)),
    ]
    first_day_row = len(rows)
    counts = [record.by_day().values() for record in records]
    for day in sorted({day for kinds in counts for kind in kinds for day in kind})[-_MAX_DAYS:]:
        rows.append((f"  {day}", *(" / ".join(str(kind[day]) for kind in kinds) for kinds in counts)))
    rows = [tuple(map(translated, row)) for row in rows]
    widths = [max(width(row[i]) for row in rows) for i in range(3)]
    lines = [f"{left(a, widths[0])}  {right(b, widths[1])}  {right(c, widths[2])}" for a, b, c in rows]
    if len(rows) > first_day_row:
        lines.insert(
            first_day_row,
            tr(
                "\ninterruptions / disconnects / minutes with a write of {slow_ms} ms or more",
                slow_ms=_SLOW_MS,
            ),
        )
    return "\n".join([*lines, "", verdict(first, second)])
