"""The command that ends an outage.

``planning/failover/recovery.py`` chooses it; ``status``, ``check`` and ``apply`` show it.
"""

from __future__ import annotations

from redkeep.model.health import Advice, as_text
from redkeep.model.values import Value


class Remedy(Value):
    problem: str
    advice: Advice

    @property
    def command(self) -> str:
        return self.advice.command

    def __str__(self) -> str:
        return as_text(self.problem, [self.advice])
