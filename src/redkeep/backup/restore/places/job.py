"""The job that restores a backup on the hosts. ``places/hosts.py`` starts it on each of them, and follows the leader.

The leader runs ``steps.py``. Each host loads its share of the snapshots into temporary servers, and copies their
keys directly to the primaries, or hands them to its primaries as files (``fill/loading.py``). A host of the
deployment that gets the keys also holds that host's lock, and writes its records.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from redkeep.backup.absenthosts import start_guard
from redkeep.backup.backups import Backup, ShardSnapshot
from redkeep.backup.create import new_id, stored_backup, take_snapshots
from redkeep.backup.download import temporary_folders
from redkeep.backup.expired import KeyCounts
from redkeep.backup.owners import Owner
from redkeep.backup.reading import Script
from redkeep.backup.restore.fill.keys import Part, download_all
from redkeep.backup.restore.fill.loading import Loading
from redkeep.backup.restore.fill.sources import Sources, memory_of
from redkeep.backup.restore.guards import Examination
from redkeep.backup.restore.modulerules import needs_files
from redkeep.backup.restore.places.guest import remove_guest
from redkeep.backup.restore.places.relay import relayed_script
from redkeep.backup.restore.request import OVERWRITTEN, Copied, RestorePlan, SavedFile
from redkeep.backup.restore.steps import run_steps
from redkeep.backup.snapshotsources import snapshot_sources
from redkeep.errors import EngineError, LockedError, RedkeepError, RefusedError, UnreadableData, WireError
from redkeep.hosts.local import LocalHost
from redkeep.keys.direct import connect_described, primaries_described
from redkeep.keys.lockout import close_files, reopen_if_abandoned
from redkeep.keys.memoryguard import available_memory
from redkeep.keys.primaries import Primaries
from redkeep.keys.savedvalues import HASH_DIGITS, SavedValues, pack, unpack
from redkeep.keys.tempserver import binary_at
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Approval, Note
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.modules.installed import load_lines
from redkeep.model.state.missedchanges import BEHIND, Missed, hosts_behind
from redkeep.model.typed.sizes import human
from redkeep.planning.backup.restore import REQUEST_KEY, is_filled
from redkeep.planning.hostfiles.acl import GUEST
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.memory.budget import load_needs
from redkeep.planning.placement.assignment import port_of
from redkeep.run.jobs.records import HostUnfit, JobStopped, error_from_json
from redkeep.run.jobs.team import Board, Leader, Member
from redkeep.run.jobs.worker import JobContext
from redkeep.run.waiting import Pending, wait_for
from redkeep.state.unfinished import unfinished_file
from redkeep.tasks import in_background

#: A question is given up after this time without a sign of an operator.
_ANSWER_SECONDS = 120.0
_PING_SECONDS = 2.0
#: The number of hashes in one message between jobs, which is the name of a connection.
_HASHES = 10_000


async def work(request: dict[str, Any], context: JobContext) -> Any:
    """Returns the leader's ``Restored.as_record``. Raises ``HostUnfit`` only while nothing is changed."""
    began, servers = time.monotonic(), request["servers"]
    member, board = Member(), None
    async with contextlib.AsyncExitStack() as stack:
        try:
            target = await stack.enter_async_context(primaries_described(servers))
            for node in target.nodes:  # at a private address, another network can have another server
                if node.info.get("run_id") != servers["servers"][node.name]["run_id"]:
                    raise WireError(tr("it is not the process that this computer has seen"), where=node.name)
            if len(request["team"]) > 1:
                client = await stack.enter_async_context(await connect_described(servers, request["meeting"]))
                client.timeout = target.nodes[0].client.timeout
                board = Board(client, request["users"], request["run"], request["me"])
                stack.callback(board.close)
                if request["loading"]:
                    board.reconnect = partial(connect_described, servers, request["meeting"])
                await board.post(member.message)
                await client.call("CLIENT", "LIST", "ID", 1)  # Redis 6.0 refuses this
        except WireError as error:
            raise HostUnfit(
                tr("{host} cannot use {node}", host=request["me"], node=error.where) + ": " + error.what
            ) from None
        host = _Host(request, context, target, member, stack)
        host.require_same_record()
        host.require_room()
        await stack.enter_async_context(in_background(_keep_connected(target)))
        leader, *others = request["team"]
        if board and request["me"] != leader:
            context.report({"joined": True})
            try:
                return await member.serve(board, leader)
            except RedkeepError:
                if request["record"]:  # the leader's host might be off, and cannot report that
                    context.mark_unseen()
                raise
        team = Leader(member, board, others, context.emit)
        if GUEST in request["users"].values():
            stack.push_async_callback(remove_guest, target)
        stack.push_async_callback(team.dismiss)
        await stack.enter_async_context(in_background(team.stay_alive()))
        place = _Hosts(request, context, target, team, host, began, stack)
        result = await place.unless_cancelled(run_steps(host.plan, target, place, context.emit))
        result.seconds = request["seconds"] + time.monotonic() - began
        return result.as_record()


