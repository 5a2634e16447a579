"""Client timeouts and retries, derived from the deployment's failure detection time.

The servers need ``Timing.detection_ms`` to detect a failed primary, and the failover ends a little later. A client that
stops retrying before that fails needlessly. A client that waits longer than the detection time for one reply blocks its
threads needlessly.
"""

from __future__ import annotations

import math

from redkeep.model.failover.timing import Timing

#: Limits of the reply timeout. The minimum leaves time for a slow command or a TCP retransmission.
_MIN_REPLY_MS, _MAX_REPLY_MS = 1_000, 3_000
#: Time for election, promotion and notification after the detection. Measured: 1-2 s with every timing profile.
_ELECTION_MS = 3_000
#: Maximum reply timeout for a client that the Sentinels notify of a failover, and that can wait until it ends.
_MAX_REPLY_DURING_FAILOVER_MS = 10_000
#: Delay between retries.
_PAUSE_MS = 250
#: How long an application tries to connect when it starts: longer than a failover, and well below systemd's start
#: timeout of 90 s (DefaultTimeoutStartSec).
_START_MS = 30_000
#: TCP keepalive idle time. The unit is seconds, because all systems accept only whole seconds.
_KEEPALIVE_S = 15
#: The longest wait of one blocking read. A hung primary looks like an empty queue for this time plus the reply timeout,
#: and that sum should stay below 10 s.
_BLOCK_S = 5
#: How often a subscriber sends PING. TCP keepalive cannot replace it: the kernel of a hung server still answers.
_PING_S = 2


def client_timeouts(timing: Timing) -> dict[str, float]:
    """Returns the timeout and retry variables for the code templates of ``redkeep client``.

    The reply timeout is half of the detection time. Commands are retried until a failover has certainly ended.
    """
    detection = timing.detection_ms
    reply_ms = min(max(detection // 2, _MIN_REPLY_MS), _MAX_REPLY_MS)
    retry_for_ms = detection * 2 + _ELECTION_MS
    # Some libraries nest their retries: with a limit of N, each of the N attempts also has N + 1 pauses.
    nested_retries = 1
    while nested_retries * (reply_ms + (nested_retries + 1) * _PAUSE_MS) < retry_for_ms:
        nested_retries += 1
    return {
        "detection_ms": detection,
        "command_ms": reply_ms,
        "command_s": reply_ms / 1000,
        "block_s": _BLOCK_S,
        "ping_s": _PING_S,
        "connect_ms": reply_ms,
        "connect_s": reply_ms / 1000,
        "retry_for_ms": retry_for_ms,
        "retry_for_s": retry_for_ms / 1000,
        "retries": math.ceil(retry_for_ms / _PAUSE_MS),
        "nested_retries": nested_retries,
        "pause_ms": _PAUSE_MS,
        "pause_s": _PAUSE_MS / 1000,
        # how often a Cluster client reads the list of nodes again
        "refresh_ms": min(max(detection, 2_000), 15_000),
        "reply_during_failover_ms": min(detection + _ELECTION_MS, _MAX_REPLY_DURING_FAILOVER_MS),
        "start_ms": max(_START_MS, retry_for_ms),
        # TCP_USER_TIMEOUT is the time that data may stay unacknowledged, see tcp(7). It is longer than the reply
        # timeout, so that it closes only dead connections.
        "user_timeout_ms": 2 * reply_ms,
        "keepalive_idle_s": _KEEPALIVE_S,
        "keepalive_idle_ms": _KEEPALIVE_S * 1000,
        "keepalive_interval_s": 5,
        "keepalive_count": 3,
    }
