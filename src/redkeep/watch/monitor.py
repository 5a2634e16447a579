"""The main loop of ``redkeep watch``.

One ``Probe`` per shard reports outages (``probes/probe.py``). The loop groups them into incidents
(``alerts/incidents.py``), stores the incidents, announces them (``alerts/announcer.py``), and updates the status page.
The rest of the deployment's health comes from ``redkeep status`` and ``redkeep check`` (``health/examiner.py``), and
what uses the memory and the time from ``redkeep keys`` and ``redkeep top`` (``health/usage.py``).
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Coroutine, Sequence
from contextlib import closing, suppress
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any

from redkeep.alerts import presence
from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.sending import notify
from redkeep.sending.outbox import Message
from redkeep.watch import clock, service
from redkeep.watch.alerts.announcer import Announcer
from redkeep.watch.alerts.incidents import Incident, IncidentTracker, Outage
from redkeep.watch.alerts.texts import ENGLISH, Texts
from redkeep.watch.deployments import WatchedDeployment, read_managed, run_redkeep
from redkeep.watch.health.examiner import Examiner
from redkeep.watch.health.forecast import seconds_until_full
from redkeep.watch.health.usage import UsageWatcher
from redkeep.watch.history.store import (
    MAX_SILENCE_S,
    RETENTION_S,
    History,
    database_path,
    read_metrics,
    read_raw,
    watch_lock,
)
from redkeep.watch.probes.connections import Changes, DeploymentInfo, run_probes
from redkeep.watch.probes.probe import Probe
from redkeep.watch.probes.traffic import total

if TYPE_CHECKING:
    from redkeep.watch.page.content import StatusPage

#: How often the loop reads the probes.
_POLL_INTERVAL_S = 0.2
#: How often the watch records that it still runs, also on the hosts.
_ALIVE_INTERVAL_S = presence.INTERVAL_S
_RECONNECT_PAUSE_S = 10.0
#: Seconds that the first observation waits for redkeep status, and that a recovery message waits for it and the logs.
_FIRST_STATUS_S, _RECOVERY_DETAILS_S = 15.0, 30.0
#: Seconds that a message may be delayed to find out whether the fault is a planned change.
_MAX_MESSAGE_DELAY_S = 10.0
#: How often the watch searches for the servers of an unmanaged deployment (one that Redkeep did not create).
_DISCOVERY_INTERVAL_S = 60.0
#: Timeout for reading the server logs of an incident.
_LOG_TIMEOUT_S = 60.0
#: How often the watch predicts when memory and disks will be full.
_FORECAST_INTERVAL_S = 600
_DAY_S = 86400
#: How far back the page shows failovers from before the start of the watch.
_UNWATCHED_S = 7 * _DAY_S
_SAME_FAILOVER_S = 10


class Watch:
    """Monitors one deployment, records incidents, and sends messages."""

    def __init__(
        self, deployment: WatchedDeployment, output: Callable[[str], None], page: StatusPage | None = None
    ) -> None:
        self.deployment, self.page, self._print = deployment, page, output
        self.file, self.name = deployment.file, deployment.name
        self._managed = bool(deployment.description)
        self._history = History(self.file, self.name)
        self._incidents = IncidentTracker(hosts_alert=deployment.alerts.from_hosts)
        #: the open incident about an interrupted Redkeep command; other faults get separate incidents
        self._interrupted: Incident | None = None
        self._probes: dict[int, Probe] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        #: An unexpected error of a task ends the process, and systemd restarts it. Else messages could stop without a sign.
        self._crash: BaseException | None = None
        #: topic -> the error that was printed last
        self._errors: dict[str, str] = {}
        self._announcer = Announcer(self.name, deployment.alerts, self._history, self._probes, output)
        self._last_minute = 0
        self._last_forecast = self._troubled_at = 0.0
        self._examiner = Examiner(self._announcer, page, managed=self._managed)
        self._usage = UsageWatcher(self._history, page, self._after_keys)
        self._announcer.awaits_cause = self._usage.holds_alert

    async def run(self) -> None:
        """Runs until cancelled. Raises ``RedkeepError`` if another watch runs, or if the first connection fails."""
        if current := asyncio.current_task():  # stop cleanly on systemd's SIGTERM, to save the history
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, current.cancel)
        with watch_lock(self.file, self.name), closing(self._history):
            try:
                await self._run()
            finally:
                await self._announcer.finish_sending()
                # Cancel the tasks here: asyncio.run can hang if it cancels a task that is starting a subprocess.
                for task in self._tasks:
                    task.cancel()
                await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _run(self) -> None:
        resumed = False
        while True:
            try:
                async with run_probes(self.deployment, self._probes) as info:
                    texts = {
                        code: Texts(code, info.mode, self.deployment.check_command, self._usage.cause)
                        for code in ("en", "zh")
                    }
                    self._announcer.texts = texts[self.deployment.alerts.language]
                    self._announcer.paused_until = self.deployment.alerts.paused_until
                    self._announcer.has_endpoint = bool(self.deployment.description.get("endpoint"))
                    if self.page:
                        self.page.texts = texts
                    await wait_for_probes(self._probes)
                    if not resumed:
                        self._resume()
                        resumed = True
                    await self._wait_for_status()
                    status = ENGLISH.status(self._probes.values(), health=self._announcer.health)
                    self._print(f"{datetime.now():%H:%M:%S} {status}")
                    service.notify("READY=1")
                    try:
                        await self._until_changed(info)
                    finally:  # the next watch resumes from here
                        self._record_alive()
            except (RedkeepError, OSError) as error:
                if not self._probes:
                    raise
                self._print(tr("not watching the deployment: {error}", error=error))
                service.notify("WATCHDOG=1")
                await asyncio.sleep(_RECONNECT_PAUSE_S)

    async def _wait_for_status(self) -> None:
        """Waits a short time for the health of the deployment as it is now. An outage ends the wait."""
        self._examiner.forget(settled=True)
        with suppress(TimeoutError):
            async with asyncio.timeout(_FIRST_STATUS_S):
                while self._managed and not (
                    self._examiner.status.runs or any(p.outages for p in self._probes.values())
                ):
                    self._start_checkups()
                    await asyncio.sleep(0.05)

    async def _until_changed(self, info: DeploymentInfo) -> None:
        """Monitors until another command changes the deployment, which might change its nodes or passwords."""
        poll: asyncio.Task[Changes] | None = None
        reread: asyncio.Task[None] | None = None
        changes, changes_as_of = Changes(), 0.0
        poll_started = poll_ended = last_alive = 0.0
        open_outages, seen = 0, self._probed_state()
        # Seconds between two polls for changes by other commands: normally, and during an incident.
        if self._managed:
            pause, incident_pause = _ALIVE_INTERVAL_S, 1.0
        else:
            pause, incident_pause = _DISCOVERY_INTERVAL_S, _ALIVE_INTERVAL_S
        while True:
            if self._crash:
                raise RuntimeError(f"a task of redkeep watch has failed: {self._crash!r}") from self._crash
            now = clock.now()
            outages: list[Outage] = []
            is_inspecting = self._usage.inspects_keys or self._examiner.inspects_keys
            for probe in self._probes.values():
                probe.meter.inspected |= is_inspecting
                outages += probe.outages
                probe.outages.clear()
            if current := self._incidents.current:
                hosts = {host for probe in self._probes.values() for host in probe.hosts}
                current.unreachable = len(hosts) > 1 and current.reached_no_host(self._probes, now)
                current.failover_possible = self._examiner.failover_ready and failover_possible(
                    self._probes, info
                )
            before, seen = seen, self._probed_state()
            if outages or seen != before:
                self._examiner.forget()
            for work in self._usage.due(self.deployment, self._probes.values()):
                self._start_task(work)
            self._update_incidents(now, outages, changes, changes_as_of)
            self._examiner.busy = changes.until > now or bool(self._incidents.current)
            self._start_checkups()
            self._announcer.send_next_step()
            self._announcer.tick()
            current = self._incidents.current
            if current and (outages or len(current.down) != open_outages):
                open_outages = len(current.down)
                self._history.save(current)  # the page reads outages from the history
            if poll is None and abs(now - poll_ended) > (incident_pause if current else pause):
                poll, poll_started = self._start_task(info.changes()), now
            if poll is not None and poll.done():
                changes, changes_as_of = poll.result(), poll_started
                poll, poll_ended = None, now
                self._track_interrupted(changes.interrupted)
                if changes.changed and not reread:
                    reread = self._start_task(self._reread(changes.version))
            if reread and reread.done():
                reread.result()
                return
            if self.page:
                self._show_delivery(self.page)
                running_command = changes.command if changes.until > now else ""
                self.page.show(
                    self._probes.values(), current, info.engine, self._interrupted, running_command
                )
            if now // 60 != self._last_minute:  # also after the machine's clock was set back
                self._last_minute = int(now // 60)
                self._each_minute(now, info)
            if abs(now - last_alive) > _ALIVE_INTERVAL_S:
                last_alive = now
                if not current:
                    clock.resync()
                self._record_alive()
                self._tell_hosts(info)
                service.notify("WATCHDOG=1")
            await asyncio.sleep(_POLL_INTERVAL_S)

    def _update_incidents(
        self, now: float, new_outages: Sequence[Outage], changes: Changes, changes_as_of: float
    ) -> None:
        """Adds the faults to the current incident, and stores or announces the events that are due.

        ``changes`` says what other Redkeep commands had done up to the time ``changes_as_of``.
        """
        current = self._incidents.current
        starts = [o.began for o in (*new_outages, *(current.outages if current else ()))]
        starts = starts or [current.began if current else now]
        first_fault, last_fault = min(starts), max(starts)
        # A command explains the faults if all of them began while it ran. Allow 2 s of error, because the command's
        # start time is in whole seconds and comes from another machine's clock.
        explained = changes.since - 2 <= first_fault and last_fault <= min(changes_as_of, changes.until)
        planned = changes.command if explained else ""
        maybe_planned = (
            self._managed and changes_as_of < last_fault and now - last_fault < _MAX_MESSAGE_DELAY_S
        )
        no_replica = {
            p.shard: p.no_replica_since for p in self._probes.values() if p.no_replica_since is not None
        }
        for incident, event in self._incidents.update(
            now, new_outages, no_replica, planned, maybe_planned=maybe_planned
        ):
            log_task = None
            if incident.ended:
                incident.missing = sum(probe.missing_replicas or 0 for probe in self._probes.values())
                log_task = self._start_task(self._add_log(incident))
                self._examiner.forget()
            if event in ("began", "ended"):
                self._history.save(incident)
            elif event == "recovered":
                self._announce_recovery(incident, log_task)
            else:
                self._announcer.announce(incident, event)

    def _announce_recovery(self, incident: Incident, log_task: asyncio.Task[None] | None = None) -> None:
        """Announces the end of an incident once its logs and the deployment's health are known, or after a timeout."""

        def has_details() -> bool:
            health = self._announcer.health
            # Sentinels and Cluster nodes need a moment to agree, so ask again before a problem is reported.
            confirmed = health and (health.good or incident.missing or self._examiner.status.runs != 1)
            return bool(confirmed) and (log_task is None or log_task.done())

        async def release(message: Message) -> None:
            with suppress(TimeoutError):
                async with asyncio.timeout(_RECOVERY_DETAILS_S):
                    while not has_details():  # noqa: ASYNC110
                        await asyncio.sleep(_POLL_INTERVAL_S)
            self._announcer.release(message)

        self._start_task(release(self._announcer.announce(incident, "recovered", complete=False)))

    async def _reread(self, version: str) -> None:
        """Reads the changed deployment. The probes continue with the old nodes until that succeeds."""
        while self._managed:
            try:
                self.deployment = await read_managed(self.file, version) or self.deployment
                self._report_error("", topic="file")
                return
            except RedkeepError as error:
                self._report_error(
                    tr("still watching the nodes from before the change: {error}", error=error), topic="file"
                )
                await asyncio.sleep(_DISCOVERY_INTERVAL_S)

    def _track_interrupted(self, command: str | None) -> None:
        """Begins or ends the incident about an interrupted Redkeep command.

        ``command`` is the command's name: empty if no command is interrupted, ``None`` if that is not known yet.
        """
        if command and not self._interrupted:
            self._interrupted = Incident(clock.now(), interrupted=command)
            self._announcer.announce(self._interrupted, "began")
        elif command == "" and self._interrupted:
            self._interrupted.ended = clock.now()
            self._examiner.forget()
            self._announce_recovery(self._interrupted)
            self._interrupted = None

    def _probed_state(self) -> list[tuple[bool, str, int | None]]:
        return [(probe.down, probe.primary, probe.missing_replicas) for probe in self._probes.values()]

    def _show_delivery(self, page: StatusPage) -> None:
        failures = self._announcer.failures
        page.delivering = {recipient: recipient not in failures for recipient in self._announcer.outboxes}
        for recipient in self._announcer.outboxes:
            failure = failures.get(recipient)
            warning = (
                partial(Texts.not_delivered, recipient=recipient, reason=failure.reason) if failure else None
            )
            page.notice(f"recipient {recipient}", warning)

    def _tell_hosts(self, info: DeploymentInfo) -> None:
        """Hosts that send alerts leave to this watch what it can deliver."""
        folder, announcer = self.deployment.description.get("alerts_folder"), self._announcer
        if folder and info.run_on_hosts and (served := announcer.outboxes.keys() - announcer.failures.keys()):
            failover = announcer.health.answers.get("failover", "yes") if announcer.health else "yes"
            now = clock.now()
            if self._incidents.current or failover != "yes":
                self._troubled_at = now
            script = presence.note_script(folder, served, quiet_s=abs(now - self._troubled_at))
            self._start_task(info.run_on_hosts(script))

    def _record_alive(self) -> None:
        if self._incidents.current:
            self._history.save(self._incidents.current)
        error = self._history.save_alive(clock.now())
        self._announcer.save_again()
        file = database_path(self.file, self.name)
        self._update_warning("history", partial(Texts.no_history, file=file, error=error) if error else None)

    def _resume(self) -> None:
        """Resumes or closes the incidents that the previous watch left open, and sends its undelivered messages."""
        now = clock.now()
        try:
            incidents, watched = read_raw(self.file, self.name, now - RETENTION_S)
        except RedkeepError:  # there is no history yet, or _record_alive will report the error
            incidents, watched = [], []
        self._announcer.resume(incidents)
        if self.page and self._managed:
            self._start_task(self._show_unwatched(self.page, watched))
        for outbox in self._announcer.outboxes.values():
            self._start_task(outbox.run())
        stopped_at = max((ended for _, ended in watched), default=0.0)
        self._interrupted = next((i for i in incidents if i.interrupted and not i.ended), None)
        faults = [i for i in incidents if not i.interrupted]
        for incident in (i for i in faults if not i.ended):
            last_alive = max(stopped_at, incident.began)
            for index, outage in enumerate(incident.outages):
                probe = self._probes.get(outage.shard)
                if outage.ended:
                    continue
                # If the shard is still down and the watch was stopped only briefly, it is the same outage.
                ongoing = next((o for o in probe.outages if not o.ended), None) if probe else None
                if probe and ongoing and now - last_alive < MAX_SILENCE_S:
                    ongoing.began, ongoing.primary = outage.began, outage.primary
                    probe.outages.remove(ongoing)
                    incident.outages[index] = ongoing
                else:
                    outage.ended, outage.primary_after = last_alive, probe.primary if probe else ""
                    incident.cut_short = True
            for outage in () if incident.unreachable else incident.outages:
                outage.answered = outage.began  # the previous watch has reached a host
            stopped_briefly = now - last_alive < MAX_SILENCE_S
            has_new_outages = any(probe.outages for probe in self._probes.values())
            if incident is faults[-1] and (stopped_briefly or not has_new_outages):
                self._incidents.resume(incident, last_alive)
            else:
                incident.ended, incident.cut_short = last_alive, True
                if (
                    incident.announced and incident is faults[-1]
                ):  # else the alert might stay the last message
                    self._announce_recovery(incident)
            self._history.save(incident)

    def _each_minute(self, now: float, info: DeploymentInfo) -> None:
        """Stores the metrics, sends the heartbeat, and starts the forecasts when they are due."""
        for probe in self._probes.values():
            slowest = None if probe.slowest_write_s is None else round(probe.slowest_write_s * 1000)
            probe.slowest_write_s = None
            self._history.save_minute(probe.shard, probe.commands_per_second, slowest, probe.memory)
        self._history.save_traffic(total([probe.traffic for probe in self._probes.values()]))
        if abs(now - self._last_forecast) > _FORECAST_INTERVAL_S:
            self._last_forecast = now
            self._forecast_memory(now)
            self._start_task(self._forecast_disks(info))
        alerts = self.deployment.alerts
        if alerts.heartbeat and (os.environ.get(alerts.heartbeat) or not alerts.from_hosts):
            self._start_task(self._send_heartbeat(alerts.heartbeat))

    def _after_keys(self) -> None:
        """Sends the warnings that have waited for ``redkeep keys``."""
        self._forecast_memory(clock.now())
        texts, is_full = self._announcer.texts, any(probe.full_since for probe in self._probes.values())
        is_wanted = self._usage.cause_is_owed and not self._announcer.is_paused
        if is_wanted and is_full and (cause := self._usage.cause(texts)):
            self._announcer.warn("memory cause", texts.tr("what fills the memory"), cause)
        self._usage.cause_is_owed = False

    def _forecast_memory(self, now: float) -> None:
        try:
            past = read_metrics(self.file, self.name, now - _DAY_S, _FORECAST_INTERVAL_S)
        except RedkeepError:  # _record_alive reports an unusable history
            past = {}
        for probe in self._probes.values():
            limit, rows = probe.maxmemory, past.get(probe.shard, ())
            free = [(time, limit - memory) for time, _, _, memory in rows if limit and memory]
            full_in = None if probe.evicts else seconds_until_full(free)
            if self.page:
                self.page.memory_full_in[probe.shard] = full_in
            topic = f"memory {probe.shard}"
            if full_in is None:
                self._announcer.withdraw(topic)
            elif not self._usage.awaited:  # its result causes another forecast
                self._announcer.warn(topic, *self._announcer.texts.memory_full(probe.shard, full_in))

    async def _forecast_disks(self, info: DeploymentInfo) -> None:
        if info.free_disk is None:
            return
        free_by_host = await info.free_disk()
        for host in self.deployment.description["hosts"].keys() - free_by_host.keys():
            if self.page:  # the host does not answer, so its last forecast is out of date
                self.page.notice(f"disk {host}", None)
        for host, free in free_by_host.items():
            full_in = seconds_until_full(self._history.save_free_disk(host, free))
            warning = None if full_in is None else partial(Texts.disk_full, host=host, seconds_left=full_in)
            self._update_warning(f"disk {host}", warning)

    def _update_warning(self, topic: str, warning: Callable[[Texts], tuple[str, str]] | None) -> None:
        """Shows a warning on the page and sends it. ``None`` removes the topic's warning from the page."""
        if self.page:
            self.page.notice(topic, warning)
        if warning:
            self._announcer.warn(topic, *warning(self._announcer.texts))
        else:
            self._announcer.withdraw(topic)

    def _start_checkups(self) -> None:
        for work in self._examiner.due(self.deployment):
            self._start_task(work)

    async def _send_heartbeat(self, variable: str) -> None:
        error = await notify.heartbeat(variable)
        self._report_error(error, topic="heartbeat")
        if self.page:
            self.page.notice("heartbeat", (lambda texts: (error, "")) if error else None)

    def _start_task(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._task_ended)
        return task

    def _task_ended(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if isinstance(error, RedkeepError | OSError):
            self._report_error(str(error), topic="task")
        elif error:
            self._crash = error

    def _report_error(self, error: str, topic: str) -> None:
        """Prints an error, unless it is the same as the previous error of this topic."""
        if error and error != self._errors.get(topic):
            self._print(error)
        self._errors[topic] = error

    async def _add_log(self, incident: Incident) -> None:
        """Adds what the servers and hosts logged during the incident, with a margin of one second."""
        if not self._managed:
            return
        began, ended = incident.began - 1, (incident.ended or clock.now()) + 1
        if events := await self._logged_since(began):
            incident.log = [(at, e["subject"], e["text"]) for at, e in events if began <= at <= ended]
            self._history.save(incident)

    async def _show_unwatched(self, page: StatusPage, watched: list[tuple[float, float]]) -> None:
        started = clock.now()
        reports = [
            each for each in await self._logged_since(started - _UNWATCHED_S) if each[1].get("failover")
        ]
        last_at = 0.0
        for at, event in reports:
            is_new = at - last_at > _SAME_FAILOVER_S  # several nodes report one failover
            if is_new and at < started and not any(first <= at <= last for first, last in watched):
                page.unwatched_failovers.append((at, event["subject"], event["text"]))
            last_at = at

    async def _logged_since(self, since: float) -> list[tuple[float, dict[str, Any]]]:
        """Returns the events of ``redkeep log``, each after its time."""
        hours = (clock.now() + _LOG_TIMEOUT_S - since) / 3600
        try:
            async with asyncio.timeout(_LOG_TIMEOUT_S):
                log = await run_redkeep("log", *self.deployment.arguments, f"--hours={hours}", "--last=0")
        except (RedkeepError, TimeoutError) as error:
            reason = error.what if isinstance(error, RedkeepError) else "no answer in time"
            self._print(tr("the servers' logs were not read: {reason}", reason=reason))
            return []
        return [(datetime.fromisoformat(event["time"]).timestamp(), event) for event in log["events"]]


async def wait_for_probes(probes: dict[int, Probe]) -> None:
    while not all(probe.state_known for probe in probes.values()):  # noqa: ASYNC110
        await asyncio.sleep(0.05)


def failover_possible(probes: dict[int, Probe], info: DeploymentInfo) -> bool:
    """Whether every failed shard has a replica to promote, and most Sentinels (or Cluster primaries) are reachable."""
    down = [probe for probe in probes.values() if probe.down]
    if info.mode == "cluster":
        voters = len(probes)
        lost_voters = sum(not probe.primary or probe.primary in probe.silent_servers for probe in down)
    else:
        unreachable = {host for probe in down for host in probe.silent_hosts}
        voters = len(info.sentinels)
        lost_voters = sum(host in unreachable for host in info.sentinels)
    return 2 * lost_voters < voters and all(probe.has_candidate for probe in down)
