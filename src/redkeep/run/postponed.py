"""Keeps advice from naming a command that the door would refuse, because other work is half done."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from redkeep.messages import Message, joined, tr
from redkeep.messages.recognition import recognized
from redkeep.messages.text import Suggestion, commands_of, map_commands
from redkeep.model.advice import Run
from redkeep.model.health import Condition
from redkeep.model.values import Value
from redkeep.planning.migration.facts import Facts
from redkeep.run.door import GUARDS, HalfDone, blocked_by


class Postponing(Value):
    #: as for ``blocked_by``
    requests: Mapping[str, Any]
    migration: Facts | None
    #: whether ``apply`` would only repair
    repairs: bool

    def text(self, text: str) -> str:
        """A refused command becomes its name, with the work that it waits for."""
        if not any(self._waits_for(run) for _, run in commands_of(text)):
            return text
        if isinstance(text, Run) and (half := self._waits_for(text)):
            later = {
                "restore": tr("{name} (once the restore has ended)"),
                "reshard": tr("{name} (once the reshard has ended)"),
            }.get(half.work, tr("{name} (once the migration has ended)"))
            return later.format(name=text.command)
        if not isinstance(text, Message):
            return recognized(map_commands(text, self.text))
        if text.parts:
            return joined("", map(self.text, text.parts))
        changed = {name: self.text(format(v)) for name, v in text.values.items() if commands_of(format(v))}
        return tr(text.template, **{**text.values, **changed})

    def condition(self, condition: Condition) -> Condition:
        """``status`` takes the place of a refused command: the ways to end the work can give up different data."""
        if condition.answer == "yes":
            return condition
        refused = any(self._waits_for(run) for _, run in commands_of(condition.command))
        return replace(
            condition, text=self.text(condition.text), command=Run("status") if refused else condition.command
        )

    def _waits_for(self, run: Suggestion) -> HalfDone | None:
        if not isinstance(run, Run):
            return None
        row = run.command
        if row == "apply" and self.repairs:
            row = "apply (repair)"
        elif row == "migrate" and self.migration:
            row = "migrate (begun)"
        return blocked_by(row, self.requests, self.migration) if row in GUARDS else None
