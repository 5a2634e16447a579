"""The calls of a restore with which one host's primaries load files (``fill/files.py``), and its replicas wait."""

from __future__ import annotations

import asyncio
import contextlib
import shlex
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

from redkeep.backup.expired import KeyCounts
from redkeep.backup.restore.fill.files import START_SECONDS, Connect, StagedFile, again_advice, remove_files
from redkeep.backup.restore.fill.sources import Sources
from redkeep.errors import EngineError, NodeUnreachable, RedkeepError, ReplyError, WireError
from redkeep.hosts.local import LocalHost
from redkeep.keys.direct import connect_described, primaries_described
from redkeep.keys.memoryguard import available_memory
from redkeep.keys.primaries import Primaries
from redkeep.messages import tr
from redkeep.model.events import Emit, Note
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.memory.budget import load_needs
from redkeep.planning.placement.assignment import port_of
from redkeep.run.replication.sentinelreadings import Entries, wait_for_readings
from redkeep.run.waiting import Pending, wait_for, wait_or_fail
from redkeep.tasks import raise_first_error
from redkeep.wire import replies
from redkeep.wire.client import Arg, Reply

#: Whether it is a Cluster -> the setting that keeps a replica from being promoted, its value for that, and its default.
HOLDS = {True: ("cluster-replica-no-failover", "yes", "no"), False: ("replica-priority", "0", "100")}
#: With this setting, a replica writes its full synchronization to a file, and needs no snapshot afterwards.
SYNC_THROUGH_FILE = ("repl-diskless-load", "disabled")
_POLL_SECONDS = 0.1
#: Seconds in which a replica gets its primary's FLUSHALL.
_FLUSH_SECONDS = 5.0


class Loading:
    """Call ``stage``, ``hold_replicas``, ``stage_late``, ``load`` and ``end_load``. The end of ``stack`` undoes the rest."""

    def __init__(self, request: dict[str, Any], emit: Emit, stack: contextlib.AsyncExitStack) -> None:
        self._request, self._emit, self._layout = request, emit, Layout(*request["layout"])
        servers = request["servers"]["servers"]
        self._servers = {name: each for name, each in servers.items() if each["host"] == request["host"]}
        self._replicas = [name for name, each in self._servers.items() if each["role"] == "replica"]
        #: the name of a primary -> the file that it is going to load
        self._staged: dict[str, StagedFile] = {}
        self._counts = KeyCounts()
        #: ``None`` on a host without a primary
        self.sources: Sources | None = None
        self._holds = contextlib.AsyncExitStack()
        stack.push_async_exit(self._holds)
        stack.push_async_callback(self.unstage)
        for name in self._servers if request["own_servers"] else ():
            remove_files(self._data(name))  # left over from a killed restore

    async def stage(self) -> bool:
        """Returns whether all primaries of this host have their files, or can get them in ``stage_late``."""
        if (sources := self.sources) is None:
            return True
        if not sources.has_same_engine:
            return False
        for folder in sources.part.folders:
            try:
                if folder not in sources.late:
                    await self._stage(sources, folder)
            except (OSError, RedkeepError) as error:
                warning = tr(
                    "warning  copying the keys, because {primary} cannot get a file: {why}",
                    primary=sources.primaries[folder.name],
                    why=error.what if isinstance(error, RedkeepError) else error,
                )
                self._emit(Note(warning))
                return False
        await sources.part.unload()
        return True

    async def _stage(self, sources: Sources, folder: Path) -> None:
        primary, file = sources.primaries[folder.name], folder.with_name(f"{folder.name}.rdb")
        try:
            counts = await sources.make(folder, file)
            keys = counts.stored - counts.expired
            self._staged[primary] = await asyncio.to_thread(StagedFile, file, keys, self._data(primary))
        finally:
            file.unlink(missing_ok=True)
        self._counts += counts

    async def _has_freed(self, memory: int) -> bool | Pending:
        for name in self._servers:
            async with await self._connect(name)() as client:
                await client.pipeline([("MEMORY", "PURGE")])
        available = available_memory()
        return available >= load_needs(memory) or Pending(progress=(available >> 24,))

    async def stage_late(self) -> dict[str, Any]:
        """Makes the files that had no memory before the deletion. Returns the counts of all files of this host."""
        if sources := self.sources:
            for folder, memory in sources.late.items():
                what = tr("the primaries to free the memory of the deleted keys")
                # The estimate has a margin, so the load is worth a try in any case.
                await wait_for(what, partial(self._has_freed, memory), stalled_after=_FLUSH_SECONDS, poll=0.2)
                await self._stage(sources, folder)
        return self._counts.as_json()

    async def unstage(self) -> None:
        while self._staged:
            self._staged.popitem()[1].discard()

    async def hold_replicas(self) -> None:
        for name in self._replicas:
            await self._holds.enter_async_context(_held(self._connect(name)))
            await wait_for(
                tr("{node} to delete its keys", node=name),
                partial(_is_empty, self._connect(name)),
                stalled_after=_FLUSH_SECONDS,
                poll=_POLL_SECONDS,
            )
        await self._note_replicas()
        waits = map(self._wait_for_sentinel, self._request["servers"]["sentinels"] if self._replicas else ())
        raise_first_error(await asyncio.gather(*waits, return_exceptions=True))

    async def _wait_for_sentinel(self, sentinel: str) -> None:
        """Until it has read the priority 0, it would promote an empty replica while the primary restarts."""
        replicas = [self._servers[name] for name in self._replicas]

        async def call(*command: Arg) -> Reply:
            try:
                async with await self._connect(sentinel)() as client:
                    return await client.call(*command)
            except NodeUnreachable as error:
                if error.kind != "no-listener":
                    raise
                return []  # when it starts again, it promotes no replica before it has read it

        def are_held(entries: Entries) -> bool:
            return all(
                entry["slave-priority"] == "0" or "s_down" in entry["flags"].split(",")
                for entry in entries
                for each in replicas
                if entry["runid"] == each["run_id"] or [entry["ip"], int(entry["port"])] == each["announced"]
            )

        what = tr("{sentinel} to see that no replica may be promoted", sentinel=sentinel)
        answer = await wait_for_readings(what, call, self._layout.name, are_held)
        if isinstance(answer, Pending):
            text = tr("the primary was not restarted, because a Sentinel might promote an empty replica")
            raise EngineError(answer.explain(text), where=sentinel, next=again_advice())

    async def load(self) -> list[str]:
        """Returns the new run IDs of this host's primaries."""
        loads = (file.load(name, self._connect(name), self._emit) for name, file in self._staged.items())
        return await asyncio.gather(*loads)

    async def end_load(self) -> bool:
        """Returns whether all servers of this host have the new keys on their disks."""
        for name in self._servers:
            whole = partial(_sees_whole_cluster, self._connect(name))
            what = tr("{node} to see all primaries", node=name)
            if not await wait_for(what, whole, stalled_after=START_SECONDS, poll=_POLL_SECONDS):
                raise EngineError(
                    tr("the Cluster is not whole after the restart"), where=name, next=again_advice()
                )
        on_disk = [await _has_synchronized_through_file(self._connect(name)) for name in self._replicas]
        await asyncio.gather(self._holds.aclose(), self._note_replicas())
        await self.unstage()
        return all(on_disk)

    async def _note_replicas(self) -> None:
        """Runs hostscripts/keep. After a crash, that script cannot tell whether the synchronization lost writes."""
        folders = (self._data(name).parent for name in self._replicas)
        host = LocalHost(sudo=False)
        with contextlib.suppress(RedkeepError):
            await asyncio.gather(*(host.run(shlex.join([self._layout.keep, str(each)])) for each in folders))

    async def reconnect(self, target: Primaries, run_ids: set[str], stack: contextlib.AsyncExitStack) -> None:
        """Gives ``target`` new connections after ``load``. They close with ``stack``."""

        async def is_connected() -> bool | Pending:
            try:
                fresh = await stack.enter_async_context(primaries_described(self._request["servers"]))
            except WireError as error:
                return Pending(error.what)
            vars(target).update(vars(fresh))
            return True

        seconds = START_SECONDS if target.cluster else 0  # only a Cluster needs time after the load
        await wait_or_fail(
            tr("the restarted primaries"),
            is_connected,
            stalled_after=seconds,
            where=target.title,
            next=again_advice(),
            poll=_POLL_SECONDS,
        )
        # A primary that has loaded its file early can have failed since, while the others were loading.
        if {node.info["run_id"] for node in target.nodes} != run_ids:
            raise EngineError(
                tr("a crash or failover has interrupted the restore"), where=target.title, next=again_advice()
            )

    def _data(self, name: str) -> Path:
        return Path(self._layout.node(port_of(name), sentinel=False).data)

    def _connect(self, name: str) -> Connect:
        return partial(connect_described, self._request["servers"], name)


