"""Has the sources of fixes read now and then, and sends one message for each new fix that ``redkeep status`` reports."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from redkeep.errors import RedkeepError
from redkeep.messages.recognition import recognized
from redkeep.model.updates.fixes import DueRestart, Fix, OpenFlaw, Updates
from redkeep.watch import clock
from redkeep.watch.alerts.announcer import Announcer
from redkeep.watch.deployments import WatchedDeployment, run_redkeep

#: Seconds between two looks at the sources. Each downloads the package lists of every host.
_LEARN_INTERVAL_S = 6 * 3600.0
#: The hosts are asked one after the other.
_LEARN_TIMEOUT_S = 1800.0


class FixWatch:
    def __init__(self, announcer: Announcer) -> None:
        self._announcer = announcer
        self._next_look = 0.0
        #: Until then, no message is sent. A flaw and its fix would otherwise be two.
        self.has_looked = False

    def start_if_due(self) -> bool:
        """Returns whether the caller has to call ``learn`` now."""
        if is_due := time.monotonic() >= self._next_look:
            self._next_look = time.monotonic() + _LEARN_INTERVAL_S
        return is_due

    async def learn(self, deployment: WatchedDeployment) -> None:
        with suppress(RedkeepError, TimeoutError):  # status then says how old its knowledge is
            async with asyncio.timeout(_LEARN_TIMEOUT_S):
                await run_redkeep("watch", "--learn-fixes", *deployment.arguments)
        self.has_looked = True

    def report(self, document: Mapping[str, Any]) -> None:
        """``document`` is ``Updates.as_json``. Only a flaw that needs no password is repeated."""
        updates = Updates(
            tuple(OpenFlaw(f["id"], recognized(f["what"]), f["nodes"]) for f in document["flaws"]),
            tuple(Fix(**{name: f[name] for name in Fix.__annotations__}) for f in document["fixes"]),
            tuple(DueRestart(r["files"], r["nodes"]) for r in document["restarts"]),
            dict.fromkeys(document["reboots"], ""),
        )
        once = {f"{fix.program} {fix.available}" for fix in updates.fixes}
        once |= {file for restart in updates.restarts for file in restart.files}
        once |= {"reboot"} if updates.reboots else set()
        texts = self._announcer.texts
        if updates.flaws:
            title = texts.tr("A known flaw needs no password")
        else:
            title = texts.tr("A fix is available") if updates.fixes else texts.tr("A restart is due")
        lines = [texts.quoted(line) for line in updates.lines(clock.now())]
        lines += (
            [texts.tr("What to do: {command}", command=texts.quoted(updates.next))] if updates.next else []
        )
        self._announcer.remind("updates", once, daily=bool(updates.flaws), title=title, text="\n".join(lines))
