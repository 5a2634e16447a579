"""Edits of a stopped Sentinel's file. A Sentinel keeps its whole state there, and continues with it after a start."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from redkeep.model.topology import Address, SentinelEntry
from redkeep.planning.hostfiles.quoting import quote


class FileEdit(NamedTuple):
    """The arguments of ``hostscripts/nodes/editfile.sh``."""

    #: commands for sed -E
    commands: tuple[str, ...]
    appended: str


def script_edit(name: str, script: str) -> FileEdit:
    """Gives the Sentinel this notification script, or none. No command may change it (``deny-scripts-reconfig``)."""
    line = f"sentinel notification-script {name} {quote(script)}\n" if script else ""
    return FileEdit(("/^sentinel notification-script /d",), line)


def known_nodes(
    entry: SentinelEntry, primary: Address, peers: Mapping[Address, str]
) -> tuple[list[Address], dict[Address, str]]:
    """Returns the replicas and the other Sentinels, with their IDs, that this Sentinel would list after a failover.

    ``peers`` replace its own entries with the same address or ID, because a Sentinel does not start with duplicates.
    """
    replicas = [a for a in dict.fromkeys((*entry.replicas, entry.address)) if a != primary and a.port]
    by_id = {p.run_id: p.address for p in entry.sentinel_details if p.address.port and p.run_id}
    others = {address: run_id for run_id, address in by_id.items() if run_id not in peers.values()}
    return replicas, others | dict(peers)


def pointing_edit(
    name: str, primary: Address, epoch: int, replicas: Iterable[Address], peers: Mapping[Address, str]
) -> FileEdit:
    """Gives the Sentinel this primary with this config epoch, and no other replicas and Sentinels than these."""
    word = '"?' + name.replace(".", r"\.") + '"?'
    commands = (
        rf"s/^(sentinel monitor {word}) [^ ]+ [0-9]+/\1 {primary.host} {primary.port}/",
        f"/^sentinel (config-epoch|known-(replica|slave|sentinel)) {word} /d",
    )
    # Of two lines with a current epoch, the higher one counts.
    lines = [f"config-epoch {name} {epoch}", f"current-epoch {epoch}"]
    lines += [f"known-replica {name} {host} {port}" for host, port in replicas]
    lines += [f"known-sentinel {name} {host} {port} {run_id}" for (host, port), run_id in peers.items()]
    return FileEdit(commands, "".join(f"sentinel {line}\n" for line in lines))
