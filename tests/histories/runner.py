"""Runs one history, and judges after each step."""

from __future__ import annotations

import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from tests import traces

from . import advice, generator, judges, origins  # noqa: F401  generator registers the kinds of steps
from .catalogue import KINDS, in_lab
from .places import InLab, Local
from .readers import Readers
from .script import History, Step
from .verdicts import NotNow, Violation
from .world import World

_MAX_SPARES = 4


@dataclass
class Outcome:
    #: the steps that ran, up to the one that failed
    history: str = ""
    #: a rule of verdicts.py; ``no-start`` if this commit or machine cannot run the history; ``error`` in these tests
    broken: str = ""
    detail: str = ""
    #: all steps, and the number of them that have ended or were left out
    planned: str = ""
    finished: int = 0
    operations: int = 0
    writes: int = 0
    #: those of the writes since the last restore that WAIT has confirmed for all replicas
    confirmed: int = 0
    seconds: float = 0
    #: (operation, fault): the operation ran during the fault, or before the deployment had recovered from it
    pairs: list[tuple[str, str]] = field(default_factory=list)


def run(history: History, commit: str = "", log: Callable[[str], None] = print) -> Outcome:
    """``commit`` is the Redkeep to test. Default: this working tree."""
    began, outcome, ran = time.time(), Outcome(planned=str(history)), []

    def timed_log(text: str) -> None:
        log(f"{judges.clock(time.time())} {text}")

    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="redkeep-history-")))
        place = (
            InLab(folder, stack, history.setup, _spares(history))
            if in_lab(history.setup)
            else Local(folder, stack)
        )
        world = World(history.setup, place, folder, stack, timed_log)
        world.commit = commit
        try:
            timed_log(f"== {Step('start', history.setup)}")
            origins.start(world)
            for step in (*history.steps, Step("settle")):
                if not world.released:
                    ran.append(step)
                    if not _take(world, step, ran[-2] if ran[1:] else None, outcome):
                        ran.pop()
                outcome.finished += 1
        except NotNow:
            outcome.broken = "no-start"
        except Violation as violation:
            outcome.broken, outcome.detail = violation.rule, str(violation)
        except Exception:
            outcome.broken, outcome.detail = "error", traceback.format_exc()
        except KeyboardInterrupt:
            _save_evidence(world)
            raise
        if outcome.detail:
            _save_evidence(world)
            timed_log(f"BROKEN {outcome.detail}")
            _log_hosts(world)
        outcome.writes, outcome.confirmed = len(world.ledger.all()), len(world.ledger.confirmed)
    outcome.history, outcome.seconds = str(replace(history, steps=tuple(ran))), round(time.time() - began)
    return outcome


def _spares(history: History) -> int:
    new_hosts = any(step.options.get("hosts") == "new" for step in history.steps)
    return min(history.count("replace-host") + new_hosts * int(history.setup["hosts"]), _MAX_SPARES)


@contextmanager
def _judged_readers(world: World, step: Step) -> Iterator[None]:
    """Releases answered blocked readers with UNBLOCKED, and a migration compares all keys."""
    planned = step.name in ("switchover", "restart", "reshard") and world.calm and not step.meanwhile
    if not planned or world.old or world.commit or world.setup.get("origin") == "release":
        yield
        return
    readers = Readers(lambda: world.app.access)
    with readers.running():
        yield
        if world.calm:
            readers.judge()


def _take(world: World, step: Step, previous: Step | None, outcome: Outcome) -> bool:
    """Returns false if the step was left out."""
    kind = KINDS[step.name]
    faults = {trouble.name for trouble in world.open_troubles}
    if previous and KINDS[previous.name].group == "fault":  # some leave no trouble behind
        faults.add(previous.name)
    world.log(f"== {step}")
    world.pending, world.interrupted = step if step.meanwhile else None, False
    try:
        with _judged_readers(world, step):
            kind.function(world, **step.options)
    except NotNow:
        world.log("left out")
        return world.interrupted
    finally:
        world.pending = None
    if kind.group == "operation":
        outcome.operations += 1
        faults |= {step.meanwhile.name} if world.interrupted else set()
        outcome.pairs += [(step.name, fault) for fault in sorted(faults)]
        if not world.lasting and not world.released and kind.commands:
            was_ok = judges.ok_is_true(world)
            if world.calm and not was_ok:  # allowed for a moment, or with advice
                world.trouble(f"after {step.name}")
    judges.one_primary(world)
    judges.alert_says_down(world)
    return True


def _save_evidence(world: World) -> None:
    """Only under pytest, which runs a history in a process of its own."""
    traces.note_folder(world.folder)
    traces.save_early("history", traces.savers_of([traces.current]))


def _log_hosts(world: World) -> None:
    """Logs what the servers and their start scripts said, because the hosts are gone afterwards."""
    for node in world.nodes:
        folder = world.place.path(node.host, world.data_folder(node))
        for file in sorted(folder.glob("*.log")) if folder.is_dir() else []:
            lines = file.read_text(errors="replace").splitlines()[-150:]
            world.log(f"{node.name} {file.name}:\n      | " + "\n      | ".join(lines))
        world.log(f"{node.name} files: {sorted(str(f.relative_to(folder)) for f in folder.rglob('*'))}")
    for host in sorted({node.host for node in world.nodes} - world.down) if in_lab(world.setup) else []:
        journal = world.place.shell(host, "journalctl -q -n 200 -o short-precise -u 'redkeep-*'").stdout
        world.log(f"{host} journal:\n      | " + journal.replace("\n", "\n      | "))
