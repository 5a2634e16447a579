"""Limits the CPU time for each file, because an intruder can craft a file that keeps a parser busy forever."""

from __future__ import annotations

import signal

from redkeep.rescue.disk.tree import (
    Tree,
)

#: CPU seconds for one file. After ``SKIP_SECONDS`` the file is skipped. After ``KILL_SECONDS`` the process is killed.
SKIP_SECONDS, KILL_SECONDS = 60, 240


class TimeLimitExceeded(BaseException):
    """Not an ``Exception``, because parsers catch ``Exception`` to handle damaged files."""


def _raise_time_limit(number: int, frame: object) -> None:
    raise TimeLimitExceeded


class TimeLimit:
    """Limits CPU time per file in a ``with`` block. ``last``: the file opened last. ``skip``: files to skip."""

    def __init__(self, tree: Tree) -> None:
        self.last = b""
        self.skip: set[bytes] = set()
        self._active = False
        tree.on_access = self._on_access

    def _on_access(self, path: bytes) -> None:
        if path in self.skip:
            raise TimeoutError(0, f"not read: it took longer than {SKIP_SECONDS} seconds")
        self.last = path or self.last
        if self._active:
            self._set_timers(SKIP_SECONDS, KILL_SECONDS)

    def _set_timers(self, skip_after: float, kill_after: float) -> None:
        signal.setitimer(signal.ITIMER_VIRTUAL, skip_after)
        signal.setitimer(signal.ITIMER_PROF, kill_after)

    def __enter__(self) -> None:
        signal.signal(signal.SIGVTALRM, _raise_time_limit)
        self._active = True
        self._set_timers(SKIP_SECONDS, KILL_SECONDS)

    def __exit__(self, *error: object) -> None:
        self._active = False
        self._set_timers(0, 0)
