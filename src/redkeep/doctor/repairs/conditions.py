"""Conditions that confirm that a repair took effect. If one does not hold in time, ``check --fix`` undoes the repair."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from redkeep.model.doctor.checkup import Node
from redkeep.model.topology import Address, NodeView
from redkeep.model.values import Value
from redkeep.observe.advertised import advertised_by

#: The flags with which a Sentinel marks a server or another Sentinel as not available.
DOWN_FLAGS = frozenset({"s_down", "o_down", "failover_in_progress", "disconnected"})


class Condition(Protocol):
    """``nodes`` has the names of the nodes to query. ``holds`` receives the replies of those that answered."""

    @property
    def nodes(self) -> tuple[str, ...]: ...

    def holds(self, views: Mapping[str, NodeView]) -> bool: ...


class AddressListed(Value):
    """All ``nodes`` report this address for some node. In a Cluster, they are also connected to that node."""

    address: Address
    nodes: tuple[str, ...]

    def holds(self, views: Mapping[str, NodeView]) -> bool:
        return all(name in views and self._lists_address(views[name]) for name in self.nodes)

    def _lists_address(self, view: NodeView) -> bool:
        if view.cluster:
            return any(member.address == self.address and member.link_up for member in view.cluster.nodes)
        node = Node("", self.address, "", view)
        return any(a.address == self.address for a in advertised_by([(node, view)]))


class LinkUp(Value):
    """A replica is connected to its primary.

    If ``address`` is given, the primary must list the replica at that address, and the ``sentinels`` must reach it there.
    """

    replica: str
    primary: str
    address: Address | None = None
    sentinels: tuple[str, ...] = ()

    @property
    def nodes(self) -> tuple[str, ...]:
        return (self.replica, self.primary, *self.sentinels) if self.address else (self.replica,)

    def holds(self, views: Mapping[str, NodeView]) -> bool:
        replica = views.get(self.replica)
        if replica is None or not replica.link_up:
            return False
        primary = views.get(self.primary)
        return self.address is None or (
            primary is not None
            and any(r.address == self.address for r in primary.replicas)
            and all(name in views and self._reaches_replica(views[name]) for name in self.sentinels)
        )

    def _reaches_replica(self, sentinel: NodeView) -> bool:
        return any(
            peer.address == self.address and not peer.flags & DOWN_FLAGS
            for entry in sentinel.monitored
            for peer in entry.replica_details
        )


class SentinelReady(Value):
    """A Sentinel reports that the primary ``name`` is up, and has discovered enough nodes.

    ``replicas`` and ``sentinels`` are the minimum numbers of replicas and of other Sentinels that it must list.
    """

    sentinel: str
    name: str
    replicas: int
    sentinels: int

    @property
    def nodes(self) -> tuple[str, ...]:
        return (self.sentinel,)

    def holds(self, views: Mapping[str, NodeView]) -> bool:
        view = views.get(self.sentinel)
        entry = next((e for e in view.monitored if e.name == self.name), None) if view else None
        if entry is None or entry.flags & DOWN_FLAGS or not entry.settings.get("runid"):
            return False
        peers_up = [peer for peer in entry.sentinel_details if not peer.flags & DOWN_FLAGS]
        return len(entry.replica_details) >= self.replicas and len(peers_up) >= self.sentinels
