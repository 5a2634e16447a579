"""Slows a scan of the keys down while the server has much other work."""

from __future__ import annotations

import asyncio
import time

from redkeep.model.doctor.checkup import number
from redkeep.wire import replies
from redkeep.wire.client import Client

_OWN_COMMANDS = tuple(f"cmdstat_{name}" for name in ("scan", "randomkey", "memory", "pttl", "type", "info"))
#: What a command costs a server besides its execution, which is all that INFO commandstats counts.
_NETWORK_MICROSECONDS = 5
#: Below this share of the server's time, other clients hardly notice the scan: a server reads 16 kB of its commands,
#: and then serves them.
_QUIET_SHARE = 0.25
#: On a server that is fully used, the scan rests this many times as long as it works.
_MAX_REST = 4
_READING_INTERVAL_S = 0.2


class Pacer:
    """Judges by the server's own counters. Reply times would also slow the scan down on a slow network."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._read_at, self._microseconds, self._share = 0.0, 0, 0.0

    @property
    def is_due(self) -> bool:
        """Whether ``rest`` has something to do."""
        return self._share > _QUIET_SHARE or time.monotonic() - self._read_at >= _READING_INTERVAL_S

    async def rest(self, worked_s: float) -> None:
        """Waits after a batch that took ``worked_s``."""
        if (now := time.monotonic()) - self._read_at >= _READING_INTERVAL_S:
            (reply,) = await self._client.pipeline([("INFO", "commandstats")])
            counters = replies.info(reply) if isinstance(reply, bytes) else {}
            others = [
                replies.info_fields(v) for name, v in counters.items() if not name.startswith(_OWN_COMMANDS)
            ]
            spent = sum(
                number(c.get("usec")) + number(c.get("calls")) * _NETWORK_MICROSECONDS for c in others
            )
            if self._read_at:
                self._share = (spent - self._microseconds) / 1e6 / (now - self._read_at)
            self._read_at, self._microseconds = now, spent
        if self._share > _QUIET_SHARE:
            await asyncio.sleep(min(1.0, worked_s * _MAX_REST * min(1.0, self._share)))