@contextlib.asynccontextmanager
async def _held(connect: Connect) -> AsyncIterator[None]:
    """Keeps an empty replica from replacing its primary while that loads. A restart of the replica ends this too."""
    async with await connect() as client:
        cluster = replies.info(await client.call("INFO", "cluster"))["cluster_enabled"] == "1"
        settings = dict([HOLDS[cluster][:2], SYNC_THROUGH_FILE])
        before = replies.flat_map(await client.call("CONFIG", "GET", *settings))
        await client.all([("CONFIG", "SET", *setting) for setting in settings.items()])
    try:
        yield
    finally:
        with contextlib.suppress(WireError):  # redkeep status reports such a replica
            async with await connect() as client:
                await client.all([("CONFIG", "SET", *setting) for setting in before.items()])


async def _is_empty(connect: Connect) -> bool | Pending:
    """A replica that is behind gets the deletion only after the earlier writes."""
    async with await connect() as client:
        keyspace, replication = map(
            replies.info, await client.all([("INFO", "keyspace"), ("INFO", "replication")])
        )
    return not keyspace or Pending(progress=(int(replication.get("slave_repl_offset", 0)) >> 10,))


async def _has_synchronized_through_file(connect: Connect) -> bool:
    """A replica that has restarted has lost the setting. One with an append-only file still has to rewrite that."""
    setting, value = SYNC_THROUGH_FILE
    with contextlib.suppress(WireError):
        async with await connect() as client:
            current, info = await client.all(
                [("CONFIG", "GET", setting, "appendonly"), ("INFO", "replication")]
            )
        return (
            replies.flat_map(current) == {setting: value, "appendonly": "no"}
            and replies.info(info).get("master_link_status") == "up"
        )
    return False


async def _sees_whole_cluster(connect: Connect) -> bool:
    """False while this node suspects a primary: a replica would then begin an election. True without a Cluster."""
    async with await connect() as client:
        (reply,) = await client.pipeline([("CLUSTER", "INFO")])
    if isinstance(reply, ReplyError):
        return "cluster support disabled" in reply.what
    info = replies.info(reply)
    return (info["cluster_state"], info["cluster_slots_fail"], info["cluster_slots_pfail"]) == (
        "ok",
        "0",
        "0",
    )
