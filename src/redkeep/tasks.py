"""Helpers for asyncio: wait for a condition, run tasks in the background, and check the results of several calls."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from typing import Any

from redkeep.errors import NodeUnreachable

#: Seconds between two checks of a condition.
POLL = 0.02


async def becomes_true(
    condition: Callable[[], Awaitable[bool]], *, within: float, poll: float = POLL
) -> bool:
    """Checks the condition until it is true, for at most ``within`` seconds. ``NodeUnreachable`` counts as false."""
    deadline = time.monotonic() + within
    while True:
        with contextlib.suppress(NodeUnreachable):
            if await condition():
                return True
        if time.monotonic() > deadline:
            return False
        await asyncio.sleep(poll)


@contextlib.asynccontextmanager
async def in_background(*coroutines: Coroutine[Any, Any, Any]) -> AsyncIterator[list[asyncio.Task[Any]]]:
    """Runs the coroutines while the block runs, then cancels them. Ignores their errors."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        yield tasks
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def raise_first_error(results: Iterable[object]) -> None:
    """Raises the first error among the replies of a pipeline, or the results of ``gather(return_exceptions=True)``."""
    for result in results:
        if isinstance(result, BaseException):
            raise result
