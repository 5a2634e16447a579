"""One run in a window: this host tells the others what it has to do, votes, and takes its turn."""

from __future__ import annotations

import asyncio
import fcntl
import random
import secrets
import time
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO

from redkeep.errors import EngineError, HostError, LockedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.state.lockholder import window_line
from redkeep.model.topology import NodeView
from redkeep.model.updates.packageversions import series_of
from redkeep.planning.restarts.stopping.health import deployment_obstacle, role_of
from redkeep.planning.window import turns
from redkeep.planning.window.readiness import clock_obstacle
from redkeep.planning.window.turns import Notice, Notices, Outcome, holder_of
from redkeep.run.waiting import Pending, wait_for
from redkeep.state.lock import locked
from redkeep.window import reports
from redkeep.window.backup import back_up_primaries
from redkeep.window.board import BEAT_S, Board
from redkeep.window.memory import Memory, Turn, log
from redkeep.window.nodes import Nodes
from redkeep.window.ownhost import Look, OwnHost
from redkeep.window.settings import WindowSettings
from redkeep.window.turn import Surroundings, TurnWork

#: Seconds for which a run stays after it has last had a reason to, so that the other hosts hear it.
_LINGER_S = 12.0
#: Seconds for which a run waits for an obstacle to end. The timer then starts the next one.
_PATIENCE_S = 170.0
#: Seconds between two looks at this host, and between two looks at all nodes while it is another host's turn.
_LOOK_S = 15.0
#: Seconds for which a host waits for the votes.
_ASK_S = 25.0
#: Deployments that share a host take their turns one after the other.
_HOST_LOCK = Path("/run/redkeep-window.lock")


