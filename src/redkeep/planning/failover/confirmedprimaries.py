"""Which primaries are certain although some nodes were not seen. A primary that was replaced still calls itself one."""

from __future__ import annotations

from redkeep.model.slots import SLOTS
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.switchover import is_primary


def confirmed_primaries(desired: Desired, observed: Observed) -> list[DesiredNode]:
    """Returns the primary of every shard. Empty unless each of them answers, and most nodes agree with it."""
    primaries = [node for node in desired.all_servers if is_primary(observed, node)]
    views = [view for _, view in desired.answering_servers(observed)]
    if desired.spec.mode == "cluster":
        clusters = [view.cluster for view in views if view.cluster]
        confirmed, slots = [], 0
        for node in primaries:
            if (own := observed.views[node.name].cluster) and own.state_ok:
                votes = sum(bool((seen := each.by_id(own.my_id)) and seen.slots) for each in clusters)
                if 2 * votes > len(clusters):
                    confirmed.append(node)
                    slots += own.me.slot_count
        return confirmed if slots == SLOTS else []
    if desired.sentinels:
        entries = desired.sentinel_entries(observed.nodes).values()
        epoch = max((entry.config_epoch for entry in entries), default=0)
        named = [
            desired.at(entry.address)
            for entry in entries
            if entry.config_epoch == epoch and not entry.flags & {"o_down", "failover_in_progress"}
        ]
        return [node for node in primaries if 2 * named.count(node) > len(desired.sentinels)]
    followed = [desired.at(view.primary) for view in views]
    return [node for node in primaries if 2 * (1 + followed.count(node)) > len(desired.servers)]
