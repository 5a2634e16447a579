"""Estimates the rate at which a primary sends writes to its replicas, from two samples of INFO."""

from __future__ import annotations

from redkeep.model.doctor.checkup import Node, number
from redkeep.model.topology import NodeView

#: The maximum number of bytes that a replica may be behind its primary without counting as lagging.
MAX_LAG_BYTES = 1024**2
#: Seconds of writes that the replication backlog should hold.
BACKLOG_S = 60


def needs_second_sample(view: NodeView) -> bool:
    """Whether a second INFO sample of this primary could reveal replica lag or a backlog that is too small."""
    if not view.replicas:
        return False
    behind = max(view.offset - replica.offset for replica in view.replicas)
    backlog = number(view.info.get("repl_backlog_size"))
    return behind > MAX_LAG_BYTES or _average_write_rate(view) * BACKLOG_S > backlog


def write_rate(primary: Node, view: NodeView) -> float:
    """Returns the bytes per second sent to a replica.

    A sample of less than a second is capped by the server's own average, to ignore a single burst. That average
    covers about 1.6 s. Since Redis 7.0 it measures replication output; in older versions, all input.
    """
    if primary.usage and primary.usage.seconds >= 1:
        return primary.usage.rate("master_repl_offset")
    details = primary.details
    written = number(details.second_sample.get("master_repl_offset")) - view.offset
    if not details.second_sample or details.sample_seconds <= 0 or written <= 0:
        return 0.0
    return min(written / details.sample_seconds, _average_write_rate(view))


def input_rate(view: NodeView) -> float:
    """Returns the bytes per second that the server receives. Used as the write rate if no replica is connected."""
    return _bytes_per_second(view.info.get("instantaneous_input_kbps", "0"))


def _average_write_rate(view: NodeView) -> float:
    sent = view.info.get("instantaneous_output_repl_kbps")
    return input_rate(view) if sent is None else _bytes_per_second(sent) / max(1, len(view.replicas))


def _bytes_per_second(kbps: str) -> float:
    try:
        return float(kbps) * 1024
    except ValueError:
        return 0.0
