"""Whether all keys can be written, and whether something will soon stop that."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from redkeep.errors import ReplyError, WireError
from redkeep.messages import tr, trn
from redkeep.model.advice import Run
from redkeep.model.health import ACCEPTS_WRITES, NODES_ANSWER, Condition, for_the_fix
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import Desired
from redkeep.planning.switchover import is_writable
from redkeep.planning.writewarnings import server_warnings, write_warnings

_MIN_REPLICAS = "min-replicas-to-write"
#: The errors of a primary that misses other nodes.
_WITHOUT_PEERS = ("NOREPLICAS", "CLUSTERDOWN")


def write_conditions(
    desired: Desired, observed: Observed, test_writes: Mapping[str, WireError | None]
) -> Iterator[Condition]:
    """``test_writes`` maps each primary to the error of a test write, or to ``None`` if the write was accepted."""
    problem = (
        tr("no primary answers for some hash slots")
        if desired.spec.mode == "cluster"
        else tr("no primary answers")
    )
    yield Condition.unless(
        "" if is_writable(desired, observed) else problem + ". " + for_the_fix(),
        "writes",
        tr("every key has a primary"),
        "no" if len(observed.facts) == len(observed.hosts) else "unknown",
    )
    for name, error in test_writes.items():
        # The server's own figures say more than its error, and a full server can still accept a tiny write.
        warnings = list(server_warnings(name, observed.views[name]))
        problem = next((w.text for w in warnings if w.refused), "")
        if not problem and isinstance(error, ReplyError) and error.code == "OOM":
            problem = next((w.if_out_of_memory for w in warnings), "")
        command: str = Run("check")
        if not problem and isinstance(error, ReplyError) and error.code == "NOREPLICAS":
            problem, command = _too_few_replicas(desired, name, observed.views[name])
        if not problem and isinstance(error, ReplyError):
            problem = tr(
                "{name} refuses writes: {reason}. {advice}",
                name=name,
                reason=error.what.rstrip("."),
                advice=for_the_fix(),
            )
        elif not problem and error:
            command = Run("cli", name, "CLIENT", "UNPAUSE")
            problem = tr(
                "{name} does not complete a write ({reason}). If CLIENT PAUSE is the cause: {command}",
                name=name,
                reason=error.what,
                command=command,
            )
        yield replace(
            Condition.unless(problem, "writes", ACCEPTS_WRITES, command=command),
            by_hand=any(w.if_out_of_memory and problem == w.if_out_of_memory for w in warnings),
            follows=NODES_ANSWER if isinstance(error, ReplyError) and error.code in _WITHOUT_PEERS else None,
        )


def _too_few_replicas(desired: Desired, name: str, view: NodeView) -> tuple[str, str]:
    """Returns the problem of a primary that answers NOREPLICAS, and its command. The problem is empty without figures."""
    needed, good = view.config.get(_MIN_REPLICAS, ""), view.info.get("min_slaves_good_slaves")
    if not (needed.isdecimal() and good):
        return "", Run("check")
    problem = trn(
        "{name} refuses writes (NOREPLICAS): it needs {count} replica, has {good}",
        "{name} refuses writes (NOREPLICAS): it needs {count} replicas, has {good}",
        int(needed),
        name=name,
        good=good,
    )
    if desired.node(name).settings.get(_MIN_REPLICAS, "0") != needed:
        return tr(
            "{problem}. To restore {setting}: {command}",
            problem=problem,
            setting=_MIN_REPLICAS,
            command=Run("apply"),
        ), Run("apply")
    return problem + ". " + for_the_fix(), Run("check")


def limit_conditions(observed: Observed, known: Iterable[Condition] = ()) -> Iterator[Condition]:
    """Yields a failing condition for each limit that is near, unless ``known`` says that it is reached."""
    reported = {condition.text for condition in known if condition.text}
    for warning in write_warnings(observed):
        if not warning.refused and warning.if_out_of_memory not in reported:
            yield Condition(
                "deployment",
                tr("memory and disks have room"),
                "no",
                warning.text,
                by_hand=True,
                stops=warning.stops,
            )
