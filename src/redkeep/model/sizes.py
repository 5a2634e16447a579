"""Parses and formats sizes and durations.

Units are those of ``redis.conf``: ``1k`` is 1000 bytes and ``1kb`` is 1024, and so on for m, g and t. ``KiB``,
``MiB``, ``GiB`` and ``TiB`` are also powers of 1024. Units are case-insensitive.
"""

from __future__ import annotations

import re

_UNITS = {"": 1, "b": 1}
for _power, _letter in enumerate("kmgt", start=1):
    _UNITS |= {_letter: 1000**_power, _letter + "b": 1024**_power, _letter + "ib": 1024**_power}

_SIZE = re.compile(r"(\d{1,18}(?:\.\d{1,9})?)\s*([a-z]*)", re.ASCII)


def parse_size(value: str | int) -> int:
    """Returns the size in bytes. Raises ``ValueError`` if it is invalid."""
    match = _SIZE.fullmatch(str(value).strip().lower())
    if not match or match[2] not in _UNITS:
        raise ValueError(f"not a size: {value}")
    from decimal import Decimal  # slow to import

    return int(Decimal(match[1]) * _UNITS[match[2]])


def format_size(size: int) -> str:
    """Formats bytes exactly, as in the deployment file: ``2GiB``, ``1536MiB``, or ``1000000`` if no binary unit fits."""
    for power, unit in ((4, "TiB"), (3, "GiB"), (2, "MiB"), (1, "KiB")):
        if size and size % 1024**power == 0:
            return f"{size // 1024**power}{unit}"
    return str(size)


def human(size: int) -> str:
    """Formats bytes for display, rounded: ``1.5 MiB``."""
    value = float(size)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if value < 1024:
            return f"{value:.0f} {unit}" if unit == "B" else f"{value:.1f} {unit}"
        value /= 1024
    return f"{value:.1f} TiB"


def duration(seconds: float) -> str:
    """Formats seconds for display: ``3 hours``, ``90 s``."""
    for factor, unit in ((86400, "days"), (3600, "hours"), (60, "minutes")):
        if seconds >= 2 * factor:
            return f"{seconds / factor:.0f} {unit}"
    return f"{seconds:.1f} s".replace(".0 s", " s")
