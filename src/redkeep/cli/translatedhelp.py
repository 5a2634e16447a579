"""Prints ``--help`` in the terminal's language. ``translations/update.py`` reads the same texts from the commands."""

from __future__ import annotations

import inspect
from collections.abc import Sequence
from typing import Any

from typer._click.formatting import HelpFormatter

from redkeep.messages import tr
from redkeep.messages.columns import left, width, wrap_wide
from redkeep.messages.translation import translated

#: A paragraph that begins like this has only a command, which needs no translation.
EXAMPLE = "Example: "


def paragraphs(text: str) -> list[str]:
    """Returns the paragraphs, each as one line. As in Typer, one that begins with ``\\b`` keeps its lines."""
    return [
        paragraph.removeprefix("\b\n").strip() if paragraph.startswith("\b") else " ".join(paragraph.split())
        for paragraph in inspect.cleandoc(text).partition("\f")[0].split("\n\n")
        if paragraph.strip()
    ]


def summary(command: Any) -> str:
    return translated(tr(paragraphs(command.help)[0]))


class TranslatingFormatter(HelpFormatter):
    """Translates what Typer writes, and counts the columns of wide characters."""

    def write_usage(self, prog: str, args: str = "", prefix: str | None = None) -> None:
        super().write_usage(prog, args, translated(tr("Usage: ")).rstrip())

    def write_heading(self, heading: str) -> None:
        self.write(translated(tr(heading) + ":") + "\n")

    def write_text(self, text: str) -> None:
        indent = " " * self.current_indent
        blocks = [
            indent + translated(tr("Example: {command}\n", command=paragraph.removeprefix(EXAMPLE)))
            if paragraph.startswith(EXAMPLE)
            else self._wrap(translated(tr(paragraph)), indent, indent)
            for paragraph in paragraphs(text)
        ]
        self.write("\n".join(blocks))

    def write_dl(self, rows: Sequence[tuple[str, str]], col_max: int = 30, col_spacing: int = 2) -> None:
        columns = max((width(name) for name, _ in rows if width(name) <= col_max), default=2)
        indent = " " * (2 + columns + col_spacing)
        for name, text in rows:
            start = left(f"  {name}", len(indent))
            if width(name) > columns:
                self.write(f"  {name}\n")
                start = indent
            self.write(self._wrap(translated(tr(text)), start, indent))

    def _wrap(self, text: str, first: str, rest: str) -> str:
        lines: list[str] = []
        for line in text.split("\n"):
            hanging = "  " if line.startswith("- ") else ""
            lines += wrap_wide(line, self.width, rest if lines else first, rest + hanging)
        return "\n".join(lines) + "\n"
