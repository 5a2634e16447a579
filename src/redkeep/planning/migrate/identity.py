"""Judges whether the server that answers now is the old server of a migration. An address does not show that."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

#: "same": the same process, or one with its history. "restarted": another process with the same files, or one that
#: cannot be told from that. "other": another server.
Identity = Literal["same", "restarted", "other"]
#: What ``Migration.seen`` has of each old primary.
Sighting = Mapping[str, str]

_FIELDS = ("run_id", "master_replid", "master_repl_offset")
#: Clocks of computers that run the commands can differ by this much.
_CLOCK_SECONDS = 300


def sighting(info: Mapping[str, str], folder: str, now: float) -> dict[str, str]:
    """``folder`` is the server's ``dir``; empty if it does not say."""
    fields = {name: info.get(name, "") for name in _FIELDS}
    return fields | {"dir": folder, "config_file": info.get("config_file", ""), "at": str(int(now))}


def identity(
    seen: Sequence[Sighting],
    servers: Sequence[tuple[Mapping[str, str], str]],
    now: float,
    *,
    has_failover: bool,
) -> Identity:
    """``servers`` has the INFO and the ``dir`` of each primary. With ``has_failover``, a replica can have become one."""
    known = {before.get(name) for before in seen for name in ("run_id", "master_replid")} - {None, ""}
    if any(
        info.get(name) in known
        for info, _ in servers
        for name in ("run_id", "master_replid", "master_replid2")
    ):
        return "same"
    info, folder = servers[0]
    # A managed service hides its folder, and its proxy can lead each connection to another process.
    comparable = [before for before in seen if before.get("dir") and folder]
    if has_failover or not comparable:
        return "restarted"
    before = comparable[0]
    ran_then = int(info.get("uptime_in_seconds", 0)) > now - int(before["at"]) + _CLOCK_SECONDS
    same_files = (folder, info.get("config_file", "")) == (before["dir"], before["config_file"])
    return "restarted" if same_files and not ran_then else "other"
