"""The ``@rule`` decorator, the registry of rules, and the ``Issue`` that a rule yields."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import Literal

from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import Severity
from redkeep.model.topology import Address
from redkeep.model.values import Value

#: Data that a rule needs in addition to each node's INFO:
#: ``config`` (CONFIG GET), ``acl`` (ACL LIST), ``cluster`` (CLUSTER NODES), ``sentinel`` (SENTINEL MASTERS),
#: ``modules`` (MODULE LIST), ``data`` (small values), ``latency`` (LATENCY LATEST), ``vantage`` (connections from
#: client hosts), ``host`` (host facts), ``process`` (the server's process), ``restart`` (its restart policy), ``file``
#: (its configuration file).
Need = Literal[
    "config",
    "acl",
    "cluster",
    "sentinel",
    "modules",
    "data",
    "latency",
    "vantage",
    "host",
    "process",
    "restart",
    "file",
]


#: Sentences and commands, one per line.
Fix = str | tuple[str, ...]


class Issue(Value):
    """A problem that a rule yields. It becomes a ``Finding``; ``severity`` and ``rule`` override the rule's defaults.

    ``subject``: a node's name, a shard, a host, or ``deployment``. ``evidence``: the value, and where it was read.
    ``fix``: each ``Command`` in it must work when pasted, and must not lose data or lock out clients.
    ``why``: the consequence; by default the first paragraph of "What it means" on the rule's page.
    ``safe``: ``check --fix`` may run each ``SettingCommand`` and ``HostCommand`` of the fix.
    ``accepted``: the reason to report this as information only.
    ``about``: the affected nodes or addresses, if the subject is not a node. ``with_causes`` links findings by them.
    """

    subject: str
    evidence: str
    fix: Fix
    why: str = ""
    severity: Severity | None = None
    accepted: str = ""
    rule: str = ""
    about: tuple[Node | Address | str, ...] = ()
    safe: bool = False


Check = Callable[[Checkup], Iterator[Issue]]


class Rule(Value):
    id: str
    severity: Severity
    needs: tuple[Need, ...]
    check: Check


RULES: dict[str, Rule] = {}


def rule(identifier: str, severity: Severity, *, needs: tuple[Need, ...] = ()) -> Callable[[Check], Check]:
    """Registers a rule. A rule skips missing data; ``needs`` reports that data as ``not-checked``."""

    def register(check: Check) -> Check:
        assert identifier not in RULES, identifier
        RULES[identifier] = Rule(identifier, severity, needs, check)
        return check

    return register


@cache
def meaning(rule: str) -> str:
    """Returns the first paragraph of "What it means" on the rule's page."""
    page = Path(__file__).parents[2] / "pages/en" / f"{rule}.md"
    paragraph = page.read_text(encoding="utf-8").partition("## What it means\n")[2].partition("\n\n")[0]
    return " ".join(paragraph.replace("`", "").split())
