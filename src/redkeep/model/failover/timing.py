"""Timeouts for failure detection and failover."""

from __future__ import annotations

from redkeep.model.values import Value


class Timing(Value):
    #: time until a silent primary counts as down: cluster-node-timeout, or a Sentinel's down-after-milliseconds
    detection_ms: int
    #: a Sentinel's failover-timeout, which decides how soon a failed failover is tried again
    failover_timeout_ms: int

    @property
    def loss_limit_s(self) -> int:
        """The seconds of confirmed writes that a fault may cost without the owner's consent (``rule.py``)."""
        return self.detection_ms // 1000 + 3


#: A Sentinel connects to the primary at most once a second (``sentinelReconnectInstance`` in sentinel.c), also right
#: after a failover. With 1,000 ms it can call the new primary down before it has connected, and start a second failover.
MIN_SENTINEL_MS = 1_250
#: Preset -> detection time in milliseconds: (Cluster, Sentinel). ``fast`` is safe within one data centre.
#: ``balanced`` tolerates the network pauses of 1-2 s that are common between clouds. ``patient`` is close to the
#: defaults of Redis and Valkey.
DETECTION_MS: dict[str, tuple[int, int]] = {
    "fast": (2_000, MIN_SENTINEL_MS),
    "balanced": (5_000, 5_000),
    "patient": (15_000, 30_000),
}
#: The default failover-timeout of three minutes delays a retry for too long. A few times the detection time is enough.
_FAILOVER_TIMEOUT_FACTOR, _MIN_FAILOVER_TIMEOUT_MS = 3, 10_000


def timing_of(failover: str | int, *, cluster: bool) -> Timing:
    """``failover`` is from the deployment file: a preset in ``DETECTION_MS``, or a detection time in milliseconds."""
    if isinstance(failover, int):
        detection = failover
    else:
        in_cluster, with_sentinel = DETECTION_MS[failover]
        detection = in_cluster if cluster else with_sentinel
    return Timing(detection, max(_FAILOVER_TIMEOUT_FACTOR * detection, _MIN_FAILOVER_TIMEOUT_MS))
