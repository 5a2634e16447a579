"""Undoes what tests change in this machine's kernel.

As root, ``check --fix`` and an ``apply`` on the host ``local`` tune the real kernel, and the lab raises a limit.
Several runs can share a machine, so the first one records the settings, and the last one restores them.
"""

from __future__ import annotations

import atexit
import fcntl
import json
import os
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path

SETTINGS = (
    "proc/sys/vm/overcommit_memory",
    "proc/sys/vm/swappiness",
    "proc/sys/net/core/somaxconn",
    "proc/sys/fs/inotify/max_user_instances",
    "sys/kernel/mm/transparent_hugepage/enabled",
)
#: With these files, ``check --fix`` repeats its changes at each boot.
BOOT_FILES = (
    "etc/sysctl.d/90-redkeep-check.conf",
    "etc/sysctl.d/90-redkeep-check-backlog.conf",
    "etc/tmpfiles.d/redkeep-check.conf",
)


@cache
def restore_at_exit() -> None:
    if os.geteuid() == 0:
        stack = ExitStack()
        with suppress(PermissionError):  # root of a user namespace, which cannot change the kernel either
            stack.enter_context(restored(Path("/")))
        pid = os.getpid()
        atexit.register(lambda: os.getpid() == pid and stack.close())  # a forked process shares the lock


@contextmanager
def restored(root: Path) -> Iterator[None]:
    """The record of a run that was killed stays until the next run ends, or until the machine boots."""
    folder = root / "run/redkeep-tests"
    folder.mkdir(parents=True, exist_ok=True)
    record = folder / "kernel.json"
    with (folder / "runs.lock").open("w") as runs, (folder / "record.lock").open("w") as record_lock:
        fcntl.flock(record_lock, fcntl.LOCK_EX)
        fcntl.flock(runs, fcntl.LOCK_SH)
        if not record.exists():
            new = folder / "kernel.new"
            new.write_text(json.dumps({name: _read(root, name) for name in (*SETTINGS, *BOOT_FILES)}))
            new.rename(record)
        fcntl.flock(record_lock, fcntl.LOCK_UN)
        try:
            yield
        finally:
            fcntl.flock(record_lock, fcntl.LOCK_EX)
            with suppress(BlockingIOError):  # another run goes on
                fcntl.flock(runs, fcntl.LOCK_EX | fcntl.LOCK_NB)
                _restore(root, json.loads(record.read_text()))
                record.unlink()
            fcntl.flock(runs, fcntl.LOCK_UN)
            fcntl.flock(record_lock, fcntl.LOCK_UN)


def _read(root: Path, name: str) -> str | None:
    """Returns what to write to restore the file: ``never`` for ``always madvise [never]``."""
    if not (root / name).exists():
        return None
    text = (root / name).read_text()
    chosen = re.search(r"\[(\w+)]", text) if name in SETTINGS else None
    return chosen[1] if chosen else text


def _restore(root: Path, before: dict[str, str | None]) -> None:
    for name, text in before.items():
        if text is None and name in BOOT_FILES:
            (root / name).unlink(missing_ok=True)
        elif text is not None and text != _read(root, name):
            (root / name).write_text(text)
