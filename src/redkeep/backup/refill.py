"""Brings the stored data of one shard to a server, for ``usecases/apply/survivingdata.py`` and ``promote``."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace

from redkeep.backup.backups import slots_of
from redkeep.backup.choosing import name_skipped
from redkeep.backup.forks import by_descent
from redkeep.backup.hosts import install_script, read_owner, record_owner, script_on
from redkeep.backup.modules import require_names, require_versions
from redkeep.backup.owners import Catalog, Owner
from redkeep.backup.reading import read_catalog
from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.advice import again
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.slots import in_ranges
from redkeep.model.typed.sizes import iso_time
from redkeep.model.values import Value
from redkeep.planning.backup.refill import Refill
from redkeep.planning.derive import State
from redkeep.planning.failover.switchover import is_primary
from redkeep.run.context import Context
from redkeep.run.session import Session

#: A slow store must not delay the promotion of the surviving copies by more than this number of seconds.
_LOOK_TIMEOUT_S = 20.0
#: A snapshot can be this many seconds newer than the last upload of writes, but ``restore --at`` needs those.
_SNAPSHOT_LEAD_S = 90


class _Source(Value):
    second: int
    installation: str
    #: the arguments of ``refill`` in hostscripts/backup/refill.sh, after the folder
    words: tuple[str, ...]
    modules: tuple[LoadedModule, ...]


async def look(
    deployment: Session, state: State, refills: Sequence[Refill], for_restore: bool
) -> Mapping[int, int]:
    """Reads the store through a host that has the script. Changes nothing. Refuses data whose modules are missing."""
    hosts = [
        n
        for n, facts in state.observed.facts.items()
        if deployment.layout.backup_settings in facts.existing_paths
    ]
    store = deployment.spec.store_host
    if not hosts or (
        for_restore and store and store not in state.observed.facts
    ):  # a promotion must not wait
        return {}
    try:
        me = await read_owner(deployment) or Owner("0" * 16, int(time.time()))
        catalog = await read_catalog(script_on(deployment, hosts[0], _LOOK_TIMEOUT_S), me, needs_chains=True)
    except RedkeepError:  # ``fetch`` reports it
        return {}
    ends = {}
    for each in refills:
        source = _newest(deployment, state, catalog, each)
        # A module has no name until a host has a server to try it.
        if source and not for_restore and all(module.name for module in state.desired.modules):
            _require_modules(deployment, state, source)
        second = source.second if source else 0
        ends[each.node.shard] = _second_to_restore(state, catalog, each, second) if for_restore else second
    return ends


def _require_modules(deployment: Session, state: State, source: _Source) -> None:
    require_names(source.modules, (module.name for module in state.desired.modules), str(deployment.file))
    for host, trial in state.observation.module_trials.items():
        require_versions(source.modules, trial.loaded, host, then=again())


def _second_to_restore(state: State, catalog: Catalog, refill: Refill, newest: int) -> int:
    """For a running primary that others can have replaced, only the writes count that absent servers have stored."""
    slots = frozenset(in_ranges(refill.slots))
    chains = [chain for chain in catalog.history[0].chains if chain.slots == slots]
    if state.desired.spec.mode != "standalone" and is_primary(state.observed, refill.node):
        present = tuple("." + name.replace(":", "-") for name in state.observed.views)
        return max((c.until for c in chains if not f".{c.name}".endswith(present)), default=0)
    return max((c.until for c in chains if c.until > newest - _SNAPSHOT_LEAD_S), default=newest)


async def fetch(deployment: Session, state: State, context: Context, refill: Refill) -> int:
    node = refill.node
    try:
        me = await install_script(deployment, state, context.emit)
        script = script_on(deployment, node.host)
        catalog = await read_catalog(script, me, needs_chains=True)
        if (source := _newest(deployment, state, catalog, refill)) is None:
            return 0
        _require_modules(deployment, state, source)
        name_skipped(catalog.newer_than(source.second, catalog.history[:1]), context.emit)
        await script.run("refill", node.paths.data, *source.words)
    except RedkeepError as error:
        error.next += ". " + tr("To start that shard empty instead, remove the key `backup` for one apply")
        raise
    if catalog.awaits_restore:  # no surviving host had the record of the backups' owner
        await record_owner(deployment, state, replace(me, source=source.installation), "restored")
    context.note(tr("{node} has the stored data up to {time}", node=node.name, time=iso_time(source.second)))
    return source.second


async def stage(deployment: Session, state: State, copy: Refill) -> int:
    """Like ``fetch``, for a server that has run. Most other hosts can be off, so nothing is installed or recorded."""
    script = script_on(deployment, copy.node.host)
    try:
        me = await read_owner(deployment) or Owner("0" * 16, int(time.time()))
        source = _newest(deployment, state, await read_catalog(script, me, needs_chains=True), copy)
        if source is None:
            return 0
        await script.run("refill", copy.node.paths.data, *source.words)
    except RedkeepError as error:
        error.next += ". " + tr(
            "To go on without the stored writes, remove the key `backup` for this command"
        )
        raise
    return source.second


def _newest(deployment: Session, state: State, catalog: Catalog, refill: Refill) -> _Source | None:
    """Returns the newest chain or snapshot that has exactly the shard's hash slots."""
    slots, period = frozenset(in_ranges(refill.slots)), catalog.history[0]
    sources = []
    chains = [chain for chain in period.chains if chain.slots == slots]
    if chains and deployment.spec.backs_up_writes(state.expected_engine):
        second = max(chain.until for chain in chains)
        chain = by_descent(chains, second)[0]
        size = max((end for end, until in chain.pieces if until <= second), default=0)
        words = (f"chains/{chain.name}/{chain.id}", "base", chain.receipt["sha256"], str(size))
        sources.append(_Source(second, chain.installation, words, chain.modules))
    sources += [
        _Source(
            backup.second, backup.installation, (backup.id, snapshot.name, snapshot.sha256), snapshot.modules
        )
        for backup in period.backups
        if not (backup.is_safety_copy or backup.has_duplicate_slots or backup.in_future)
        for snapshot in backup.snapshots
        if slots_of(snapshot.slots) == slots and not snapshot.damaged
    ]
    return max(sources, key=lambda source: source.second, default=None)
