"""Repeats a write to open streams, also while other work keeps the event loop busy.

The streams belong to the loop's thread, so no other thread may write to them. If a beat is overdue, a thread interrupts
the loop's thread with a signal, and the handler writes. Python runs it between two instructions, or inside a system call
that blocks, such as a write to a terminal that is stopped.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
import threading
import time
from collections.abc import Callable, Iterator
from types import FrameType

#: Its default action is to ignore it, so a late one does no harm.
_SIGNAL = signal.SIGURG
#: The code that owns the streams. It may be in the middle of a write of its own.
_STREAM_OWNERS = ("asyncio", "asyncssh")
_RUNNING: list[_Heartbeat] = []


class _Heartbeat:
    def __init__(self, write: Callable[[], None], seconds: float) -> None:
        self._write, self._seconds = write, seconds
        self._last = time.monotonic()
        self._timer = asyncio.get_running_loop().call_later(seconds, self._tick)
        self._ended = threading.Event()

    @property
    def is_overdue(self) -> bool:
        return time.monotonic() - self._last > 1.2 * self._seconds

    def beat(self) -> None:
        self._last = time.monotonic()
        self._write()

    def _tick(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(self._seconds, self._tick)
        self.beat()

    def watch(self, thread: int) -> None:
        while not self._ended.wait(self._seconds / 20):
            if self.is_overdue:
                signal.pthread_kill(thread, _SIGNAL)

    def end(self) -> None:
        self._timer.cancel()
        self._ended.set()


@contextlib.contextmanager
def beating(write: Callable[[], None], seconds: float) -> Iterator[None]:
    """Calls ``write`` at this interval while the block runs. It must neither wait nor raise."""
    heartbeat = _Heartbeat(write, seconds)
    _RUNNING.append(heartbeat)
    try:
        if threading.current_thread() is threading.main_thread():  # no other thread runs a signal's handler
            signal.signal(_SIGNAL, _on_signal)
            threading.Thread(target=heartbeat.watch, args=[threading.get_ident()], daemon=True).start()
        yield
    finally:
        _RUNNING.remove(heartbeat)
        heartbeat.end()


def _on_signal(_: int, frame: FrameType | None) -> None:
    if _runs_other_work(frame):
        for heartbeat in _RUNNING:
            if heartbeat.is_overdue:
                heartbeat.beat()


def _runs_other_work(frame: FrameType | None) -> bool:
    """Whether a callback of the loop runs, and neither it nor anything that it has called touches the streams."""
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        if module == "asyncio.events":
            return True
        if module.partition(".")[0] in _STREAM_OWNERS and module != "asyncio.tasks":
            return False
        frame = frame.f_back
    return False
