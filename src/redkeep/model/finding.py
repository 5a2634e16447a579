"""Findings of the doctor and the preflight checks, and the report that holds them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Literal, TypeVar

from redkeep.model.values import Value

Severity = Literal["error", "warning", "info"]

_RANK: dict[str, int] = {"error": 0, "warning": 1, "info": 2}


class Command(str):
    """A shell command that works as printed. It gets its own line in a finding's fix."""

    __slots__ = ()


class Finding(Value):
    """One problem that a rule detected.

    ``fix``: lines of text; lines that begin with two spaces are shell commands.
    ``cause``: rule and subject of the finding that causes this one (``host-down sz-1``); empty for a root cause.
    ``about``: names or addresses of the affected nodes; not in the JSON.
    ``changes``: commands that ``check --fix`` can run; not in the JSON.
    """

    rule: str
    severity: Severity
    subject: str
    evidence: str
    why: str
    fix: str
    cause: str = ""
    about: frozenset[str] = frozenset()
    changes: tuple[Command, ...] = ()

    @property
    def commands(self) -> tuple[str, ...]:
        return tuple(line.strip() for line in self.fix.split("\n") if line.startswith("  "))

    def as_json(self) -> dict[str, Any]:
        return self.as_dict("rule", "severity", "subject", "evidence", "why", "fix", "cause")


def fix_lines(fix: str | tuple[str, ...]) -> str:
    """Joins sentences and commands into a fix. Escapes line feeds, because the parts may contain server replies."""
    parts = (fix,) if isinstance(fix, str) else fix
    lines = [part.replace("\n", "\\x0a").strip() for part in parts]
    return "\n".join(
        f"  {line}" if isinstance(p, Command) else line for p, line in zip(parts, lines, strict=True)
    )


class Report(Value):
    target: str
    findings: tuple[Finding, ...]

    @classmethod
    def of(
        cls, target: str, findings: Iterable[Finding], first: Sequence[str] = (), last: Sequence[str] = ()
    ) -> Report:
        """Orders by severity, then rule (those in ``first`` before all others, in ``last`` after them), then subject."""
        urgency = {name: place for place, name in enumerate(first)}
        urgency |= {name: len(first) + 1 + place for place, name in enumerate(last)}
        ordered = sorted(
            findings, key=lambda f: (_RANK[f.severity], urgency.get(f.rule, len(first)), f.rule, f.subject)
        )
        return cls(target, tuple(ordered))

    @property
    def verdict(self) -> Literal["ok", "warning", "error"]:
        if any(f.severity == "error" for f in self.findings):
            return "error"
        return "warning" if any(f.severity == "warning" for f in self.findings) else "ok"


#: Maximum number of names in one sentence.
_MAX_NAMES = 6


def listed(names: Iterable[object], limit: int = _MAX_NAMES, between: str = ", ") -> str:
    """Returns ``a, b, c and 4 more``, without duplicates."""
    unique = list(dict.fromkeys(map(str, names)))
    more = f"{between.strip(', ')} and {len(unique) - limit} more" if len(unique) > limit else ""
    return between.join(unique[:limit]) + more


Key = TypeVar("Key")

Item = TypeVar("Item")


def by_key(pairs: Iterable[tuple[Key, Item]]) -> dict[Key, list[Item]]:
    """Groups the values by key."""
    groups: dict[Key, list[Item]] = {}
    for key, value in pairs:
        groups.setdefault(key, []).append(value)
    return groups
