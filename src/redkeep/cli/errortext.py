"""``redkeep explain "ERROR TEXT"``: reads the text, and lays out the answer."""

from __future__ import annotations

import os
import sys

from redkeep.cli.output import WIDTH
from redkeep.doctor.explain.errors import MAX_BYTES, Explanation
from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.messages.columns import wrap_wide
from redkeep.messages.translation import translated
from redkeep.model.advice import Run
from redkeep.model.typed.text import decode


def read_text(argument: str) -> str:
    data = (
        os.fsencode(argument)
        if argument != "-"
        else sys.stdin.buffer.read(MAX_BYTES + 1)
        if sys.stdin
        else b""
    )
    if len(data) > MAX_BYTES:
        raise UsageError(
            tr("the text is larger than 1 MB"),
            where="redkeep explain",
            next=tr("give only the lines around the error"),
        )
    try:
        return decode(data)
    except ValueError:
        return data.decode(errors="replace")


def unknown_text() -> UsageError:
    return UsageError(
        tr("Redkeep knows no error in this text"),
        where="redkeep explain",
        next=tr(
            "give the whole stack trace, or examine the server: {check}",
            check=Run("check", "redis://HOST:PORT"),
        ),
    )


def explanation_text(answer: Explanation) -> str:
    def lines(text: str, prefix: str = "") -> list[str]:
        return list(wrap_wide(text, WIDTH, prefix, " " * len(prefix)))

    def heading(text: str) -> list[str]:
        return ["", translated(text, answer.lang)]

    shown = [*lines(answer.meaning), *heading(tr("Causes, the likeliest first:"))]
    for number, cause in enumerate(answer.causes, 1):
        shown += lines(cause, f"  {number}. ")
    shown += [*heading(tr("To tell them apart, and to read more:")), f"  {answer.next}"]
    shown += ["  " + Run("explain", page) for page in answer.pages]
    if answer.others:
        shown += [
            *heading(tr("The text also says:")),
            *(line for other in answer.others for line in lines(other, "  - ")),
        ]
    return "\n".join(shown)
