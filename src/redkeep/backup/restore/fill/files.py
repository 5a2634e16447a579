"""Lets a primary load its keys from a file, which is faster than copying them. This runs in the job on its host.

A running server cannot load a file, so it restarts, and its gate puts the file in place (gate/restored.sh). By then the
current keys are saved and deleted. So whatever is killed, the shard has no keys or all keys of the backup.
``fill/shape.py`` decides whether a restore may do this.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

from redkeep.errors import EngineError, NodeUnreachable, ReplyError, WireError
from redkeep.keys.lockout import close_server
from redkeep.keys.primaries import Primary, read_primary
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Progress
from redkeep.run.waiting import Pending, wait_for, wait_or_fail
from redkeep.wire import replies
from redkeep.wire.client import Client

#: Opens a new connection to one server.
Connect = Callable[[], Awaitable[Client]]

#: Seconds in which a server must answer after its restart, and in which a Cluster must be whole after the last load.
START_SECONDS = 120.0
_POLL_SECONDS = 0.05
_MIB = 1 << 20


class StagedFile:
    """A snapshot in the data folder of a primary. The gate ignores it until ``load``. Always call ``discard``."""

    def __init__(self, file: Path, keys: int, data: Path) -> None:
        """Moves ``file``, which has this number of keys, into the folder ``data``. Raises ``OSError``."""
        self._keys, self._data, self._stopped = keys, data, False
        # The server's user can change that folder, so root uses only this descriptor, and renames.
        self._descriptor = os.open(file, os.O_RDONLY | os.O_NOFOLLOW)
        try:
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.fchown(self._descriptor, data.stat().st_uid, data.stat().st_gid)
            os.fchmod(self._descriptor, 0o600)
            os.fsync(self._descriptor)
            file.replace(data / "restore.staged")
        except OSError:
            os.close(self._descriptor)
            raise

    def discard(self) -> None:
        if (
            not self._stopped
        ):  # otherwise the gate takes the file, so that the server does not come back empty
            remove_files(self._data)
        os.close(self._descriptor)

    async def load(self, name: str, connect: Connect, emit: Emit) -> str:
        """Restarts the primary ``name``, which must be empty. Returns the run ID of the process that has loaded the file."""
        async with await connect() as client:
            before = await read_primary(client, name)
            if before.info["role"] != "master":
                raise EngineError(
                    tr("a failover has interrupted the restore"), where=name, next=again_advice()
                )
            await client.call("CONFIG", "REWRITE")  # settings that were changed by hand survive the restart
            os.utime(self._descriptor)  # for was_stopped_for in the gate
            (self._data / "restore.staged").replace(self._data / "restore.rdb")
            self._stopped = True
            try:
                with contextlib.suppress(NodeUnreachable):
                    await client.call("SHUTDOWN")
            except ReplyError:
                self._stopped = False
                raise
        await _wait_for_restart(name, connect, before.info["run_id"])
        in_place = self._is_in_place()  # a snapshot or a rewrite can replace it soon
        async with await connect() as client:
            await close_server(client)
            size = os.fstat(self._descriptor).st_size / _MIB

            async def has_loaded() -> bool | Pending:
                if client.closed or (info := (await read_primary(client, name)).info)["loading"] != "1":
                    return True
                done = int(info.get("loading_loaded_bytes", 0)) / _MIB
                emit(Progress(tr("starting"), round(min(done, size - 0.1), 1), round(size, 1), "MiB"))
                return Pending(progress=(done,))

            await wait_or_fail(
                tr("{node} to load the backup", node=name),
                has_loaded,
                stalled_after=START_SECONDS,
                where=name,
                next=again_advice(),
                poll=2 * _POLL_SECONDS,
            )
            node = await read_primary(client, name)  # raises if the server has died
            emit(Progress(tr("starting"), round(size, 1), round(size, 1), "MiB"))
        least = self._keys
        if in_place:  # a series that no test has run might ignore the file
            least = 0 if node.engine.is_tested else min(1, least)
        self._require_loaded(node, least)
        folder = os.open(self._data, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(folder)  # the gate has only renamed the file
        finally:
            os.close(folder)
        return node.info["run_id"]

    def _is_in_place(self) -> bool:
        """This is better than the server's count of keys, which lacks each hash whose fields have all expired."""
        for name in ("dump.rdb", "appendonly.aof", "appendonlydir/appendonly.aof"):
            with contextlib.suppress(OSError):
                if os.path.samestat((self._data / name).lstat(), os.fstat(self._descriptor)):
                    return True
        return False

    def _require_loaded(self, node: Primary, least: int) -> None:
        """A server exits if its file has a wrong checksum. So it remains to show that it has loaded this file."""
        loaded = sum(int(node.info.get(f"rdb_last_load_keys_{kind}", 0)) for kind in ("loaded", "expired"))
        if os.path.lexists(self._data / "restore.rdb"):
            raise EngineError(
                tr("the server has restarted without its new file"), where=node.name, next=again_advice()
            )
        if loaded < least:
            raise EngineError(
                tr("the server has loaded {loaded:,} of {least:,} keys", loaded=loaded, least=least),
                where=node.name,
                next=again_advice(),
            )
        if node.info["role"] != "master":
            raise EngineError(
                tr("a failover has interrupted the restore"), where=node.name, next=again_advice()
            )


def remove_files(data: Path) -> None:
    for name in ("restore.staged", "restore.rdb"):
        with contextlib.suppress(OSError):
            (data / name).unlink()


async def _wait_for_restart(name: str, connect: Connect, old_run_id: str) -> None:
    async def has_restarted() -> bool | Pending:
        try:
            async with await connect() as client:
                return replies.info(await client.call("INFO", "server"))["run_id"] != old_run_id
        except WireError as error:
            return Pending(error.what)

    what = tr("{node} to start again", node=name)
    if not await wait_for(what, has_restarted, stalled_after=START_SECONDS, poll=_POLL_SECONDS):
        raise EngineError(tr("the server has not started again"), where=name, next=again_advice())


def again_advice() -> str:
    return tr(
        "when {status} reaches all servers, run the same command again",
        status=Run("status"),
    )
