"""Hit rate, evictions, connections and replication lag, from the INFO replies that ``probe.py`` reads anyway."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

_COUNTERS = ("keyspace_hits", "keyspace_misses", "evicted_keys")
#: Seconds over which rates are averaged. The history stores them once a minute.
_WINDOW_S = 60.0
#: Seconds for which instantaneous_ops_per_sec still counts a command: 16 samples of 0.1 s, and a margin.
_SERVER_AVERAGE_S = 2.0


class Traffic(NamedTuple):
    """The figures of one primary, or of all. A figure is ``None`` if it is not known."""

    #: per second
    hits: float | None = None
    misses: float | None = None
    evictions: float | None = None
    #: bytes
    memory: int | None = None
    connections: int | None = None
    #: the bytes of writes that the slowest replica has not confirmed; ``None`` also without replicas
    lag: int | None = None

    @property
    def hit_rate(self) -> float | None:
        reads = (self.hits or 0) + (self.misses or 0)
        return (self.hits or 0) / reads if reads else None


def total(shards: Collection[Traffic]) -> Traffic:
    """A sum is known only if it is known for every shard. The lag is the largest one."""
    if not shards:
        return Traffic()
    *columns, lags = zip(*shards, strict=True)
    sums = (None if None in column else sum(column) for column in columns)
    return Traffic(*sums)._replace(lag=max((lag for lag in lags if lag is not None), default=None))


class _Interval(NamedTuple):
    """The rises of ``_COUNTERS`` between two replies; ``None`` if a rise is not known."""

    ended: float
    seconds: float
    rises: list[int | None]


class TrafficMeter:
    """Turns the counters of one shard's primary into rates."""

    def __init__(self) -> None:
        #: Set this while Redkeep inspects keys. A server counts each such look as a command and a hit.
        self.inspected = False
        #: the server's last figure that included no such looks, if it is not older than ``_WINDOW_S``
        self.commands_per_second: int | None = None
        self._inspected_at = self._commands_at = float("-inf")
        #: the time, the server's process, and the values of ``_COUNTERS`` of the last reply
        self._last: tuple[float, str, list[int | None]] | None = None
        self._intervals: deque[_Interval] = deque()

    def read(self, now: float, info: Mapping[str, str], replica_offsets: Sequence[int]) -> Traffic:
        def number(name: str) -> int | None:
            return int(text) if (text := info.get(name, "")).isdecimal() else None

        if self.inspected:
            self._inspected_at = now
        if abs(now - self._inspected_at) >= _SERVER_AVERAGE_S:
            self.commands_per_second, self._commands_at = number("instantaneous_ops_per_sec"), now
        elif abs(now - self._commands_at) >= _WINDOW_S:
            self.commands_per_second = None
        process, counters = info.get("run_id", ""), [number(name) for name in _COUNTERS]
        if self._last and self._last[1] == process and now > self._last[0]:
            # A counter falls after CONFIG RESETSTAT.
            rises = [
                None if old is None or new is None or new < old else new - old
                for old, new in zip(self._last[2], counters, strict=True)
            ]
            if self.inspected or None in rises[:2]:
                rises[:2] = None, None
            self._intervals.append(_Interval(now, now - self._last[0], rises))
        self._last, self.inspected = (now, process, counters), False
        while self._intervals and abs(now - self._intervals[0].ended) >= _WINDOW_S:
            self._intervals.popleft()
        hits, misses, evictions = map(self._rate, range(len(_COUNTERS)))
        offset = number("master_repl_offset")
        lag = max(0, offset - min(replica_offsets)) if offset is not None and replica_offsets else None
        return Traffic(hits, misses, evictions, number("used_memory"), number("connected_clients"), lag)

    def _rate(self, counter: int) -> float | None:
        known = [(rise, i.seconds) for i in self._intervals if (rise := i.rises[counter]) is not None]
        return sum(rise for rise, _ in known) / sum(seconds for _, seconds in known) if known else None
