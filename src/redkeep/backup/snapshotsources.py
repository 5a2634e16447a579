"""Which server of each shard sends its snapshot for a command. The timers use ``hostscripts/backup/source.sh``."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence

from redkeep.errors import WireError
from redkeep.messages import tr
from redkeep.run.waiting import wait_for
from redkeep.wire import replies

#: A replica that needs more seconds for what its primary has is passed over.
_CATCH_UP_S = 2.0


async def snapshot_sources(
    primaries: Sequence[str], others: Sequence[str], replication_of: Callable[[str], Awaitable[object]]
) -> list[str]:
    """Returns for each primary the first of ``others`` that has its writes up to now, or else the primary itself.

    ``replication_of`` returns a server's reply to INFO replication.
    """

    async def info_of(name: str) -> dict[str, str]:
        with contextlib.suppress(WireError):
            return replies.info(await replication_of(name))
        return {}

    goals = dict(zip(primaries, await asyncio.gather(*map(info_of, primaries)), strict=True))
    primary_of = {info["master_replid"]: name for name, info in goals.items() if info}
    sources: dict[str, str] = {}

    async def are_chosen() -> bool:
        linked = set()
        for name, info in zip(others, await asyncio.gather(*map(info_of, others)), strict=True):
            if info.get("master_link_status") == "up" and (primary := primary_of.get(info["master_replid"])):
                linked.add(primary)
                if int(info["master_repl_offset"]) >= int(goals[primary]["master_repl_offset"]):
                    sources.setdefault(primary, name)
        return linked <= sources.keys()

    await wait_for(tr("the replicas to catch up"), are_chosen, stalled_after=_CATCH_UP_S, poll=0.2)
    return [sources.get(name, name) for name in primaries]
