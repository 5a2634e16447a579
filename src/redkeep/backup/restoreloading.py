"""The calls of a restore with which one host's primaries load files (``restorefiles.py``), and its replicas wait."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

from redkeep.backup.restorefiles import AGAIN, START_SECONDS, Connect, StagedFile, remove_files
from redkeep.backup.restorepart import Part
from redkeep.errors import EngineError, RedkeepError, ReplyError, WireError
from redkeep.keys.direct import connect_described, primaries_described
from redkeep.keys.primaries import Primaries
from redkeep.messages import tr
from redkeep.model.events import Emit, Note
from redkeep.planning.hostfiles.layout import Layout
from redkeep.tasks import becomes_true
from redkeep.wire import replies

#: Whether it is a Cluster -> the setting that keeps a replica from being promoted, its value for that, and its default.
HOLDS = {True: ("cluster-replica-no-failover", "yes", "no"), False: ("replica-priority", "0", "100")}
_POLL_SECONDS = 0.1


class Loading:
    """Call ``stage``, ``hold_replicas``, ``load`` and ``end_load``. The end of ``stack`` undoes what is left of them."""

    def __init__(self, request: dict[str, Any], emit: Emit, stack: contextlib.AsyncExitStack) -> None:
        self._request, self._emit, self._layout = request, emit, Layout(*request["layout"])
        servers = request["servers"]["servers"]
        self._servers = {name: each for name, each in servers.items() if each["host"] == request["host"]}
        #: the name of a primary -> the file that it is going to load
        self._staged: dict[str, StagedFile] = {}
        self._holds = contextlib.AsyncExitStack()
        stack.push_async_exit(self._holds)
        stack.push_async_callback(self.unstage)
        for name in self._servers if request["own_servers"] else ():
            remove_files(self._data(name))  # left over from a killed restore

    async def stage(self, part: Part, target: Primaries) -> bool:
        """Returns whether all primaries of this host have their files."""
        engines = {node.name: (node.engine.flavor, node.engine.version) for node in target.nodes}
        for folder in part.folders:
            primary, file = self._request["loading"][folder.name], folder.with_name(f"{folder.name}.rdb")
            # Only the program that runs the primary has shown that it can load this snapshot.
            if engines.get(primary) != (part.binary.engine.flavor, part.binary.engine.version):
                return False
            try:
                self._staged[primary] = StagedFile(file, await part.save(folder, file), self._data(primary))
            except (OSError, RedkeepError) as error:
                why = error.what if isinstance(error, RedkeepError) else error
                warning = tr(
                    "warning  copying the keys, because {primary} cannot get a file: {why}",
                    primary=primary,
                    why=why,
                )
                self._emit(Note(warning))
                file.unlink(missing_ok=True)
                return False
        await part.unload()
        return True

    async def unstage(self) -> None:
        while self._staged:
            self._staged.popitem()[1].discard()

    async def hold_replicas(self) -> None:
        for name, server in self._servers.items():
            if server["role"] == "replica":
                await self._holds.enter_async_context(_not_promoted(self._connect(name)))

    async def load(self) -> list[str]:
        """Returns the new run IDs of this host's primaries."""
        loads = (file.load(name, self._connect(name), self._emit) for name, file in self._staged.items())
        return await asyncio.gather(*loads)

    async def end_load(self) -> None:
        for name in self._servers:
            whole = partial(_sees_whole_cluster, self._connect(name))
            if not await becomes_true(whole, within=START_SECONDS, poll=_POLL_SECONDS):
                raise EngineError(tr("the Cluster is not whole after the restart"), where=name, next=AGAIN)
        await self._holds.aclose()
        await self.unstage()

    async def reconnect(self, target: Primaries, run_ids: set[str], stack: contextlib.AsyncExitStack) -> None:
        """Gives ``target`` new connections after ``load``. They close with ``stack``."""
        deadline, fresh = time.monotonic() + START_SECONDS, None
        while fresh is None:
            try:
                fresh = await stack.enter_async_context(primaries_described(self._request["servers"]))
            except WireError:  # a Cluster needs some seconds
                if time.monotonic() > deadline or not target.cluster:
                    raise
                await asyncio.sleep(_POLL_SECONDS)
        # A primary that has loaded its file early can have failed since, while the others were loading.
        if {node.info["run_id"] for node in fresh.nodes} != run_ids:
            raise EngineError(
                tr("a crash or failover has interrupted the restore"), where=fresh.title, next=AGAIN
            )
        vars(target).update(vars(fresh))

    def _data(self, name: str) -> Path:
        return Path(self._layout.node(self._servers[name]["port"], sentinel=False).data)

    def _connect(self, name: str) -> Connect:
        return partial(connect_described, self._request["servers"], name)


@contextlib.asynccontextmanager
async def _not_promoted(connect: Connect) -> AsyncIterator[None]:
    """Keeps an empty replica from replacing its primary while that loads. A restart of the replica ends this too."""
    async with await connect() as client:
        cluster = replies.info(await client.call("INFO", "cluster"))["cluster_enabled"] == "1"
        setting, value, _ = HOLDS[cluster]
        before = replies.flat_map(await client.call("CONFIG", "GET", setting))[setting]
        await client.call("CONFIG", "SET", setting, value)
    try:
        yield
    finally:
        with contextlib.suppress(WireError):  # redkeep status reports such a replica
            async with await connect() as client:
                await client.call("CONFIG", "SET", setting, before)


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
