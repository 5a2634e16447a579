"""Hands the marks of a child process to its parent, which can then translate the texts that arrive as plain strings.

Unlike ``recognized``, this guesses nothing, so it suits sentences that quote untrusted text.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from redkeep.messages import RECENT, Message, joined, tr, tr_in
from redkeep.messages.language import language
from redkeep.messages.translation import catalogue


def take_marks() -> list[Any]:
    """Returns the texts that were marked since the last call, as JSON values. In English there are none."""
    return [_encoded(RECENT.pop(key)) for key in list(RECENT)]


def adopt_marks(marks: Iterable[Any]) -> None:
    """Marks the same texts in this process. The child may be compromised, so invalid marks are ignored."""
    for mark in marks:
        with suppress(LookupError, TypeError, ValueError, AttributeError, RecursionError):
            _decoded(mark)


def _encoded(value: object) -> Any:
    if isinstance(value, int | float):
        return value
    text = str(value)
    if not isinstance(text, Message):
        return text
    if text.parts:
        return {"parts": list(map(_encoded, text.parts))}
    values = {name: _encoded(item) for name, item in text.values.items()}
    return {"text": text, "template": text.template, "context": text.context, "values": values}


def _decoded(mark: Any) -> Any:
    if not isinstance(mark, dict):
        return mark
    if "parts" in mark:
        return joined("", map(_decoded, mark["parts"]))
    template = mark["template"]
    if mark["context"]:
        return tr_in(mark["context"], template)
    if template.strip() not in catalogue(
        language()
    ):  # a foreign template could read attributes of its values
        return mark["text"]
    return tr(template, **{name: _decoded(value) for name, value in mark["values"].items()})
