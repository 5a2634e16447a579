"""How much memory this machine has free, and a guard that ends a process before none is left.

``hostscripts/backup/memoryguard.sh`` says why the kernel's own kills come too late, and has the same limit.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

from redkeep.errors import EngineError, RedkeepError
from redkeep.messages import tr

MEMINFO = Path("/proc/meminfo")
SWAPPINESS = Path("/proc/sys/vm/swappiness")
LEAST_BYTES = 64 << 20
_POLL_SECONDS = 0.1
_UNLIMITED = 1 << 46


def available_memory(*, with_swap: bool = False) -> int:
    try:
        sizes = dict(re.findall(r"^(\w+):\s+(\d+) kB", MEMINFO.read_text(encoding="ascii"), re.MULTILINE))
    except OSError:
        return _UNLIMITED
    if "MemAvailable" not in sizes:
        return _UNLIMITED
    swap = int(sizes.get("SwapFree", 0)) if with_swap and _swaps_in_time() else 0
    return (int(sizes["MemAvailable"]) + swap) << 10


def _swaps_in_time() -> bool:
    """The same rule as in ``read_free`` of memoryguard.sh."""
    try:
        return int(SWAPPINESS.read_text(encoding="ascii")) > 0
    except OSError, ValueError:
        return False


@contextlib.contextmanager
def guarded(process: asyncio.subprocess.Process) -> Iterator[None]:
    """Kills a temporary server when memory runs out. An error that follows is no fault of its data, and is replaced."""

    async def watch() -> None:
        while available_memory(with_swap=True) >= LEAST_BYTES:  # noqa: ASYNC110 - the kernel sends no event
            await asyncio.sleep(_POLL_SECONDS)
        with contextlib.suppress(ProcessLookupError):
            process.kill()

    guard = asyncio.create_task(watch())
    try:
        yield
    except RedkeepError:
        if guard.done():
            raise EngineError(
                tr("the temporary server was stopped, because its machine had almost no free memory left"),
                next=tr("let other programs there use less memory, then run the same command again"),
            ) from None
        raise
    finally:
        guard.cancel()
