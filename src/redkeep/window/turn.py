"""One host's turn: install the package, restart its nodes, reboot. ``round.py`` has won the votes for it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import replace

from redkeep.errors import EngineError, RedkeepError
from redkeep.hosts.facts.upkeep import write_note
from redkeep.hostscripts import invocation
from redkeep.install import package
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.topology import NodeView
from redkeep.model.values import Value
from redkeep.planning.restarts.stopping.guard import Answer, Stop, installing, may_stop
from redkeep.planning.restarts.stopping.health import Views, deployment_obstacle, followers, role_of
from redkeep.planning.window.turns import REBOOT_SECONDS, TURN_SECONDS, Step
from redkeep.run.replication.replicas import saving_seconds, sync_state
from redkeep.run.upkeep import wait_for_tenants
from redkeep.run.waiting import Pending, wait_for
from redkeep.window import backup, outage
from redkeep.window.board import BEAT_S
from redkeep.window.memory import Memory, Turn, log
from redkeep.window.nodes import Nodes
from redkeep.window.ownhost import Look, OwnHost
from redkeep.window.ownnodes import STALL_S, NotStarted, OwnNodes
from redkeep.window.settings import WindowSettings

#: The number of attempts to move one role, away and back. Each one pauses writes.
_SWITCHOVERS, _TAKE_BACKS = 2, 3
#: Seconds by which a turn gives up before the other hosts do, so that the message has its reason.
_SPARE_S = 60
_NO_WAY_BACK = tr("could not go back to the previous package")


class Surroundings(Value):
    host: OwnHost
    nodes: Nodes
    look: Callable[[], Awaitable[Look]]
    #: says why the present step lacks votes
    lacking_votes: Callable[[], Awaitable[str]]
    #: says whether all hosts have verified their part of the backup with this ID
    has_backup: Callable[[str], Awaitable[bool | Pending]]


class TurnWork:
    def __init__(self, settings: WindowSettings, memory: Memory, turn: Turn, around: Surroundings) -> None:
        self._settings, self._memory, self._turn = settings, memory, turn
        self._host, self._nodes, self._look, self._lacking_votes = (
            around.host,
            around.nodes,
            around.look,
            around.lacking_votes,
        )
        self._own = OwnNodes(settings, around.host.shell, around.nodes, self._require_time)
        self._deadline = time.monotonic() + TURN_SECONDS - _SPARE_S
        self._earlier: Views = {}
        self._views: Views = {}
        #: the package that was tried -> whether its programs start
        self._starts: dict[str, bool] = {}
        self._has_backup, self._meter = around.has_backup, outage.PauseMeter(settings, memory, turn)
        #: the run IDs of the servers that have saved their data for a stop
        self._saved: set[str] = set()

    def close(self) -> None:
        self._meter.cancel()

    async def run(self, look: Look) -> None:
        """Leaves the result in the turn's outcome. Does not return from a reboot."""
        try:
            if look.due.reboot:  # a power cut can take its place at any time
                await write_note(self._host.shell, self._settings.layout.before_reboot, look.upkeep)
            if look.due.version:
                await self._install(look)
                look = await self._look()
            await backup.store_writes(self._settings, self._host.shell)
            await self._restart_outdated(look)
            if look.due.reboot:
                await self._reboot()
            await self._finish()
        except RedkeepError as error:
            await self._fail(error)

    async def resume(self) -> None:
        """Ends a turn that an earlier run has begun."""
        if self._turn.stopped_at:
            self._meter.start()
        if self._turn.outcome.failure:
            await self._recover()
            return
        try:
            look = await self._look()
            if self._memory.step == "reboot" and look.facts.boot_id != self._turn.boot_id:
                self._memory.is_reboot_futile = look.signs.wants_reboot
                self._memory.step = "finish"
                self._note(tr("rebooted the system"))
                if self._meter.is_running:
                    await outage.send_heartbeat(self._settings, self._host.shell)
            elif self._memory.step != "finish":
                await self._complete_installation(look)
                if look.upkeep.awaited:
                    await wait_for_tenants(self._host.shell, self._settings.layout)
                raise EngineError(tr("its turn was interrupted"))
            await self._finish()
        except RedkeepError as error:
            await self._fail(error)

    async def _complete_installation(self, look: Look) -> None:
        """The package manager might have been stopped halfway."""
        failure = None
        try:
            if self._turn.version:
                await self._install_version(look, is_noted=self._memory.step != "install")
        except RedkeepError as error:
            failure = error
        # A program that does not start must show now, because no other server might have taken over.
        for name in self._settings.own if self._settings.policy.outage else ():
            await self._own.wait_until_it_runs(name)
        if failure:
            raise failure

    @property
    def _is_open(self) -> bool:
        return self._memory.opening.start <= time.time() < self._memory.opening.end

    def _note(self, change: str) -> None:
        changes = self._turn.outcome.changes
        changes += [change] * (change not in changes)
        self._memory.save(self._settings.layout)
        log(self._settings.layout, change)

    def _announce(self, step: Step) -> None:
        self._memory.step = step
        self._memory.save(self._settings.layout)

    def _require_time(self) -> None:
        if time.monotonic() > self._deadline:
            raise EngineError(tr("its turn took too long"))

    async def _wait(self, obstacle: Callable[[], Awaitable[str]]) -> None:
        """Looks at all nodes each second, until there is no obstacle."""
        self._views = await self._nodes.views()

        async def is_clear() -> bool | Pending:
            self._require_time()
            await asyncio.sleep(BEAT_S)
            self._earlier, self._views = self._views, await self._nodes.views()
            if not (cause := await obstacle()):
                return True
            own = [v for name in self._settings.own if isinstance(v := self._views[name], NodeView)]
            progress = [len(own), *(n for view in own for n in sync_state(view.info).progress)]
            saving = [saving_seconds(view.info) for view in own if self._settings.policy.outage]
            return Pending(cause, (*progress, *saving))

        answer = await wait_for(tr("all nodes to be healthy"), is_clear, stalled_after=STALL_S, poll=0)
        if isinstance(answer, Pending):
            raise EngineError(answer.cause)

    async def _unhealthy(self) -> str:
        return deployment_obstacle(self._earlier, self._views, self._settings.with_outage(self._views))

    def _without_failover(self, names: Collection[str], *, reboots: bool) -> dict[str, NodeView]:
        """Returns those of these nodes whose stop is an outage, by the last look."""
        found = self._settings.with_outage(self._views, reboots=reboots) & {*names}
        return {name: view for name in sorted(found) if isinstance(view := self._views[name], NodeView)}

    async def _back_up(self) -> None:
        """Once in a turn, and only with a store."""
        if self._turn.backup or not self._settings.has_backup:
            return
        self._turn.backup, began = backup.new_id(), int(time.time())

        async def is_verified() -> bool | Pending:
            self._require_time()
            return await self._has_backup(self._turn.backup)

        answer = await wait_for(tr("the backup"), is_verified, stalled_after=STALL_S, poll=BEAT_S / 2)
        if isinstance(answer, Pending):
            raise EngineError(answer.cause)
        record = invocation("backup/verified", FOLDER=f"{self._settings.layout.base}/backup", SECOND=began)
        await self._host.shell.run(record, check=False)
        self._note(tr("took and verified the backup {backup}", backup=self._turn.backup))

    async def _save_for_outage(self, names: Collection[str], *, reboots: bool) -> bool:
        """Returns false if nothing was left to do. Otherwise time has passed, and the guard must answer again."""
        servers = self._without_failover(names, reboots=reboots)
        unsaved = {name: view.run_id for name, view in servers.items() if view.run_id not in self._saved}
        for name, run_id in unsaved.items():
            await self._back_up()
            await outage.save(self._settings, self._nodes, name, self._require_time)
            self._saved.add(run_id)
        return bool(unsaved)

    def _pauses_writes(self, names: Collection[str], *, reboots: bool) -> bool:
        """If min-replicas-to-write needs every replica, so does the stop of a replica."""
        if self._without_failover(names, reboots=reboots):
            return True
        rest = {name: view for name, view in self._views.items() if name not in names}
        return self._settings.policy.outage and any(
            len(followers(view, rest)) < self._settings.min_replicas
            for view in rest.values()
            if isinstance(view, NodeView) and view.role == "primary"
        )

    async def _ask_guard(self, step: Step, names: Collection[str], *, reboots: bool) -> tuple[Answer, Look]:
        """Waits for all votes for the step, and for an answer other than to wait."""
        self._announce(step)
        answers: list[tuple[Answer, Look]] = []

        async def obstacle() -> str:
            if cause := await self._unhealthy():  # it would be the answer, and this saves a look at the host
                return cause
            look = await self._look()
            nodes = {name: self._settings.own[name] for name in names}
            self._views = await self._nodes.views()
            with_outage = self._settings.with_outage(self._views, reboots=reboots)
            renewed = look.signs.renewed & nodes.keys()
            stop = Stop(self._settings.host, nodes, reboots, renewed, with_outage=with_outage)
            starts = self._starts.get(look.upkeep.package)
            answer = may_stop(
                stop, replace(look.signs.evidence, views=self._views, earlier=self._earlier, starts=starts)
            )
            answers.append((answer, look))
            return await self._lacking_votes() or (answer.reason if answer.do == "wait" else "")

        await self._wait(obstacle)
        return answers[-1]

    async def _prepare(self, step: Step, names: Collection[str], *, reboots: bool = False) -> Look | None:
        """Does what the guard asks for. Returns the last look, or ``None`` if a reboot's window has closed."""
        switchovers = 0
        while self._is_open or not reboots:
            answer, look = await self._ask_guard(step, names, reboots=reboots)
            if answer.do == "stop":
                if not await self._save_for_outage(names, reboots=reboots):
                    return look
            elif answer.do == "try":
                await self._try_program(look)
            elif answer.do == "switch-over":
                # In a reboot, a replica on the same host can take over, and then needs its own switchover.
                if (switchovers := switchovers + 1) > _SWITCHOVERS * (len(names) if reboots else 1):
                    raise EngineError(
                        tr("the switchover of {node} has failed, so it was not stopped", node=answer.node)
                    )
                await self._own.switch_over(answer.node)
            else:
                raise (NotStarted if answer.do == "go-back" else EngineError)(answer.reason, next=answer.cure)
        return None

    async def _try_program(self, look: Look) -> None:
        settings, job = self._settings, self._host.installation(look.facts)
        if settings.source == "package":
            await package.keep_running(job)
            self._turn.has_tried = True
            self._memory.save(settings.layout)
        view = look.signs.evidence.views[min(look.signs.renewed)]
        server = view.info.get("executable", "") if isinstance(view, NodeView) else ""
        self._starts[look.upkeep.package] = await package.starts(job, server, settings.layout.user)

    async def _install(self, look: Look) -> None:
        async def obstacle() -> str:
            if cause := await self._unhealthy() or await self._lacking_votes():
                return cause
            return installing(self._settings.host) if (await self._look()).upkeep.is_installing else ""

        assert look.signs.package is not None
        self._announce("install")
        await self._wait(obstacle)
        if self._settings.has_backup and self._without_failover(self._settings.own, reboots=look.due.reboot):
            await self._back_up()
            await self._wait(obstacle)
        self._turn.outcome.previous, self._turn.version = look.signs.package.version, look.due.version
        self._memory.save(self._settings.layout)
        try:
            await self._install_version(look, is_noted=False)
        except package.NeedsOthers as error:  # nothing has changed, and the other work goes on
            self._memory.opening.refused = error.what[:300]
            self._turn.outcome.previous = self._turn.version = ""

    async def _install_version(self, look: Look, *, is_noted: bool) -> None:
        job, owner = self._host.installation(look.facts, self._turn.version), look.signs.package
        await package.install(job)
        if not is_noted:
            self._note(
                tr(
                    "installed {package} {version} in place of {previous}",
                    package=owner.name if owner else f"{self._settings.flavor}-server",
                    version=self._turn.version,
                    previous=self._turn.outcome.previous,
                )
            )

    async def _restart_outdated(self, look: Look) -> None:
        """A new program is proved by restarts, ours also after the window's end. Otherwise a reboot makes them needless."""
        waiting, restarted = list(look.due.restarts), []
        is_needed = look.signs.renewed or not look.due.reboot
        try:
            while waiting and (self._turn.version or (self._is_open and is_needed)):
                views = await self._nodes.views()
                name = min(
                    waiting,
                    key=lambda name: (role_of(views[name]) == "primary", self._settings.own[name].sentinel),
                )
                await self._prepare("restart", [name])
                if self._pauses_writes([name], reboots=False):
                    self._meter.note_stop(self._views, [name])
                    self._meter.start()
                await self._own.restart(name)
                waiting.remove(name)
                restarted.append(name)
                if self._meter.is_running:
                    await self._wait(self._unhealthy)
                    await self._meter.end()
        finally:
            if restarted:
                files = sorted({file for name in restarted for file in look.signs.replaced[name]})
                self._note(tr("restarted the nodes that ran the old {files}", files=listed(files, 3)))

    async def _reboot(self) -> None:
        """The other hosts allow a long silence only in the step "reboot", so the roles move before it."""
        own = self._settings.own
        if not await self._prepare("restart", own, reboots=True):
            return
        await self._own.wait_for_files()
        if self._pauses_writes(own, reboots=True):
            await outage.send_heartbeat(self._settings, self._host.shell)
        if (look := await self._prepare("reboot", own, reboots=True)) and self._is_open:
            await write_note(self._host.shell, self._settings.layout.before_reboot, look.upkeep)
            if self._pauses_writes(own, reboots=True):
                self._meter.note_stop(self._views, own)
            await self._host.shell.run("systemctl --no-block reboot")
            await asyncio.sleep(REBOOT_SECONDS)
            self._turn.stopped_at = 0.0
            raise EngineError(tr("the system did not reboot"))

    async def _finish(self) -> None:
        self._announce("finish")
        await self._wait(self._unhealthy)
        await self._meter.end()
        await self._own.wait_for_files()
        if (await self._look()).facts.boot_id != self._turn.boot_id:
            await wait_for_tenants(self._host.shell, self._settings.layout)
        await self._take_roles_back()
        await self._wait(self._unhealthy)
        self._note_primaries()
        still_due = [work for work in (await self._look()).due.work if work in self._turn.work]
        if still_due and self._is_open:  # or this host would take one turn after the other
            raise EngineError(joined(": ", [tr("this is still due after its turn"), still_due[0]]))

    def _note_primaries(self) -> None:
        primaries = sorted(name for name, view in self._views.items() if role_of(view) == "primary")
        self._turn.outcome.primaries = primaries if primaries != self._turn.all_primaries else []

    async def _take_roles_back(self) -> None:
        """Otherwise a round would leave most primaries on one host, whose loss no election could make good.

        This stops no node, so it needs no votes. No other host can begin before this one has ended its turn.
        """
        for name in self._turn.primaries if self._settings.mode == "cluster" else ():
            for _ in range(_TAKE_BACKS):
                if await self._own.is_primary(name):
                    break
                await self._wait(self._unhealthy)
                if await self._own.take_role(name):
                    break
            else:
                raise EngineError(tr("{node} did not become a primary again", node=name))

    async def _fail(self, error: RedkeepError) -> None:
        outcome = self._turn.outcome
        outcome.failure = tr("{host}: {what}", host=outcome.host, what=error.what[:300])
        outcome.cure = error.next[:300]
        self._turn.is_broken = isinstance(error, NotStarted)
        self._announce("restart")  # the others allow no long silence
        await self._recover()

    async def _recover(self) -> None:
        """Safe to repeat after an interruption."""
        if self._turn.version or self._turn.has_tried:
            try:
                await self._go_back()
            except RedkeepError as second:
                self._note(joined(": ", [_NO_WAY_BACK, second.what[:300]]))
        with suppress(RedkeepError):
            await self._take_roles_back()
        await self._meter.end()
        self._views = await self._nodes.views()
        self._note_primaries()

    async def _go_back(self) -> None:
        """A node that crashes later must not meet a program with which no node has started."""
        turn, look, own = self._turn, await self._look(), self._settings.own
        job, installed = self._host.installation(look.facts), look.upkeep.package
        if installed == turn.outcome.previous and not turn.has_tried:
            return  # the installation has changed nothing
        is_crashing = any([await self._own.last_exit(name) for name in own])
        if turn.is_broken or is_crashing or await package.version_before_broken(job):
            turn.outcome.rejected = turn.outcome.rejected or installed
            self._memory.save(self._settings.layout)
        # The owner's own updater would install a sound package again.
        is_unproven = bool(turn.version) and look.signs.renewed == own.keys()
        if not (turn.outcome.rejected or is_unproven):
            return
        if not (version := await package.go_back(job, turn.running or turn.outcome.previous)):
            self._note(joined(": ", [_NO_WAY_BACK, tr("its programs were not kept")]))
            return
        self._note(tr("went back to {version}", version=version))
        try:
            for name in own:
                if not isinstance(await self._nodes.view(name), NodeView):
                    await self._own.restart(name)
        except EngineError as error:
            self._note(error.what)
        with suppress(EngineError):  # the failure of the turn has the cause
            await self._wait(self._unhealthy)
