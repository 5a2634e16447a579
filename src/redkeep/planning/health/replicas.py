"""Replicas with a working link that lack data: in a full sync, or behind. ``run/health/replicalag.py`` measures."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.health import (
    Advice,
    Condition,
    for_the_fix,
)
from redkeep.model.network.transfer import Transfer, sync_transfer
from redkeep.model.topology import Observed, Unreachable
from redkeep.model.troubles import limit_of
from redkeep.model.typed.sizes import duration, human
from redkeep.planning.desired import Desired
from redkeep.planning.health.limits import is_reported

MAX_BEHIND_S = limit_of("replica-lags", "behind_s")


def full_syncs(desired: Desired, observed: Observed) -> dict[str, Transfer]:
    """Returns replica -> what it has received. One that loads straight from a slow link seldom answers."""
    syncs = {}
    for _, primary in desired.answering_servers(observed):
        for line in primary.replicas:
            node = desired.at(line.address)
            if node is None or node in desired.leaving or (view := observed.nodes.get(node.name)) is None:
                continue
            is_sending = line.state in ("wait_bgsave", "send_bulk")
            if isinstance(view, Unreachable):
                if is_sending and view.kind == "timeout" and node.host in observed.facts:
                    syncs[node.name] = sync_transfer({}, primary.info)
            elif not view.link_up and (is_sending or view.syncing):
                syncs[node.name] = sync_transfer(view.info, primary.info)
    return syncs


def sync_conditions(syncs: Mapping[str, Transfer]) -> Iterator[Condition]:
    for name, transfer in syncs.items():
        fact = tr(
            "{node} is copying its primary's data (full sync): {progress}", node=name, progress=transfer.text
        )
        advice = (
            Advice(tr("Wait for that")),
            Advice(tr("If it stops or starts over"), Run("check").conditional),
        )
        title, stops = tr("no replica is in a full sync"), frozenset([name])
        yield Condition(
            "nodes", title, "no", "full-sync", fact, advice, by_hand=True, stops=stops, progress=transfer
        )


def loop_conditions(observed: Observed) -> Iterator[Condition]:
    """Between two full syncs, a replica looks healthy. Only the hosts' looks have counted the syncs."""
    for name, view in observed.views.items():
        if view.role == "primary" and is_reported(observed, "resync-loop", name):
            fact = tr("the replicas of {node} copy all its data again and again", node=name)
            yield Condition(
                "nodes", tr("replicas stay in sync"), "no", "resync-loop", fact, (for_the_fix(),), node=name
            )


def lag_condition(name: str, behind: int, gain_per_second: float) -> Condition:
    fact = tr(
        "{node} is {size} and more than {seconds:.0f} s behind its primary, so a failover could lose writes",
        node=name,
        size=human(behind),
        seconds=MAX_BEHIND_S,
    )
    title = tr("no replica lags")
    if gain_per_second <= 0:
        fact = tr("{problem}. It does not catch up", problem=fact)
        return Condition("nodes", title, "no", "replica-lags", fact, (for_the_fix(),))
    action = tr(
        "It catches up by {rate}/s: wait about {time}",
        rate=human(int(gain_per_second)),
        time=duration(max(1, round(behind / gain_per_second))),
    )
    return Condition("nodes", title, "no", "replica-catching-up", fact, (Advice(action),), by_hand=True)
