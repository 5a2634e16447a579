"""Plans a rolling restart.

For each shard: restart the replicas, do a switchover, restart the former primary. Sentinels come last.

A primary without a replica is restarted in place, and the plan states the downtime. A standalone primary is also
restarted in place: applications use its address, so after a switchover they would write to a replica.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import combinations_with_replacement

from redkeep.messages import tr
from redkeep.model.plan import Step
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.switchover import (
    is_primary,
    replicas_of,
    setting_against_promotion,
    switchover_step,
)
from redkeep.planning.placement.removal import switchover_candidates
from redkeep.planning.provision import is_displaced


def rolling_restart(desired: Desired, observed: Observed, reasons: Mapping[str, str]) -> Iterator[Step]:
    """Yields the steps that restart running nodes. ``reasons`` maps each node to restart to the reason."""
    if not reasons:
        return
    current_primaries = [n for n in desired.servers if is_primary(observed, n)]
    primaries = sorted(
        (*current_primaries, *switchover_candidates(desired, observed).values()), key=lambda n: n.shard
    )
    remaining = [n for n in desired.servers if n.name in reasons]
    successors = _successors(desired, observed, primaries, reasons)
    for primary in primaries:
        replicas = _replicas(desired, observed, primary)
        yield from (n.step("restart", "restart", reasons[n.name]) for n in replicas if n.name in reasons)
        if primary.name in reasons:
            why = reasons[primary.name]
            if not replicas:
                why += tr("; it has no replica, so its data is unavailable until it runs again")
            elif desired.spec.mode == "standalone":
                why += tr(
                    "; no switchover, because applications use its address: writes are unavailable until it runs again"
                )
            elif desired.spec.mode == "cluster" and is_displaced(primary, observed):
                why += tr(
                    "; no switchover first, because the server would exit when it cannot save its new role"
                )
            elif _was_replaced(desired, observed, primary):
                why += tr("; no switchover, because the Sentinels have already promoted another server")
            else:
                yield _switchover_before_restart(desired, observed, primary, successors[primary.name])
            yield primary.step("restart", "restart", why)
        remaining = [n for n in remaining if n != primary and n not in replicas]
    # What remains are servers without a primary and without slots. Sentinels come last.
    remaining += [n for n in desired.sentinels if n.name in reasons]
    yield from (n.step("restart", "restart", reasons[n.name]) for n in remaining)


def _was_replaced(desired: Desired, observed: Observed, primary: DesiredNode) -> bool:
    """Whether all Sentinels report another primary. They do not demote a server that answers with errors (MISCONF)."""
    reported = [desired.at(entry.address) for entry in desired.sentinel_entries(observed.nodes).values()]
    return bool(reported) and all(
        n is not None and n != primary and is_primary(observed, n) for n in reported
    )


def _replicas(desired: Desired, observed: Observed, primary: DesiredNode) -> tuple[DesiredNode, ...]:
    # Nodes of the shard that are new or down count as replicas too, because earlier steps of the plan start them.
    attached = replicas_of(desired, observed, primary)
    in_shard = [n for n in desired.servers if n.shard == primary.shard and not is_primary(observed, n)]
    return tuple(n for n in desired.servers if n in attached or (n in in_shard and n != primary))


def _successors(
    desired: Desired, observed: Observed, primaries: Sequence[DesiredNode], reasons: Mapping[str, str]
) -> dict[str, DesiredNode]:
    """Chooses the next primary of all shards together, so that they end up on different hosts and in different zones.

    Ignores replication lag, which each switchover checks when it runs.
    """
    choices = {}
    for primary in primaries:
        replicas = _replicas(desired, observed, primary) if primary.name in reasons else ()
        eligible = [
            n
            for n in replicas
            if n.name not in observed.views or not setting_against_promotion(desired, observed.views[n.name])
        ]
        choices[primary.name] = sorted(eligible or replicas or [primary], key=lambda n: (n.port, n.name))
    return spread_primaries(choices, desired.spec.zones)


def spread_primaries(
    choices: Mapping[str, Sequence[DesiredNode]], zones: Mapping[str, str]
) -> dict[str, DesiredNode]:
    """Chooses one node of each list: the first, unless others share fewer hosts and zones."""

    def crowding(choice: Mapping[str, DesiredNode]) -> list[int]:
        hosts = [node.host for node in choice.values()]
        shared = [sum(n * n for n in Counter(places).values()) for places in (hosts, map(zones.get, hosts))]
        return [*shared, sum(node is not choices[name][0] for name, node in choice.items())]

    chosen = {name: nodes[0] for name, nodes in choices.items()}
    while True:
        moves = [
            (name, node) for name, nodes in choices.items() for node in nodes if node is not chosen[name]
        ]
        # A second move can make room for the first.
        others = (chosen | dict(pair) for pair in combinations_with_replacement(moves, 2))
        if (best := min((chosen, *others), key=crowding)) is chosen:
            return chosen
        chosen = best


def _switchover_before_restart(
    desired: Desired, observed: Observed, primary: DesiredNode, candidate: DesiredNode
) -> Step:
    step = switchover_step(
        desired, primary.name, candidate.name, tr("switchover before the primary restarts")
    )
    view = observed.views.get(primary.name)
    if view is not None and not view.engine.loads_from(candidate.engine):
        # The old primary cannot load the candidate's snapshots. This is safe, because its restart upgrades it.
        step = replace(step, args={**step.args, "one_way": True})
    return replace(step, stage="restart")
