"""The page of ``redkeep keys --html``: a treemap of the patterns, their growth, and the tables. It has no scripts."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

from redkeep.cli import keysreport
from redkeep.cli.htmlreport import page
from redkeep.messages import joined, tr, tr_in, trn
from redkeep.messages.translation import translated
from redkeep.model.memory.contents import Growth, KeysReport, MemoryUse
from redkeep.model.typed.sizes import human

#: The patterns that get a tile of their own, and those that get a line in the chart.
_TILES, _LINES = 40, 6
#: The treemap's width, if its height is 1. style.css has the same ratio.
_ASPECT = 2.2
_COLORS = ("#2a6fb0", "#b5541c", "#1c7c3c", "#7a4fb5", "#a8325e", "#0f7680", "#806a10", "#52616f")

_Rectangle = tuple[float, float, float, float]


def report_page(report: KeysReport) -> str:
    use, growth = report.use, report.growth
    colors = {pattern.pattern: _COLORS[i % len(_COLORS)] for i, pattern in enumerate(use.patterns)}
    tables = []
    if growth:
        tables.append(
            _table(tr_in("column", "Changes"), keysreport.GROWTH_COLUMNS, keysreport.growth_rows(growth, 50))
        )
    tables += [
        _table(
            keysreport.patterns_title(use),
            keysreport.PATTERN_COLUMNS,
            [keysreport.pattern_row(p, use) for p in use.patterns],
        ),
        _table(
            tr("Largest keys"), keysreport.KEY_COLUMNS, [keysreport.key_row(key, use) for key in use.largest]
        ),
    ]
    parts = keysreport.process_parts(use.process, use) if use.process else []
    values = {
        "headline": keysreport.headline(use) + f" · {keysreport.local_minute(report.time)}",
        "process": keysreport.process_title(use.process) if use.process else "",
        "parts": [{"name": name, "size": human(size)} for name, size in parts if size],
        "tiles": list(_tiles(use, colors)),
        "growth": keysreport.growth_title(growth) if growth else "",
        "tables": [table for table in tables if table["rows"]],
        "not_seen": list(map(translated, use.not_seen)),
        "not_seen_label": tr("Not seen:"),
        "tiles_title": tr("Keys by pattern"),
        "notes": list(map(translated, keysreport.notes_of(report))),
    }
    return page(
        "keys.html",
        tr("What fills the memory of {target}", target=report.title),
        values | (_chart(growth, colors) if growth else {}),
    )


def _table(heading: str, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> dict[str, Any]:
    """On the page, the name comes first."""
    kept = [i for i in range(len(columns) - 1) if any(row[i] for row in rows)]
    return {
        "heading": heading,
        "name": columns[-1],
        "cells": [columns[i] for i in kept],
        "rows": [{"name": row[-1], "cells": [row[i] for i in kept]} for row in rows],
    }


def _tiles(use: MemoryUse, colors: dict[str, str]) -> Iterator[dict[str, str]]:
    patterns = [p for p in use.patterns[:_TILES] if p.bytes > use.bytes / 2000]
    sizes = [(p.bytes, p.pattern, trn("{count:,} key", "{count:,} keys", p.keys)) for p in patterns]
    if rest := use.bytes - sum(p.bytes for p in patterns):
        sizes.append((rest, tr("{count:,} smaller patterns", count=len(use.patterns) - len(patterns)), ""))
    sizes.sort(reverse=True)
    areas = [size / use.bytes * _ASPECT for size, _, _ in sizes]
    for (size, name, keys), (x, y, width, height) in zip(
        sizes, squarified(areas, (0, 0, _ASPECT, 1)), strict=True
    ):
        place = f"left:{x / _ASPECT:.3%};top:{y:.3%};width:{width / _ASPECT:.3%};height:{height:.3%}"
        details = joined(" · ", filter(None, (human(size), f"{size / use.bytes:.0%}", keys)))
        yield {
            "style": f"{place};background:{colors.get(name, '#6b6b70')}",
            "name": name,
            "size": details,
            "labelled": "yes" if width > 0.12 and height > 0.06 else "",
            "label": details if width > 0.45 and height > 0.12 else human(size) if height > 0.12 else "",
        }


def squarified(areas: Sequence[float], space: _Rectangle) -> Iterator[_Rectangle]:
    """Lays out areas, the largest first, in rows along the shorter side. A row grows while its tiles get squarer."""
    x, y, width, height = space

    def worst_ratio(row: Sequence[float]) -> float:
        thickness = sum(row) / max(1e-9, min(width, height))
        return max(row[0] / thickness**2, thickness**2 / row[-1])

    while areas:
        count = 1
        while count < len(areas) and worst_ratio(areas[: count + 1]) <= worst_ratio(areas[:count]):
            count += 1
        row, areas = areas[:count], areas[count:]
        thickness, offset = sum(row) / max(1e-9, min(width, height)), 0.0
        for area in row:
            length = area / thickness
            yield (
                (x, y + offset, thickness, length) if width >= height else (x + offset, y, length, thickness)
            )
            offset += length
        if width >= height:
            x, width = x + thickness, width - thickness
        else:
            y, height = y + thickness, height - thickness


def _chart(growth: Growth, tile_colors: dict[str, str]) -> dict[str, Any]:
    """Lines for the patterns that changed most, in a box of 1000 by 100."""
    seconds = [datetime.fromisoformat(time).timestamp() for time in growth.times]
    span = seconds[-1] - seconds[0]
    xs = [(s - seconds[0]) / span if span else i / (len(seconds) - 1) for i, s in enumerate(seconds)]
    changed = sorted(growth.patterns, key=lambda pattern: min(pattern.series) - max(pattern.series))[:_LINES]
    highest = max((size for pattern in changed for size in pattern.series), default=0)
    colors: list[str] = []
    for pattern in changed:  # the color of its tile, unless another line has that
        colors.append(next(c for c in (tile_colors.get(pattern.pattern), *_COLORS) if c and c not in colors))
    lines = [
        {
            "name": pattern.pattern,
            "color": color,
            "points": " ".join(
                f"{x * 1000:.1f},{98 - size / highest * 96:.1f}"
                for x, size in zip(xs, pattern.series, strict=True)
            ),
        }
        for pattern, color in zip(changed, colors, strict=True)
    ]
    first, last = map(keysreport.local_minute, (growth.times[0], growth.times[-1]))
    return {
        "lines": lines,
        "range": tr("0 to {highest}", highest=human(highest)),
        "chart_label": tr("Size of each pattern over time"),
        "first": first,
        "last": last,
    }
