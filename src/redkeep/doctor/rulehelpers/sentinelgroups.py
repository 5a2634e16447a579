"""The Sentinels that a check has found, grouped by the primary that they monitor."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.doctor.rulehelpers.addresses import serves_other_hosts
from redkeep.doctor.rulehelpers.inspectedhosts import host_name
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import SentinelEntry, SentinelPeer
from redkeep.model.values import Value
from redkeep.planning.placement.assignment import majority

#: With fewer Sentinels, no majority is left after one of them fails.
MIN_SENTINELS = 3

#: A Sentinel, and one of its entries in SENTINEL MASTERS.
SentinelAndEntry = tuple[Node, SentinelEntry]


class SentinelGroup(Value):
    """The Sentinels that monitor one primary under one name. Another group may use the same name.

    ``entries`` has the Sentinels that answered. ``voters`` maps a Sentinel's name or address to its host. It has
    the Sentinels that answered, and all other Sentinels that those list.
    """

    name: str
    entries: tuple[SentinelAndEntry, ...]
    voters: Mapping[str, str]

    @property
    def sentinels(self) -> list[Node]:
        return [node for node, _ in self.entries]

    @property
    def down(self) -> list[str]:
        """Voters that did not answer. A removed Sentinel counts as a voter until the others forget it."""
        return sorted(self.voters.keys() - {node.name for node, _ in self.entries})

    @property
    def majority(self) -> int:
        return majority(len(self.voters))


def sentinel_groups(checkup: Checkup) -> list[SentinelGroup]:
    groups = []
    for name, entries in by_key((entry.name, (node, entry)) for node, entry in checkup.monitored).items():
        for members in _split_groups(checkup, entries):
            voters = {node.name: host_name(checkup, node) for node, _ in members}
            for peer in (peer for _, entry in members for peer in entry.sentinel_details):
                node = peer_node(checkup, peer)
                voters[str(node or peer.address)] = host_name(checkup, node) if node else peer.address.host
            groups.append(SentinelGroup(name, tuple(members), voters))
    return groups


def peer_node(checkup: Checkup, peer: SentinelPeer) -> Node | None:
    return checkup.by_id(peer.run_id) or checkup.at(peer.address)


def stale_peers(checkup: Checkup, entry: SentinelEntry) -> Iterator[tuple[str, SentinelPeer, str]]:
    """Yields each replica or Sentinel (a *peer*) that this entry should no longer list.

    Each result has the kind of peer ("replica" or "Sentinel"), the peer, and the reason.
    """
    for kind, peers in ((tr("replica"), entry.replica_details), (tr("Sentinel"), entry.sentinel_details)):
        for peer in peers:
            if reason := _why_stale(checkup, entry, kind, peer):
                yield kind, peer, reason


def monitored_primaries(checkup: Checkup, group: SentinelGroup) -> list[tuple[Node, list[SentinelAndEntry]]]:
    """Returns each running primary with the Sentinels that monitor it. A healthy group has one primary."""
    entries = by_key((str(checkup.at(e.address)), (n, e)) for n, e in group.entries)
    return [(node, entries[node.name]) for node, _ in checkup.primaries if node.name in entries]


def _split_groups(checkup: Checkup, entries: list[SentinelAndEntry]) -> list[list[SentinelAndEntry]]:
    """Splits entries into groups whose Sentinels list each other or monitor the same servers."""
    # for each group so far: the names of all its Sentinels and servers, and its entries
    parts: list[tuple[set[str], list[SentinelAndEntry]]] = []
    for node, entry in entries:
        # collect the entry's Sentinels and servers, and the primaries of those servers
        others = [peer_node(checkup, peer) or peer.address for peer in entry.sentinel_details]
        addresses = [entry.address, *(peer.address for peer in entry.replica_details)]
        servers = [checkup.at(address) or address for address in addresses]
        primaries = [p for s in servers if isinstance(s, Node) and (p := checkup.primary_of(s))]
        known, members = {node.name, *map(str, (*others, *servers, *primaries))}, [(node, entry)]
        overlapping = [(names, group) for names, group in parts if names & known]
        for names, group in overlapping:
            parts.remove((names, group))
            known, members = known | names, [*group, *members]
        parts.append((known, members))
    return [members for _, members in parts]


def _why_stale(checkup: Checkup, entry: SentinelEntry, kind: str, peer: SentinelPeer) -> str:
    if is_loopback(peer.address.host) and serves_other_hosts(checkup):
        return tr("a loopback address")
    visit = checkup.visits.get(peer.address)
    if "s_down" in peer.flags and (visit is None or not visit.connects):
        return tr(
            "gone: {reason}", reason=visit.detail if visit and visit.detail else tr("it does not answer")
        )
    node = checkup.at(peer.address)
    if node is None or node.live_view is None:
        return ""
    if (kind == "Sentinel") != (node.role == "sentinel"):
        return tr("it is a {role} now", role=tr(node.live_view.role))
    if kind == "Sentinel":
        monitors = any(e.name == entry.name for e in node.live_view.monitored)
        return "" if monitors else tr("it does not watch {name} any more", name=entry.name)
    primary, upstream = checkup.at(entry.address), checkup.primary_of(node)
    if primary is None or node.role == "primary" or upstream is None or upstream is primary:
        return ""
    return tr(
        "it follows {upstream}, which is not the primary of {name}", upstream=upstream.name, name=entry.name
    )


def sentinel_nodes(checkup: Checkup) -> list[Node]:
    """Returns all Sentinels. That includes nodes that did not answer, if a Sentinel or a hello message lists them."""
    addresses = {peer.address for _, entry in checkup.monitored for peer in entry.sentinel_details}
    addresses |= {hello.address for node in checkup.nodes for hello in node.details.hellos}
    return [n for n in checkup.nodes if (n.role == "sentinel" if n.live_view else n.address in addresses)]
