"""The command that ends an outage. ``planning/recovery.py`` chooses it; ``status``, ``check`` and ``apply`` show it."""

from __future__ import annotations

from redkeep.messages.text import concatenated
from redkeep.model.values import Value


class Remedy(Value):
    """``problem`` says what is wrong. ``advice`` says what ``command`` does and costs."""

    problem: str
    advice: str
    command: str

    def __str__(self) -> str:
        return concatenated((self.problem, "; ", self.advice, ": ", self.command))
