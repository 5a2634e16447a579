"""Gives new settings to one server first, and takes them back from all if they stop a server.

The previous settings are those that the servers had when the command began. If the command is killed instead, the
previous deployment file brings them back.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from redkeep.errors import EngineError, RedkeepError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.plan import Plan, Stage
from redkeep.model.topology import Observed
from redkeep.planning.cluster import in_creation
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.planning.edits.heldback import until_saved
from redkeep.planning.edits.settings import PERSISTENCE, edited_settings, settings_as_before
from redkeep.planning.engine.upgrade import awaits_engine, upgrade_reason
from redkeep.planning.hostfiles.managedconf import saved_settings, server_file
from redkeep.planning.migrate.filesettings import path_of
from redkeep.run.context import Context
from redkeep.run.edits.checks import lines_of
from redkeep.run.edits.harm import (
    GRACE_SECONDS,
    Harm,
    client_error,
    client_failure,
    end_of_evictions,
    lasting_error,
)
from redkeep.run.observing import current_state
from redkeep.run.session import Session
from redkeep.run.stagehooks import around_stage

#: Writes go on failing during the search for the wrong setting. So more settings than this are taken back in groups.
_SEARCH_STEPS = 6


class TakeBack:
    def __init__(self, deployment: Session, before: State) -> None:
        self._deployment, self._fleet, self._before = deployment, deployment.fleet, before
        #: node -> the values that it has of the settings that are to change
        self._previous: dict[str, dict[str, str]] = {}
        #: the servers that have worked with the new settings
        self._proven: set[str] = set()
        #: the servers that worked just before they got the new settings
        self._worked: list[DesiredNode] = []
        desired, observed = before.desired, before.observed
        if observed.adopted or in_creation(desired, observed):
            return
        for node in desired.servers:
            if (view := observed.views.get(node.name)) is not None:
                with_own_step = PERSISTENCE if until_saved(node, observed) else ()
                for name in edited_settings(node, view):
                    if name not in with_own_step:
                        self._previous.setdefault(node.name, {})[name] = view.config[name]

    def next_part(self, plan: Plan, observed: Observed) -> Plan:
        """Cuts the stage of settings down to one replica, and then to one primary, until each has proven them."""
        steps = (
            [s for s in plan.stages[0].steps if s.action == "set" and s.node in self._previous]
            if plan
            else []
        )
        for role in ("replica", "primary"):
            names = {name for name, view in observed.views.items() if view.role == role}
            if not names & self._proven and (first := next((s for s in steps if s.node in names), None)):
                return Plan.of([first])
        return plan

    @asynccontextmanager
    async def around(self, context: Context, stage: Stage) -> AsyncIterator[None]:
        """Raises ``Harm`` if a server worked before its step ``set``, and does not afterwards."""
        nodes = [
            context.desired.node(s.node)
            for s in stage.steps
            if s.action == "set" and s.node in self._previous
        ]
        errors = await asyncio.gather(*(client_error(self._fleet, node) for node in nodes))
        working = [node for node, error in zip(nodes, errors, strict=True) if not error]
        async with around_stage(context, stage):
            yield
        self._worked += working
        await self._require_working(working)
        views = context.observed.views
        primaries = {name for name, view in views.items() if view.role == "primary"}
        if not primaries & self._proven and any(node.name in primaries for node in working):
            await asyncio.sleep(GRACE_SECONDS)  # a server applies some limits only once a second
            await asyncio.gather(*(end_of_evictions(self._fleet, n) for n in working if n.name in primaries))
            await self._require_working(working)
        self._proven.update(node.name for node in nodes)

    async def require_no_late_harm(self, observed: Observed) -> None:
        """Raises ``Harm`` if a server that passed its trial still runs, but has begun to fail its clients."""
        await self._require_working([node for node in self._worked if node.name in observed.views])

    async def _require_working(self, nodes: Sequence[DesiredNode]) -> None:
        errors = await asyncio.gather(*(lasting_error(self._fleet, node) for node in nodes))
        for node, error in zip(nodes, errors, strict=True):
            if error:
                raise Harm(tr("{node} failed its clients: {reason}", node=node.name, reason=error), node)

    async def take_back(self, harm: Harm) -> EngineError:
        """Restores the previous settings, first in memory and then on disk. Returns the error for the user."""
        if not (self._previous or harm.suspects):
            raise harm
        desired = self._before.desired
        if not self._previous and harm.suspects == ["engine"] and not self._file_changes_engine(harm.where):
            return harm.as_bad_update()
        suspects = harm.suspects or await self._find_cause(desired.node(harm.where))
        await asyncio.gather(*(self._set(desired.node(n), list(self._previous[n])) for n in self._previous))
        state = await current_state(self._deployment, self._before)
        await asyncio.gather(*(self._save(node, state) for node in state.desired.servers))
        left = [
            node
            for node, values in self._previous.items()
            if (view := state.observed.views.get(node)) is None
            or any(view.config.get(name, value) != value for name, value in values.items())
        ]
        paths = [
            (name,) if name in ("engine", "modules") else path_of(name)
            for name in suspects
            if name != "unixsocketperm"
        ]
        advice = tr(
            "correct that in the deployment file, or undo the edit. Then: {apply}", apply=Run("apply")
        )
        if left:
            advice = tr("{nodes} might have new settings until the next apply; ", nodes=listed(left)) + advice
        what = tr("the new settings were taken back, because {reason}", reason=harm.what)
        views = [(old, state.observed.views.get(name)) for name, old in self._before.observed.views.items()]
        evicted = sum(
            int(new.info["evicted_keys"]) - int(old.info["evicted_keys"])
            for old, new in views
            if new and new.role == "primary" and new.run_id == old.run_id
        )
        return EngineError(
            what + (tr(". Keys that were evicted meanwhile: {count}", count=evicted) if evicted > 0 else ""),
            where=lines_of(self._deployment.file, paths) or harm.where,
            next=advice,
        )

    def _file_changes_engine(self, name: str) -> bool:
        desired, observed = self._before.desired, self._before.observed
        node, view = desired.node(name), observed.views.get(name)
        is_installed = desired.hosts[node.host].engine is not None
        return not (is_installed and view) or bool(upgrade_reason(desired, observed, node, view))

    async def _find_cause(self, node: DesiredNode) -> list[str]:
        """Takes settings back until the server works. The search goes on only while the server answers."""
        names = list(self._previous.get(node.name, ()))
        if len(names) < 2 or not (failure := await client_failure(self._fleet, node)):
            return names  # no client can tell
        size = math.ceil(len(names) / _SEARCH_STEPS)
        for start in range(0, len(names), size):
            if failure.kind == "timeout":
                break
            await self._set(node, group := names[start : start + size])
            if not (failure := await client_failure(self._fleet, node)):
                return group
        return names

    async def _set(self, node: DesiredNode, names: Sequence[str]) -> None:
        with suppress(RedkeepError):  # ``take_back`` reads the result
            client = await self._fleet.client(node)
            await client.pipeline(
                [("CONFIG", "SET", name, self._previous[node.name][name]) for name in names]
            )

    async def _save(self, node: DesiredNode, state: State) -> None:
        """Writes managed.conf with the previous values. Passwords and addresses stay as they are now."""
        facts = state.observed.facts.get(node.host)
        before = saved_settings(self._before.observed.facts.get(node.host), node.paths)
        if facts is None or not before.values or awaits_engine(state.desired, state.observed, node):
            return
        now, view = saved_settings(facts, node.paths), self._before.observed.views.get(node.name)
        restored = settings_as_before(before, now, view.config if view else {})
        settings, defaulted = (
            {**restored.values, "masterauth": node.settings["masterauth"]},
            restored.defaulted,
        )
        file = next(file for file in node.files if file.path == node.paths.managed)
        await self._fleet.hosts[node.host].write(
            [replace(file, content=server_file(settings, defaulted).encode())]
        )
