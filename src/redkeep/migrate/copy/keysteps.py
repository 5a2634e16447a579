"""The steps of a migration that read or write many keys. They run on a host (``keyjob.py``) or here (``keywork.py``).

So their arguments and results are JSON values, and they know nothing of the deployment except how to connect.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from redkeep.errors import NodeUnreachable
from redkeep.keys.comparing import CompareResult, Difference, compare
from redkeep.keys.fitting import require_storable
from redkeep.keys.primaries import Primaries
from redkeep.keys.saving import save_snapshots
from redkeep.messages import tr
from redkeep.migrate.checks.marks import take_mark
from redkeep.migrate.control import reopen_closed
from redkeep.migrate.copy.changes import MissedChanges
from redkeep.migrate.copy.lastcopy import copy_until_quiet
from redkeep.migrate.copy.mirror import Connect, Mirror, open_mirror
from redkeep.migrate.copy.verify import compare_live
from redkeep.migrate.replication.link import SyncFailed, synchronize
from redkeep.migrate.result import Blocked
from redkeep.model.events import Emit
from redkeep.run.jobs.texts import marks_of, with_marks

Json = dict[str, Any]
#: Creates a file on the new server's host.
Touch = Callable[[str], Awaitable[object]]


@contextlib.asynccontextmanager
async def key_steps(
    old: Connect, new: Connect, touch: Touch, emit: Emit, *, accept_loss: bool
) -> AsyncIterator[KeySteps]:
    async with contextlib.AsyncExitStack() as stack:
        steps = KeySteps(
            partial(_pipelined, old), partial(_pipelined, new), touch, emit, stack, accept_loss=accept_loss
        )
        try:
            yield steps
        finally:
            with contextlib.suppress(
                Exception
            ):  # an error of a round must not replace the reason for this end
                await steps.following.aclose()


@contextlib.asynccontextmanager
async def _pipelined(connect: Connect) -> AsyncIterator[Primaries]:
    async with connect() as side:
        for node in side.nodes:
            node.pipelined = True
        yield side


class KeySteps:
    def __init__(
        self,
        old: Connect,
        new: Connect,
        touch: Touch,
        emit: Emit,
        stack: contextlib.AsyncExitStack,
        *,
        accept_loss: bool,
    ) -> None:
        self._old, self._new, self._touch = old, new, touch
        self._emit, self._stack, self._accept_loss = emit, stack, accept_loss
        self._opened: Mirror | None = None
        #: closing it ends the rounds that run between two steps
        self.following = contextlib.AsyncExitStack()

    async def _mirror(self) -> Mirror:
        if self._opened is None:
            opening = open_mirror(self._old, self._new, self._emit, accept_loss=self._accept_loss)
            self._opened = await self._stack.enter_async_context(opening)
        return self._opened

    async def _stop_following(self) -> None:
        """A server may have closed an idle connection since the last step. A round that met this has lost its keys."""
        mirror, failure = await self._mirror(), None
        try:
            await self.following.aclose()
        except (MissedChanges, NodeUnreachable) as error:
            failure = error
        for node in (*mirror.source.nodes, *mirror.target.nodes):
            await reopen_closed(node)
            if node.client.closed and isinstance(failure, NodeUnreachable):
                raise failure
        if isinstance(failure, NodeUnreachable):
            failure = MissedChanges(tr("the connection to {node} was lost", node=failure.where))
        if failure:
            await mirror.give_up(failure)

    async def first_copy(self) -> Json:
        """Like ``copy``, and then lets the new servers save the keys."""
        mirror = await self._mirror()
        await mirror.fill()
        answer = await self.copy()
        await mirror.stop_watching()
        await save_snapshots(mirror.target, self._emit)
        return answer

    async def copy(self, *, follow_below: float = 0) -> Json:
        """Copies all keys that are missing or differ.

        If a last copy would then take less than ``follow_below`` seconds, keeps copying changes until the next step.
        """
        mirror = await self._mirror()
        await self._stop_following()
        result, seconds, falls_behind = await mirror.update()
        if seconds < follow_below:
            await self.following.enter_async_context(mirror.following())
        return _as_json(result) | {
            "seconds": seconds,
            "follows": mirror.follows,
            "falls_behind": falls_behind,
        }

    async def last_copy(self, blocked: Blocked) -> Json:
        mirror = await self._mirror()
        await self._stop_following()
        result, mark = await copy_until_quiet(mirror, blocked)
        return _as_json(result) | {"mark": mark, "follows": mirror.follows}

    async def compare_replica(
        self, *, back: bool = False, login: Mapping[str, str] | None = None, synchronized: str = ""
    ) -> Json:
        """Compares the primary with its replica. The replica is the new server, or with ``back`` the old one.

        With ``login``, first lets the new server synchronize, and then creates the file ``synchronized``.
        """
        async with self._old() as old, self._new() as new:
            try:
                if login is not None:
                    await synchronize(new.nodes[0], old.nodes[0], login, self._emit)
                    await self._touch(synchronized)
                sides = (new, old) if back else (old, replace(new, slots=[]))
                return _as_json(await compare_live(*sides, self._emit))
            except SyncFailed as error:
                texts = error.what, error.where, error.next
                return {"sync_failed": [*texts, error.started], "marks": marks_of(*texts)}

    async def compare_once(self, *, from_old: bool, extra: bool = False) -> Json:
        """Looks for each key of one side on the other side, and with ``extra`` also the reverse."""
        async with self._old() as old, self._new() as new:
            sides = (old, new) if from_old else (new, old)
            return _as_json(await compare(*sides, extra=extra, retries=0, emit=self._emit))

    async def mark(self) -> Json:
        async with self._old() as old:
            return await take_mark(old, with_keys=True)

    async def require_storable(self, *, back: bool) -> Json:
        async with self._old() as old, self._new() as new:
            await require_storable(*((new, old) if back else (old, new)), functions=True)
        return {}


def _as_json(result: CompareResult) -> Json:
    differences = [[d.database, d.key.decode("latin-1"), d.what] for d in result.differences]
    return {"equal": result.equal, "different": result.different, "differences": differences}


def compare_result(answer: Json) -> CompareResult:
    """Returns the result of a step that compares keys. Raises ``SyncFailed``."""
    if "sync_failed" in answer:
        *texts, started = answer["sync_failed"]
        what, where, next_ = with_marks(texts, answer.get("marks"))
        error = SyncFailed(what, where=where, next=next_)
        error.started = bool(started)
        raise error
    differences = [
        Difference(int(n), key.encode("latin-1"), str(what)) for n, key, what in answer["differences"]
    ]
    return CompareResult(int(answer["equal"]), int(answer["different"]), 0, differences)
