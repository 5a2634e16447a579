"""Client timeouts and retries, derived from the deployment's failure detection time.

A failover ends some time after ``detection_ms``. A client that stops retrying earlier fails needlessly. A client that
waits longer than ``detection_ms`` for one reply blocks its threads needlessly.
"""

from __future__ import annotations

from redkeep.model.timing import Timing

_MIN_REPLY_MS, _MAX_REPLY_MS = 1_000, 3_000
#: Time for election, promotion and notification after the detection. Measured: 1-2 s with every timing profile.
_ELECTION_MS = 3_000
#: Maximum reply timeout for clients that are notified of a failover, and so may wait until the failover ends.
_OUTLAST_MS = 10_000
#: Delay between retries.
_PAUSE_MS = 250
#: Time for which a starting application retries to connect: longer than a failover, and well below systemd's start
#: timeout of 90 s (DefaultTimeoutStartSec).
_START_MS = 30_000
#: TCP keepalive idle time. The unit is seconds, because all systems accept only whole seconds.
_KEEPALIVE_S = 15


def client_timeouts(timing: Timing) -> dict[str, float]:
    """Returns the timeout and retry variables of the templates.

    The reply timeout is half of ``timing.detection_ms``, but at least 1 s (for a slow command or a retransmission)
    and at most 3 s. Operations are retried until a failover has certainly ended. TCP_USER_TIMEOUT (tcp(7): the time
    that data may stay unacknowledged) exceeds the reply timeout, so that it closes only dead connections.
    """
    detection = timing.detection_ms
    reply_ms = min(max(detection // 2, _MIN_REPLY_MS), _MAX_REPLY_MS)
    retry_for = detection * 2 + _ELECTION_MS
    # Some libraries nest their retries: with a limit of N, each of the N attempts also has N + 1 pauses.
    rounds = 1
    while rounds * (reply_ms + (rounds + 1) * _PAUSE_MS) < retry_for:
        rounds += 1
    return {
        "detection_ms": detection,
        "command_ms": reply_ms,
        "command_s": reply_ms / 1000,
        "connect_ms": reply_ms,
        "connect_s": reply_ms / 1000,
        "retry_for_ms": retry_for,
        "retry_for_s": retry_for / 1000,
        "retries": -(-retry_for // _PAUSE_MS),
        "rounds": rounds,
        "pause_ms": _PAUSE_MS,
        "pause_s": _PAUSE_MS / 1000,
        "refresh_ms": min(max(detection, 2_000), 15_000),
        "outlast_ms": min(detection + _ELECTION_MS, _OUTLAST_MS),
        "start_ms": max(_START_MS, retry_for),
        "user_timeout_ms": 2 * reply_ms,
        "keepalive_idle_s": _KEEPALIVE_S,
        "keepalive_idle_ms": _KEEPALIVE_S * 1000,
        "keepalive_interval_s": 5,
        "keepalive_count": 3,
    }
