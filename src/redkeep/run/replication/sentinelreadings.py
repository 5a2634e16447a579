"""Waits until a Sentinel has read a change of its replicas, such as a new priority.

A Sentinel chooses the replica to promote by its last reading, and reads each replica's INFO only every ten seconds.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Literal

from redkeep.run.waiting import Pending, wait_for
from redkeep.wire import replies
from redkeep.wire.client import Reply

#: Seconds in which a Sentinel has had two readings of each replica.
READING_SECONDS = 25.0

#: Sends one command to the Sentinel.
Call = Callable[..., Awaitable[Reply]]
Entries = list[dict[str, str]]


async def replica_entries(call: Call, deployment: str) -> Entries:
    reply = await call("SENTINEL", "SLAVES", deployment)
    assert isinstance(reply, list)
    return list(map(replies.flat_map, reply))


async def wait_for_readings(
    what: str, call: Call, deployment: str, are_current: Callable[[Entries], bool]
) -> Literal[True] | Pending:
    """Like ``wait_for``, for a condition on the Sentinel's entries of the replicas."""

    async def has_read() -> bool:
        return are_current(await replica_entries(call, deployment))

    return await wait_for(what, has_read, stalled_after=READING_SECONDS, poll=0.05)
