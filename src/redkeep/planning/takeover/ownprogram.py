"""After a takeover, the nodes run a copy of their program, because the former manager can delete or replace its own.

``install/binary.py`` makes the copy. Until ``apply`` has asked for it, all other commands work with the original.
"""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.health import Advice, Condition
from redkeep.planning.derive import State


def copies_folder(deployment: str) -> str:
    return f"/opt/redkeep/engines/copies/{deployment}"


def needs_copy(state: State) -> bool:
    """A program in /usr/bin is the distribution's, and gets its fixes there."""
    request = state.observation.engine_request
    if (
        request.source != "binary"
        or not state.observation.systemd
        or str(request.path).startswith("/usr/bin/")
    ):
        return False
    return (
        state.request.takes_over
        or any(facts.next_start.taken_over for facts in state.observed.facts.values())
        or any(program.server != request.path for program in state.installed.values())
    )


def own_program_conditions(state: State) -> Iterator[Condition]:
    if not needs_copy(state):
        return
    path, views = state.observation.engine_request.path, state.observed.views
    name = tr("no node needs a file of its former manager")
    nodes = [node for node in state.desired.nodes if node.host in state.observed.facts]
    if lost := [node.name for node in nodes if node.host not in state.installed and node.name not in views]:
        fact = tr(
            "{nodes} cannot start: the program {path} was removed or replaced", nodes=listed(lost), path=path
        )
        advice = Advice(tr("To see how to get another"), Run("plan"))
        yield Condition(
            "deployment", name, "no", "cannot-start", fact, (advice,), stops=frozenset(lost), by_hand=True
        )
    elif users := [n.name for n in nodes if n.name in views and views[n.name].info.get("executable") == path]:
        fact = tr(
            "{nodes} still runs {path} of the old installation, and cannot start again once that is uninstalled",
            nodes=listed(users),
            path=path,
        )
        advice = Advice(tr("To restart with a copy of that program"), Run("apply"))
        yield Condition("deployment", name, "no", "would-not-start", fact, (advice,))
