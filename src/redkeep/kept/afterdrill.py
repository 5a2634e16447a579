"""Ends the notices of lost writes that a drill has caused, if no application has written anything that could be lost."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from redkeep.errors import RedkeepError
from redkeep.kept.loading import EmptyCopy, load_copy
from redkeep.kept.records import dismiss, observed_deployment
from redkeep.keys.comparing import Difference, compare
from redkeep.keys.primaries import Primaries, Primary, primaries_of_deployment
from redkeep.keys.scanning import for_each_batch
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approval, Approve, ignore
from redkeep.planning.derive import State
from redkeep.run.session import Session

#: The comparison downloads the copy, and reads all keys. Beyond these limits, the operator decides whether to do that.
_MAX_BYTES, _MAX_KEYS, _MAX_SECONDS = 16 << 20, 100_000, 60.0
_OWN_KEYS = b"redkeep:"


async def dismiss_if_equal(spec: Spec, file: Path, ids: Collection[str], approve: Approve) -> list[str]:
    """Dismisses the copies that have exactly the deployment's keys, apart from Redkeep's own. Returns the other IDs."""

    async def agree(approval: Approval) -> bool:
        return approval.kind == "ordinary" or await approve(approval)

    with suppress(RedkeepError, TimeoutError):  # the drill itself has succeeded
        async with (
            asyncio.timeout(_MAX_SECONDS),
            observed_deployment(spec, file, approve) as (deployment, state),
        ):
            copies = [copy for copy in state.observed.kept if copy.id in ids]
            equal = [copy.id for copy in copies if await _is_equal(deployment, state, copy)]
        if equal:
            await dismiss(spec, file, equal, approve=agree)
        return [name for name in ids if name not in equal]
    return list(ids)


async def _is_equal(deployment: Session, state: State, copy: KeptCopy) -> bool:
    """In a Cluster, the keys of the other shards count as differences."""
    if copy.problem or copy.removed or copy.incomplete or copy.reason == "damaged" or copy.size > _MAX_BYTES:
        return False
    async with primaries_of_deployment(deployment, state) as live:
        await live.refresh()
        if sum(live.databases.values()) > _MAX_KEYS:
            return False
        with suppress(EmptyCopy):
            if copy.files:
                async with load_copy(deployment, state, copy, None, ignore) as loaded:
                    found: list[Difference] = []
                    databases = {number: number for number in loaded.keys.databases | live.databases}
                    await compare(loaded.keys, live, databases=databases, retries=0, each=found.append)
                    return not loaded.problems and all(d.key.startswith(_OWN_KEYS) for d in found)
        return not await _has_other_keys(live)


async def _has_other_keys(live: Primaries) -> bool:
    found = False

    async def look(node: Primary, keys: list[bytes]) -> None:
        nonlocal found
        found = found or not all(key.startswith(_OWN_KEYS) for key in keys)

    for database in list(live.databases):
        await live.select(database)
        await for_each_batch(live, look)
    return found
