"""Runs steps of ``keysteps.py`` as a job on the new server's host, so that no key passes through this computer.

They run here if that host cannot run jobs, or if it is this computer and there are few keys.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import asdict, replace
from functools import partial
from typing import Any, Concatenate

from redkeep.hosts.facts.host import OPERATOR_LOCK
from redkeep.install.runtime import NoRuntime
from redkeep.keys.direct import describe_servers
from redkeep.keys.fitting import might_not_fit
from redkeep.keys.fitting import require_storable as require_storable_here
from redkeep.keys.primaries import Primaries, primaries_of_deployment
from redkeep.messages import tr
from redkeep.migrate.control import name_connections
from redkeep.migrate.copy import keyjob
from redkeep.migrate.copy.keysteps import Json, KeySteps, key_steps
from redkeep.migrate.copy.oldlogin import connect_again, describe_old
from redkeep.migrate.sides import Sides
from redkeep.model.events import Note
from redkeep.planning.derive import State
from redkeep.run.jobs.job import Job, JobView
from redkeep.run.jobs.records import JobStopped
from redkeep.run.observing import current_state
from redkeep.state.unfinished import FIRST_STEP

#: a method of ``KeySteps``
KeyStep = Callable[Concatenate[KeySteps, ...], Awaitable[Json]]
#: Below both limits, a job on this computer would take longer to start than the work takes.
_FEW_KEYS, _FEW_BYTES = 10_000, 20 << 20


@contextlib.asynccontextmanager
async def key_work(sides: Sides, job: Job, *, about: str = "") -> AsyncIterator[KeyWork]:
    """Yields a runner for steps that build on each other. Stops an earlier job of this name."""
    await job.stop()
    async with contextlib.AsyncExitStack() as stack:
        yield KeyWork(sides, job, about, stack)


async def first_step(sides: Sides, step: KeyStep, **arguments: Any) -> Json:
    """Runs a step that goes on without this computer. Its job stays on the host, where ``redkeep status`` finds it."""
    async with key_work(sides, sides.job, about=FIRST_STEP) as work:
        return await work.run(step, last=True, **arguments)


async def check_keys(sides: Sides, step: KeyStep, **arguments: Any) -> Json:
    """Runs a step that changes no key. It does not disturb a first step that is under way."""
    job = replace(sides.job, name="migrate-check")
    async with key_work(sides, job) as work:
        try:
            return await work.run(step, last=True, **arguments)
        finally:
            if work.on_host:
                async with sides.only_warn(tr("the files of a job were not deleted")):
                    await job.remove()


async def require_storable(sides: Sides, new: Primaries, *, back: bool = False) -> None:
    """Raises ``RefusedError`` if ``new``, or with ``back`` the old server, cannot store a key of the other side."""
    source, target = (new, sides.old_primaries) if back else (sides.old_primaries, new)
    if await might_not_fit(source, target):
        await check_keys(sides, KeySteps.require_storable, back=back)
    else:  # this reads no key
        await require_storable_here(source, target, functions=True)


class KeyWork:
    def __init__(self, sides: Sides, job: Job, about: str, stack: contextlib.AsyncExitStack) -> None:
        self._sides, self._job, self._about, self._stack = sides, job, about, stack
        self._number = 0
        self._here: KeySteps | None = None
        self._views: AsyncIterator[JobView] | None = None

    @property
    def on_host(self) -> bool:
        return self._views is not None

    async def run(self, step: KeyStep, *, last: bool = False, **arguments: Any) -> Json:
        """Returns the result of this method of ``KeySteps``. After the ``last`` one, the job has ended."""
        self._number += 1
        call = {"number": self._number, "step": step.__name__, "arguments": arguments, "last": last}
        async with self._sides.kept_alive():
            if self._number == 1:
                await self._start(call)
            elif self._views:
                await self._job.tell("call", call)
            if self._here:
                return await step(self._here, **arguments)
            assert self._views is not None
            async for view in self._views:
                if view.error:
                    raise view.error
                if last and not view.running:
                    return dict(view.result)
                if view.state and view.state["number"] == self._number:
                    return dict(view.state["answer"])
        raise JobStopped(tr("the job has ended early"), where=self._job.folder, next=tr("repeat the command"))

    async def _start(self, call: Json) -> None:
        sides, state = self._sides, self._sides.state
        # An earlier part of the command can have started the new server, or have changed its role.
        if sides.migration.copied or sides.new_node.name not in state.observed.views:
            state = await current_state(sides.deployment, sides.state)
        old = await describe_old(sides.old_primaries, sides.migration.url)
        few = (
            sum(sides.old_primaries.databases.values()) < _FEW_KEYS
            and sides.old_primaries.memory < _FEW_BYTES
        )
        if not ((sides.new_host.is_local and few) or sides.no_jobs):
            try:
                await self._start_job(state, old, call)
                return
            except NoRuntime as error:
                sides.no_jobs = True
                text = tr(
                    "warning: the keys pass through this computer, which must stay connected: {reason}",
                    reason=error.what,
                )
                sides.emit(Note(text))
        if self._about:
            await self._job.remove()  # status would show the result of an earlier job

        @contextlib.asynccontextmanager
        async def new() -> AsyncIterator[Primaries]:
            if not sides.migration.copied:
                yield sides.new_as_source
                return
            async with primaries_of_deployment(sides.deployment, state) as copy:
                await name_connections(copy)
                yield copy

        async def touch(path: str) -> None:
            await sides.new_host.run(shlex.join(["touch", path]))

        connect_old = partial(connect_again, old, sides.access, sides.route)
        steps = key_steps(connect_old, new, touch, sides.emit, accept_loss=sides.accept_loss)
        self._here = await self._stack.enter_async_context(steps)

    async def _start_job(self, state: State, old: Json, call: Json) -> None:
        sides, deployment = self._sides, self._sides.deployment
        login = ("source", "node", "user", "password", "clear_text", "certificates")
        request = {
            "call": call,
            "alone": bool(self._about),
            "old": old,
            "login": {name: value for name, value in asdict(sides.migration).items() if name in login},
            "new": describe_servers(deployment, state, sides.new_node.host),
            "server": sides.new_node.name,
            "copied": sides.migration.copied,
            "cluster": sides.into_cluster,
            "accept_loss": sides.accept_loss,
            "record": deployment.layout.unfinished,
            "lock": f"{deployment.layout.base}/{OPERATOR_LOCK}",
        }
        await self._job.start(deployment, state, keyjob.work, request, sides.emit, about=self._about)
        self._views = self._job.watch(sides.emit)
        if self._about:
            note = tr(
                "This work runs on {host}.",
                host=sides.new_node.host,
            )
            sides.emit(Note(note))
        if not call["last"]:
            self._stack.push_async_callback(self._end_job)

    async def _end_job(self) -> None:
        async with self._sides.only_warn(tr("the job that copies keys was not removed")):
            await self._job.remove()
