"""Finds the hosts that their own updater would reboot at the same time."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import combinations

from redkeep.model.topology import HostFacts
from redkeep.model.window.ownupdater import OwnReboot, RebootsTogether

_DAY_MINUTES = 24 * 60
#: The minutes that a host needs to return, and its servers to be in sync.
_RETURN_MINUTES = 10


def reboots_together(facts: Mapping[str, HostFacts]) -> RebootsTogether | None:
    reboots = {host: each.own_reboot for host, each in facts.items() if each.own_reboot}
    pairs = (pair for pair in combinations(reboots, 2) if _overlap(reboots[pair[0]], reboots[pair[1]]))
    hosts = sorted({host for pair in pairs for host in pair})
    return RebootsTogether({host: reboots[host] for host in hosts}) if hosts else None


def _overlap(first: OwnReboot, second: OwnReboot) -> bool:
    """A time that cannot be read might be any."""
    if first.minute is None or second.minute is None:
        return True
    return (second.minute - first.minute) % _DAY_MINUTES < first.spread + _RETURN_MINUTES or (
        first.minute - second.minute
    ) % _DAY_MINUTES < second.spread + _RETURN_MINUTES
