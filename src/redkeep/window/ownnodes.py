"""What a turn does to one node of this host. ``turn.py`` asks the guards first."""

from __future__ import annotations

import asyncio
import shlex
import time
from collections.abc import Callable
from contextlib import suppress

from redkeep.errors import EngineError, WireError
from redkeep.hosts.asunit import as_unit
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.topology import NodeView
from redkeep.planning.hostfiles.units import STOP_SECONDS
from redkeep.planning.restarts.stopping.health import role_of
from redkeep.run.replication.replicas import saving_seconds, sync_state
from redkeep.run.waiting import Pending, wait_for
from redkeep.window.memory import log
from redkeep.window.nodes import Nodes
from redkeep.window.settings import WindowSettings

#: Seconds without progress after which a node counts as unable to start, or the deployment as unable to recover.
STALL_S = 120.0
#: Seconds within which a Cluster gives up a manual failover, and a little more.
_FAILOVER_S = 8.0
#: Seconds within which ``switchover --stay`` ends, and more.
_SWITCHOVER_S = 120.0


class NotStarted(EngineError):
    """A program does not start, in a trial or as a node."""


class OwnNodes:
    def __init__(
        self, settings: WindowSettings, shell: Host, nodes: Nodes, require_time: Callable[[], None]
    ) -> None:
        """``require_time`` raises an error when the turn has taken too long."""
        self._settings, self._shell, self._nodes, self._require_time = settings, shell, nodes, require_time

    async def switch_over(self, name: str) -> None:
        """The node keeps running, whatever the result. In a unit of its own, the script finishes if this program dies."""
        layout = self._settings.layout
        command = as_unit(
            [layout.switchover, "--stay", self._settings.own[name].folder], seconds=_SWITCHOVER_S
        )
        result = await self._shell.run(shlex.join(command), check=False, timeout=2 * _SWITCHOVER_S)
        if not result.ok:
            log(layout, f"{name}: " + result.stderr.strip().rpartition("\n")[2])

    async def take_role(self, name: str) -> bool:
        """In a Cluster. Returns whether the node is a primary afterwards."""
        with suppress(WireError):
            await self._nodes.use(name, lambda client: client.call("CLUSTER", "FAILOVER"))
        what = tr("an answer from {node}", node=name)
        return bool(await wait_for(what, lambda: self.is_primary(name), stalled_after=_FAILOVER_S, poll=0.2))

    async def is_primary(self, name: str) -> bool:
        return role_of(await self._nodes.view(name)) == "primary"

    async def restart(self, name: str) -> None:
        """systemd finishes it even if this program dies."""
        before = await self._nodes.view(name)
        await self._shell.run(f"systemctl restart --no-block {self._settings.own[name].unit}")
        if not isinstance(before, NodeView):
            await asyncio.sleep(2)  # until systemd has forgotten the last exit
        await self._wait_for_start(name, before.run_id if isinstance(before, NodeView) else "")

    async def wait_until_it_runs(self, name: str) -> None:
        """Raises ``NotStarted`` as soon as the node exits."""
        await self._wait_for_start(name, "")

    async def last_exit(self, name: str) -> str:
        """Says how the node has ended, if it waits for its next start."""
        command = invocation("logs/exited", self._settings.own[name].unit)
        return (await self._shell.run(command, check=False)).stdout.strip()

    async def _wait_for_start(self, name: str, old_run_id: str) -> None:
        unit, began = self._settings.own[name].unit, time.monotonic()

        async def runs() -> bool | Pending:
            self._require_time()
            view = await self._nodes.view(name)
            if isinstance(view, NodeView) and view.run_id != old_run_id:
                loading = view.info.get("loading") == "1"
                return not loading or Pending("", (1, *sync_state(view.info).progress))
            state = (await self._shell.run(f"systemctl is-active {unit}", check=False)).stdout.strip()
            if state == "deactivating":  # it can drain its writes and save for minutes
                return Pending(
                    tr("it is still stopping"), (0, min(time.monotonic() - began, 2 * STOP_SECONDS))
                )
            if ended := await self.last_exit(name):
                raise NotStarted(tr("{node} does not start: {reason}", node=name, reason=ended))
            return Pending(tr("no answer"))

        answer = await wait_for(tr("an answer from {node}", node=name), runs, stalled_after=STALL_S, poll=0.5)
        if isinstance(answer, Pending):
            raise NotStarted(tr("{node} does not start: {reason}", node=name, reason=answer.cause))

    async def wait_for_files(self) -> None:
        """A restarted replica has no append-only file until it has written a new one (``hostscripts/resume/``)."""

        async def are_written() -> bool | Pending:
            self._require_time()
            marks = " || ".join(f"test -e {shlex.quote(p.resumes)}" for p in self._settings.own.values())
            if not (await self._shell.run(marks, check=False)).ok:
                return True
            views = [await self._nodes.view(name) for name in self._settings.own]
            saving = max(
                (saving_seconds(view.info) for view in views if isinstance(view, NodeView)), default=0
            )
            return Pending(tr("a server has not written its append-only file"), (saving,))

        answer = await wait_for(tr("all nodes to be healthy"), are_written, stalled_after=STALL_S, poll=1)
        if isinstance(answer, Pending):
            raise EngineError(answer.cause)
