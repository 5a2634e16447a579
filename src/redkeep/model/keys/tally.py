"""Adds up measured keys by the shape of their names (``patterns.py``), in memory that does not grow with the keys."""

from __future__ import annotations

import heapq
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from statistics import median_low

from redkeep.messages import tr
from redkeep.model.grouping import by_key
from redkeep.model.keys.patterns import MAX_NAME_BYTES, Shapes, key_text, patterns_of, signatures
from redkeep.model.memory.contents import Growth, LargeKey, MemoryUse, Pattern, PatternGrowth, ProcessMemory

#: The number of largest keys that are reported.
LARGEST = 20
#: More keys than that are remembered, because a sample must not multiply any of its unusually large keys.
_REMEMBERED = 200
#: The maximum number of patterns in a result. The last one stands for all smaller patterns.
_MAX_PATTERNS = 500
OTHERS = tr("(other keys)")
_MAX_CACHED_SIGNATURES = 50_000
#: Each random token has its own signature, and folding it is slow. So after this number of keys, a last word of this
#: length counts as one more token, unless the key is large.
_TOKENS, _TOKEN_LENGTH, _TOKEN_KEY_BYTES = 1000, 10, 64 << 10
_EXAMPLES = 16
#: The reply to PTTL for a key that never expires.
NO_EXPIRY = -1
#: The name of a key, or its signature or shape.
Name = bytes


@dataclass(slots=True)
class Row:
    """The keys of one shape. The sums are fractions if they are scaled from a sample."""

    seen: int = 0
    keys: float = 0
    bytes: float = 0
    keys_without_expiry: float = 0
    bytes_without_expiry: float = 0
    #: database and name of a few keys
    examples: list[tuple[int, Name]] = field(default_factory=list)
    #: what was found out about the examples
    types: list[str] = field(default_factory=list)
    idle_seconds: list[int] = field(default_factory=list)
    ttl_seconds: list[int] = field(default_factory=list)

    def add(self, other: Row, weight: float = 1) -> None:
        self.seen += other.seen
        self.keys += other.keys * weight
        self.bytes += other.bytes * weight
        self.keys_without_expiry += other.keys_without_expiry * weight
        self.bytes_without_expiry += other.bytes_without_expiry * weight
        self.examples += other.examples[: 2 * _EXAMPLES - len(self.examples)]
        self.types += other.types
        self.idle_seconds += other.idle_seconds
        self.ttl_seconds += other.ttl_seconds


#: A key's bytes, database, name, PTTL and shape.
Measured = tuple[int, int, bytes, int, bytes]


