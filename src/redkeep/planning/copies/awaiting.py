"""Replicas that may not be elected wait for a server that might return with newer data. See ``hostscripts/bar/``."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.copies.comparison import compare
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.planning.copies.bestcopy import best_replica, copy_of, replicas_with_data, stale_note
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.quorum import epoch_of


class Wait(Value):
    #: the server that the Sentinels have named last
    primary: DesiredNode
    #: whether it runs again. It then waits itself, for hosts on which a successor might have been promoted.
    has_returned: bool
    text: str


class Deadline(Value):
    """A wait whose time is running, in either mode. ``hostscripts/alerts/waits.sh`` prints the same values."""

    #: from 1
    shard: int
    #: the hosts that are off, or else the servers that are stopped
    start: tuple[str, ...]
    #: Unix times of this computer; 0 is unknown
    until: int
    best: str
    last_write: int
    #: a replica that might have newer data than the best one
    rival: str = ""
    rival_last_write: int = 0


def deadlines(desired: Desired, observed: Observed, now: float) -> Iterator[Deadline]:
    def last_write(node: DesiredNode | None) -> int:
        age = observed.views[node.name].copy.last_age if node else None
        return 0 if age is None else int(now) - age

    for shard, member in {node.shard: node for node in desired.all_servers}.items():
        absent = [n for n in desired.all_servers if n.shard == shard and n.name not in observed.views]
        seconds = _seconds_left(desired, observed, shard)
        if not (absent and seconds and (best := best_replica(desired, observed, member))):
            continue
        own, others = copy_of(observed, best), replicas_with_data(desired, observed, shard)
        rival = next(
            (n for n in others if n != best and compare(own, copy_of(observed, n)) == "unknown"), None
        )
        off = {n.host: None for n in absent if n.host not in observed.facts}
        start, until = tuple(off or (n.name for n in absent)), int(now) + seconds
        yield Deadline(
            shard + 1,
            start,
            until,
            best.name,
            last_write(best),
            rival.name if rival else "",
            last_write(rival),
        )


def current_wait(desired: Desired, observed: Observed) -> Wait | None:
    """Returns the wait, if it is the reason why no server is the primary."""
    entries = desired.sentinel_entries(observed.nodes).values()
    running = desired.answering_servers(observed)
    if not (entries and running and all(_is_waiting(observed, node) for node, _ in running)):
        return None
    primary = desired.at(max(entries, key=epoch_of).address)
    if primary is None:
        return None
    if (view := observed.views.get(primary.name)) is None:
        text = tr(
            "the primary {primary} does not answer, {why}",
            primary=primary.name,
            why=why_not_elected(desired, observed, primary),
        )
        return Wait(primary, False, text)
    absent = {node.host: None for node in desired.nodes if node.name not in observed.views}
    if not absent or view.info.get("loading") == "1":
        return None  # it is about to take its role back
    text = tr(
        "{primary} was the last primary, and waits for {hosts}, where a replica might have been promoted",
        primary=primary.name,
        hosts=listed(absent),
    )
    return Wait(primary, True, text + time_left(desired, observed, primary))


def _is_waiting(observed: Observed, node: DesiredNode) -> bool:
    view, stale = observed.views[node.name], stale_note(observed, node)
    if stale:  # a link that was cut counts as up for a minute
        return view.is_barred_by_host and not stale.primary_runs
    return view.role == "replica" and view.is_barred_by_host and not view.link_up


def why_not_elected(desired: Desired, observed: Observed, primary: DesiredNode) -> str:
    """Returns the words that follow "the primary does not answer"."""
    best = best_replica(desired, observed, primary)
    if best and (stale := stale_note(observed, best)):
        return tr("and no replica is elected without you: {stale}", stale=stale.text(best.name))
    text = tr("but might return with newer data, so its replicas stay out of elections")
    return text + time_left(desired, observed, primary)


def time_left(desired: Desired, observed: Observed, primary: DesiredNode) -> str:
    """Returns the words that follow the description of a wait. Empty unless it ends by itself."""
    seconds = _seconds_left(desired, observed, primary.shard)
    return tr(" ({seconds} s left)", seconds=seconds) if seconds else ""


def _seconds_left(desired: Desired, observed: Observed, shard: int) -> int:
    views = (view for node, view in desired.answering_servers(observed) if node.shard == shard)
    return min((view.copy.wait_left for view in views if view.copy.wait_left), default=0)


def is_needlessly_barred(desired: Desired, observed: Observed, node: DesiredNode) -> bool:
    """Whether this server waits, although the operator has given up all that it could wait for."""
    absent = (n for n in desired.all_servers if n.name not in observed.views)
    return observed.views[node.name].is_barred_by_host and all(n.host in desired.lost_hosts for n in absent)
