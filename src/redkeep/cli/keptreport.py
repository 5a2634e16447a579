"""Formats the notice that writes may be missing, for the end of ``status`` and ``log``."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from redkeep.cli.output import clean, wrapped

if TYPE_CHECKING:
    from redkeep.model.kept import KeptCopy


def losses_text(copies: Sequence[KeptCopy], file: Path) -> str:
    """Returns a paragraph to append to other text. Empty if there are no copies."""
    if not copies:
        return ""
    from redkeep.model.lossnotices import loss_notices

    lines = ["\n\nPossible loss of writes:"]
    for notice in loss_notices(copies, str(file)):
        lines += [wrapped(f"W{notice.what[1:]}.", "  - ", "    "), wrapped(notice.files, "    ", "    ")]
        lines += [f"      {clean(place)}" for place in notice.places]
        lines.append(wrapped(f"{notice.advice} {notice.command}", "    ", "    "))
    return "\n".join(lines)