@dataclass
class Tally:
    """The keys of a sample, a server, a backup or a deployment."""

    rows: dict[Name, Row] = field(default_factory=dict)
    #: a heap of the largest keys
    heaviest: list[Measured] = field(default_factory=list)
    #: the largest keys, with their details
    largest: list[LargeKey] = field(default_factory=list)
    databases: Counter[int] = field(default_factory=Counter)
    exact: bool = True
    complete: bool = True
    knows_expiry: bool = True
    unexplained: int = 0
    not_seen: list[str] = field(default_factory=list)
    _shapes: Shapes = field(default_factory=Shapes)
    _by_signature: dict[Name, tuple[Name, Row]] = field(default_factory=dict)
    #: the signature before the last colon -> the shape and row of the names that end with a random token there
    _token_rows: dict[Name, tuple[Name, Row]] = field(default_factory=dict)

    @property
    def bytes(self) -> int:
        return round(sum(row.bytes for row in self.rows.values()))

    def add(self, database: int, keys: Sequence[Name], sizes: Sequence[int], ttls: Sequence[int]) -> None:
        """Counts keys. This loop runs for every key of a server, so it calls no function in the usual case."""
        heaviest, cached = self.heaviest, self._by_signature.get
        smallest = heaviest[0][0] if len(heaviest) == _REMEMBERED else -1
        for key, signature, size, ttl in zip(keys, signatures(keys), sizes, ttls, strict=True):
            shape, row = cached(signature) or self._row_of(signature, size)
            row.seen = seen = row.seen + 1
            row.keys += 1
            row.bytes += size
            if ttl == NO_EXPIRY:
                row.keys_without_expiry += 1
                row.bytes_without_expiry += size
            if seen <= _EXAMPLES:
                row.examples.append((database, key))
            elif not seen & 31:
                row.examples[(seen >> 5) % _EXAMPLES] = (database, key)
            if size > smallest:
                self._remember((size, database, key, ttl, shape))
                smallest = heaviest[0][0] if len(heaviest) == _REMEMBERED else -1

    def _row_of(self, signature: Name, size: int) -> tuple[Name, Row]:
        head, _, last = signature.rpartition(b":")
        is_token = len(last) >= _TOKEN_LENGTH and last.isalnum() and size < _TOKEN_KEY_BYTES
        if is_token and head in self._token_rows:
            return self._token_rows[head]
        shape = self._shapes.of(signature, size)
        found = shape, self.rows.get(shape) or self.rows.setdefault(shape, Row())
        if (
            is_token
            and shape.endswith(b":*")
            and found[1].seen >= _TOKENS
            and len(self._token_rows) < _TOKENS
        ):
            self._token_rows[head[:MAX_NAME_BYTES]] = found
        if len(signature) <= MAX_NAME_BYTES and len(self._by_signature) < _MAX_CACHED_SIGNATURES:
            self._by_signature[signature] = found
        return found

    def _remember(self, key: Measured) -> None:
        push = heapq.heappush if len(self.heaviest) < _REMEMBERED else heapq.heappushpop
        push(self.heaviest, key)

    def absorb(self, other: Tally, weight: float = 1, outlier_bytes: float = float("inf")) -> None:
        """Adds another tally, each of whose keys stands for ``weight`` keys. An outlier stands only for itself."""
        for shape, row in other.rows.items():
            self.rows.setdefault(shape, Row()).add(row, weight)
        for size, database, key, ttl, shape in other.heaviest:
            self._remember((size, database, key, ttl, shape))
            if size >= outlier_bytes:
                forever = ttl == NO_EXPIRY
                self.rows[shape].add(Row(0, 1, size, forever, forever * size), 1 - weight)
        self.largest = heapq.nlargest(LARGEST, [*self.largest, *other.largest], key=lambda key: key.bytes)
        self.databases += other.databases
        self.exact &= other.exact
        self.complete &= other.complete
        self.knows_expiry &= other.knows_expiry
        self.unexplained += other.unexplained
        self.not_seen += other.not_seen

    def by_pattern(self, names: dict[Name, str] | None = None) -> dict[str, list[Row]]:
        """Returns the rows of each pattern, the largest pattern first. ``names`` is the result of ``pattern_names``."""
        names = names or pattern_names([self])
        groups = by_key((names[shape], row) for shape, row in self.rows.items())
        return dict(
            sorted(groups.items(), key=lambda g: (-sum(r.bytes for r in g[1]), -sum(r.keys for r in g[1])))
        )

    def result(self, process: ProcessMemory | None = None) -> MemoryUse:
        groups = list(self.by_pattern().items())
        if len(groups) > _MAX_PATTERNS:
            groups[_MAX_PATTERNS - 1 :] = [
                (OTHERS, [r for _, rows in groups[_MAX_PATTERNS - 1 :] for r in rows])
            ]
        patterns = [self.pattern(name, rows) for name, rows in groups]
        measured = sum(row.seen for row in self.rows.values())
        return MemoryUse(
            keys=measured if self.exact else sum(self.databases.values()),
            bytes=sum(pattern.bytes for pattern in patterns),
            exact=self.exact,
            measured=measured,
            patterns=tuple(sorted(patterns, key=lambda p: (p.pattern == OTHERS, -p.bytes))),
            largest=tuple(self.largest),
            databases=dict(self.databases),
            process=process,
            unexplained=self.unexplained,
            complete=self.complete,
            not_seen=tuple(dict.fromkeys(self.not_seen)),
        )

    def pattern(self, name: str, rows: Iterable[Row]) -> Pattern:
        total = Row()
        for row in rows:
            # A name without an ID is one key, however small the sample is.
            total.add(row, row.seen / row.keys if row.keys and "*" not in name and name != OTHERS else 1)
        knows_expiry = self.knows_expiry and (self.complete or total.bytes > 0)  # a user can lack these keys
        return Pattern(
            name,
            round(total.keys),
            round(total.bytes),
            round(total.keys_without_expiry) if knows_expiry else None,
            round(total.bytes_without_expiry) if knows_expiry else None,
            Counter(total.types).most_common(1)[0][0] if total.types else "",
            median_low(total.idle_seconds) if total.idle_seconds else None,
            median_low(total.ttl_seconds) if total.ttl_seconds else None,
            _hidden_prefix(name, [key for _, key in total.examples]),
        )


def _hidden_prefix(pattern: str, examples: Sequence[Name]) -> str:
    """In ``state5f4dcc3b``, the prefix and the ID are one word, which the pattern shows as ``*``."""
    shown, star, _ = pattern.partition("*")
    if not star or len(examples) < _EXAMPLES:
        return ""
    ordered, strays = sorted(examples), len(examples) // 8
    pairs = zip(*(key_text(ordered[at][:MAX_NAME_BYTES]) for at in (strays, -1 - strays)), strict=False)
    prefix = "".join(first for first, _ in takewhile(lambda pair: pair[0] == pair[1], pairs))
    more = re.match(r"[A-Za-z]{3,}", prefix[len(shown) :]) if prefix.startswith(shown) else None
    return shown + more[0] if more else ""


def pattern_names(tallies: Iterable[Tally]) -> dict[bytes, str]:
    """Returns shape -> pattern. Tallies that are compared must get their patterns from one call."""
    shapes: dict[bytes, tuple[int, float]] = {}
    for tally in tallies:
        for shape, row in tally.rows.items():
            shapes[shape] = max(shapes.get(shape, (0, 0)), (row.seen, row.bytes))
    return patterns_of(shapes)


def growth(history: Sequence[tuple[str, Tally]]) -> Growth:
    """Compares tallies, each with its ISO time, the oldest first. Leaves out the patterns that never changed."""
    names = pattern_names(tally for _, tally in history)
    snapshots = [
        {name: tally.pattern(name, rows) for name, rows in tally.by_pattern(names).items()}
        for _, tally in history
    ]
    changes = []
    for name in dict.fromkeys(names.values()):
        states = [patterns.get(name) or Pattern(name, 0, 0, 0, 0) for patterns in snapshots]
        first, last, series = states[0], states[-1], tuple(state.bytes for state in states)
        if len(set(series)) > 1:
            forever = (last.bytes_without_expiry or 0) - (first.bytes_without_expiry or 0)
            changes.append(
                PatternGrowth(name, last.bytes - first.bytes, last.keys - first.keys, forever, series)
            )
    notable = heapq.nlargest(_MAX_PATTERNS, changes, key=lambda change: abs(change.bytes))
    return Growth(
        tuple(time for time, _ in history),
        tuple(sum(pattern.bytes for pattern in patterns.values()) for patterns in snapshots),
        tuple(sorted(notable, key=lambda change: -change.bytes)),
    )
