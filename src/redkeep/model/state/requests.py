"""The requests of unfinished commands, as the hosts store them."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from redkeep.model.advice import SUBJECT, Run
from redkeep.model.values import Value


class RestoreRequest(Value):
    """It names no target: that is the deployment whose hosts store it."""

    #: the ID of the backup, and options; ``--owner`` identifies the deployment that the backup is from
    arguments: tuple[str, ...]
    #: for the backup of another deployment: the absolute path of that deployment's file
    origin: str = ""

    def command(self, target: Path | None = None) -> Run:
        target = target or SUBJECT.get().file
        if self.origin:
            return Run("restore", *self.arguments, "--into", target, file=self.origin)
        return Run("restore", *self.arguments, file=target)

    def record(self, target: str, *, released: str) -> dict[str, Any]:
        """Releases read the key ``released``, and print it after ``redkeep restore``."""
        files = ("-f", self.origin, "--into", target) if self.origin else ()
        return {
            "request": self.as_dict("arguments", "origin"),
            released: shlex.join([*self.arguments, *files]),
        }

    @classmethod
    def read(cls, record: Mapping[str, Any], *, released: str) -> RestoreRequest:
        if request := record.get("request"):
            return cls(tuple(request["arguments"]), request["origin"])
        words = shlex.split(record.get(released, ""))
        for at in range(len(words) - 3):
            if (words[at], words[at + 2]) == ("-f", "--into"):
                return cls((*words[:at], *words[at + 4 :]), words[at + 1])
        return cls(tuple(words))
