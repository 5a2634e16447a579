"""Decides whether the kernel's OOM killer ended the previous process of a running server."""

from __future__ import annotations

from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.logs.timeline import CHECKED_PERIOD, deaths, seconds_ago

#: Maximum time between the kill and the server's start. A later start is not counted as a result of the kill.
_MAX_RESTART_DELAY_S = 600


def oom_kill_age(checkup: Checkup, node: Node) -> float | None:
    """Returns the seconds since that kill. The kernel names the process and its control group; either one is enough."""
    if node.role in (None, "sentinel"):
        return None
    ends = deaths(checkup, node)
    if ends and ends[-1].kind == "oom":
        return seconds_ago(checkup, ends[-1])
    ago = node.process.oom_killed if node.process else None
    if ago is None or ago > CHECKED_PERIOD.total_seconds():
        return None
    # With another delay, a snapshot process was killed, or the restart had another cause.
    return ago if -1 <= ago - number(node.info.get("uptime_in_seconds")) < _MAX_RESTART_DELAY_S else None
