"""Preserves a shard that loses its last slot, so that the number of shards still matches the deployment file.

By default, the shard's servers would become replicas of the slot's new owner. The setting
``cluster-allow-replica-migration`` controls this (``clusterUpdateSlotsConfigWith`` in cluster.c).
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Iterable

from redkeep.errors import WireError
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.switchover import replicas_of
from redkeep.run.session import Session
from redkeep.wire.replies import flat_map

_SETTING = "cluster-allow-replica-migration"


@contextlib.asynccontextmanager
async def keep_empty_shards(
    deployment: Session, state: State, primaries: Iterable[str]
) -> AsyncIterator[None]:
    """Turns ``_SETTING`` off on these primaries and their replicas while the ``with`` block runs.

    If Redkeep is killed, the setting stays off until the server restarts. If a CONFIG REWRITE has saved the setting,
    it stays off until it is set again.
    """
    changed: list[DesiredNode] = []
    for name in primaries:
        primary = state.desired.node(name)
        for node in (primary, *replicas_of(state.desired, state.observed, primary)):
            with contextlib.suppress(WireError):  # the setting is not supported, or the replica is down
                config = flat_map(await deployment.fleet.call(node, "CONFIG", "GET", _SETTING))
                if config.get(_SETTING) == "yes":
                    await deployment.fleet.call(node, "CONFIG", "SET", _SETTING, "no")
                    changed.append(node)
    try:
        yield
    finally:
        for node in changed:
            with contextlib.suppress(WireError):
                await deployment.fleet.call(node, "CONFIG", "SET", _SETTING, "yes")
