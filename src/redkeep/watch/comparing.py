"""``redkeep history --compare``: which of two deployments is interrupted more often."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from redkeep.watch.clock import now
from redkeep.watch.history import minutes, read
from redkeep.watch.incidents import Outage
from redkeep.watch.texts import ENGLISH

#: A difference is significant if its p-value is below this.
_SIGNIFICANCE = 0.01
_DAYS = 14


@dataclass(frozen=True)
class OutageRecord:
    """One deployment's history, without planned changes. ``watched``: seconds. ``slowest``: each minute's slowest
    write over all shards, in milliseconds, sorted.
    """

    name: str
    watched: float
    outages: list[Outage]
    slowest: list[int]

    @classmethod
    def of(cls, file: Path, name: str, since: float) -> OutageRecord:
        """Reads the history. Raises ``RedkeepError`` if there is none."""
        incidents, times = read(file, name, since)
        outages = [o for i in incidents if not i.planned for o in i.outages]
        worst: dict[int, int] = {}
        for rows in minutes(file, name, since, 60).values():
            for time, _, slowest, _ in rows:
                worst[time] = max(worst.get(time, 0), slowest)
        return cls(name, sum(b - max(a, since) for a, b in times), outages, sorted(worst.values()))

    def percentile(self, share: float) -> str:
        return f"{self.slowest[int(share * (len(self.slowest) - 1))]} ms" if self.slowest else "-"

    def as_json(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "watched_seconds": round(self.watched),
            "interruptions": len(self.outages),
            "failovers": sum(o.failover for o in self.outages),
            "without_writes_seconds": round(sum(o.seconds(now()) for o in self.outages), 3),
        }


def p_value(first: OutageRecord, second: OutageRecord) -> float:
    """Returns the p-value of the exact binomial test for equal outage rates."""
    total = len(first.outages) + len(second.outages)
    share = first.watched / ((first.watched + second.watched) or 1)
    likely = [math.comb(total, n) * share**n * (1 - share) ** (total - n) for n in range(total + 1)]
    return min(1.0, sum(p for p in likely if p <= likely[len(first.outages)] * (1 + 1e-9)))


def verdict(first: OutageRecord, second: OutageRecord) -> str:
    if min(first.watched, second.watched) < 86400:
        return "Watch both for a day at least; the longer, the smaller the differences that show."
    p = p_value(first, second)
    if p >= _SIGNIFICANCE:
        return "No difference: chance alone may explain these numbers of interruptions."
    rates = [len(r.outages) / r.watched for r in (first, second)]
    worse = (first if rates[0] > rates[1] else second).name
    return (
        f"{worse} is interrupted more often.\nChance alone does this once in {1 / max(p, 1e-6):,.0f} times."
    )


def table(first: OutageRecord, second: OutageRecord) -> str:
    records = (first, second)
    rows = [
        ("", *(r.name for r in records)),
        ("watched", *(f"{r.watched / 86400:.1f} days" for r in records)),
        ("interruptions of writes", *(str(len(r.outages)) for r in records)),
        ("  a replica took over", *(str(sum(o.failover for o in r.outages)) for r in records)),
        ("  for over a second", *(str(sum(o.seconds(now()) > 1 for o in r.outages)) for r in records)),
        ("without writes", *(ENGLISH.length(sum(o.seconds(now()) for o in r.outages)) for r in records)),
        ("slowest write, half of all minutes", *(r.percentile(0.5) for r in records)),
        ("slowest write, 1 of 100 minutes", *(r.percentile(0.99) for r in records)),
    ]
    days = [Counter(f"{datetime.fromtimestamp(o.began):%Y-%m-%d}" for o in r.outages) for r in records]
    for day in sorted(days[0] | days[1])[-_DAYS:]:
        rows.append((f"  interruptions on {day}", *(str(counts[day]) for counts in days)))
    widths = [max(len(row[i]) for row in rows) for i in range(3)]
    lines = [f"{a:{widths[0]}}  {b:>{widths[1]}}  {c:>{widths[2]}}" for a, b, c in rows]
    return "\n".join([*lines, "", verdict(first, second)])