async def _keep_connected(target: Primaries) -> None:
    """With the setting ``timeout``, a server would close the connection of a job that waits for other hosts."""
    while True:
        await asyncio.sleep(_PING_SECONDS)
        pings = (node.client.call("PING") for node in target.nodes if not node.client.closed)
        await asyncio.gather(*pings, return_exceptions=True)


class _Host:
    """The functions that the leader calls on every host."""

    def __init__(
        self,
        request: dict[str, Any],
        context: JobContext,
        target: Primaries,
        member: Member,
        stack: contextlib.AsyncExitStack,
    ) -> None:
        self.plan = RestorePlan.from_json(request["plan"])
        self.layout = Layout(*request["layout"])
        self._local = LocalHost(request["host"], sudo=False)
        self.script = Script(self._local, (self.layout.backup_script,))
        self._request, self._target, self._stack, self._emit = request, target, stack, member.emit
        self._folder = Path(request["data_root"] or context.folder)
        self._part: Part | None = None
        stack.callback(self._remove_relayed)
        #: the record of unfinished commands; ``None`` on a host that only reads the store for another deployment
        self._record: dict[str, Any] | None = request["record"]
        self.loading = loading = Loading(request, member.emit, stack)
        functions: tuple[Callable[..., Awaitable[Any]], ...] = (
            *(self.examine, self.make_room, self.take, self.put_request, self.copy, self.put_owner),
            *(
                self.can_copy,
                self.lost_by_copying,
                self.reopen_if_abandoned,
                self.add_saved,
                self.pop_overwritten,
                loading.stage,
                loading.stage_late,
                loading.unstage,
                loading.hold_replicas,
                loading.load,
                loading.end_load,
            ),
        )
        member.functions = {
            function.__name__: function for function in (*functions, self.close_files, self.leave_behind)
        }

    def require_same_record(self) -> None:
        """The lock was free for a moment between the operator's checks and the start of this job."""
        path = Path(self.layout.unfinished)
        if (
            self._record
            and path.exists()
            and json.loads(path.read_bytes())["generation"] > self._record["generation"]
        ):
            what = tr("another command has changed the deployment in the meantime; nothing was changed")
            raise LockedError(what, where=self._request["me"], next=tr("run the same command again"))

    def require_room(self) -> None:
        if self._request["snapshots"]:
            with self._or_unfit():
                shutil.rmtree(self._folder / "restore", ignore_errors=True)  # left over from a killed restore
                self._require(
                    tr("free disk space"), self._request["disk"], shutil.disk_usage(self._folder).free
                )

    async def can_copy(self) -> bool:
        """Whether this host has memory for a temporary server beside its servers, when those have the backup's keys."""
        if not self._request["own_servers"] and not self._request["snapshots"]:  # such as a witness
            return True
        used = self._request["memory"]
        shard = max(memory_of(each, used[each.name]) for each in self.plan.backup.snapshots)
        return bool(load_needs(shard) + self._request["own_servers"] * shard <= available_memory())

    async def examine(self, files: bool) -> Any:
        request = self._request
        snapshots = tuple(s for s in self.plan.backup.snapshots if s.name in request["snapshots"])
        if not snapshots:
            return Examination().as_json()
        with self._or_unfit():
            own = replace(self.plan.backup, snapshots=snapshots)
            folders = self._stack.enter_context(temporary_folders(self._folder, own, None))
            binary = await binary_at(Path(request["binary"]), self._emit)
            if request["modules_file"]:
                text = await self._local.read(request["modules_file"]) or b""
                binary = replace(binary, modules=load_lines(text.decode()))
            self._part = Part(list(folders.values()), binary, self._target, self.plan.options, self._emit)
            self._stack.push_async_callback(self._part.unload)
            sources = Sources(self._part, self.plan, self._target, request["loading"], request["memory"])
            self.loading.sources, files = sources, files and sources.has_same_engine
            if not files:
                largest = max(request["memory"][each.name] for each in snapshots)
                self._require(tr("free memory"), load_needs(largest), available_memory())
            await download_all(own, folders, self._script_for, self._emit)
            self._remove_relayed()
            return (await (sources.examine() if files else self._part.examine(request["loading"]))).as_json()

    def _script_for(self, snapshot: ShardSnapshot) -> Script:
        folder = self._request["relayed"]
        return relayed_script(self._local, folder, snapshot) if folder else self.script

    def _remove_relayed(self) -> None:
        if self._request["relayed"]:
            shutil.rmtree(self._request["relayed"], ignore_errors=True)

    async def lost_by_copying(self) -> list[str]:
        with self._or_unfit():
            return sorted(await self._part.lost_by_copying()) if self._part else []

    async def make_room(self, incoming: int, present: int) -> None:
        """Each server of this host is going to get ``incoming`` bytes of keys, and has ``present`` bytes."""
        if self._part is None:
            return
        growth = max(0, incoming - present if self.plan.options.replaces_all else incoming)
        growth *= self._request["own_servers"]
        # The fork that backs up the present keys can copy all of them.
        if available_memory() < load_needs(max(growth, present)):
            await self._part.unload()
            self._require(tr("free memory"), growth + load_needs(self._part.largest), available_memory())

    async def take(self, id_: str, nodes: list[str], largest: int) -> dict[str, Any]:
        """Stores the snapshots of those of these servers that are on this host. A failure is part of the result."""
        servers = self._request["servers"]["servers"]
        folders = {
            name: self.layout.node(port_of(name), sentinel=False).folder
            for name in nodes
            if self._record and servers[name]["host"] == self._request["host"]
        }
        try:
            installations = await take_snapshots(self.script, folders, largest, id_, "restore", self._emit)
        except RedkeepError as error:
            return {"problem": error.what}
        return {"installations": installations}

    async def put_request(self, request: dict[str, Any] | None, key: str = REQUEST_KEY) -> None:
        if self._record:
            requests = {**self._record["requests"], key: request}
            self._record["requests"] = {name: each for name, each in requests.items() if each is not None}
            self._record["generation"] += 1
            await self._local.write([unfinished_file(self.layout, self._record)])

    async def leave_behind(self) -> None:
        """Like ``Unfinished.mark_behind``, for this host's record."""
        if self._record:
            behind, missed = hosts_behind(self._record["requests"]), Missed(restore=self.plan.backup.id)
            behind |= {name: behind.get(name, Missed()) | missed for name in self.plan.left_behind}
            await self.put_request({name: each.as_json() for name, each in behind.items()}, BEHIND)
            await start_guard(self._local, self.layout, self.plan.absent)

    async def close_files(self, closed: bool) -> None:
        if self._record:
            await close_files(self._local, self.layout, closed=closed)

    async def reopen_if_abandoned(self) -> None:
        if self._request["own_servers"]:
            _, password = self._request["servers"]["login"]
            await reopen_if_abandoned(self._local, self.layout, password, systemd=self._request["systemd"])

    async def add_saved(self, fingerprints: str) -> None:
        if self._part:
            self._part.saved = self._part.saved or SavedValues()
            self._part.saved.fingerprints |= unpack(fingerprints)

    async def pop_overwritten(self) -> str:
        left = self._part.saved.overwritten if self._part and self._part.saved else set()
        return pack(left.pop() for _ in range(min(_HASHES, len(left))))

    async def copy(self) -> Any:
        return (await self._part.copy() if self._part else Copied()).as_json()

    async def put_owner(self, text: str) -> str:
        """Returns what went wrong, or an empty string."""
        try:
            if self._request["own_servers"]:
                await self._local.write([RemoteFile(self.layout.backup_owner, text.encode(), 0o600)])
        except RedkeepError as error:
            return error.what
        return ""

    def _require(self, what: str, needed: float, free: int) -> None:
        if needed > free:
            me = self._request["me"]
            raise HostUnfit(
                tr(
                    "{host} needs {needed} of {what} for it, and has {free}",
                    host=me,
                    needed=human(int(needed)),
                    what=what,
                    free=human(free),
                )
            )

    @contextlib.contextmanager
    def _or_unfit(self) -> Iterator[None]:
        """These errors can be caused by the host, so the operator's computer may succeed."""
        where = tr("on {host}", host=self._request["me"])
        try:
            yield
        except (EngineError, UnreadableData) as error:
            raise HostUnfit(f"{where}, {error.what}") from None
        except OSError as error:
            raise HostUnfit(f"{where}: {error}") from None


