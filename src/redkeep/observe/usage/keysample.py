"""Estimates the keys of one server by pattern, in a limited time.

A random sample finds the patterns with many keys, but misses a pattern of few large keys. So two searches can follow:
one lists all names, which is fast, and measures only the unusual ones. If memory is still unexplained, the other one
measures every key until the time is over.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from itertools import compress

from redkeep.model.keys.tally import Tally
from redkeep.model.values import Value
from redkeep.observe.usage.keyscan import Database, KeyScanner

#: On a slow connection, a sample takes longer rather than having fewer keys of a database.
_MIN_KEYS = 2000
#: Names of a kind count as usual if the sample has this number of them. Their estimate is then within about 10 %.
_USUAL = 100
#: A key counts only once if the keys that it stands for would be this share of the memory.
_OUTLIER_SHARE = 0.1
#: Less unexplained memory than this can be the error of MEMORY USAGE, which leaves out some of the allocator's rounding.
_UNEXPLAINED_SHARE, _UNEXPLAINED_BYTES = 0.1, 4 << 20
#: Bytes in a server's tables that MEMORY USAGE does not count: for each key, and for each key that expires.
_TABLE_BYTES, _EXPIRY_BYTES = 12, 32
_ID_CHARACTERS = b"0123456789abcdefABCDEF-"


class Effort(Value):
    #: the size of the random sample. A server with up to four times as many keys is measured completely.
    keys: int
    seconds: float
    #: whether to search for unusual names even if the sample explains the memory
    thorough: bool
    #: more time for the searches, if the sample does not explain the memory
    extra_seconds: float = 0.0


class _Sample:
    """The measured keys of one database."""

    def __init__(self, database: Database) -> None:
        self.database = database
        self.keys: list[bytes] = []
        self.sizes: list[int] = []
        self.ttls: list[int] = []
        self.usual, self.unusual = Tally(), Tally()
        #: the number of keys that were listed, in the sample and in the search
        self.listed = 0
        self._kinds: set[bytes] = set()
        self._beginnings: set[tuple[int, bytes]] = set()

    def add(self, _: int, keys: Sequence[bytes], sizes: Sequence[int], ttls: Sequence[int]) -> None:
        self.keys += keys
        self.sizes += sizes
        self.ttls += ttls

    def split(self) -> None:
        """Decides which names are usual: by their letters, or for random tokens by their length and beginning."""
        kinds = Counter(key.translate(None, _ID_CHARACTERS) for key in self.keys)
        self._kinds = {kind for kind, count in kinds.items() if count >= _USUAL}
        beginnings = Counter((len(key), key[:5]) for key in self._unusual(self.keys) if len(key) >= 16)
        self._beginnings = {beginning for beginning, count in beginnings.items() if count >= _USUAL}
        unusual = set(self._unusual(self.keys))
        for tally, wanted in ((self.usual, False), (self.unusual, True)):
            chosen = [(key in unusual) == wanted for key in self.keys]
            keys, sizes, ttls = (
                compress(self.keys, chosen),
                compress(self.sizes, chosen),
                compress(self.ttls, chosen),
            )
            tally.add(self.database.number, list(keys), list(sizes), list(ttls))
        self.listed = len(self.keys)

    def _unusual(self, keys: list[bytes]) -> list[bytes]:
        kinds, beginnings = self._kinds, self._beginnings
        return [
            key
            for key in keys
            if key.translate(None, _ID_CHARACTERS) not in kinds and (len(key), key[:5]) not in beginnings
        ]

    async def search(self, scanner: KeyScanner, stop: Callable[[], bool]) -> None:
        sampled = set(self.keys)

        def choose(keys: list[bytes]) -> list[bytes]:
            self.listed += len(keys)
            return [key for key in self._unusual(keys) if key not in sampled]

        await scanner.scan(self.database, self.unusual.add, stop, choose)

    def add_to(self, total: Tally, key_bytes: int, *, complete: bool) -> None:
        database = self.database
        weight = 1 if database.finished else max(1, database.keys / max(1, self.listed))
        total.absorb(self.unusual, weight, key_bytes * _OUTLIER_SHARE / weight)
        if usual := sum(row.seen for row in self.usual.rows.values()):
            unusual = sum(row.seen for row in self.unusual.rows.values()) * weight
            weight = 1 if complete else max(1, (database.keys - unusual) / usual)
            total.absorb(self.usual, weight, key_bytes * _OUTLIER_SHARE / weight)


async def sample_keys(
    scanner: KeyScanner, databases: list[Database], key_bytes: int, effort: Effort, *, cluster: bool
) -> Tally:
    """``key_bytes`` is the memory of the keys according to INFO."""
    began, count = time.monotonic(), sum(database.keys for database in databases)
    deadline = began + effort.seconds
    scanner.deadline = deadline + effort.seconds / 5
    expected = key_bytes - sum(d.keys * _TABLE_BYTES + max(0, d.expires) * _EXPIRY_BYTES for d in databases)
    small = count <= 4 * effort.keys
    samples = [_Sample(database) for database in databases]
    for sample in samples:
        wanted = sample.database.keys * 2 if small else effort.keys * sample.database.keys / count
        await _take(
            scanner, sample, wanted, deadline if small else began + effort.seconds / 2, cluster and not small
        )
    complete = [sample.database.finished for sample in samples]

    def estimate() -> Tally:
        total = Tally(exact=all(complete))
        for sample, is_complete in zip(samples, complete, strict=True):
            sample.add_to(total, key_bytes, complete=is_complete)
        missing = expected - total.bytes
        if (
            not total.exact
            and not scanner.refused
            and missing > max(_UNEXPLAINED_BYTES, expected * _UNEXPLAINED_SHARE)
        ):
            total.unexplained = missing
        return total

    def time_is_over() -> bool:
        return time.monotonic() > deadline

    total = estimate()
    if total.unexplained:
        deadline += effort.extra_seconds
        scanner.deadline += effort.extra_seconds
    if effort.thorough or total.unexplained:
        for sample in samples:
            if not time_is_over():
                await sample.search(scanner, time_is_over)
        total = estimate()
    if not total.unexplained or time_is_over():
        return total
    everything = Tally()
    for database in databases:
        database.rewind()
        if not time_is_over():
            await scanner.scan(database, everything.add, time_is_over)
    if all(database.finished for database in databases):
        return everything
    known, outlier_bytes = (
        {key[1:3] for key in total.heaviest},
        key_bytes * _OUTLIER_SHARE * effort.keys / count,
    )
    for size, number, key, ttl, _ in everything.heaviest:
        if size >= outlier_bytes and (number, key) not in known:
            found = Tally()
            found.add(number, [key], [size], [ttl])
            total.absorb(found)
            total.unexplained = max(0, total.unexplained - size)
    if total.unexplained < expected * _UNEXPLAINED_SHARE:
        total.unexplained = 0
    return total


async def _take(scanner: KeyScanner, sample: _Sample, wanted: float, deadline: float, by_slot: bool) -> None:
    """SCAN returns keys in random order, except that newer Cluster nodes go through one hash slot after the other."""
    database = sample.database

    def enough() -> bool:
        taken = max(database.scanned, len(sample.keys))
        return taken >= wanted or (time.monotonic() > deadline and taken >= _MIN_KEYS)

    if by_slot and database.keys > wanted:
        await scanner.draw(database, sample.add, enough)
    if not sample.keys:
        await scanner.scan(database, sample.add, enough)
    if not sample.keys and "SCAN" in scanner.refused:
        await scanner.draw(database, sample.add, enough)
    sample.split()
