"""Limits the CPU time for each file, because an intruder can craft a file that keeps a parser busy forever."""

from __future__ import annotations

import signal

from redkeep.messages import tr
from redkeep.rescue.disk.tree import Tree

#: CPU time for one file. After ``SKIP_SECONDS``, the file is skipped. If the parser cannot be interrupted, the kernel
#: kills the process after ``KILL_SECONDS``.
SKIP_SECONDS, KILL_SECONDS = 60, 240


class TimeLimitExceeded(BaseException):
    """This class does not derive from ``Exception``, so that a parser cannot mistake it for a damaged file."""


def _raise_time_limit(signal_number: int, frame: object) -> None:
    raise TimeLimitExceeded


class TimeLimit:
    """Inside a ``with`` block, raises ``TimeLimitExceeded`` if one file takes too long.

    Each access to the tree restarts the timers. ``current_file`` is the file that was opened last. Opening one of the
    ``slow_files``, which exceeded the limit earlier, raises ``TimeoutError``.
    """

    def __init__(self, tree: Tree) -> None:
        self.current_file = b""
        self.slow_files: set[bytes] = set()
        self._active = False
        tree.on_access = self._on_access

    def _on_access(self, path: bytes) -> None:
        if path in self.slow_files:
            raise TimeoutError(0, tr("not read: it took longer than {seconds} seconds", seconds=SKIP_SECONDS))
        self.current_file = path or self.current_file
        if self._active:
            self._set_timers(SKIP_SECONDS, KILL_SECONDS)

    def _set_timers(self, skip_after: float, kill_after: float) -> None:
        signal.setitimer(signal.ITIMER_VIRTUAL, skip_after)  # sends SIGVTALRM
        signal.setitimer(signal.ITIMER_PROF, kill_after)  # sends SIGPROF, which has no handler

    def __enter__(self) -> None:
        signal.signal(signal.SIGVTALRM, _raise_time_limit)
        self._active = True
        self._set_timers(SKIP_SECONDS, KILL_SECONDS)

    def __exit__(self, *error: object) -> None:
        self._active = False
        self._set_timers(0, 0)
