"""Helpers for asyncio: run tasks in the background, and check the results of several calls."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from typing import Any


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


class Ahead:
    """Calls that have begun before their result is needed. Each result is used at most once."""

    def __init__(self) -> None:
        self._calls: list[tuple[object, asyncio.Task[Any]]] = []

    def begin[*Arguments](
        self, call: Callable[[*Arguments], Coroutine[Any, Any, Any]], *arguments: *Arguments
    ) -> None:
        task = asyncio.create_task(call(*arguments))
        task.add_done_callback(lambda done: done.cancelled() or done.exception())  # or asyncio would log it
        self._calls.append(((call, arguments), task))

    async def take[*Arguments, T](
        self, call: Callable[[*Arguments], Coroutine[Any, Any, T]], *arguments: *Arguments
    ) -> T:
        """Returns the result of this call. Makes the call now, unless it has begun with equal arguments."""
        for index, (begun, _) in enumerate(self._calls):
            if begun == (call, arguments):
                result: T = await self._calls.pop(index)[1]
                return result
        return await call(*arguments)

    def drop(self) -> None:
        while self._calls:
            self._calls.pop()[1].cancel()


def raise_first_error(results: Iterable[object]) -> None:
    """Raises the first error among the replies of a pipeline, or the results of ``gather(return_exceptions=True)``."""
    for result in results:
        if isinstance(result, BaseException):
            raise result
