"""Gives writes back if the Sentinels refuse or abort the failover of a switchover (``sentinelswitchover.py``).

By themselves, they try again only when the old primary has been a replica for 20 s more than down-after-milliseconds.
Well before that time, no Sentinel can begin a failover, so the old primary can take its role back.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

from redkeep.errors import EngineError, ReplyError, WireError
from redkeep.messages import tr
from redkeep.model.doctor.checkup import number
from redkeep.model.topology import NodeView, Observed, SentinelEntry, Unreachable
from redkeep.planning.desired import DesiredNode
from redkeep.run.context import Context
from redkeep.run.waiting import wait_for

#: Seconds between two looks. A failover that works is over before the first.
_LOOK_SECONDS = 0.7
#: Seconds after which the host closes the connection, so that the command cannot arrive long after the look.
_EXPIRY = 3
#: How often a Sentinel reads the role of its primary.
_INFO_PERIOD_MS = 10_000


class SwitchoverUndone(EngineError):
    """The candidate did not get the role, or has lost it again. There is nothing left to continue."""


class AbortedFailover:
    def __init__(self, context: Context, old: DesiredNode, run_id: str) -> None:
        self.context, self.old, self.run_id = context, old, run_id
        self.gave_back = False
        self._began, self._repeated = time.monotonic(), False

    async def watch(self, seconds: float) -> None:
        async def is_over() -> bool:
            with suppress(WireError):
                if time.monotonic() - self._began >= _LOOK_SECONDS and (observed := await self._if_aborted()):
                    await self._end_outage(observed)
            return self.gave_back

        await wait_for(
            tr("the Sentinels to finish a failover"), is_over, stalled_after=seconds, poll=_LOOK_SECONDS
        )

    async def _end_outage(self, observed: Observed) -> None:
        desired, fleet = self.context.desired, self.context.fleet
        # The gate of a server that is down can ask too (gate/retry.sh). Both ask the same Sentinel, which does it once.
        has_gate = any(node.name not in observed.views for node in desired.all_servers)
        if has_gate or (not self._repeated and time.monotonic() - self._began < 3):
            sentinel = next(node for node in desired.sentinels if node.name in observed.views)
            try:
                self._repeated = True
                await self._send(sentinel, ("SENTINEL", "FAILOVER", desired.spec.name))
                return
            except ReplyError as error:
                if has_gate and not error.what.startswith("NOGOODSLAVE"):
                    return
        if await self._send(
            self.old, ("MULTI",), ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"), ("EXEC",)
        ):
            await fleet.call(self.old, "CLIENT", "UNPAUSE")

    async def _send(self, node: DesiredNode, *commands: tuple[str, ...]) -> bool:
        async with await self.context.fleet.expiring_client(node, _EXPIRY) as client:
            await client.call("PING")
            if not await self._if_aborted():
                return False
            self.gave_back = node == self.old
            await client.all(commands)
        return True

    async def _if_aborted(self) -> Observed | None:
        """Returns the views if it is known that no failover runs, has succeeded, or is about to begin."""
        desired = self.context.desired

        async def view_of(node: DesiredNode) -> tuple[str, NodeView | Unreachable]:
            with suppress(TimeoutError):
                async with asyncio.timeout(_EXPIRY / 2):
                    return node.name, await self.context.fleet.view(node)
            return node.name, Unreachable("")

        views = dict(await asyncio.gather(*(view_of(node) for node in desired.all_nodes if node.sentinel)))
        entries = desired.sentinel_entries(views).values()
        if not entries or any(isinstance(view, Unreachable) and not view.refused for view in views.values()):
            return None
        if not all(desired.at(entry.address) == self.old and _stays_idle(entry) for entry in entries):
            return None
        observed = Observed({}, views | dict(await asyncio.gather(*map(view_of, desired.all_servers))))
        own = observed.views.get(self.old.name)
        if own is None or own.run_id != self.run_id or own.syncing:
            return None
        return None if any(view.role == "primary" for view in observed.views.values()) else observed


def _stays_idle(entry: SentinelEntry) -> bool:
    """Whether the Sentinel would read a role that changes now before it considers the old primary down."""
    if entry.flags != {"master"} or entry.settings.get("role-reported") == "master":
        return entry.flags == {"master"}
    limit_ms = number(entry.settings.get("down-after-milliseconds")) + 2 * _INFO_PERIOD_MS
    until_info_ms = _INFO_PERIOD_MS - number(entry.settings.get("info-refresh"))
    if until_info_ms < _EXPIRY * 1000:
        until_info_ms = max(until_info_ms, 0) + _INFO_PERIOD_MS
    return number(entry.settings.get("role-reported-time"), limit_ms) + until_info_ms + 1000 < limit_ms
