"""Starts, follows and stops a job on one host. ``worker.py`` is the other side, and lists the job's files."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from redkeep.errors import HostError, LockedError, RedkeepError
from redkeep.hosts.base import Host
from redkeep.hosts.detach import systemd_run
from redkeep.hosts.facts.host import OPERATOR_LOCK
from redkeep.hostscripts import invocation
from redkeep.install import runtime
from redkeep.messages import Message, joined, tr, tr_in
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Event, Note, Progress, Waiting
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.state.formats import MALFORMED
from redkeep.model.state.lockholder import job_line
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import Layout
from redkeep.run.jobs.records import JOB, JobDied, error_from_json
from redkeep.run.jobs.texts import with_marks
from redkeep.run.jobs.worker import JobContext

if TYPE_CHECKING:
    from redkeep.planning.derive import State
    from redkeep.run.session import Session

#: Seconds between two looks at a running job. Its end is noticed at once.
_POLL_SECONDS = 0.5
#: The exit status of start.sh if the job runs already.
_RUNS_ALREADY = 4


class JobView(Value):
    """What one look at a job has found."""

    exists: bool = False
    running: bool = False
    #: differs for each start
    id: str = ""
    #: what ``Job.start`` was given as ``about``
    about: Any = None
    #: the last value of ``JobContext.report``
    state: Any = None
    #: the notes and finished progress bars so far, and then the current progress
    events: tuple[Event, ...] = ()
    #: when the job wrote its result or error, as a Unix time of its host; otherwise 0
    ended: float = 0.0
    result: Any = None
    #: why the job has ended without a result
    error: RedkeepError | None = None
    #: the number of bytes of the file ``events`` that have been read
    offset: int = 0
    #: whether a command has shown the job's end to an operator
    seen: bool = False
    #: what the job waits for, and for how many seconds it has
    waiting: tuple[str, float] = ("", 0.0)

    @property
    def is_given_up(self) -> bool:
        """The same as ``job_is_given_up`` in hostscripts/lib/jobs.sh."""
        return self.error is not None and not (self.running or self.seen)


class Job(Value):
    """A host runs at most one job with this name for a deployment, and keeps the result of the last one."""

    host: Host
    layout: Layout
    name: str

    @property
    def folder(self) -> str:
        return f"{self.layout.base}/jobs/{self.name}"

    async def start(
        self,
        deployment: Session,
        state: State,
        function: Callable[[Any, JobContext], Awaitable[Any]],
        request: Any,
        emit: Emit,
        *,
        lock: bool = False,
        about: Any = None,
    ) -> None:
        """Runs ``function(request, context)`` on the host. It must be a top-level function of its module.

        ``request`` and ``about`` are JSON values. Only ``request`` may have secrets. With ``lock``, the job first waits
        for the deployment's lock on its host, and holds it until its end.

        Raises ``NoRuntime`` if the host cannot run jobs, and ``LockedError`` if this job runs already.
        """
        python = await runtime.install(
            self.host, state.observed.facts[self.host.name], lambda text: emit(Note(text))
        )
        id_ = os.urandom(6).hex()
        holder = job_line(self.host.name, self.name)
        call = {
            "function": f"{function.__module__}:{function.__qualname__}",
            "request": request,
            "host": self.host.name,
            "lock": [f"{self.layout.base}/{OPERATOR_LOCK}", holder] if lock else None,
        }
        unit = shlex.quote(f"redkeep-{self.layout.name}-job-{self.name}-{id_}")
        script = invocation(
            "jobs/start",
            FOLDER=self.folder,
            HAS_ABOUT=about is not None,
            PYTHON=python.program,
            MODULES=python.modules,
            LAUNCH=systemd_run(unit) if deployment.systemd else "",
        )
        lines = "".join(json.dumps(line) + "\n" for line in (JOB.numbered({"id": id_, "about": about}), call))
        result = await self.host.run(script, stdin=lines.encode(), timeout=120, check=False)
        if result.status == _RUNS_ALREADY:
            what = tr("the job {job} runs already", job=self.name)
            raise LockedError(
                what, where=tr("host {host}", host=self.host.name), next=tr("wait for it to end")
            )
        if not result.ok:
            reason = recognized((result.stderr.strip().splitlines() or [tr("no reason given")])[-1])
            raise HostError(
                tr("the job {job} cannot be started: {reason}", job=self.name, reason=reason),
                where=tr("host {host}: {folder}", host=self.host.name, folder=self.folder),
                next=tr("check that the host's disk is not full, then run the same command again"),
            )

    async def look(self, *, offset: int = 0, wait: float = 0) -> JobView:
        """Returns the job's state, with its events from ``offset`` on. Waits up to ``wait`` seconds for its end."""
        script = invocation("jobs/look", FOLDER=self.folder, OFFSET=offset, WAIT=str(max(wait, 0.01)))
        output = (await self.host.run(script, timeout=60 + wait)).output
        if not output:
            return JobView()
        where = tr("host {host}: {folder}", host=self.host.name, folder=self.folder)
        try:
            liveness, about, state, *lines, _ = output.split(b"\n")  # the last line might be incomplete
            record = JOB.read(about, where, dict)
            current, *records = map(_object, [state, *lines])
            events = [_event(each) for each in (*records, current)]
            ending = next((each for each in records if "ended" in each), {})
            error = error_from_json(ending["error"]) if "error" in ending else None
            running = liveness.startswith(b"running")
            if not (running or ending):
                what = tr("the job {job} was killed, or its host was restarted", job=self.name)
                error = JobDied(what, where=f"{where}/log", next=tr("run the same command again"))
            wait_text, waited, marks = (running and current.get("waiting")) or ("", 0, None)
            return JobView(
                *(True, running, str(record["id"]), record["about"], current.get("reported")),
                events=tuple(filter(None, events)),
                ended=float(ending.get("ended", 0)),
                result=ending.get("result"),
                error=error,
                offset=offset + sum(len(line) + 1 for line in lines),
                seen=liveness.endswith(b"seen"),
                waiting=(with_marks([wait_text], marks)[0], float(waited)),
            )
        except MALFORMED:
            raise JOB.damaged(where) from None

    async def watch(self, emit: Emit) -> AsyncIterator[JobView]:
        """Emits the job's events, from the first one on. Yields a view twice a second; the last one is not ``running``."""
        view = await self.look()
        id_, waiting = view.id, JobView().waiting
        while True:
            if view.id != id_ or not view.exists:
                what = tr("the job {job} was removed or started again by another command", job=self.name)
                raise JobDied(what, where=tr("host {host}", host=self.host.name), next=Run("status"))
            for event in view.events:
                emit(event)
            if view.waiting != waiting:
                waiting = view.waiting
                emit(Waiting(id(self), *waiting))
            if view.running and view.ended:  # its process is about to exit, and may still hold a lock
                await self.look(offset=view.offset, wait=30)
                view = replace(view, running=False)
            if view.is_given_up:  # the caller shows the error
                await self.mark_seen()
            yield view
            if not view.running:
                return
            began = time.monotonic()
            view = await self.look(offset=view.offset, wait=_POLL_SECONDS)
            if view.running:  # in case that the host's flock cannot wait for a part of a second
                await asyncio.sleep(began + _POLL_SECONDS - time.monotonic())

    async def follow(self, emit: Emit) -> Any:
        """Emits the job's events until it ends. Returns its result, or raises its error. Cancelling this stops no job."""
        last = JobView()
        async for view in self.watch(emit):
            last = view
        if last.error:
            raise last.error
        return last.result

    async def tell(self, name: str, value: Any) -> None:
        """Leaves a JSON value for ``JobContext.told``."""
        await self.host.write([RemoteFile(f"{self.folder}/told-{name}", json.dumps(value).encode(), 0o600)])

    async def mark_seen(self) -> None:
        """Until then, the file ``unseen`` exists."""
        await self.host.run(shlex.join(["rm", "-f", f"{self.folder}/unseen"]), check=False)

    async def stop(self) -> None:
        """Cancels the job's function, and waits for the end of its process. Does nothing if it does not run."""
        await self.host.run(invocation("jobs/stop", FOLDER=self.folder), timeout=60)

    async def remove(self) -> None:
        """Stops the job, and deletes its files."""
        await self.stop()
        await self.host.run(shlex.join(["rm", "-rf", self.folder]), timeout=600)


def _object(line: bytes) -> dict[str, Any]:
    """A full disk or a power cut can leave a part of a line."""
    try:
        return dict(json.loads(line))
    except ValueError:
        return {}


def _event(record: dict[str, Any]) -> Event | None:
    if "note" in record:
        return Note(*with_marks([record["note"]], record.get("marks")))
    if record.get("progress"):
        what, done, total, unit = record["progress"]
        what, unit = with_marks([what, unit], record.get("marks"))
        if not isinstance(unit, Message) or "marks" not in record:
            name, *remarks = unit.split("  ")
            unit = joined("  ", [tr_in("unit", name), *map(recognized, remarks)])
        return Progress(tr(what), float(done), float(total), unit)
    return None
