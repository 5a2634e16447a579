"""The ``@rule`` decorator, the registry of rules, and the ``FindingDraft`` that a rule yields."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Literal

from redkeep.doctor.repairs.repair import RepairInput, Repairs
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.finding import Severity
from redkeep.model.topology import Address
from redkeep.model.values import Value

#: A kind of data that a rule needs besides each node's INFO. ``_NEEDS`` in rules/notchecked.py describes each kind.
Need = Literal[
    "config",
    "acl",
    "cluster",
    "sentinel",
    "modules",
    "data",
    "keys",
    "latency",
    "load",
    "vantage",
    "host",
    "process",
    "restart",
    "file",
    "folder",
]


#: The advice in a finding: sentences and commands, one per line.
Fix = str | Sequence[str]


class FindingDraft(Value):
    """The parts of a finding that a rule writes itself.

    ``run_rules`` (rules/__init__.py) adds the rule's ID, severity and explanation, which makes it a ``Finding``.
    """

    #: a node's name, a shard, a host, or ``deployment``
    subject: str
    #: what is wrong, and the source of that information, such as INFO replication
    evidence: str
    #: the advice; each ``Command`` in it must work when pasted, and must not lose data or lock out clients
    fix: Fix
    #: the consequence; by default the first paragraph of "What it means" on the rule's page
    why: str = ""
    #: overrides the severity of the rule
    severity: Severity | None = None
    #: why the risk is acceptable; if set, the finding gets the severity ``info``
    accepted: str = ""
    #: the affected nodes or addresses, if the subject is not a node; ``causes.py`` uses them to group findings
    about: Sequence[Node | Address | str] = ()
    #: whether ``check --fix`` may run each ``SettingCommand`` and ``HostCommand`` of the fix
    safe: bool = False
    #: functions from ``doctor/repairs``, for repairs that need more than those commands
    repairs: Sequence[Callable[[RepairInput], Repairs]] = ()
    #: whether the trouble is over; the finding then comes after the trouble that goes on
    past: bool = False
    #: the code of the error that applications get, if the evidence does not begin with the server's reply
    code: str = ""
    #: whether it must be fixed now, although applications notice nothing
    urgent: bool = False


Check = Callable[[Checkup], Iterator[FindingDraft]]


class Rule(Value):
    id: str
    severity: Severity
    needs: tuple[Need, ...]
    check: Check


RULES: dict[str, Rule] = {}


def rule(identifier: str, severity: Severity, *, needs: tuple[Need, ...] = ()) -> Callable[[Check], Check]:
    """Registers a rule.

    A rule silently skips nodes whose data is missing. If that data is listed in ``needs``, a finding of the rule
    ``not-checked`` tells the user so.
    """

    def register(check: Check) -> Check:
        assert identifier not in RULES, identifier
        RULES[identifier] = Rule(identifier, severity, needs, check)
        return check

    return register
