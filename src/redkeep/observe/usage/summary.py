"""The load and memory of a deployment in one line. No I/O."""

from __future__ import annotations

from redkeep.messages import tr, tr_in, trn
from redkeep.model.doctor.checkup import Checkup, number
from redkeep.model.typed.sizes import human
from redkeep.observe.usage.clients import is_application
from redkeep.observe.usage.servertime import busy_share, own_work


def replaced_primaries(checkup: Checkup) -> dict[str, str]:
    """Returns old primary -> new primary, for failovers that have not made the old one a replica yet.

    A promoted replica keeps the replication ID of its primary as its second ID. So does a replica that became a new
    shard, but that has other hash slots.
    """
    successors = {view.info.get("master_replid2"): node for node, view in checkup.primaries}
    return {
        old.name: new.name
        for old, view in checkup.primaries
        if (new := successors.get(view.info.get("master_replid", ""))) and new is not old
        if not (old.cluster and new.cluster) or old.cluster.me.slots == new.cluster.me.slots
    }


def summary_line(checkup: Checkup) -> str:
    """Returns a line such as ``Load: 900 commands/s, 4% busy, 12 clients. Memory: 1.2 GiB of 2.0 GiB.``

    Busy is the busiest server. Memory is that of the primaries. The line is empty if no server answered.
    """
    servers = [node for node, _ in checkup.servers]
    usages = [node.usage for node in servers if node.usage]
    if not usages:
        return ""
    calls = sum(c.calls_per_second for node in servers for c in own_work(node))
    if any(usage.seconds for usage in usages):
        load = tr("{calls:,.0f} commands/s, {busy:.0%} busy", calls=calls, busy=max(map(busy_share, usages)))
    elif any(node.details.blocked for node in servers):
        load = tr_in("load", "blocked")
    else:
        load = tr("not seen") if any("load" in usage.not_seen for usage in usages) else tr_in("load", "idle")
    if not any("client list" in n.details.refused or "details" in n.details.refused for n in servers):
        clients = sum(is_application(c) for node in servers for c in node.details.clients)
        load += trn(", {count:,} client", ", {count:,} clients", clients)
    replaced = replaced_primaries(checkup)
    views = [view for node, view in checkup.primaries or checkup.servers if node.name not in replaced]
    limits = [number(view.info.get("maxmemory")) for view in views]
    limit = tr(" of {maxmemory}", maxmemory=human(sum(limits))) if all(limits) else tr(", no limit")
    return tr(
        "Load: {load}. Memory: {used}{limit}.",
        load=load,
        used=human(sum(view.memory for view in views)),
        limit=limit,
    )
