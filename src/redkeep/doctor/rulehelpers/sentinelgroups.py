"""The Sentinels of a checkup, grouped by the primary that they monitor."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.doctor.rulehelpers.addresses import serves_remote
from redkeep.doctor.rulehelpers.machines import machine
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import by_key
from redkeep.model.topology import SentinelEntry, SentinelPeer
from redkeep.model.values import Value
from redkeep.planning.analysis.trust import is_loopback
from redkeep.planning.placing.placement import majority

Entry = tuple[Node, SentinelEntry]


class SentinelGroup(Value):
    """The Sentinels that monitor one primary under one name. Another group may use the same name.

    ``voters``: name or address -> host, for every Sentinel that any member lists.
    """

    name: str
    entries: tuple[tuple[Node, SentinelEntry], ...]
    voters: Mapping[str, str]

    @property
    def down(self) -> list[str]:
        """Voters that did not answer. A removed Sentinel counts as a voter until the others forget it."""
        return sorted(self.voters.keys() - {node.name for node, _ in self.entries})

    @property
    def majority(self) -> int:
        return majority(len(self.voters))


def sentinel_groups(checkup: Checkup) -> list[SentinelGroup]:
    by_name = by_key(
        (entry.name, (node, entry)) for node, view in checkup.sentinels for entry in view.monitored
    )
    return [
        SentinelGroup(name, tuple(members), _voters(checkup, members))
        for name, entries in by_name.items()
        for members in _split_groups(checkup, entries)
    ]


def monitored_primaries(checkup: Checkup, group: SentinelGroup) -> list[tuple[Node, list[Entry]]]:
    """Returns each running primary with the Sentinels that monitor it. A healthy group has one."""
    entries = by_key((str(checkup.at(e.address)), (n, e)) for n, e in group.entries)
    return [(node, entries[node.name]) for node, _ in checkup.primaries if node.name in entries]


def _split_groups(checkup: Checkup, entries: list[Entry]) -> list[list[Entry]]:
    """Splits entries into groups whose Sentinels list each other or monitor the same servers."""
    parts: list[tuple[set[str], list[Entry]]] = []
    for node, entry in entries:
        # collect the entry's Sentinels and servers, and the primaries of those servers
        others = [
            checkup.by_id(w.run_id) or checkup.at(w.address) or w.address for w in entry.sentinel_details
        ]
        servers = [checkup.at(a) or a for a in (entry.address, *(w.address for w in entry.replica_details))]
        primaries = [p for s in servers if isinstance(s, Node) and (p := checkup.primary_of(s))]
        known, members = {node.name, *map(str, (*others, *servers, *primaries))}, [(node, entry)]
        for part in [p for p in parts if p[0] & known]:
            parts.remove(part)
            known, members = known | part[0], [*part[1], *members]
        parts.append((known, members))
    return [members for _, members in parts]


def _voters(checkup: Checkup, entries: list[tuple[Node, SentinelEntry]]) -> dict[str, str]:
    voters = {node.name: machine(checkup, node) for node, _ in entries}
    for _, entry in entries:
        for watched in entry.sentinel_details:
            known = checkup.by_id(watched.run_id) or checkup.at(watched.address)
            if known is not None:
                voters[known.name] = machine(checkup, known)
            else:
                voters[str(watched.address)] = watched.address.host
    return voters


def stale_entries(checkup: Checkup) -> Iterator[tuple[Node, SentinelEntry, str, SentinelPeer, str]]:
    """Yields (Sentinel, monitored primary, kind, stale entry, reason) for each stale replica or Sentinel entry."""
    for node, view in checkup.sentinels:
        for entry in view.monitored:
            pairs = [("replica", w) for w in entry.replica_details]
            pairs += [("Sentinel", w) for w in entry.sentinel_details]
            for kind, watched in pairs:
                if reason := _why_stale(checkup, entry, kind, watched):
                    yield node, entry, kind, watched, reason


def _why_stale(checkup: Checkup, entry: SentinelEntry, kind: str, watched: SentinelPeer) -> str:
    """Returns why this entry is stale; empty if it is valid."""
    if is_loopback(watched.address.host) and serves_remote(checkup):
        return "a loopback address"
    visit = checkup.visits.get(watched.address)
    if "s_down" in watched.flags and (visit is None or not visit.connects):
        return f"gone: {visit.detail if visit and visit.detail else 'it does not answer'}"
    node = checkup.at(watched.address)
    view = node.live_view if node else None
    if node is None or view is None:
        return ""
    if (kind == "Sentinel") != (view.role == "sentinel"):
        return f"it is a {view.role} now"
    if kind == "Sentinel":
        watches = {e.name for e in view.monitored}
        return "" if entry.name in watches else f"it does not watch {entry.name} any more"
    primary = checkup.at(entry.address)
    upstream = checkup.primary_of(node)
    if primary is None or view.role == "primary" or upstream is None or upstream is primary:
        return ""
    return f"it follows {upstream.name}, which is not the primary of {entry.name}"


def sentinel_nodes(checkup: Checkup) -> list[Node]:
    """Returns all Sentinels. Nodes that did not answer count if a Sentinel lists them, or they announced themselves."""
    addresses = {w.address for _, v in checkup.sentinels for e in v.monitored for w in e.sentinel_details}
    addresses |= {hello.address for node in checkup.nodes for hello in node.details.hellos}
    return [
        n
        for n in checkup.nodes
        if (n.live_view.role == "sentinel" if n.live_view else n.address in addresses)
    ]
