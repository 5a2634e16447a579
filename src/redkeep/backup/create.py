"""``redkeep backup``: takes, lists and verifies backups."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from redkeep.backup.backups import Backup, ShardSnapshot, complete_backups, unreadable_backups
from redkeep.backup.hosts import applied_settings, install_script, run_script_json, server_hosts
from redkeep.errors import NewerRecord, RedkeepError, RefusedError, UsageError
from redkeep.keys.primaries import primaries_of
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note, ignore
from redkeep.model.finding import listed
from redkeep.model.sizes import human
from redkeep.model.topology import NodeView
from redkeep.model.values import Value
from redkeep.planning.desired import DesiredNode
from redkeep.run.backuptimes import record_problem, record_verified
from redkeep.run.deployment import Deployment, State
from redkeep.run.door import begin_change
from redkeep.run.opening import open_deployment
from redkeep.state.secrets.passwords import BACKUP


class BackupResult(Value):
    backup: Backup
    seconds: float

    def as_json(self) -> dict[str, Any]:
        shards = [snapshot.as_json() for snapshot in self.backup.snapshots]
        return self.backup.as_json() | {"seconds": round(self.seconds, 3), "shards": shards}


@contextlib.asynccontextmanager
async def open_for_backup(
    spec: Spec, file: Path, approve: Approve, emit: Emit, command: str = ""
) -> AsyncIterator[tuple[Deployment, State]]:
    """Opens the deployment, reads its state, and installs the backup script. Every host must answer.

    ``command`` is the key in ``GUARDS`` of a command that changes this deployment or its backups.
    """
    async with open_deployment(spec, file, save_state=True, approve=approve) as deployment:
        state = await deployment.observe()
        if command:
            await begin_change(deployment, command, state)
        deployment.require_all_hosts(state)
        await install_script(deployment, state, emit)
        yield deployment, state


async def take(spec: Spec, file: Path, *, approve: Approve, emit: Emit) -> BackupResult:
    """Takes and verifies a snapshot of every shard, from a healthy replica if there is one."""
    started = time.monotonic()
    async with open_for_backup(spec, file, approve, emit, "backup now") as (deployment, state):
        async with deployment.locked("backup"):  # so that no slots move during the backup
            backup = await take_while_locked(deployment, state, "now", emit)
            if backup.keys is not None:
                await record_verified(
                    deployment, server_hosts(state), int(datetime.fromisoformat(backup.time).timestamp())
                )
        return BackupResult(backup, time.monotonic() - started)


async def take_while_locked(deployment: Deployment, state: State, kind: str, emit: Emit) -> Backup:
    """Takes a backup. The caller must hold the deployment lock.

    ``kind`` is "now" for a manual backup, and "restore" for the backup that is taken before a restore.
    """
    sources = _snapshot_sources(state)
    now = datetime.now(UTC)
    # Avoid second 0: IDs that end in 00 are reserved for scheduled backups.
    id_ = f"{now.replace(second=now.second or 1):%Y%m%d-%H%M%S}"
    locks = {node.host: asyncio.Lock() for node in sources}  # one snapshot per host at a time

    async def take_snapshot(node: DesiredNode) -> None:
        async with locks[node.host]:
            (stored,) = await run_script_json(deployment, node.host, "take", id_, node.paths.folder, kind)
            emit(Note(f"{node.name}: {human(stored['bytes'])} stored"))
            await _verify_snapshot(deployment, node.host, id_, stored["name"], emit)

    await asyncio.gather(*map(take_snapshot, sources))
    for backup in await read_backups(deployment, state):
        if backup.id == id_:
            return backup
    raise RedkeepError(
        "hash slots moved between the shards during the backup, so the backup is incomplete",
        where=f"backup {id_}",
        next="redkeep backup now",
    )


async def verify(spec: Spec, file: Path, id_: str, *, approve: Approve, emit: Emit) -> Backup:
    """Loads every snapshot of a backup into a temporary server, preferably on the host that took it."""
    async with open_for_backup(spec, file, approve, emit) as (deployment, state):
        available = await read_backups(deployment, state, wanted=id_)
        chosen = find_backup(available, id_)
        for snapshot in chosen.snapshots:
            host = host_for(state, snapshot)
            try:
                await _verify_snapshot(deployment, host, chosen.id, snapshot.name, emit, strict=True)
            except RedkeepError as error:
                if chosen is available[0]:  # status must not go on calling the newest backup verified
                    with contextlib.suppress(RedkeepError):
                        await record_problem(deployment, host, error.what)
                raise
        return find_backup(await read_backups(deployment, state), chosen.id)


async def list_backups(spec: Spec, file: Path, *, approve: Approve, emit: Emit) -> list[Backup]:
    async with open_for_backup(spec, file, approve, emit) as (deployment, state):
        return await read_backups(deployment, state, emit)


async def key(spec: Spec, file: Path, *, approve: Approve) -> str:
    """Returns the key with which the backups are encrypted."""
    async with open_deployment(spec, file, save_state=True, approve=approve) as deployment:
        applied_settings(deployment)  # raises an error if the hosts do not use this key yet
        return deployment.secrets_file.passwords[BACKUP]


async def read_backups(
    deployment: Deployment, state: State, emit: Emit = ignore, *, wanted: str | None = None
) -> list[Backup]:
    """Returns the readable backups, and warns about the others.

    Raises ``DamagedRecord`` or ``NewerRecord`` if the backup with the ID ``wanted`` is unreadable. An empty ID means
    the newest backup: an older one must not be chosen because this Redkeep cannot read the format of the newest.
    """
    documents = await run_script_json(deployment, server_hosts(state)[0], "list")
    available, errors = complete_backups(documents), unreadable_backups(documents)
    newer = sorted(id_ for id_, error in errors.items() if isinstance(error, NewerRecord))
    if wanted == "" and newer and not any(b.can_be_default and b.id > newer[-1] for b in available):
        raise errors[newer[-1]]
    if wanted in errors and (wanted in newer or not any(b.id == wanted for b in available)):
        raise errors[wanted]
    if names := [error.where.rpartition(" ")[2] for id_, error in sorted(errors.items()) if id_ not in newer]:
        emit(Note(f"warning  damaged, or encrypted with another key: {listed(names, 1)}"))
    if newer:
        emit(
            Note(f"warning  written by a newer Redkeep: {listed(newer[::-1], 1)}. To use it, upgrade Redkeep")
        )
    return available


def find_backup(available: Sequence[Backup], id_: str) -> Backup:
    """Returns the backup with this ID, or the newest if the ID is empty. Raises ``UsageError``."""
    for backup in available:
        if id_ in ("", backup.id):
            return backup
    if id_:
        raise UsageError(f"no backup {id_}", where="the backup store", next="redkeep backup list")
    raise UsageError("there is no backup yet", where="the backup store", next="redkeep backup now")


async def _verify_snapshot(
    deployment: Deployment, host: str, id_: str, name: str, emit: Emit, *, strict: bool = False
) -> None:
    """Verifies one snapshot. A failure raises an error if ``strict`` is true, and is only a warning otherwise."""
    try:
        (loaded,) = await run_script_json(deployment, host, "prove", id_, name)
        emit(Note(f"{name}: loaded into a temporary server, {loaded['keys']:,} keys"))
    except RedkeepError as error:
        if strict:
            raise
        emit(Note(f"warning  not verified: {error.what}"))


def host_for(state: State, snapshot: ShardSnapshot) -> str:
    """Returns the host that took the snapshot, if it is still in the deployment. Otherwise returns the first host."""
    hosts = server_hosts(state)
    return next((h for h in hosts if snapshot.name.rpartition("-")[0] == h), hosts[0])


def _snapshot_sources(state: State) -> list[DesiredNode]:
    """Returns the server from which each shard's snapshot is taken: a healthy replica, or else the primary.

    Raises ``RefusedError`` if no primary answers.
    """
    views = state.observed.views
    sources = []
    for primary in primaries_of(state):
        view = views.get(primary.name)
        if view is None or (view.cluster and not view.cluster.me.slots):
            continue
        answering = (other for other in state.desired.servers if other.name in views)
        replicas = (other for other in answering if _replicates_from(views[other.name], primary, view))
        sources.append(next(replicas, primary))
    if not sources:
        raise RefusedError("no primary answers", where=state.desired.spec.name, next="redkeep status")
    return sources


def _replicates_from(view: NodeView, primary: DesiredNode, primary_view: NodeView) -> bool:
    if view.role != "replica" or not view.link_up or view.syncing:
        return False
    if view.cluster and primary_view.cluster:
        return view.cluster.me.primary_id == primary_view.cluster.my_id
    return view.primary == primary.announced
