"""The cause and the one next step that ``redkeep status`` gives, as the alerts and the page show them."""

from __future__ import annotations

from collections.abc import Sequence

from redkeep.messages import joined
from redkeep.messages.columns import as_sentence
from redkeep.model.health import Advice
from redkeep.model.values import Value
from redkeep.sending.phrases import capitalized
from redkeep.watch.alerts.texts import Texts
from redkeep.watch.health.checkups import HealthReport

#: Maximum number of further problems in a message. WeCom takes only 2,048 bytes.
_MAX_PROBLEMS = 2


class NextStep(Value):
    """All texts are translated. If there is a ``command``, no text names another one."""

    #: empty while ``redkeep status`` has not answered. Further lines say what a person can do first.
    cause: str = ""
    #: the problems that follow from the cause, and those that do not
    effects: Sequence[str] = ()
    others: Sequence[str] = ()
    #: the words before the command, with their colon, and those after it
    lead: str = ""
    command: str = ""
    note: str = ""

    @property
    def advice(self) -> str:
        """The line with the command; empty if there is none."""
        return self.lead + self.command

    @property
    def text(self) -> str:
        problems = ["- " + text for text in (*self.effects, *self.others)][:_MAX_PROBLEMS]
        lines = [self.cause, *problems, self.advice, self.note]
        return joined("\n", filter(None, lines))


def next_step(texts: Texts, health: HealthReport | None) -> NextStep:
    """Advises ``redkeep status`` while ``health`` has no problem, and ``redkeep check`` for an external deployment."""
    what_to_do = texts.titled(texts.tr("What to do"), "")
    if not (health and health.problems and texts.managed):
        return NextStep(lead=what_to_do, command=texts.status_command)
    first, command = health.problems[0], health.next
    # Without a command, a person must choose among all ways.
    ways = [way for way in first.advice if not (command and way.command)]
    lines = [_fact(texts, first.fact), *(line for way in ways for line in _advice_lines(texts, way))]
    lead, note, shown = what_to_do, "", {first.fact}
    offers = ((p, way) for p in health.problems for way in p.advice if command and way.command == command)
    if offer := next(offers, None):
        source, way = offer
        lead = texts.titled(as_sentence(texts.quoted(way.action)), "") if way.action else lead
        note = _cost(texts, way)
        if source.fact not in shown:
            shown.add(source.fact)
            lead = f"{_fact(texts, source.fact)}\n{lead}"
    effects: list[str] = []
    others: list[str] = []
    is_effect = True
    for problem in health.problems[1:]:
        is_effect = is_effect and problem.is_effect
        if problem.fact not in shown:
            shown.add(problem.fact)
            (effects if is_effect else others).append(texts.quoted(problem.fact))
    return NextStep(joined("\n", lines), effects, others, lead if command else "", command, note)


def _fact(texts: Texts, fact: str) -> str:
    """The names of nodes, hosts and commands keep their spelling."""
    text = texts.quoted(fact)
    return capitalized(text) if text.startswith(("the ", "a ", "an ", "no ", "this ", "it ")) else text


def _advice_lines(texts: Texts, advice: Advice) -> list[str]:
    line = as_sentence(texts.quoted(advice.action)) or texts.tr("What to do")
    if advice.command:
        line = texts.titled(line, advice.command)
    return [line, _cost(texts, advice)] if advice.cost else [line]


def _cost(texts: Texts, advice: Advice) -> str:
    return advice.cost and texts.tr("Cost: {cost}", cost=texts.quoted(advice.cost))


def remaining(texts: Texts, health: HealthReport | None) -> str:
    """Says which problems there are while writes work, or that this is not known."""
    if health and health.good:
        return texts.tr("redkeep status finds no problem.")
    is_known = health and health.state != "unknown"
    first = (
        texts.tr("Not everything is in order.")
        if is_known
        else texts.tr("It is not known yet whether everything else is in order.")
    )
    findings = health.problems[: _MAX_PROBLEMS + 1] if health and not texts.managed else ()
    return joined("\n", [first, *(texts.quoted(p.fact) for p in findings), next_step(texts, health).text])


def health_warning(texts: Texts, topic: str, health: HealthReport) -> str:
    """Returns the text of the message about a question that ``redkeep status`` does not answer with yes."""
    own = [problem for problem in health.problems if problem.topic == topic]
    if own and topic in ("backups", "endpoint") and not own[0].is_effect and own[0] != health.problems[0]:
        # The next step of the deployment is about something else.
        health = HealthReport(health.state, own, next=own[0].command)
    return next_step(texts, health).text
