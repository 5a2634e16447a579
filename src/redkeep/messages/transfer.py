"""Hands the marks of a child process to its parent, which can then translate the texts that arrive as plain strings.

Unlike ``recognized``, this guesses nothing, so it suits sentences that quote untrusted text.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from redkeep.messages import RECENT, Message, joined, tr, tr_in
from redkeep.messages.language import language
from redkeep.messages.recognition import recognized
from redkeep.messages.text import Suggestion, commands_of, concatenated, plain, split_at_commands
from redkeep.messages.translation import catalogue

_INVALID = (LookupError, TypeError, ValueError, AttributeError, RecursionError)

#: Turns a command into a JSON value, and back. Without them, a command is sent as its text.
WriteCommand = Callable[[Suggestion], Any]
ReadCommand = Callable[[Any], str]


def take_marks() -> list[Any]:
    """Returns the texts that were marked since the last call, as JSON values. In English there are none."""
    return [_encoded(RECENT.pop(key), plain) for key in list(RECENT)]


def adopt_marks(marks: Iterable[Any]) -> None:
    """Marks the same texts in this process. The child may be compromised, so invalid marks are ignored."""
    for mark in marks:
        with suppress(*_INVALID):
            _decoded(mark, str)


def marks_of(*texts: str, write: WriteCommand = plain) -> list[Any]:
    """Returns the templates, values and commands of texts, to be sent beside them."""
    return [_encoded(text, write) for text in texts]


def with_marks(texts: Iterable[object], marks: Any, read: ReadCommand = str) -> list[str]:
    """Returns the texts as they were marked. Only what has no valid mark, as in an old record, is ``recognized``."""
    result = []
    for index, text in enumerate(texts):
        try:
            result.append(str(_decoded(marks[index], read, recognized)))
        except _INVALID:
            result.append(recognized(str(text)))
    return result


def _encoded(value: object, write: WriteCommand) -> Any:
    if isinstance(value, int | float):
        return value
    text = str(value)
    if isinstance(text, Suggestion):
        return {"run": write(text)}
    if isinstance(text, Message) and text.parts:
        return {"parts": [_encoded(part, write) for part in text.parts]}
    mark: dict[str, Any] = {}
    if commands_of(text):
        mark["pieces"] = [_encoded(piece, write) for piece in split_at_commands(text)]
    if isinstance(text, Message):
        values = {name: _encoded(item, write) for name, item in text.values.items()}
        mark |= {"text": text, "template": text.template, "context": text.context, "values": values}
    return mark or text


def _decoded(mark: Any, read: ReadCommand, unmarked: Callable[[str], str] = str) -> Any:
    """``unmarked`` gets each text without a template, which can come from a shell script or from an f-string."""
    if not isinstance(mark, dict):
        return unmarked(mark) if isinstance(mark, str) else mark
    if "parts" in mark:
        return joined("", (_decoded(part, read, unmarked) for part in mark["parts"]))
    if "run" in mark:
        return read(mark["run"])
    text = concatenated(_decoded(piece, read) for piece in mark.get("pieces") or [mark["text"]])
    if "template" not in mark:
        return unmarked(text)
    template = mark["template"]
    if mark["context"]:
        return tr_in(mark["context"], template)
    if template.strip() not in catalogue(
        language()
    ):  # a foreign template could read attributes of its values
        return text
    return tr(template, **{name: _decoded(value, read, unmarked) for name, value in mark["values"].items()})
