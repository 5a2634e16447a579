"""Addresses that servers and Sentinels advertise to clients, to replicas and to each other."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Literal

from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.doctor.nodedetails import SlotOwner
from redkeep.model.topology import Address, ClusterView, NodeView
from redkeep.model.values import Value
from redkeep.observe.clusterlines import ReportedLine, cluster_members, group_lines, reported_lines

Audience = Literal["clients", "servers", "sentinels"]

#: Flags of CLUSTER NODES on lines whose address is not used.
_NO_ADDRESS = frozenset({"noaddr", "handshake"})
#: Flags of CLUSTER NODES and SENTINEL that mark a node as down.
_DOWN = frozenset({"fail", "fail?", "s_down", "o_down"})


class AdvertisedAddress(Value):
    """An address that the nodes in ``advertisers`` advertise to ``audience``.

    ``source`` is the command that shows the address. ``identity`` is the run ID, node ID or Sentinel ID that is
    expected at the address; it is empty if unknown. ``sentinel`` is true if a Sentinel is expected there.
    """

    address: Address
    advertisers: tuple[Node, ...]
    source: str
    audience: Audience
    identity: str = ""
    sentinel: bool = False


def advertised_addresses(checkup: Checkup) -> tuple[AdvertisedAddress, ...]:
    """Returns each advertised address once, with the nodes that advertise it. Cached per checkup."""
    return checkup.cached(_all_addresses)


def live_addresses(checkup: Checkup) -> tuple[AdvertisedAddress, ...]:
    """Returns the advertised addresses, except those of nodes marked as down. Other rules report such nodes."""
    return checkup.cached(_live_addresses)


def _all_addresses(checkup: Checkup) -> tuple[AdvertisedAddress, ...]:
    return tuple(_advertised_by(checkup.answering, reported_lines(checkup)))


def _live_addresses(checkup: Checkup) -> tuple[AdvertisedAddress, ...]:
    down_reporters = {n.name for n, v in checkup.answering if v.monitored}
    down_reporters |= {n.name for line, nodes in reported_lines(checkup) if line.flags & _DOWN for n in nodes}
    if not down_reporters:
        return advertised_addresses(checkup)
    live = []
    for advertised in advertised_addresses(checkup):
        nodes = advertised.advertisers
        rest = tuple(n for n in nodes if n.name not in down_reporters or not _reports_down(n, advertised))
        if rest:
            live.append(advertised if len(rest) == len(nodes) else replace(advertised, advertisers=rest))
    return tuple(live)


def _reports_down(node: Node, advertised: AdvertisedAddress) -> bool:
    view = node.live_view
    if view is None:
        return False
    if view.cluster:
        return advertised.identity in view.cluster.down
    peers = [peer for e in view.monitored for peer in (*e.replica_details, *e.sentinel_details)]
    return any(peer.address == advertised.address and peer.flags & _DOWN for peer in peers)


def advertised_by(answering: Sequence[tuple[Node, NodeView]]) -> Iterator[AdvertisedAddress]:
    """Yields the addresses that these nodes advertise. Unlike ``advertised_addresses``, it needs no ``Checkup``."""
    return _advertised_by(answering, group_lines(cluster_members(answering)))


def _advertised_by(
    answering: Sequence[tuple[Node, NodeView]], lines: Iterable[ReportedLine]
) -> Iterator[AdvertisedAddress]:
    for node, view in answering:
        if view.role == "sentinel":
            yield from _by_sentinel(node, view)
        elif not view.cluster:
            for line in view.replicas:
                yield AdvertisedAddress(line.address, (node,), "INFO replication", "sentinels")
            if view.primary:
                yield AdvertisedAddress(view.primary, (node,), "INFO replication", "servers")
            for hello in node.details.hellos:
                source = "__sentinel__:hello"
                yield AdvertisedAddress(
                    hello.address, (node,), source, "sentinels", hello.sentinel_id, sentinel=True
                )
    members = cluster_members(answering)
    yield from _in_cluster_slots(members)
    yield from _in_cluster_nodes(members, lines)


def _by_sentinel(node: Node, view: NodeView) -> Iterator[AdvertisedAddress]:
    if not view.monitored:
        for address in view.monitored_addresses.values():
            yield AdvertisedAddress(address, (node,), "INFO sentinel", "clients")
    for entry in view.monitored:
        source = f"SENTINEL GET-MASTER-ADDR-BY-NAME {entry.name}"
        yield AdvertisedAddress(entry.address, (node,), source, "clients", entry.settings.get("runid", ""))
        source = f"SENTINEL REPLICAS {entry.name}"
        for replica in entry.replica_details:
            yield AdvertisedAddress(replica.address, (node,), source, "clients", replica.run_id)
        source = f"SENTINEL SENTINELS {entry.name}"
        for peer in entry.sentinel_details:
            yield AdvertisedAddress(peer.address, (node,), source, "clients", peer.run_id, sentinel=True)


def _in_cluster_slots(members: Sequence[tuple[Node, ClusterView]]) -> Iterator[AdvertisedAddress]:
    """Yields each entry once, although all nodes report it. Equal entries are one Python object, so ``id`` groups them."""
    ids = {node.name: view.my_id for node, view in members}
    owners: dict[int, SlotOwner] = {}
    reporters: dict[int, list[Node]] = defaultdict(list)
    for node, _ in members:
        for owner in node.details.slot_owners:
            owners[id(owner)] = owner
            reporters[id(owner)].append(node)
    for key, owner in owners.items():
        # With an empty address, clients reuse the address that they connected to.
        nodes = [n for n in reporters[key] if owner.address.host or ids[n.name] != owner.node_id]
        if nodes and not owner.unnamed:
            yield AdvertisedAddress(owner.address, tuple(nodes), "CLUSTER SLOTS", "clients", owner.node_id)


def _in_cluster_nodes(
    members: Sequence[tuple[Node, ClusterView]], lines: Iterable[ReportedLine]
) -> Iterator[AdvertisedAddress]:
    """The audience of an address is the servers if CLUSTER SLOTS lists its node too, and otherwise the clients."""
    slot_owners = {n.name: frozenset(o.node_id for o in n.details.slot_owners) for n, _ in members}
    listed_by_all = frozenset.intersection(*slot_owners.values()) if slot_owners else frozenset()
    for line, nodes in lines:
        # before the first handshake a node has no address in its own line
        if line.flags & _NO_ADDRESS or ("myself" in line.flags and not line.address.host):
            continue
        listed_by = (
            nodes if line.id in listed_by_all else [n for n in nodes if line.id in slot_owners[n.name]]
        )
        if listed_by:
            yield AdvertisedAddress(line.address, tuple(listed_by), "CLUSTER NODES", "servers", line.id)
        if len(listed_by) < len(nodes):
            omitting = tuple(n for n in nodes if line.id not in slot_owners[n.name])
            yield AdvertisedAddress(line.address, omitting, "CLUSTER NODES", "clients", line.id)
