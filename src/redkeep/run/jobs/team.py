"""Lets jobs on several hosts work together: one leads, and calls named functions of the others.

Hosts have no SSH access to each other, and no open port except those of the servers. So all jobs connect to one server,
and each publishes its last message as the name of its connection. This writes no key and no replicated command, and a
message disappears with its job. A message counts only if its connection has the ACL user of that job.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import time
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Coroutine, Mapping
from typing import Any

from redkeep.errors import NodeUnreachable, RedkeepError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Event, Note, Progress, Waiting
from redkeep.run.jobs.records import JobDied, error_as_json, error_from_json
from redkeep.run.jobs.texts import marks_of, with_marks
from redkeep.run.waiting import REPORT_TO, wait_for
from redkeep.wire import replies
from redkeep.wire.client import Client

#: name -> a function whose arguments and result are JSON values
Functions = Mapping[str, Callable[..., Awaitable[Any]]]

#: The shortest and the longest pause between two reads of the messages.
_POLL_SECONDS, _SLOW_POLL_SECONDS = 0.02, 0.2
#: A job that has sent nothing for this time counts as dead: a host without power does not close its connections.
_SILENT_SECONDS = 60
#: How long a member waits for the leader's first message.
_LEADER_SECONDS = 60.0
#: How long a job waits for the server to restart.
_RESTART_SECONDS = 120.0
_PROGRESS_SECONDS = 0.5
#: The leader's last message, and how long it stays for members that have not read it.
_END, _END_SECONDS = {"end": True}, 10.0


class Board:
    """The messages of one team. ``run`` is a random word that all its jobs have, and ``me`` is this job's name.

    ``users`` has the ACL user of each job.
    """

    def __init__(self, client: Client, users: Mapping[str, str], run: str, me: str) -> None:
        self.me = me
        self._client, self._users, self._prefix = client, users, f"redkeep-job:{run}:"
        #: job -> the ID of its connection
        self._ids: dict[str, str] = {}
        self._posted = ""
        #: Set this to a function that opens a new connection, if the server is going to restart.
        self.reconnect: Callable[[], Awaitable[Client]] | None = None
        #: After a restart, the last message of each job counts until this time, because the jobs return one by one.
        self._last: dict[str, Any] = {}
        self._patient_until = 0.0
        self._lock = asyncio.Lock()

    def close(self) -> None:
        self._client.close()

    async def post(self, message: Any) -> None:
        if (text := json.dumps([self.me, message])) != self._posted:
            self._posted = text
            await self._call(lambda: ("CLIENT", "SETNAME", self._name()))

    async def read(self, names: Collection[str]) -> dict[str, Any]:
        """Returns the messages of those of these jobs that are alive."""

        def command() -> tuple[str, ...]:
            if not names:
                return ("PING",)  # keeps this job from looking silent
            known = [self._ids[name] for name in names if name in self._ids]
            # The whole list is expensive on a server with many clients, so it is read only to find the jobs.
            return ("CLIENT", "LIST", *(("ID", *known) if len(known) == len(names) else ("TYPE", "normal")))

        messages = {}
        for line in replies.text(await self._call(command)).splitlines():
            if self._prefix not in line:
                continue
            fields = replies.client_fields(line)
            if fields["user"] in self._users.values() and int(fields["idle"]) < _SILENT_SECONDS:
                packed = fields["name"].removeprefix(self._prefix)
                name, message = json.loads(zlib.decompress(base64.b64decode(packed)))
                if fields["user"] == self._users.get(name):
                    self._ids[name], messages[name] = fields["id"], message
        self._last |= messages
        if time.monotonic() < self._patient_until:
            messages = {name: last for name, last in self._last.items() if name not in self._ids} | messages
        return {name: messages[name] for name in names if name in messages}

    def _name(self) -> str:
        return self._prefix + base64.b64encode(zlib.compress(self._posted.encode())).decode()

    async def _call(self, command: Callable[[], tuple[str, ...]]) -> Any:
        async with self._lock:
            try:
                return await self._client.call(*command())
            except NodeUnreachable:
                if not (
                    self.reconnect
                    and await wait_for(
                        tr("the restarted primaries"), self._is_back, stalled_after=_RESTART_SECONDS, poll=0.1
                    )
                ):
                    raise
            return await self._client.call(*command())

    async def _is_back(self) -> bool:
        assert self.reconnect
        timeout = self._client.timeout
        self._client = await self.reconnect()
        self._client.timeout = timeout
        await self._client.call("CLIENT", "SETNAME", self._name())
        self._ids, self._patient_until = {}, time.monotonic() + _SILENT_SECONDS
        return True


class Member:
    """Runs the leader's calls, and collects their events for the leader."""

    def __init__(self) -> None:
        self.functions: Functions = {}
        self.message: dict[str, Any] = {"done": 0, "notes": [], "progress": {}}

    def emit(self, event: Event) -> None:
        if isinstance(event, Note):
            self.message["notes"].append([event.text, marks_of(event.text)])
        elif isinstance(event, Waiting):
            self.message["waiting"] = [event.text, event.seconds, marks_of(event.text)]
        elif isinstance(event, Progress):
            self.message["progress"][event.what] = [event.done, event.total, event.unit.partition(" ")[0]]

    async def run(self, call: Mapping[str, Any]) -> None:
        REPORT_TO.set(self.emit)  # for this task; the operator follows only the leader
        self.message |= {"progress": {}, "begun": call["number"]}
        try:
            answer = {"result": await self.functions[call["function"]](*call["arguments"])}
        except RedkeepError as error:
            answer = {"error": error_as_json(error)}
        self.message |= answer | {"done": call["number"]}

    async def serve(self, board: Board, leader: str) -> None:
        """Returns when the leader has ended, and raises ``JobDied`` if it has died. A call that runs then is cancelled."""
        deadline, number = time.monotonic() + _LEADER_SECONDS, 0
        async with _running() as start:
            work, since = None, time.monotonic()
            while True:
                await board.post(self.message)
                call = (await board.read([leader])).get(leader)
                if call == _END:
                    return
                if call is None and (number or time.monotonic() > deadline):
                    raise _died([leader])
                if call and board.me in call.get("leave", ()):
                    return
                if call and call.get("number", 0) > number:
                    number = call["number"]
                    self.message.pop("error", None)
                    work, since = start(self.run(call)), time.monotonic()
                await _pause(work, since)


