"""Sends the texts of a job with their templates, values and commands. The reader renders each command for its own folder."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from string import Formatter
from typing import Any

from redkeep.messages import transfer
from redkeep.messages.text import Suggestion
from redkeep.model.advice import SUBJECT, Run, again
from redkeep.model.state.formats import MALFORMED


def marks_of(*texts: str) -> list[Any]:
    return transfer.marks_of(*texts, write=_as_json)


def with_marks(texts: Iterable[object], marks: Any) -> list[str]:
    with suppress(*MALFORMED):  # Redkeep 0.1.0 stores no marks, and 0.2.0 lists the commands after them
        if commands := marks[-1]["commands"]:
            marks = [_with_pieces(mark, commands) for mark in marks[:-1]]
    return transfer.with_marks(texts, marks, read=_from_json)


def _with_pieces(mark: Any, commands: Mapping[str, list[str]]) -> Any:
    """Upgrades a mark of Redkeep 0.2.0, in which a command is a plain value. ``commands`` has the words of each."""
    if isinstance(mark, str) and mark in commands:
        return {"run": {"words": commands[mark], "conditional": False}}
    if not isinstance(mark, dict):
        return mark
    if "parts" in mark:
        return {"parts": [_with_pieces(part, commands) for part in mark["parts"]]}
    values = {name: _with_pieces(value, commands) for name, value in mark["values"].items()}
    if values == mark["values"]:
        return mark
    pieces = []
    for literal, name, spec, _ in Formatter().parse(mark["template"]):
        value = values[name] if name else ""
        pieces += [literal, format(value, spec or "") if isinstance(value, int | float) else value]
    return mark | {"values": values, "pieces": pieces}


def _as_json(run: Suggestion) -> dict[str, Any]:
    assert isinstance(run, Run)
    return {"words": [run.command, *map(str, run.arguments)], "conditional": run.is_conditional}


def _from_json(document: dict[str, Any]) -> Run:
    command, *arguments = document["words"]
    if command == SUBJECT.get().command and "--at" in arguments:  # another time, but the same keys and target
        run = again(*arguments, without=("--follow",))
    else:
        run = Run(command, *arguments)
    return run.conditional if document["conditional"] else run
