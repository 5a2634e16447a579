"""Whether all keys can be written."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from redkeep.errors import ReplyError, WireError
from redkeep.messages import tr, trn
from redkeep.model.advice import Run
from redkeep.model.health import Advice, Condition, for_the_fix
from redkeep.model.topology import NodeView, Observed
from redkeep.model.troubles import Kind
from redkeep.planning.desired import Desired
from redkeep.planning.failover.switchover import is_primary, is_writable
from redkeep.planning.health.writewarnings import ACCEPTS_WRITES, can_raise_maxmemory, refusals

_MIN_REPLICAS = "min-replicas-to-write"
#: Error of a test write -> the kind of problem.
_KINDS: dict[str, Kind] = {
    "NOREPLICAS": "writes-need-nodes",
    "CLUSTERDOWN": "writes-need-nodes",
    "OOM": "memory-full",
}


def write_conditions(
    desired: Desired, observed: Observed, test_writes: Mapping[str, WireError | None]
) -> Iterator[Condition]:
    """``test_writes`` maps each primary to the error of a test write, or to ``None`` if the write was accepted."""
    problem = (
        tr("no primary answers for some hash slots")
        if desired.spec.mode == "cluster"
        else tr("no primary answers")
    )
    # Until its switchover, a server that the file removes can be the primary.
    has_primary = desired.spec.mode != "cluster" and any(is_primary(observed, n) for n in desired.all_servers)
    yield Condition.unless(
        "" if has_primary or is_writable(desired, observed) else problem,
        "writes",
        tr("every key has a primary"),
        "no-writes",
        for_the_fix(),
        answer="no" if len(observed.facts) == len(observed.hosts) else "unknown",
    )
    for name, error in test_writes.items():
        # The server's own figures say more than its error, and a full server can still accept a tiny write.
        view, code = observed.views[name], error.code if isinstance(error, ReplyError) else ""
        if refusal := next(
            refusals(name, view, answers_oom=code == "OOM", has_room=can_raise_maxmemory(observed)), None
        ):
            yield refusal
            continue
        fact, advice = _too_few_replicas(desired, name, view) if code == "NOREPLICAS" else ("", for_the_fix())
        if not fact and isinstance(error, ReplyError):
            fact = tr("{name} refuses writes: {reason}", name=name, reason=error.what.rstrip("."))
        elif not fact and error:
            fact = tr("{name} does not complete a write ({reason})", name=name, reason=error.what)
            advice = Advice(tr("If CLIENT PAUSE is the cause"), Run("cli", name, "CLIENT", "UNPAUSE"))
        kind = _KINDS.get(code, "writes-refused")
        yield replace(Condition.unless(fact, "writes", ACCEPTS_WRITES, kind, advice), node=name)


def _too_few_replicas(desired: Desired, name: str, view: NodeView) -> tuple[str, Advice]:
    """Returns the fact and the advice for a primary that answers NOREPLICAS. The fact is empty without figures."""
    if view.refuses_without_majority:
        fact = tr("{name} refuses writes, because the other hosts can replace it, or have done so", name=name)
        return fact, for_the_fix()
    needed, good = view.config.get(_MIN_REPLICAS, ""), view.info.get("min_slaves_good_slaves")
    if not (needed.isdecimal() and good):
        return "", for_the_fix()
    problem = trn(
        "{name} refuses writes (NOREPLICAS): it needs {count} replica, has {good}",
        "{name} refuses writes (NOREPLICAS): it needs {count} replicas, has {good}",
        int(needed),
        name=name,
        good=good,
    )
    if desired.node(name).settings.get(_MIN_REPLICAS, "0") != needed:
        return problem, Advice(tr("To restore {setting}", setting=_MIN_REPLICAS), Run("apply"))
    return problem, for_the_fix()