class Leader:
    """Calls a function in all jobs at once, also in its own. ``board`` is ``None`` if there are no ``others``."""

    def __init__(self, own: Member, board: Board | None, others: Collection[str], emit: Emit) -> None:
        self._own, self._board, self._others, self._emit = own, board, others, emit
        self._number = 0
        self._shown_waits: dict[str, Any] = {}
        self._shown_notes: dict[str, int] = {}
        #: the label of a progress bar -> when it was first seen; ``None`` after its end was emitted
        self._bars: dict[str, float | None] = {}
        self._shown_at = 0.0

    async def each[*Arguments, Result](
        self, function: Callable[[*Arguments], Awaitable[Result]], *arguments: *Arguments
    ) -> list[Result]:
        """Returns the results of all jobs, first that of this one. Raises the first error as soon as there is one."""
        self._number, self._bars = self._number + 1, {}
        call = {"number": self._number, "function": function.__name__, "arguments": arguments}
        if self._board:
            await self._board.post(call)
        async with _running() as start:
            own_call, since = start(self._own.run(call)), time.monotonic()
            while True:
                messages = {"": self._own.message, **await self._read()}
                self._show(messages)
                done = [message for message in messages.values() if message["done"] == self._number]
                if failed := next((message["error"] for message in done if "error" in message), None):
                    self._own.message.pop("error", None)
                    raise error_from_json(failed)
                if len(done) == len(messages):
                    return [message["result"] for message in done]
                await _pause(own_call, since)

    async def dismiss(self, only: Collection[str] = ()) -> None:
        """Ends the other jobs, or ``only`` these. One that has not seen the leader yet would go on waiting for it."""
        leaving = only or self._others
        self._others = [name for name in self._others if name not in leaving]

        async def all_gone() -> bool:
            return not (self._board and await self._board.read(leaving))

        with contextlib.suppress(RedkeepError):
            if self._board:
                await self._board.post({"leave": list(only)} if only else _END)
            await wait_for(tr("the jobs of the other hosts to end"), all_gone, stalled_after=_END_SECONDS)

    async def stay_alive(self) -> None:
        """Run this as a task: it shows the other jobs that the leader lives while it makes no call."""
        while self._board:
            await asyncio.sleep(_SILENT_SECONDS / 10)
            with contextlib.suppress(RedkeepError):  # the next call reports it
                await self._board.read(self._others)

    async def _read(self) -> dict[str, Any]:
        messages = await self._board.read(self._others) if self._board else {}
        if missing := [name for name in self._others if name not in messages]:
            raise _died(missing)
        return messages

    def _show(self, messages: Mapping[str, Any]) -> None:
        """Emits new notes, and the sum of the progress of all jobs."""
        for name, message in messages.items():
            for text, marks in message["notes"][self._shown_notes.get(name, 0) :]:
                self._emit(Note(*with_marks([text], marks)))
            self._shown_notes[name] = len(message["notes"])
            if (waiting := message.get("waiting")) != self._shown_waits.get(name) and waiting:
                text, seconds, marks = self._shown_waits[name] = waiting
                self._emit(Waiting(id=hash(name), text=with_marks([text], marks)[0], seconds=seconds))
        current = [message for message in messages.values() if message.get("begun") == self._number]
        now = time.monotonic()
        for label in dict.fromkeys(label for message in current for label in message["progress"]):
            began = self._bars.setdefault(label, now)
            bars = [message["progress"][label] for message in current if label in message["progress"]]
            done, total = (round(sum(bar[i] for bar in bars), 1) for i in (0, 1))
            all_have_begun = len(current) == len(messages) and all(
                label in message["progress"] or message["done"] == self._number for message in current
            )
            if began is not None and done >= total and all_have_begun:
                self._bars[label] = None
                self._emit(Progress(label, done, total, bars[0][2]))
            elif 0 < done < total and now - self._shown_at >= _PROGRESS_SECONDS:
                self._shown_at, self._bars[label] = now, began or now
                left = (now - (began or now)) * (total - done) / done
                unit = f"{bars[0][2]}  " + tr("{seconds:.0f} s left", seconds=left)
                self._emit(Progress(label, done, total, unit))


def _died(names: Collection[str]) -> JobDied:
    return JobDied(
        tr("a host has stopped working: it was restarted or cut off, or its job was killed"),
        where=", ".join(names),
        next=tr("when {status} reaches all hosts, run the same command again", status=Run("status")),
    )


async def _pause(work: asyncio.Task[None] | None, since: float) -> None:
    """Waits for a moment, or until ``work`` ends. The longer a call runs, the less a late answer matters."""
    seconds = min(max((time.monotonic() - since) / 20, _POLL_SECONDS), _SLOW_POLL_SECONDS)
    if work and not work.done():
        await asyncio.wait([work], timeout=seconds)
    else:
        await asyncio.sleep(seconds)


@contextlib.asynccontextmanager
async def _running() -> AsyncIterator[Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]]]:
    """Yields a function that starts a task. Tasks end with the block, and an error of one of them ends the block."""
    tasks: list[asyncio.Task[None]] = []

    def start(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        tasks.append(group.create_task(work))
        return tasks[-1]

    try:
        async with asyncio.TaskGroup() as group:
            yield start
            for task in tasks:
                task.cancel()
    except BaseExceptionGroup as failed:
        raise failed.exceptions[0] from None
