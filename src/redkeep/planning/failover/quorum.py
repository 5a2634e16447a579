"""Whether the Sentinels can carry out a failover: how many vote, how many must agree, and their epoch."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from redkeep.messages import joined, tr
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import number
from redkeep.model.health import Advice, Condition
from redkeep.model.topology import Address, NodeView, SentinelEntry, Unreachable
from redkeep.planning.desired import Desired
from redkeep.planning.placement.assignment import majority

#: A higher epoch is forged: each failover attempt adds one, so reaching this takes 30 years at one per second. After
#: 2^64 - 1 the counter wraps to 0, and no Sentinel votes in an epoch lower than its own.
MAX_PLAUSIBLE_EPOCH = 1_000_000_000
#: If Redkeep tells the Sentinels the primary, the config epoch is a multiple of this. The proxies recognize it by that.
ORDERED_EPOCHS = 100
#: A Sentinel sends PING every second, so an older reply shows a silent node.
_PING_REPLY_MS = 2500
#: The times since the last reply and since the last valid reply differ by less than this if they are the same reply.
_SAME_REPLY_MS = 200


class Votes(NamedTuple):
    """The numbers of Sentinels that answer, that exist, and that must agree to a failover."""

    answering: int
    total: int
    needed: int


def votes(entry: SentinelEntry) -> Votes:
    """Counts the Sentinels according to one Sentinel's ``entry``, including that Sentinel."""
    total = 1 + len(entry.sentinel_details)
    return Votes(total - len(entry.down_sentinels), total, max(entry.quorum, majority(total)))


def can_elect(entries: Collection[SentinelEntry]) -> bool:
    """Whether enough of the Sentinels that gave these entries know a replica, and can therefore promote one."""
    informed = [entry for entry in entries if entry.replicas]
    return any(len(informed) >= votes(entry).needed for entry in informed)


def epoch_of(entry: SentinelEntry) -> int:
    """Returns the epoch as an unsigned number. SENTINEL MASTER prints it as signed."""
    return entry.config_epoch % 2**64


def decides_alone(entry: SentinelEntry) -> bool:
    """Whether Redkeep has told this Sentinel the primary, and it has met no majority since.

    The proxies then need no other Sentinel: ``_votes`` in ``planning/hostfiles/haproxy.py`` has the same rule.
    """
    return epoch_of(entry) > 0 and epoch_of(entry) % ORDERED_EPOCHS == 0 and votes(entry).total < entry.quorum


def refusing_peers(entry: SentinelEntry) -> list[Address]:
    """Returns the nodes whose last reply to this Sentinel's PING was an error, such as NOAUTH.

    A Sentinel logs in only when it connects, and keeps a connection on which that failed.
    """
    peers = [(p.address, p.fields) for p in (*entry.replica_details, *entry.sentinel_details)]
    return [
        address
        for address, fields in [(entry.address, entry.settings), *peers]
        if "disconnected" not in fields.get("flags", "")
        and (last := number(fields.get("last-ping-reply"))) < _PING_REPLY_MS
        and number(fields.get("last-ok-ping-reply")) - last > _SAME_REPLY_MS
    ]


def failover_conditions(desired: Desired, views: Mapping[str, NodeView | Unreachable]) -> Iterator[Condition]:
    entries = desired.sentinel_entries(views).values()
    unknown = {a: None for e in entries for a in e.sentinels if desired.at(a) is None}
    if any(not node.network.announce for node in desired.sentinels):
        unknown = {}  # an unknown address might belong to an unreachable host with no recorded address
    names = ", ".join(map(str, unknown))
    yield Condition.unless(
        names and tr("unknown Sentinel {sentinels} counts as a voter", sentinels=names),
        "failover",
        tr("only this deployment's Sentinels vote"),
        "sentinel-broken",
        Advice(tr("If it is gone, remove it"), Run("apply")),
        Advice(tr("Otherwise find out which deployment it belongs to")),
    )

    too_few = dict.fromkeys(
        tr("{up} of {count} Sentinels answer, and {needed} must agree", up=up, count=count, needed=needed)
        for up, count, needed in map(votes, entries)
        if up < needed
    )
    advice = Advice(tr("To start Sentinels that are down, and remove those that are gone"), Run("apply"))
    name = tr("enough Sentinels answer for a failover")
    yield Condition.unless(joined("; ", too_few), "failover", name, "sentinels-down", advice)

    epoch = max(map(epoch_of, entries), default=0)
    problem = tr(
        "epoch {epoch} is too high to result from failovers, and can prevent the next failover", epoch=epoch
    )
    yield Condition.unless(
        problem if epoch > MAX_PLAUSIBLE_EPOCH else "",
        "failover",
        tr("the Sentinels' epoch is plausible"),
        "no-failover",
        Advice(tr("To reset the epoch"), Run("explain", "sentinel-epoch")),
        command=Run("check"),
    )
