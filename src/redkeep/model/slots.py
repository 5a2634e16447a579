"""Hash slots: which slot a key belongs to, and sets of slots as ranges.

The rule is the Cluster specification's: CRC16 (XMODEM) of the key, or of its hash tag, modulo 16384.
"""

from __future__ import annotations

import re
from binascii import crc_hqx
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

from redkeep.messages import tr
from redkeep.model.keys.typedpatterns import Patterns

SLOTS = 16384


def key_slot(key: bytes) -> int:
    """Returns the slot of a key. If its first ``{...}`` is not empty, only that part (the hash tag) is hashed."""
    start = key.find(b"{")
    if start >= 0:
        end = key.find(b"}", start + 1)
        if end > start + 1:
            key = key[start + 1 : end]
    return crc_hqx(key, 0) % SLOTS


def key_slots(keys: Sequence[bytes]) -> list[int]:
    """Like ``key_slot`` for each key, but faster if no key has a hash tag."""
    if b"{" in b"".join(keys):
        return list(map(key_slot, keys))
    return [crc_hqx(key, 0) % SLOTS for key in keys]


def pattern_slot(pattern: Patterns) -> int | None:
    """Returns the slot of all keys that match a glob pattern, or ``None`` if they might be in different slots.

    The slot is known if the pattern has no wildcard, or has a hash tag before its first wildcard.
    """
    if not isinstance(pattern, str):
        slots = set(map(pattern_slot, pattern))
        return slots.pop() if len(slots) == 1 else None
    prefix = re.split(r"[*?[\\]", pattern, maxsplit=1)[0]
    fixed = prefix == pattern or re.match(r"[^{]*\{[^}]+\}", prefix)
    return key_slot(prefix.encode()) if prefix and fixed else None


def hash_tag(slot: int | None, salt: str = "") -> str:
    """Returns a hash tag that starts with ``salt`` and maps to ``slot``. If ``slot`` is ``None``, any slot is fine."""
    number = 0
    while slot is not None and key_slot(f"{salt}{number}".encode()) != slot:
        number += 1
    return f"{salt}{number}"


@dataclass(frozen=True, order=True)
class SlotRange:
    """Slots ``first`` to ``last``, both included."""

    first: int
    last: int

    @classmethod
    def parse(cls, text: str) -> SlotRange:
        """Parses ``7`` or ``0-5460``. Raises ``ValueError`` for anything else, including numbers out of range."""
        first, _, last = text.partition("-")
        parsed = cls(int(first), int(last or first))
        if not 0 <= parsed.first <= parsed.last < SLOTS:
            raise ValueError(tr("not hash slots: {text!r}", text=text[:80]))
        return parsed

    @property
    def size(self) -> int:
        return self.last - self.first + 1

    def __iter__(self) -> Iterator[int]:
        return iter(range(self.first, self.last + 1))

    def __contains__(self, slot: int) -> bool:
        return self.first <= slot <= self.last

    def __str__(self) -> str:
        return str(self.first) if self.first == self.last else f"{self.first}-{self.last}"


def to_ranges(slots: Iterable[int]) -> tuple[SlotRange, ...]:
    """Merges slot numbers (or port numbers) into sorted ranges of consecutive numbers."""
    unique = set(slots)
    first = sorted(slot for slot in unique if slot - 1 not in unique)
    last = sorted(slot for slot in unique if slot + 1 not in unique)
    return tuple(map(SlotRange, first, last, strict=False))


def even_shares(shards: int) -> tuple[SlotRange, ...]:
    """Splits all slots into ``shards`` consecutive ranges whose sizes differ by at most one."""
    edges = [round(i * SLOTS / shards) for i in range(shards + 1)]
    return tuple(SlotRange(a, b - 1) for a, b in pairwise(edges))


def parse_ranges(text: str) -> tuple[SlotRange, ...]:
    """Parses ``0-100,205`` (commas or spaces) into merged ranges. Raises ``ValueError`` if the text is invalid."""
    return to_ranges(slot for part in text.replace(",", " ").split() for slot in SlotRange.parse(part))


def ranges_text(slots: Iterable[int]) -> str:
    """Formats slots as ``0-100,205``, the inverse of ``parse_ranges``."""
    return ",".join(map(str, to_ranges(slots)))


def in_ranges(ranges: Iterable[SlotRange]) -> list[int]:
    """Expands the ranges into a list of slot numbers."""
    return [slot for span in ranges for slot in span]
