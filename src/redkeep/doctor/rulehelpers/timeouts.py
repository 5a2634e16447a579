"""The time after which Sentinels or Cluster nodes regard a primary as failed."""

from __future__ import annotations

from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.topology import SentinelEntry

#: The rule failover-slow reports a failure detection time above this limit.
MAX_DETECTION_MS = 10_000
#: The rule failover-hair-trigger reports a failure detection time below these limits.
MIN_SENTINEL_DETECTION_MS, MIN_CLUSTER_DETECTION_MS = 1_000, 500


def node_timeout_ms(node: Node, default: int = 15_000) -> int:
    """Returns cluster-node-timeout, or ``default`` if CONFIG GET was refused. Redis and Valkey use 15 s by default."""
    return number(node.setting("cluster-node-timeout"), default)


def down_after_ms(entry: SentinelEntry, default: int = 30_000) -> int:
    return number(entry.settings.get("down-after-milliseconds"), default)


def detection_seconds(checkup: Checkup, primary: Node) -> float | None:
    """Returns the failure detection time; ``None`` if it is unknown, or if there is no automatic failover."""
    if primary.cluster:
        longest = node_timeout_ms(primary, 0)
    else:
        longest = max((down_after_ms(entry, 0) for _, entry in checkup.sentinels_of(primary)), default=0)
    return longest / 1000 if longest > 0 else None
