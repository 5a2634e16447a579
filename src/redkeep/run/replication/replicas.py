"""Waits until a replica has its primary's data. The wait lasts as long as data is saved, sent or loaded."""

from __future__ import annotations

import asyncio
import math
import sys
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Literal

from redkeep.errors import NodeUnreachable, ReplyError, WireError
from redkeep.messages import tr
from redkeep.model.network.transfer import RateMeter, Transfer, sync_transfer
from redkeep.model.topology import Address, Observed
from redkeep.planning.health.replicas import full_syncs
from redkeep.run.waiting import POLL, Pending, wait_for
from redkeep.wire import replies

if TYPE_CHECKING:
    from redkeep.planning.desired import DesiredNode
    from redkeep.run.context import Context

Info = Mapping[str, str]
AskInfo = Callable[[], Awaitable[Info]]

#: Longer than the default ``repl-timeout``, after which a replica drops a dead link and connects again.
STALL_SECONDS = 75.0
#: Number of full syncs after which a replica counts as unable to finish one.
MAX_FULL_SYNCS = 5
#: For how long a snapshot or a rewrite counts as progress, if nothing else shows any.
MAX_SAVE_SECONDS = 3600
#: A replica that needs less time for its primary's writes is close. One that gains nothing for the second time is stuck.
_CLOSE_SECONDS, _STUCK_SECONDS = 0.5, 5.0
#: The phases of a sync, in their order.
_UNLINKED, _SAVING, _RECEIVING, _LOADING, _LINKED = range(5)


def sync_state(info: Info) -> Pending:
    """Returns how far a server is with getting its data."""
    if "1" in (info.get("loading"), info.get("async_loading")):
        loaded = int(info.get("loading_loaded_bytes", 0))
        return Pending(tr("it has loaded {size:.1f} MiB", size=loaded / 2**20), (_LOADING, loaded))
    if received := int(info.get("master_sync_read_bytes", 0)):
        return Pending(tr("it has received {size:.1f} MiB", size=received / 2**20), (_RECEIVING, received))
    if info.get("master_link_status") == "down":
        address = Address(info["master_host"], int(info["master_port"]))
        return Pending(tr("it has no link to {address}", address=address), (_UNLINKED,))
    return Pending(progress=(_LINKED,))


def saving_seconds(info: Info) -> int:
    """Returns the age of the running snapshot or rewrite, up to ``MAX_SAVE_SECONDS``, or -1."""
    ages = (
        int(info.get(name, -1)) for name in ("rdb_current_bgsave_time_sec", "aof_current_rewrite_time_sec")
    )
    return min(max(ages), MAX_SAVE_SECONDS)


async def wait_for_replica(
    name: str,
    ask: AskInfo,
    goal: Callable[[Info], int | None] = lambda _: 0,
    *,
    ask_primary: AskInfo | None = None,
    stalled_after: float = STALL_SECONDS,
    poll: float = POLL,
    must_answer: bool = True,
) -> Literal[True] | Pending:
    """Waits until the server has loaded its data, has a link if it is a replica, and has reached an offset.

    ``goal`` returns that offset for the server's INFO, or ``None`` while it is unknown. ``ask_primary`` is called once
    a second while the server has no link.
    """
    attempts, previous, asked_at = 0, Pending(), time.monotonic()
    source: Info = {}
    meter, first_offset = RateMeter(), sys.maxsize

    async def probe() -> bool | Pending:
        nonlocal attempts, previous, asked_at, source, first_offset
        info = await ask()
        state, offset, needed = sync_state(info), int(info.get("master_repl_offset", 0)), goal(info)
        phase = state.progress[0]
        if phase != _LINKED and ask_primary and "master_host" in info and time.monotonic() - asked_at > 1:
            source, asked_at = {}, time.monotonic()
            with suppress(WireError):
                source = await ask_primary()
        if phase == _LINKED and needed is not None:
            if offset >= needed:
                return True
            # This also grows within one large value.
            received = int(info.get("slave_read_repl_offset", 0))
            first_offset = min(offset, first_offset)
            transfer = meter.read(Transfer(offset - first_offset, needed - first_offset), time.monotonic())
            text = tr("it is behind, and has received {progress}", progress=transfer.text)
            state = Pending(text, (_LINKED, offset, min(received, needed)))
        elif phase == _RECEIVING or (phase == _LOADING and info.get("master_sync_read_bytes") == "0"):
            transfer = meter.read(sync_transfer(info, source), time.monotonic())
            state = Pending(tr("it has received {progress}", progress=transfer.text), state.progress)
        elif phase == _UNLINKED and any(
            line.state == "wait_bgsave" for line in replies.replica_lines(source)
        ):
            state = Pending(tr("its primary is writing a snapshot"), (_SAVING, saving_seconds(source)))
        attempts, previous = min(attempts + (state.progress < previous.progress), MAX_FULL_SYNCS), state
        return Pending(state.cause, (attempts, *state.progress))

    what = tr("{node} to be in sync", node=name)
    return await wait_for(what, probe, stalled_after=stalled_after, poll=poll, must_answer=must_answer)


async def wait_for_node(
    context: Context,
    node: DesiredNode,
    offset: int = 0,
    meanwhile: Callable[[], Awaitable[None]] | None = None,
) -> Literal[True] | Pending:
    """``wait_for_replica`` for a node of the deployment. ``meanwhile`` can end the wait with an error."""
    info: Info = {}

    async def ask() -> Info:
        nonlocal info
        try:
            info = replies.info(await context.fleet.call(node, "INFO"))
        except ReplyError as error:  # a busy script, or too many clients
            raise NodeUnreachable(error.what, where=node.name) from error
        if meanwhile and info.get("master_link_status") == "down":
            await meanwhile()
        return info

    async def ask_primary() -> Info:
        primary = context.desired.at(Address(info["master_host"], int(info["master_port"])))
        return replies.info(await context.fleet.call(primary, "INFO")) if primary else {}

    return await wait_for_replica(
        node.name, ask, lambda _: offset, ask_primary=ask_primary, must_answer=False
    )


async def wait_for_writes_of(context: Context, primary: DesiredNode, node: DesiredNode) -> bool:
    """Returns whether the node has received all that the primary has now."""
    info = replies.info(await context.fleet.call(primary, "INFO", "replication"))
    return bool(await wait_for_node(context, node, int(info["master_repl_offset"])))


async def wait_until_close(context: Context, primary: DesiredNode, replicas: Iterable[DesiredNode]) -> None:
    """Lets replicas catch up while writes go on, so that a pause of writes can be short. The caller judges the result."""

    async def info_of(node: DesiredNode) -> Info:
        return replies.info(await context.fleet.call(node, "INFO", "replication"))

    async def follow(node: DesiredNode) -> None:
        goal, took, before = 0, math.inf, math.inf

        def needed(_: Info) -> int:
            return goal

        with suppress(WireError):
            while _CLOSE_SECONDS < took <= before * 0.9:  # as long as it gains
                goal, began = int((await info_of(primary))["master_repl_offset"]), time.monotonic()
                if not await wait_for_replica(
                    node.name, partial(info_of, node), needed, stalled_after=_STUCK_SECONDS
                ):
                    return
                before, took = took, time.monotonic() - began

    await asyncio.gather(*map(follow, replicas))


async def wait_for_full_syncs(context: Context, observed: Observed) -> bool:
    """Returns whether a full sync was running, and all have ended."""
    nodes = map(context.desired.node, full_syncs(context.desired, observed))
    results = await asyncio.gather(*(wait_for_node(context, node) for node in nodes))
    return bool(results) and all(results)
