"""Decides whether the primaries load a backup as files (``fill/files.py``). Otherwise its keys are copied."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

from redkeep.backup.backups import ShardSnapshot
from redkeep.backup.restore.fill.matching import owners_of
from redkeep.backup.restore.fill.sources import memory_of
from redkeep.backup.restore.request import RestorePlan
from redkeep.keys.primaries import Primaries
from redkeep.model.engine.versions import Capability
from redkeep.planning.backup.restore import REQUEST_KEY
from redkeep.planning.derive import State
from redkeep.run.health.assess import pending_steps
from redkeep.run.session import Session

#: A restart takes some seconds. In that time, a backup with fewer keys and less memory is copied and compared.
_MIN_KEYS, _MIN_BYTES = 100_000, 100_000_000
#: What ``memory_of`` estimates for the smallest usual key.
_SMALL_KEY_BYTES = 48
#: Copied keys also fill the replication backlog. Above this fraction of maxmemory, they might not fit beside it.
_FULL = 0.75


def loading_primaries(
    deployment: Session,
    state: State,
    target: Primaries,
    plan: RestorePlan,
    memory: Mapping[ShardSnapshot, int],
) -> dict[ShardSnapshot, str]:
    """Returns the primary that loads each snapshot, or nothing. ``memory`` has the bytes that their servers used."""
    sizes = {each: memory_of(each, used) for each, used in memory.items()}
    # The keys of a chain, or of an unverified snapshot, are not counted yet.
    uncounted = max((size for each, size in sizes.items() if each.keys is None), default=0)
    keys, size = sum(each.keys or 0 for each in sizes) + uncounted // _SMALL_KEY_BYTES, sum(sizes.values())
    was_full = any(0 < each.maxmemory * _FULL <= used for each, used in memory.items())
    worthwhile = keys >= _MIN_KEYS or size >= _MIN_BYTES or was_full
    # Only a file carries the data that modules keep outside keys.
    if not (worthwhile or state.desired.modules) or obstacle_to_files(deployment, state, target, plan):
        return {}
    return owners_of(memory, target)


def obstacle_to_files(
    deployment: Session, state: State, target: Primaries, plan: RestorePlan
) -> Literal["", "keys", "shape", "persistence", "restart"]:
    if not plan.options.replaces_all:
        return "keys"
    if not owners_of(plan.backup.snapshots, target):
        return "shape"
    if not (deployment.spec.rdb or deployment.spec.aof):
        return "persistence"
    return "" if _may_restart(deployment, state, target) else "restart"


def _may_restart(deployment: Session, state: State, target: Primaries) -> bool:
    """Whether each primary would come back as it is, through the gate of this version, and keep its file."""
    views = state.observed.views
    interrupted = deployment.unfinished.requests.get(REQUEST_KEY)
    return (
        target.supports(Capability.MULTIPART_AOF)
        and deployment.unfinished.requests.keys() <= {"switchover", REQUEST_KEY}
        and not deployment.edit.waits
        # A server that is away finds the same replication history when it returns.
        and all(node.name in views for node in state.desired.all_nodes)
        and all(view.link_up for view in views.values() if view.role == "replica")
        # An interrupted restore has closed the servers, which gives steps. It found none when it began with files.
        and (bool(interrupted.get("files")) if isinstance(interrupted, dict) else not pending_steps(state))
    )
