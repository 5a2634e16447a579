"""Replicas with a working link that lack data: in a full sync, or behind. ``run/health/replicalag.py`` measures."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.health import NO_FULL_SYNC, REPLICAS_ARE_CURRENT, Condition, for_the_fix
from redkeep.model.sizes import duration, human
from redkeep.model.topology import Observed, Unreachable
from redkeep.model.transfer import Transfer, sync_transfer
from redkeep.planning.desired import Desired

#: A replica is behind if it needs longer than this for the writes that its primary has now.
MAX_BEHIND_S = 4.0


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
        text = tr(
            "{node} is copying its primary's data (full sync): {progress}. Wait for that. If it stops or starts over: "
            "{check}",
            node=name,
            progress=transfer.text,
            check=Run("check").conditional,
        )
        yield Condition(
            "nodes", NO_FULL_SYNC, "no", text, by_hand=True, stops=frozenset([name]), progress=transfer
        )


def lag_condition(name: str, behind: int, gain_per_second: float) -> Condition:
    text = tr(
        "{node} is {size} and more than {seconds:.0f} s behind its primary, so a failover could lose writes",
        node=name,
        size=human(behind),
        seconds=MAX_BEHIND_S,
    )
    if gain_per_second <= 0:
        text = tr("{problem}. It does not catch up. {advice}", problem=text, advice=for_the_fix())
    else:
        text = tr(
            "{problem}. It catches up by {rate}/s: wait about {time}",
            problem=text,
            rate=human(int(gain_per_second)),
            time=duration(max(1, round(behind / gain_per_second))),
        )
    return Condition("nodes", REPLICAS_ARE_CURRENT, "no", text, by_hand=gain_per_second > 0)
