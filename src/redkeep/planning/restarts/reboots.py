"""Plans ``restart --reboot``: one host at a time, after its primaries have moved to other hosts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.switchover import (
    is_primary,
    replicas_of,
    setting_against_promotion,
    switchover_step,
)
from redkeep.planning.restarts.rolling import spread_primaries


def reboot_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """A host is done when its boot ID has changed. Raises ``RefusedError`` if a reboot would lose the keys."""
    if not desired.to_restart.keys() & desired.hosts.keys():
        return
    left = [host for host, facts in observed.facts.items() if desired.to_restart.get(host) == facts.boot_id]
    # For each shard, the servers that can be its primary. The first one has that role at this point of the plan.
    shards = {
        node.name: [node, *_candidates(desired, observed, node)]
        for node in desired.servers
        if is_primary(observed, node)
    }

    def switchover(nodes: list[DesiredNode], to: DesiredNode, why: str) -> Step:
        step = replace(switchover_step(desired, nodes[0].name, to.name, why), stage="restart")
        nodes.sort(key=lambda node: node is not to)
        return step

    while left:
        primaries = Counter(nodes[0].host for nodes in shards.values())
        left.remove(host := min(left, key=primaries.__getitem__))
        why = tr("requested")
        for nodes in (nodes for nodes in shards.values() if nodes[0].host == host):
            if others := [node for node in nodes if node.host != host]:
                to = min(others, key=lambda node: (node.host in left, primaries[node.host]))
                yield switchover(nodes, to, tr("switchover before the primary restarts"))
            elif desired.spec.persistence == "none":
                raise RefusedError(
                    tr(
                        "{node} has no persistence and cannot be switched over, so a reboot can lose its keys",
                        node=nodes[0].name,
                    ),
                    where=host,
                    next=tr("set `persistence: rdb+aof`, and run {apply}", apply=Run("apply")),
                )
            else:
                why = tr(
                    "its primary cannot be switched over, so writes are unavailable until the host is back"
                )
        yield Step("restart", "reboot", host, why=why)
    for name, node in spread_primaries(shards, desired.spec.zones).items():
        if node is not shards[name][0]:
            yield switchover(shards[name], node, tr("the primaries are spread over the hosts again"))


def _candidates(desired: Desired, observed: Observed, primary: DesiredNode) -> list[DesiredNode]:
    if desired.spec.mode == "standalone" and not desired.spec.endpoint:
        return []  # applications use the primary's address
    return [
        node
        for node in replicas_of(desired, observed, primary)
        if node.name not in observed.views
        or not setting_against_promotion(desired, observed.views[node.name])
    ]
