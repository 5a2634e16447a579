"""Measures and cuts text in the cells of a terminal. Unlike ``messages/columns.py``, this also counts emoji as rich does."""

from __future__ import annotations

from rich.text import Text


def cell_len(text: str) -> int:
    return Text(text).cell_len


def set_cell_size(text: str, cells: int) -> str:
    """Cuts the text, or pads it with spaces."""
    fitted = Text(text)
    fitted.truncate(max(cells, 0), overflow="crop", pad=True)
    return fitted.plain
