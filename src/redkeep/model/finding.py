"""Findings of the doctor and the preflight checks, and the report that holds them."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import field
from typing import Any, Literal, TypeVar

from redkeep.model.values import Value

Severity = Literal["error", "warning", "info"]


class Command(str):
    """A shell command that works as printed. It gets its own line in a finding's fix."""

    __slots__ = ()


class Finding(Value):
    """One problem that a rule detected.

    ``fix``: lines of text; lines that begin with two spaces are shell commands.
    ``cause``: rule and subject of the finding that causes this one (``host-down sz-1``); empty for a root cause.
    ``about``: names or addresses of the affected nodes.
    ``changes``: the commands of the fix that ``check --fix`` may run unchanged.
    ``repairs``: functions that plan the other repairs of ``check --fix`` (``doctor/repairs``).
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
    repairs: tuple[Callable[..., Iterable[Any]], ...] = field(default=(), repr=False, compare=False)

    @property
    def commands(self) -> tuple[str, ...]:
        return tuple(line.strip() for line in self.fix.split("\n") if line.startswith("  "))

    def as_json(self) -> dict[str, Any]:
        return self.as_dict("rule", "severity", "subject", "evidence", "why", "fix", "cause")


def fix_lines(parts: Iterable[str]) -> str:
    """Joins sentences and commands into a fix. Escapes line feeds, because the parts may contain server replies."""
    return "\n".join(
        ("  " if isinstance(p, Command) else "") + p.replace("\n", "\\x0a").strip() for p in parts
    )


class Report(Value):
    """``findings`` has the most important finding first."""

    target: str
    findings: tuple[Finding, ...]

    @property
    def verdict(self) -> Literal["ok", "warning", "error"]:
        severities = {finding.severity for finding in self.findings}
        return "error" if "error" in severities else "warning" if "warning" in severities else "ok"


def listed(names: Iterable[object], limit: int = 6, between: str = ", ") -> str:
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
