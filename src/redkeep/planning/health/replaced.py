"""Whether a primary has been replaced by a server that does not answer. No vote tells that after ``promote``."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.failover.rule import may_resume
from redkeep.model.health import (
    Advice,
    Condition,
)
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired
from redkeep.planning.failover.confirmedprimaries import confirmed_primaries
from redkeep.planning.failover.recovery import replaced_by, waiting_primary


def replacement(desired: Desired, observed: Observed) -> Condition | None:
    """Returns a condition that answers "no" or "unknown", or ``None`` if nothing suggests a replacement."""
    primaries = [(node, view) for node, view in desired.answering_servers(observed) if view.role == "primary"]
    waiting = waiting_primary(desired, observed)
    if desired.spec.mode == "cluster" or not (waiting or len(primaries) == 1):
        return None
    primary = waiting or primaries[0][0]
    name = tr("the primary has not been replaced")
    followers = [desired.at(replica.address) for _, view in primaries for replica in view.replicas]
    if observed.promoted == primary.name or all(n == primary or n in followers for n in desired.all_servers):
        return None
    if observed.promoted in observed.nodes.keys() - observed.views.keys():
        fact = tr(
            "{old} was replaced by {new}, which does not answer. {old} serves old data, and its new writes will be "
            "dropped",
            old=primary.name,
            new=observed.promoted,
        )
        advice = Advice(tr("Keep applications away from it, and start {new}", new=observed.promoted))
        if waiting:
            fact = replaced_by(observed, waiting)
            advice = Advice(tr("Start the host of {new}", new=observed.promoted))
        return Condition("writes", name, "no", "primary-replaced", fact, (advice,), by_hand=True)
    absent = [node.name for node in desired.servers if node.host not in observed.facts]
    is_certain = may_resume(
        is_cache=False,  # it runs, but its owner is told
        misses_a_peer=desired.spec.mode == "standalone" and bool(absent),
        has_witness=bool(confirmed_primaries(desired, observed)),
    )
    if not is_certain:
        fact = tr("it cannot be known whether {primary} is still the primary", primary=primary.name)
        action = tr(
            "If one of {others} was promoted, that server has newer data: then start it, and do not declare its host lost",
            others=", ".join(absent),
        )
        return Condition("nodes", name, "unknown", "primary-uncertain", fact, (Advice(action),))
    return None


def before_giving_up(replaced: Condition | None, advice: str) -> str:
    """Returns what to say in place of the advice to declare hosts lost."""
    if replaced is None:
        return advice
    return (
        replaced.text
        if replaced.answer == "no"
        else tr("{what}. {advice}", what=replaced.text, advice=advice)
    )


def undone_promotion_note(desired: Desired, observed: Observed) -> str:
    """After a rollback of the promoted host, only this computer and the store remember the promotion."""
    view = observed.views.get(observed.promoted)
    if desired.spec.mode != "standalone" or view is None or view.role == "primary":
        return ""
    text = tr(
        "this computer has promoted {node}, and that server is a replica again. If its disk was rolled back, the "
        "writes since the promotion are missing",
        node=observed.promoted,
    )
    stored = tr(". To see what the store has of them: {list}", list=Run("backup list"))
    return text + stored if desired.spec.backup else text
