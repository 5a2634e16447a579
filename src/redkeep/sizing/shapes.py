"""Parses value descriptions (``200B``, ``hash:10x50B``), and generates commands that create such keys."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.typed.sizes import parse_size
from redkeep.model.typed.text import parse_number, plain
from redkeep.model.values import Value

KINDS = ("string", "hash", "set", "zset", "list", "stream")
#: Estimated bytes per element for pointers, field names and scores. Only used to limit the sample size.
_OVERHEAD_BYTES = 50
_ELEMENTS_PER_COMMAND = 1000
#: Expiry of sample keys: 1 January 2100, in Unix milliseconds.
_EXPIRY_MS = 4_102_444_800_000
#: A Unix time, which is the usual score in sorted sets. A smaller score would need less memory.
_SCORE = 1_800_000_000
_VALUE_SYNTAX = re.compile(r"(?:(?P<kind>[a-z]+) ?:)?(?:(?P<elements>[^x*]+)[x*])?(?P<size>[^x*]+)")
#: The units of a count. In China, w stands for 万.
_FACTORS = {
    unit: 10**power
    for power, units in (
        (0, ("",)),
        (3, ("k", "thousand", "千")),
        (4, ("w", "万")),
        (6, ("m", "million", "百万")),
        (7, ("千万",)),
        (8, ("亿",)),
        (9, ("b", "g", "billion")),
    )
    for unit in units
}


class Shape(Value):
    """A group of keys with the same type and size.

    There are ``keys`` keys of the data type ``kind``. Each has ``elements`` elements of ``size`` bytes, and a name
    that is ``name_bytes`` long.
    """

    kind: str
    keys: int
    elements: int
    size: int
    name_bytes: int = 20
    expires: bool = False

    @property
    def approximate_bytes(self) -> int:
        """The memory that one key and its value need."""
        return _OVERHEAD_BYTES + self.name_bytes + self.elements * (self.size + _OVERHEAD_BYTES)

    def key(self, number: int, tag: bytes = b"") -> bytes:
        """Returns a key name of ``name_bytes`` bytes. It starts with the hash tag ``tag``, and ends with the number."""
        return tag + b"%0*d" % (max(0, self.name_bytes - len(tag)), number)

    def commands(self, key: bytes, first: int = 0, count: int = 0) -> Iterator[tuple[Any, ...]]:
        """Yields the commands that write ``count`` elements of a key, starting at ``first``. By default, all elements."""
        end = first + (count or self.elements)
        if self.kind == "string":
            yield ("SET", key, self._element(first))
        elif self.kind == "stream":
            for i in range(first, end):
                yield ("XADD", key, f"{_EXPIRY_MS + 10 * i}-0", b"data", self._element(i))
        else:
            command = {"hash": "HSET", "set": "SADD", "zset": "ZADD", "list": "RPUSH"}[self.kind]
            for start in range(first, end, _ELEMENTS_PER_COMMAND):
                numbers = range(start, min(end, start + _ELEMENTS_PER_COMMAND))
                if self.kind == "hash":
                    yield (command, key, *(w for i in numbers for w in (b"field%05d" % i, self._element(i))))
                elif self.kind == "zset":
                    yield (command, key, *(w for i in numbers for w in (_SCORE + i, self._element(i))))
                else:
                    yield (command, key, *map(self._element, numbers))
        if self.expires:
            yield ("PEXPIREAT", key, _EXPIRY_MS)

    def _element(self, number: int) -> bytes:
        """Returns a different value for each ``number``. It is not an integer, because integers need less memory."""
        width = min(self.size, 5)
        return b"m" * (self.size - width) + number.to_bytes(8, "big")[8 - width :]


def parse_count(text: str) -> int:
    """Parses ``1,500``, ``1.5e6``, ``20k``, ``10M``, ``1B`` (a billion) or ``500万``. Raises ``ValueError``."""
    match = re.fullmatch(r"(.*\d) ?(\D*)", plain(text).lower().removesuffix("/s"))
    if not match or match[2] not in _FACTORS:
        raise ValueError(tr("not a number: {text}", text=text))
    # A count has no fraction, so without a unit the separator in 1,500 and 1.500 marks thousands.
    with_unit, without_unit = ("", ".") if "," in match[1] else (".", ",")
    return int(parse_number(match[1], with_unit if match[2] else without_unit) * _FACTORS[match[2]])


def parse(keys: str, value: str, *, name_bytes: int = 20, expires: bool = False) -> Shape:
    """Parses --keys (``10M``) and --value (``200B``, ``hash:10x50B``). Raises ``UsageError``."""
    where = f"--keys {keys} --value {value}"
    match = _VALUE_SYNTAX.fullmatch(plain(value).lower())
    kind = (match and match["kind"]) or "string"
    try:
        if match is None:
            raise ValueError(value)
        counts = parse_count(keys), parse_count(match["elements"] or "1")
        shape = Shape(kind, *counts, parse_size(match["size"]), name_bytes, expires)
    except ValueError as error:
        hint = tr("write it like --keys 10M --value 200B, or --keys 1M --value hash:10x50B")
        raise UsageError(str(error), where=where, next=hint) from None
    needs_elements = kind != "string"
    if kind not in KINDS or needs_elements != bool(match["elements"]):
        hint = tr(
            "write SIZE for a string, or KIND:ELEMENTSxSIZE for {kinds}: hash:10x50B",
            kinds=", ".join(KINDS[1:]),
        )
        raise UsageError(tr("invalid --value: {value}", value=value), where=where, next=hint)
    if not shape.keys or not shape.elements or not shape.size:
        raise UsageError(tr("nothing to measure"), where=where, next=tr("write numbers above 0"))
    if shape.size > 512 << 20:
        hint = tr("--value is the size of one value. For the size of all data, use --data")
        raise UsageError(tr("servers refuse values above 512 MiB"), where=where, next=hint)
    if kind in ("set", "zset") and shape.elements > 256**shape.size:
        what = tr(
            "{elements:,} different elements do not fit into {size} bytes each",
            elements=shape.elements,
            size=shape.size,
        )
        raise UsageError(what, where=where, next=tr("write a larger size"))
    return shape


def parse_data(text: str) -> int:
    """Parses the size of all data. As in the output of INFO, 20G is the same as 20GB. Raises ``UsageError``."""
    hint = tr("write it like 20GB or 500MB: used_memory in the output of INFO memory")
    try:
        size = parse_size(re.sub(r"(?i)(?<=[kmgt])$", "b", plain(text).strip()))
    except ValueError as error:
        raise UsageError(str(error), where="--data", next=hint) from None
    if not 1 << 20 <= size <= 1 << 50:
        raise UsageError(tr("not between 1MB and 1024TB: {text}", text=text[:60]), where="--data", next=hint)
    return size
