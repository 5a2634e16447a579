"""What surrounds the stop of a primary without failover: its data is saved, and the pause of writes is measured."""

from __future__ import annotations

import asyncio
import math
import shlex
import time
from collections.abc import Callable, Collection
from contextlib import closing

from redkeep.errors import EngineError, ReplyError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.topology import NodeView
from redkeep.model.typed.sizes import duration
from redkeep.planning.restarts.stopping.health import Views, is_saving
from redkeep.planning.window.failover import count_writable
from redkeep.run.replication.replicas import saving_seconds
from redkeep.run.waiting import Pending, wait_for
from redkeep.window.memory import Memory, Turn, log
from redkeep.window.nodes import Nodes
from redkeep.window.ownnodes import STALL_S
from redkeep.window.settings import WindowSettings

#: Seconds between two looks at the servers during a pause. A measured pause is too long by up to twice that.
_POLL_S = 0.1


async def save(settings: WindowSettings, nodes: Nodes, name: str, require_time: Callable[[], None]) -> None:
    """Proves that the server can write all its data. Raises ``EngineError`` otherwise.

    The server stores its last writes when it stops. A new append-only file also loads faster than a long one.
    """
    command, status = (
        ("BGREWRITEAOF", "aof_last_bgrewrite_status")
        if settings.has_aof
        else ("BGSAVE", "rdb_last_bgsave_status")
    )
    view = await nodes.view(name)
    if settings.has_aof and isinstance(view, NodeView) and view.info.get("aof_enabled") != "1":
        what = tr(
            "{node} would lose writes at a restart, because its append-only file is switched off", node=name
        )
        raise EngineError(what, next=Run("apply"))
    try:
        await nodes.use(name, lambda client: client.call(command))
    except ReplyError as error:
        if "already in progress" not in error.what:
            raise

    async def has_ended() -> bool | Pending:
        nonlocal view
        require_time()
        view = await nodes.view(name)
        if not isinstance(view, NodeView):
            return Pending(view.reason)
        return not is_saving(view) or Pending("", (saving_seconds(view.info),))

    ended = await wait_for(tr("an answer from {node}", node=name), has_ended, stalled_after=STALL_S, poll=0.5)
    if not (ended and isinstance(view, NodeView) and view.info.get(status) == "ok"):
        raise EngineError(tr("{node} cannot save its data", node=name), next=Run("check"))


async def send_heartbeat(settings: WindowSettings, shell: Host) -> None:
    """Before and after a reboot. The timer's requests alone could be two minutes further apart than the host was off."""
    script, file = map(shlex.quote, (settings.layout.alerts_script, settings.layout.alerts_heartbeat))
    await shell.run(f"if [ -s {file} ]; then {script} --heartbeat <{file}; fi", check=False)


class PauseMeter:
    """Finds the longest time in which some shard accepts no writes, and stores it in the turn's outcome."""

    def __init__(self, settings: WindowSettings, memory: Memory, turn: Turn) -> None:
        self._settings, self._memory, self._turn = settings, memory, turn
        self._task: asyncio.Task[None] | None = None
        #: when all shards last accepted writes, by the monotonic clock; and the longest gap so far
        self._answered = self._longest = 0.0
        self._is_writable = self._is_ending = False
        self._is_resumed = bool(turn.stopped_at)
        #: the processes whose answers do not count: the hook of their stop pauses writes while they still answer
        self._draining: Collection[str] = ()

    @property
    def is_running(self) -> bool:
        return self._task is not None

    def note_stop(self, views: Views, names: Collection[str]) -> None:
        """Just before these nodes stop. Only the record on disk lasts through a reboot."""
        stopped = [view for name in names if isinstance(view := views[name], NodeView)]
        self._draining = {view.run_id for view in stopped if view.replicas}
        self._turn.outcome.pause_bytes = max(self._turn.outcome.pause_bytes, *(v.memory for v in stopped))
        self._turn.stopped_at = time.time()
        self._memory.save(self._settings.layout)

    def start(self) -> None:
        """After ``note_stop``, also by an earlier run."""
        self._answered = time.monotonic() - max(0.0, time.time() - self._turn.stopped_at)
        self._longest, self._is_writable, self._is_ending = 0.0, False, False
        self._task = asyncio.create_task(self._watch())

    def cancel(self) -> None:
        if self._task:
            self._task.cancel()

    async def _watch(self) -> None:
        servers = [node.name for node in self._settings.members.nodes if node.is_server]

        async def look() -> bool:
            is_last, found = self._is_ending, await asyncio.gather(*map(nodes.view, servers))
            views = {
                name: view
                for name, view in zip(servers, found, strict=True)
                if isinstance(view, NodeView) and view.run_id not in self._draining
            }
            shards = len(self._turn.all_primaries)
            self._is_writable = count_writable(views, self._settings.min_replicas) >= shards
            if self._is_writable:
                self._longest = max(self._longest, time.monotonic() - self._answered)
                self._answered = time.monotonic()
            return is_last

        with closing(Nodes(self._settings)) as nodes:
            await wait_for(tr("all nodes to be healthy"), look, stalled_after=math.inf, poll=_POLL_S)

    async def end(self) -> None:
        """After a reboot or an interruption, the first look might be later than the end of the pause."""
        if not self._task:
            return
        self._is_ending, self._draining = True, ()
        await self._task
        outcome, seconds = self._turn.outcome, round(self._longest, 1)
        if not self._is_writable:
            text = tr(
                "{nodes} accepts no writes", nodes=listed(self._turn.primaries or self._turn.all_primaries)
            )
            outcome.changes.append(text)
        elif self._is_resumed:
            text = tr("writes paused for at most {time}", time=duration(seconds))
            if self._memory.step == "finish":
                outcome.reboot_pause_s = seconds
            else:
                outcome.changes.append(text)
        else:
            text = tr("writes paused for {time}", time=duration(seconds))
            outcome.pause_s = max(outcome.pause_s, seconds)
        self._task, self._turn.stopped_at = None, 0.0
        self._memory.save(self._settings.layout)
        log(self._settings.layout, text)
