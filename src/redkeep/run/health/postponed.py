"""Keeps advice from naming a command that the door would refuse, because work is half done or hosts are off."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from redkeep.errors import RedkeepError
from redkeep.messages import Message, joined, tr
from redkeep.messages.lists import listed
from redkeep.messages.recognition import recognized
from redkeep.messages.text import Suggestion, commands_of, map_commands
from redkeep.model.advice import Run, for_each
from redkeep.model.health import Advice, Condition
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.failover.switchover import replica_to_promote
from redkeep.planning.migrate.facts import Facts
from redkeep.run.door import GUARDS, blocked_by
from redkeep.run.leftout import leave_out_missing
from redkeep.run.preconditions import require_majority
from redkeep.run.session import Session
from redkeep.state.lock import lock_holder, window_turn


class Postponing(Value):
    #: as for ``blocked_by``
    requests: Mapping[str, Any]
    migration: Facts | None
    #: whether ``apply`` would only repair
    repairs: bool
    #: the hosts of the deployment file that cannot be reached
    absent: tuple[str, ...] = ()
    has_majority: bool = True
    #: whether ``apply`` can leave these hosts out
    applies_without: bool = True
    #: whether a host has its turn in the update window, whose steps look like damage
    is_turn: bool = False
    #: the hosts that were taken out of the file and do not answer, if the next step is ``apply --lost``
    lost: tuple[str, ...] = ()

    def text(self, text: str) -> str:
        """A refused command becomes its name, with what it waits for."""
        if not any(self._later(run) for _, run in commands_of(text)):
            return text
        if isinstance(text, Run):
            return self._later(text)
        if not isinstance(text, Message):
            return recognized(map_commands(text, self.text))
        if text.parts:
            return joined("", map(self.text, text.parts))
        changed = {name: self.text(format(v)) for name, v in text.values.items() if commands_of(format(v))}
        return tr(text.template, **{**text.values, **changed})

    def condition(self, condition: Condition) -> Condition:
        """``status`` takes the place of a refused command: the ways to end the work can give up different data."""
        if condition.answer == "yes":
            return condition
        refused = any(self._later(run) for _, run in commands_of(condition.command))
        advice = tuple(map(self._advice, condition.advice))
        return replace(condition, advice=advice, command=Run("status") if refused else condition.command)

    def _advice(self, advice: Advice) -> Advice:
        if isinstance(advice.command, Run) and (later := self._later(advice.command)):
            return replace(advice, command="", postponed=later)
        return replace(advice, action=self.text(advice.action))

    def _later(self, run: Suggestion) -> str:
        """Returns the text for a refused command, or "" if the door accepts it."""
        if not isinstance(run, Run):
            return ""
        row = run.command
        if row == "apply" and self.repairs:
            row = "apply (repair)"
        elif row == "migrate" and self.migration:
            row = "migrate (begun)"
        if self.is_turn and row in (*GUARDS, "cli"):
            return tr("{name} (only if this outlasts the turn in the update window)", name=run.command)
        if row not in GUARDS:
            return ""
        if half := blocked_by(row, self.requests, self.migration):
            later = {
                "restore": tr("{name} (once the restore has ended)"),
                "reshard": tr("{name} (once the reshard has ended)"),
            }.get(half.work, tr("{name} (once the migration has ended)"))
            return later.format(name=run.command)
        if self.lost and run == Run("apply") and not run.is_conditional:
            return tr(
                "{name} (with {options})", name=run.command, options=" ".join(for_each("--lost", self.lost))
            )
        needs = {"any": False, "all": True, "majority": not self.has_majority}[GUARDS[row].hosts]
        needs = needs or (row == "apply" and not self.applies_without)
        # A conditional command is for the time after an edit of the file, which can remove those hosts.
        if self.absent and needs and not run.is_conditional:
            return tr("{name} (once {hosts} can be reached)", name=run.command, hosts=listed(self.absent))
        return ""


def ask_door(deployment: Session, state: State, migration: Facts | None, *, repairs: bool) -> Postponing:
    """Runs the door's tests of the hosts. ``state`` is that of the present file, with any edit."""

    def passes(guard: Callable[[Session, State], object]) -> bool:
        with suppress(RedkeepError):
            guard(deployment, state)
            return True
        return False

    is_turn = bool(window_turn(lock_holder(state.observed)[1]))
    door = Postponing(deployment.unfinished.requests, migration, repairs, is_turn=is_turn)
    absent = tuple(host.name for host in deployment.spec.hosts if host.name not in state.observed.facts)
    if not absent:
        return door
    # Before it needs any host, apply promotes the replica of a switchover that a host's failure has interrupted.
    promotes = deployment.spec.mode != "cluster" and replica_to_promote(state.desired, state.observed)
    return replace(
        door,
        absent=absent,
        has_majority=passes(require_majority),
        applies_without=bool(promotes) or passes(leave_out_missing),
    )
