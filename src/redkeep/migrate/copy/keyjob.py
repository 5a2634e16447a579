"""The job that runs steps of ``keysteps.py`` on the new server's host. ``keywork.py`` starts it, and sends the steps.

The job ends with the step that is marked as the last one. If that is its only step, it needs no operator.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import gc
import json
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from redkeep.keys.direct import connect_described, primaries_described
from redkeep.keys.primaries import Primaries, primaries_of_client
from redkeep.messages import tr
from redkeep.migrate.control import name_connections
from redkeep.migrate.copy.keysteps import Json, key_steps
from redkeep.migrate.copy.oldlogin import connect_again
from redkeep.model.advice import Run
from redkeep.model.slots import SLOTS
from redkeep.planning.migrate.record import Migration
from redkeep.run.jobs.records import JobStopped
from redkeep.run.jobs.worker import JobContext
from redkeep.run.migrate.storing import stored_access
from redkeep.wire.client import direct

#: Seconds between two looks for the next step. The last one begins while writes are stopped.
_STEP_POLL_SECONDS = 0.01
_GUARD_POLL_SECONDS = 0.25


async def work(request: Json, context: JobContext) -> Json:
    gc.set_threshold(100_000, 20, 20)  # with the default, each batch of keys starts several collections
    if request["alone"]:
        context.go_on_alone()
    steps, guard = asyncio.create_task(_run_steps(request, context)), asyncio.create_task(_guard(request))
    try:
        await asyncio.wait([steps, guard], return_when=asyncio.FIRST_COMPLETED)
        if steps.done():
            return steps.result()
        context.mark_unseen(False)  # a command has caused this end
        raise JobStopped(guard.result(), where=request["server"], next=Run("status"))
    finally:
        for task in (steps, guard):
            task.cancel()
        await asyncio.gather(steps, guard, return_exceptions=True)


async def _run_steps(request: Json, context: JobContext) -> Json:
    with contextlib.ExitStack() as stack:
        access = stored_access(Migration(**request["login"]), stack, context.folder)
        old, new = partial(connect_again, request["old"], access, direct), partial(_connect_new, request)
        async with key_steps(old, new, _touch, context.emit, accept_loss=request["accept_loss"]) as steps:
            call = request["call"]
            while True:
                answer: Json = await getattr(steps, call["step"])(**call["arguments"])
                if call["last"]:
                    return answer
                context.report({"number": call["number"], "answer": answer | {"differences": []}})
                while (told := context.told("call")) is None or told["number"] == call["number"]:  # noqa: ASYNC110
                    await asyncio.sleep(_STEP_POLL_SECONDS)
                call = told


@contextlib.asynccontextmanager
async def _connect_new(request: Json) -> AsyncIterator[Primaries]:
    """Like ``Sides.open_copy``."""
    if request["copied"]:
        async with primaries_described(request["new"]) as copy:
            await name_connections(copy)
            yield copy
        return
    async with await connect_described(request["new"], request["server"]) as client:
        if request["cluster"]:
            await client.call("READONLY")  # allows reads from a replica
        new = await primaries_of_client(request["server"], client)
        await name_connections(new)
        yield replace(new, slots=[0] * SLOTS if request["cluster"] else [])


async def _touch(path: str) -> None:
    await asyncio.to_thread(Path(path).touch)


async def _guard(request: Json) -> str:
    """Returns why the job must end. Each command stops a job that is in its way, but an earlier release knows no jobs."""
    took_keys = _takes_keys(Path(request["record"]))
    while True:
        await asyncio.sleep(_GUARD_POLL_SECONDS)
        if took_keys and not _takes_keys(Path(request["record"])):
            return tr("the migration has ended, or the deployment has become the primary")
        if not request["call"]["last"] and _is_free(Path(request["lock"])):
            return tr("the command that started this work has ended")


def _takes_keys(record: Path) -> bool:
    try:
        migration = Migration.read(json.loads(record.read_bytes())["requests"])
    except OSError, ValueError, KeyError:
        return False
    return bool(migration and migration.takes_keys)


def _is_free(lock: Path) -> bool:
    with lock.open("ab") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True