class _Hosts:
    """A ``Place``, in the leader's job."""

    def __init__(
        self,
        request: dict[str, Any],
        context: JobContext,
        target: Primaries,
        team: Leader,
        own: _Host,
        began: float,
        stack: contextlib.AsyncExitStack,
    ) -> None:
        self._stack = stack
        self._request, self._context, self._target = request, context, target
        self._team, self._own, self._began = team, own, began
        #: what ``places/hosts.py`` reads
        self._state: dict[str, Any] = {"begun": False, "journal": [], "question": None}
        self._questions, self._files, self._incoming, self._is_filled = 0, False, 0, False
        context.report(self._state)

    async def unless_cancelled[T](self, steps: Awaitable[T]) -> T:
        """After Ctrl-C, the operator's computer asks to cancel. That is granted only before the first change."""
        task = asyncio.ensure_future(steps)
        try:
            while not task.done():
                self._end_if_cancelled()
                await asyncio.wait([task], timeout=0.1)
            return task.result()
        finally:
            task.cancel()
            await asyncio.wait([task])

    def _end_if_cancelled(self) -> None:
        if not self._state["begun"] and self._context.told("cancel"):
            raise JobStopped(
                tr("the restore was cancelled; nothing was changed"), next=Run("restore").conditional
            )

    async def examine(self) -> Examination:
        # Files might be what has interrupted an earlier run. So the next one copies the keys, if the hosts can.
        continues = self._own.plan.later_copies is not None and not self._request["has_modules"]
        self._files = bool(self._request["loading"]) and not (
            continues and all(await self._team.each(self._own.can_copy))
        )
        found = sum(
            map(Examination.from_json, await self._team.each(self._own.examine, self._files)), Examination()
        )
        self._incoming = found.incoming
        if not self._files:
            await self._prepare_copy()
        return found

    async def _prepare_copy(self) -> None:
        await self._target.refresh()
        count = len(self._target.nodes)
        await self._team.each(self._own.make_room, self._incoming // count, self._target.memory // count)
        answers = await self._team.each(self._own.lost_by_copying) if self._request["has_modules"] else []
        if types := {name for answer in answers for name in answer}:
            raise needs_files(types, self._request["obstacle"])

    async def approve(self, approval: Approval) -> bool:
        if self._own.plan.options.yes:
            return True
        return bool(await self._ask({"text": approval.text}, f"whether to {approval.text.rstrip('?')}"))

    async def reopen_if_abandoned(self) -> None:
        await self._team.each(self._own.reopen_if_abandoned)

    async def back_up(self) -> Backup:
        # The ID is a time of the operator's computer, like those of redkeep backup now, and later than all of them.
        def id_after(seconds: float) -> str:
            return new_id(datetime.fromtimestamp(self._request["now"] + seconds, UTC))

        async def is_later() -> bool:
            return id_after(time.monotonic() - self._began) != id_after(0)

        await wait_for(tr("a new backup ID"), is_later, stalled_after=3)
        id_ = id_after(time.monotonic() - self._began)
        sources = await self._snapshot_sources()
        largest = max(int(node.info["used_memory"]) for node in self._target.nodes)
        answers = await self._team.each(self._own.take, id_, sources, largest)
        if problem := next((answer["problem"] for answer in answers if "problem" in answer), ""):
            raise RedkeepError(problem)
        return await stored_backup(self._own.script, id_, [i for a in answers for i in a["installations"]])

    async def _snapshot_sources(self) -> list[str]:
        await self._target.refresh()
        primaries, servers = [node.name for node in self._target.nodes], self._request["servers"]

        async def replication_of(name: str) -> object:
            async with await connect_described(servers, name) as client:
                return await client.call("INFO", "replication")

        return await snapshot_sources(
            primaries, sorted(servers["servers"].keys() - primaries), replication_of
        )

    async def save_to_file(self) -> SavedFile:
        return SavedFile.from_json(await self._ask({"save": True}, tr("where the current keys are saved")))

    async def _ask(self, question: dict[str, Any], subject: str) -> Any:
        """Waits for the answer of a command that follows this job. That command shows that it is there with ``present``."""
        self._questions += 1
        self._report(question=question | {"number": self._questions})
        key, signs = f"answer-{self._questions}", set()

        async def is_answered() -> bool | Pending:
            signs.add(self._context.told("present"))
            return self._context.told(key) is not None or Pending(progress=(len(signs),))

        if not await wait_for(tr("the operator's computer"), is_answered, stalled_after=_ANSWER_SECONDS):
            raise RefusedError(
                tr(
                    "no computer was connected to tell the hosts {subject}; nothing was changed",
                    subject=subject,
                ),
                next=tr(
                    "run the same command again, and stay connected until it says that this computer may go offline"
                ),
            )
        answer = self._context.told(key)
        self._report(question=None)
        if "error" in answer:
            raise error_from_json(answer["error"])
        return answer["result"]

    def begin(self) -> None:
        self._end_if_cancelled()
        self._report(begun=True)
        self._context.go_on_alone()

    async def put_request(self, request: dict[str, Any] | None) -> None:
        guests = [name for name, user in self._request["users"].items() if user == GUEST]
        if guests and request is None:  # without the record, no later command would remove their user
            await self._team.dismiss(guests)
            await remove_guest(self._target, or_fail=True)
        await self._team.each(self._own.put_request, request)
        self._is_filled = is_filled({REQUEST_KEY: request})

    async def leave_behind(self) -> None:
        await self._team.each(self._own.leave_behind)

    async def close_files(self, closed: bool) -> None:
        self._report(complete=self._is_filled)
        await self._team.each(self._own.close_files, closed)

    async def copy(self) -> Copied:
        return sum(map(Copied.from_json, await self._team.each(self._own.copy)), Copied())

    async def copy_over(self, saved: SavedFile) -> Copied:
        size = _HASHES * HASH_DIGITS
        for start in range(0, max(1, len(saved.fingerprints)), size):
            await self._team.each(self._own.add_saved, saved.fingerprints[start : start + size])
        copied = await self.copy()
        with (self._context.folder / OVERWRITTEN).open("w", encoding="ascii") as file:
            while hashes := "".join(await self._team.each(self._own.pop_overwritten)):
                file.write(hashes)
        return copied

    async def stage(self) -> bool:
        if not self._files:
            return False
        if not (staged := all(await self._team.each(self._own.loading.stage))):
            await self._team.each(self._own.loading.unstage)
            await self._prepare_copy()
        return staged

    async def load(self) -> tuple[Copied, KeyCounts]:
        self._context.emit(Note(tr("restarting the primaries, which load the backup as files")))
        await self._team.each(self._own.loading.hold_replicas)
        counts = sum(
            (KeyCounts(**each) for each in await self._team.each(self._own.loading.stage_late)), KeyCounts()
        )
        run_ids = {run_id for answer in await self._team.each(self._own.loading.load) for run_id in answer}
        await self._own.loading.reconnect(self._target, run_ids, self._stack)
        # A server counts an expired key until it has deleted it.
        alive = counts.stored - (0 if self._own.plan.options.expired_lifetime_ms else counts.expired)
        return Copied(min(alive, sum(self._target.databases.values()))), counts

    async def end_load(self) -> bool:
        return all(await self._team.each(self._own.loading.end_load))

    async def record_owner(self, owner: Owner) -> None:
        text = replace(owner, restored=int(time.time())).to_json().decode()
        if problem := max(await self._team.each(self._own.put_owner, text)):
            raise RedkeepError(problem)
        await self._own.script.run("announce")

    def journal(self, text: str) -> None:
        times = [*self._state.get("journal_times", ()), time.time()]
        self._report(journal=[*self._state["journal"], text], journal_times=times)

    def _report(self, **changes: Any) -> None:
        self._state |= changes
        self._context.report(self._state)