class Round:
    def __init__(self, settings: WindowSettings, memory: Memory) -> None:
        self._settings, self._memory, self._opening = settings, memory, memory.opening
        self._nodes = Nodes(settings)
        self._host = OwnHost(settings, memory, self._nodes)
        self._board = Board(settings, self._notice)
        #: the locks, while this host votes
        self._locks: AsyncExitStack | None = None
        self._voted_at = time.monotonic()
        #: when the run began or its last vote ended, and when it last had a reason to stay
        self._moved_at = self._needed_at = time.monotonic()
        self._look: Look | None = None
        self._looked_at = self._judged_at = -_LOOK_S
        #: why no turn can begin, as all nodes show it
        self._unhealthy = ""
        #: the ID of the last backup that a turn has wanted, and this host's part of it
        self._backup: tuple[str, asyncio.Task[str]] | None = None

    async def run(self) -> None:
        with closing(self._nodes):
            async with self._board.running():
                try:
                    await self._take_part()
                finally:
                    if self._backup:
                        self._backup[1].cancel()
                    await self._unlock()

    @property
    def _is_open(self) -> bool:
        return self._opening.start <= time.time() < self._opening.end and not self._opening.is_stopped

    def _notice(self) -> Notice:
        memory, look = self._memory, self._look
        notice = Notice(
            self._is_open,
            is_looking=not self._opening.has_met,
            obstacle=tr("{host} is still looking for fixes", host=self._settings.host),
            doubt=self._opening.doubt,
            vote=memory.vote,
            # A vote counts only together with the locks, which a reboot has released.
            step=memory.step if self._locks else "",
            last=self._opening.last,
            wants_backup=memory.turn.backup if memory.turn else "",
        )
        if self._backup and self._backup[1].done() and not self._backup[1].cancelled():
            notice.backup, notice.backup_failure = self._backup[0], self._backup[1].result()
        if look is None:
            return notice
        due, package = look.due, look.signs.package
        notice.installed, notice.flaws = package.version if package else "", [*look.flaws]
        notice.has_primary = "primary" in map(role_of, look.signs.evidence.views.values())
        notice.missing = look.upkeep.still_missing
        return replace(notice, due=[*due.work], left=[*due.left], reboots=due.reboot, obstacle=look.obstacle)

    async def _take_part(self) -> None:
        memory, settings = self._memory, self._settings
        while memory.vote or (time.monotonic() - self._needed_at < _LINGER_S and settings.is_current):
            if not memory.vote and self._is_open and time.monotonic() - self._looked_at > _LOOK_S:
                await self._look_again()
            notices = self._board.notices
            self._note_outcomes(notices)
            if memory.vote:
                await self._keep_vote(notices)
            elif self._is_open and (ticket := turns.ticket_to_vote_for(notices, self._opening.ended)):
                await self._vote(ticket, notices)
            elif self._is_open:
                await self._judge(notices)
                is_needed = any(n.is_open and (n.due or n.is_looking or n.vote) for n in notices.values())
                if is_needed and time.monotonic() - self._moved_at < _PATIENCE_S:
                    self._needed_at = time.monotonic()
            memory.save(settings.layout)
            await asyncio.sleep(BEAT_S / 2)

    async def _new_look(self, *, may_refresh: bool = False) -> Look:
        notices = self._board.notices.items()
        missing = {host: notice.missing for host, notice in notices if host != self._settings.host}
        return await self._host.look(missing, may_refresh=may_refresh)

    async def _look_again(self) -> None:
        if self._host.must_refresh:
            self._look = None
        self._look, self._looked_at = await self._new_look(may_refresh=True), time.monotonic()

    def _note_outcomes(self, notices: Notices) -> None:
        for host, notice in notices.items():
            if notice.last:
                self._note_outcome(notice.last)
            if (notice.is_open or notice.last) and not notice.obstacle:
                self._opening.left[host], self._opening.due[host] = notice.left, notice.due
                self._opening.installed[host], self._opening.flaws[host] = notice.installed, notice.flaws

    def _note_outcome(self, outcome: Outcome) -> None:
        opening, memory = self._opening, self._memory
        if outcome.rejected and outcome.rejected not in memory.rejected:
            memory.rejected = [*memory.rejected[-9:], outcome.rejected]
        if outcome.ticket not in opening.ended:
            opening.ended.append(outcome.ticket)
            opening.outcomes.append(outcome)
            if outcome.failure:
                opening.is_stopped = True
                reports.end_round(self._settings, memory)

    async def _judge(self, notices: Notices) -> None:
        """Notes why the round does not go on, and asks for the votes if it is this host's turn."""
        settings, opening = self._settings, self._opening
        absent, waiting = turns.absent(settings.hosts, notices), turns.queue(notices)
        opening.has_met |= not absent and not any(notice.obstacle for notice in notices.values())
        is_idle = opening.has_met and not waiting
        if is_idle and not absent:
            opening.obstacle = next((n.doubt for _, n in sorted(notices.items()) if n.doubt), "")
        if turns.is_round_over(settings.hosts, notices):
            reports.end_round(settings, self._memory)
        if is_idle:
            return
        is_next = turns.may_ask(settings.host, settings.hosts, notices)
        if is_next or time.monotonic() - self._judged_at > _LOOK_S:
            before = await self._nodes.views()
            await asyncio.sleep(BEAT_S)
            views, self._judged_at = await self._nodes.views(), time.monotonic()
            self._unhealthy = deployment_obstacle(before, views, settings.with_outage(views)) or (
                clock_obstacle(views, time.time()) if absent else ""
            )
        if self._unhealthy or not absent or self._board.silence(absent[0]) > 2 * 60 or not opening.obstacle:
            opening.obstacle = (
                self._unhealthy
                or next((n.obstacle for _, n in sorted(notices.items()) if n.obstacle and n.is_open), "")
                or (tr("{hosts} took no part", hosts=listed(absent)) if absent else "")
                or tr("the window ended before all hosts had their turn")
            )
        if is_next and not self._unhealthy:
            await self._ask()

    async def _lock(self, ticket: str, notices: Notices) -> bool:
        """Returns false if a command or another deployment holds a lock."""
        if self._locks is None:
            line = window_line(holder_of(ticket), turns.usual_minutes(notices))
            async with AsyncExitStack() as locks:
                try:
                    file = locks.enter_context(_host_lock())
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    place = self._host.shell, self._settings.layout.base
                    await locks.enter_async_context(locked([place], purpose="window", holder=line))
                except BlockingIOError, LockedError, HostError:
                    return False
                self._locks = locks.pop_all()
        return True

    async def _unlock(self) -> None:
        locks, self._locks = self._locks, None
        if locks:
            await locks.aclose()

    async def _vote(self, ticket: str, notices: Notices) -> bool:
        """Looks again under the lock, because a command might have ended a moment ago."""
        if not await self._lock(ticket, notices):
            return False
        self._look = await self._new_look()
        if self._look.obstacle or not (self._is_open and self._settings.is_current):
            await self._unlock()
            return False
        self._memory.vote, self._memory.step, self._voted_at = ticket, "ask", time.monotonic()
        self._memory.save(self._settings.layout)
        return True

    async def _end_vote(self) -> None:
        self._memory.vote, self._memory.step, self._memory.turn = "", "", None
        self._memory.save(self._settings.layout)
        self._looked_at = -_LOOK_S
        # However long the turn took, the voters must hear that it has ended. Else they report a silent host.
        self._moved_at = self._needed_at = time.monotonic()
        await self._unlock()

    async def _keep_vote(self, notices: Notices) -> None:
        memory, holder = self._memory, holder_of(self._memory.vote)
        if holder == self._settings.host:
            if memory.turn is None:
                await self._end_vote()
            elif await self._lock(memory.vote, notices):
                await self._work(memory.turn, None)
            return
        await self._lock(memory.vote, notices)
        if holder in notices and notices[holder].vote != memory.vote:
            await self._end_vote()
            return
        if holder in notices:
            memory.step = notices[holder].step or memory.step
            self._join_backup(notices[holder].wants_backup)
        others = {*self._settings.hosts, holder} - {self._settings.host}
        silent_s = {host: self._board.silence(host) for host in sorted(others)}
        held_s = time.monotonic() - self._voted_at
        if failure := turns.overdue(memory.vote, memory.step, silent_s=silent_s, held_s=held_s):
            self._note_outcome(Outcome(memory.vote, failure=failure))
            await self._end_vote()

    def _join_backup(self, id_: str) -> None:
        """In the background, because a voter must go on watching the other hosts."""
        if id_ and self._locks and not (self._backup and self._backup[0] == id_):
            self._backup = id_, asyncio.create_task(back_up_primaries(self._settings, self._host.shell, id_))

    async def _back_up(self, id_: str) -> bool | Pending:
        """Answers whether all hosts have verified their part. Raises ``EngineError`` if one could not."""
        self._join_backup(id_)
        parts = {host: n.backup_failure for host, n in self._board.notices.items() if n.backup == id_}
        if failure := next(filter(None, parts.values()), ""):
            what = tr("the backup before the outage has failed ({reason})", reason=failure)
            raise EngineError(what, next=Run("backup now"))
        if lacking := await self._lacking_votes():
            return Pending(lacking)
        return parts.keys() >= {*self._settings.hosts} or Pending(tr("the backup"), (time.monotonic(),))

    async def _lacking_votes(self) -> str:
        memory = self._memory
        lacking = turns.lacking_votes(memory.vote, memory.step, self._settings.hosts, self._board.notices)
        return tr("{hosts} took no part", hosts=listed(lacking)) if lacking else ""

    async def _ask(self) -> None:
        async def has_votes() -> bool:
            return not await self._lacking_votes()

        settings, ticket = self._settings, f"{self._settings.host}/{secrets.token_hex(6)}"
        if not await self._vote(ticket, self._board.notices):
            return
        has_won = await wait_for(tr("the other hosts"), has_votes, stalled_after=_ASK_S, poll=BEAT_S / 4)
        look, views = self._look, await self._nodes.views()
        if not (has_won and self._is_open and look and look.due.work):
            await self._end_vote()
            await asyncio.sleep(random.uniform(1, 10))
            return
        primaries = sorted(name for name, view in views.items() if role_of(view) == "primary")
        versions = [str(v.engine.version) for n in settings.own if isinstance(v := views[n], NodeView)]
        self._memory.turn = Turn(
            Outcome(ticket),
            look.facts.boot_id,
            primaries=[name for name in primaries if name in settings.own],
            work=[*look.due.work],
            all_primaries=primaries,
            running=series_of(min(versions, default="")),
        )
        log(
            settings.layout,
            tr("began its turn in the window: {work}", work=listed(look.due.work, between="; ")),
        )
        await self._work(self._memory.turn, look)

    async def _work(self, turn: Turn, look: Look | None) -> None:
        surroundings = Surroundings(
            self._host, self._nodes, self._new_look, self._lacking_votes, self._back_up
        )
        work = TurnWork(self._settings, self._memory, turn, surroundings)
        with closing(work):
            await (work.run(look) if look else work.resume())
        self._look = await self._new_look()
        self._opening.last, self._opening.due[self._settings.host] = turn.outcome, [*self._look.due.work]
        self._note_outcome(turn.outcome)
        await self._end_vote()


def _host_lock() -> BinaryIO:
    _HOST_LOCK.touch(0o600)
    return _HOST_LOCK.open("rb")
