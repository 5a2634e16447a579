"""The one way to wait for a condition: it says what it waits for, and gives up when nothing moves."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Literal

from redkeep.errors import NodeUnreachable, StuckError
from redkeep.messages import tr
from redkeep.model.events import REPORT_TO, Waiting
from redkeep.model.values import Value

__all__ = ["POLL", "REPORT_TO", "Pending", "Probe", "wait_for", "wait_or_fail"]

#: Seconds between two probes, and between two reports. The view decides which reports it shows.
POLL, REPORT_SECONDS = 0.02, 1.0


class Pending(Value):
    """The answer of a probe whose condition does not hold yet. It is false."""

    #: why not, such as "b:6379 is loading its data: 40%"
    cause: str = ""
    #: How far the work is. Only a value above all earlier ones is a move, so work that starts over does not count.
    progress: tuple[float, ...] = ()

    def __bool__(self) -> Literal[False]:
        return False

    def explain(self, text: str) -> str:
        """Returns the text, followed by the cause."""
        return text + ": " + self.cause if self.cause else text


Probe = Callable[[], Awaitable[bool | Pending]]


async def wait_for(
    what: str,
    probe: Probe,
    *,
    stalled_after: float,
    poll: float = POLL,
    must_answer: bool = False,
    waited: float = 0,
) -> Literal[True] | Pending:
    """Probes until the answer is true. Returns the last answer if nothing has moved for ``stalled_after`` seconds.

    ``what`` continues "waiting for". ``NodeUnreachable`` from the probe is a cause, and not an error, unless
    ``must_answer`` is set. Set it if the probe does not reconnect, or if writes are paused meanwhile. ``waited`` is the
    time of earlier rounds of the same wait, which the reports include.
    """
    began = moved = time.monotonic()
    last, furthest = Pending(), Pending().progress

    loop, emit, reported = asyncio.get_running_loop(), REPORT_TO.get(), False
    timer: asyncio.TimerHandle

    def report() -> None:
        nonlocal timer, reported
        seconds = waited + time.monotonic() - began
        text = tr("waiting for {what} ({seconds:.0f} s)", what=what, seconds=seconds)
        emit(Waiting(id(report), last.explain(text), seconds))
        timer, reported = loop.call_later(REPORT_SECONDS, report), True

    timer = loop.call_later(REPORT_SECONDS, report)  # a timer also reports while a probe hangs
    try:
        while True:
            try:
                answer = await probe()
            except NodeUnreachable as error:
                if must_answer:
                    raise
                answer = Pending(error.what)
            if answer:
                return True
            last = answer if isinstance(answer, Pending) else Pending()
            if last.progress > furthest:
                furthest, moved = last.progress, time.monotonic()
            elif time.monotonic() - moved > stalled_after:
                return last
            await asyncio.sleep(poll)
    finally:
        timer.cancel()
        if reported:
            emit(Waiting(id(report)))


async def wait_or_fail(
    what: str,
    probe: Probe,
    *,
    stalled_after: float,
    where: str,
    next: str,
    poll: float = POLL,
    must_answer: bool = False,
) -> None:
    """Like ``wait_for``, but raises ``StuckError`` with the cause."""
    answer = await wait_for(what, probe, stalled_after=stalled_after, poll=poll, must_answer=must_answer)
    if isinstance(answer, Pending):
        text = tr(
            "gave up waiting for {what}: no progress in {seconds:.0f} s", what=what, seconds=stalled_after
        )
        raise StuckError(answer.explain(text), where=where, next=next)
