"""The result of the judgement of health (``run/health/``). ``status``, ``check``, ``apply`` and ``watch`` show it."""

from __future__ import annotations

from dataclasses import field
from typing import Any, Literal, get_args

from redkeep.messages import tr
from redkeep.messages.text import Suggestion, advised
from redkeep.model.advice import Run
from redkeep.model.transfer import Transfer
from redkeep.model.values import Value

Answer = Literal["yes", "no", "unknown"]

#: The questions, the most urgent first. Do writes work? Would a failover work? Do all nodes answer and replicate? Are
#: the backups recent and verified? Does the deployment match its file, with no change half done and no limit near?
Topic = Literal["writes", "failover", "nodes", "backups", "deployment"]
TOPICS: tuple[Topic, ...] = get_args(Topic)

HealthState = Literal["ok", "migrating", "degraded", "down"]

NODES_ANSWER = tr("every node answers")
NOT_REPLACED = tr("the primary has not been replaced")
MACHINES_ARE_MEMBERS = tr("every host is the machine that was set up")
NO_HALF_RESTORE = tr("no restore is half done")
WOULD_START = tr("every node would start again")
SERVERS_SAVE = tr("every server saves its data")
REPLICAS_ARE_CURRENT = tr("no replica lags")
NO_FULL_SYNC = tr("no replica is in a full sync")
HOSTS_CONNECT = tr("the hosts reach each other")
ONE_PRIMARY = tr("there is one primary")
REPLICAS_ARE_EQUAL = tr("every replica has its primary's keys")
NO_OPEN_SLOTS = tr("no hash slot is half moved")
CLEAR_CLIENTS = tr("clients in clear text find the primary")
CLOCKS_ARE_RIGHT = tr("the clocks are right")
STORE_IS_WHOLE = tr("the store still has the backups")
TIMERS_HAVE_PROGRAMS = tr("the timers have their programs")
NO_FOREIGN_NODE = tr("the Cluster has no foreign node")
NO_FOREIGN_REPLICA = tr("the Sentinels can promote only members")
LAST_BACKUP_WORKED = tr("the last backup succeeded")
MATCHES_FILE = tr("the deployment matches its file")
ACCEPTS_WRITES = tr("every primary accepts a write")
MIGRATION_IN_ORDER = tr("the migration is in order")
PROXIES_WORK, PROXIES_CURRENT = "every proxy leads to the primary", "every proxy is up to date"


class Condition(Value):
    """One thing that is true of a healthy deployment, and whether it is true now."""

    topic: Topic
    name: str
    answer: Answer
    #: unless the answer is "yes": what is wrong or unknown, and the command that ends that; empty if the answer is
    #: unknown only because of another problem
    text: str = ""
    #: that command alone
    command: str = field(default_factory=lambda: Run("check"))
    #: whether the text says what a person must do before any command helps
    by_hand: bool = False
    #: the nodes that do not work because of this problem; it is then a cause of others (``run/health/causes.py``)
    stops: frozenset[str] = frozenset()
    #: the name of the problem that causes this one
    follows: str | None = None
    #: for a problem that ends when this transfer does
    progress: Transfer | None = None

    def as_json(self) -> dict[str, Any]:
        return self.as_dict("topic", "name", "answer", "text", "command", "follows")

    @property
    def run(self) -> Suggestion | None:
        return advised(self.command)

    @classmethod
    def unless(
        cls, problem: str, topic: Topic, name: str, answer: Answer = "no", command: str = ""
    ) -> Condition:
        """Returns a condition that holds if ``problem`` is empty."""
        return cls(topic, name, answer if problem else "yes", problem, command or Run("check"))


class Health(Value):
    #: the most urgent first, and each cause before its effects
    conditions: tuple[Condition, ...]
    #: whether a migration is under way
    migrating: bool = False
    #: the command to run now (``run/health/verdict.py``). If problems have none, the first says what a person must do.
    next: Run | None = None

    @property
    def problems(self) -> tuple[Condition, ...]:
        """The conditions that are not known to hold."""
        return tuple(c for c in self.conditions if c.answer != "yes" and c.text)

    @property
    def replaced(self) -> Condition | None:
        return next((c for c in self.conditions if c.name == NOT_REPLACED), None)

    @property
    def texts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(c.text for c in self.problems))

    def answer(self, topic: Topic) -> Answer | None:
        """Returns the worst answer on a topic, or ``None`` if the deployment has no such thing (no backups, say)."""
        answers = {c.answer for c in self.conditions if c.topic == topic}
        worst_first: tuple[Answer, ...] = ("no", "unknown", "yes")
        return next((answer for answer in worst_first if answer in answers), None)

    @property
    def state(self) -> HealthState:
        """The state is "down" unless writes are known to work, and "ok" only if every condition is known to hold."""
        if self.answer("writes") != "yes":
            return "down"
        if any(c.answer != "yes" for c in self.conditions):
            return "degraded"
        return "migrating" if self.migrating else "ok"

    def as_json(self) -> dict[str, Any]:
        return {"state": self.state, **{t: self.answer(t) for t in TOPICS}, **self.as_dict("problems")}


def for_the_fix() -> str:
    return tr("For the cause and the fix: {check}", check=Run("check"))
