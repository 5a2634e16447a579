"""The result of the judgement of health (``run/health/``). ``status``, ``check``, ``apply`` and ``watch`` show it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Literal, get_args

from redkeep.messages import joined, tr
from redkeep.messages.text import Suggestion, advised
from redkeep.model.advice import Run
from redkeep.model.network.transfer import Transfer
from redkeep.model.values import Value

Answer = Literal["yes", "no", "unknown"]

#: The questions, the most urgent first. Do writes work? Would a failover work? Do all nodes answer and replicate? Are
#: the backups recent and verified? Does the deployment match its file, with no change half done and no limit near?
Topic = Literal["writes", "failover", "nodes", "backups", "deployment"]
TOPICS: tuple[Topic, ...] = get_args(Topic)

HealthState = Literal["ok", "migrating", "degraded", "down"]

#: A key of the table in ``troubles/table.py``. Scripts decide by these, so a released kind keeps its meaning.
Kind = str


class Advice(Value):
    """One way to end a problem, or to find its cause."""

    #: what to do, or when the command helps; empty if the command needs no words
    action: str
    #: a ``Run`` or a shell command; empty if a person must act
    command: str = ""
    #: what is lost by it
    cost: str = ""
    #: a template of ``action`` and ``cost``, if ``text`` names the cost too
    form: str = ""
    #: in place of a command that would be refused now: its name, and what it waits for
    postponed: str = ""

    @property
    def lead(self) -> str:
        return self.form.format(action=self.action, cost=self.cost) if self.form else self.action

    @property
    def text(self) -> str:
        return joined(": ", filter(None, [self.lead, self.command, self.postponed]))

    @property
    def instruction(self) -> str:
        return joined(": ", filter(None, [self.action, self.postponed]))

    @property
    def only_checks(self) -> bool:
        """Whether it only leads to ``redkeep check``, which says nothing new once the cause is known."""
        run = advised(self.command)
        return run is not None and run.argv[1] == "check"

    def as_json(self) -> dict[str, Any]:
        return {"action": self.instruction, "command": self.command or None, "cost": self.cost}


def as_text(fact: str, advice: Iterable[Advice]) -> str:
    """Returns a problem as one text. Advice that is no sentence of its own continues the previous one."""
    parts = [fact]
    for each in advice:
        parts += [". " if each.lead[:1].isupper() else "; " if each.lead else ": ", each.text]
    return fact and joined("", parts)


def harm(advice: Advice) -> int:
    """A key that sorts the advice of several problems. Last is a loss that only the operator can decide on."""
    return 0 if not advice.cost else 1 if advised(advice.command) else 2


class Condition(Value):
    """One thing that is true of a healthy deployment, and whether it is true now."""

    topic: Topic
    name: str
    answer: Answer
    #: the problem that there is unless the answer is "yes"
    kind: Kind
    #: what is wrong or unknown, without any command; empty if the answer is "yes", or another problem says it all
    fact: str = ""
    #: the least harmful first
    advice: tuple[Advice, ...] = ()
    #: the candidate for ``Health.next``. The default is the command of the first advice, or else ``redkeep check``.
    command: str = ""
    #: whether a person must act before any command helps
    by_hand: bool = False
    #: the nodes that do not work because of this problem
    stops: frozenset[str] = frozenset()
    #: the problem from which this one follows (``run/health/causes.py``)
    cause: Condition | None = None
    #: for a problem that ends when this transfer does
    progress: Transfer | None = None
    #: for a limit or a refused write: the server
    node: str = ""
    #: for a proxy that is down: its host
    host: str = ""

    def __post_init__(self) -> None:
        if not self.command:
            object.__setattr__(self, "command", (self.advice and self.advice[0].command) or Run("check"))

    def as_json(self) -> dict[str, Any]:
        return self.as_dict("topic", "name", "answer", "text", "command", "follows", "kind", "fact", "advice")

    @property
    def text(self) -> str:
        return as_text(self.fact, self.advice)

    @property
    def follows(self) -> str | None:
        return self.cause.name if self.cause else None

    @property
    def is_problem(self) -> bool:
        return self.answer != "yes" and bool(self.fact)

    @property
    def run(self) -> Suggestion | None:
        return advised(self.command)

    @classmethod
    def unless(
        cls,
        fact: str,
        topic: Topic,
        name: str,
        kind: Kind,
        *advice: Advice,
        answer: Answer = "no",
        command: str = "",
    ) -> Condition:
        """Returns a condition that holds if ``fact`` is empty."""
        return (
            cls(topic, name, answer, kind, fact, advice, command) if fact else cls(topic, name, "yes", kind)
        )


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
        return tuple(c for c in self.conditions if c.is_problem)

    @property
    def replaced(self) -> Condition | None:
        return next((c for c in self.conditions if c.kind in ("primary-replaced", "primary-uncertain")), None)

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


def for_the_fix() -> Advice:
    return Advice(tr("For the cause and the fix"), Run("check"))


def to_repair() -> Advice:
    return Advice(tr("To repair that"), Run("apply"))
