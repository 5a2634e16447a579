"""Plans the steps that form a Cluster: assign hash slots, introduce the nodes, attach the replicas.

The observed roles count, not the planned ones: a node that owns slots is a primary, even if it was planned as a replica.
Steps are planned only for unowned slots, and for nodes that have neither slots nor a primary.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from collections.abc import Set as AbstractSet

from redkeep.messages import tr
from redkeep.model.plan import Step
from redkeep.model.slots import SLOTS, even_shares, to_ranges
from redkeep.model.topology import ClusterNode, ClusterView, Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.provision import is_removed

#: Up to this number of nodes, every pair gets a CLUSTER MEET. With more nodes, fewer pairs are faster. Time to join
#: 100 nodes on two cores: ring with shortcuts 3-4 s, plain ring or eight hubs 4 s, star 5 s, all pairs 8 s.
FULL_MESH_MAX_NODES = 30


def cluster_steps(
    desired: Desired, observed: Observed, refilled: Collection[DesiredNode] = ()
) -> Iterator[Step]:
    """Yields the steps that join running nodes into a Cluster. Yields nothing if the Cluster is complete.

    ``refilled`` are the new primaries of shards that have lost all copies (``backup/refill.py``).
    """
    views, down = cluster_views(desired, observed), _down_members(desired, observed)
    if all(n.name in views or is_removed(n, observed) for n in desired.leaving):
        yield from _assign_slot_steps(desired, views, down)
    if not _is_formed(desired, views, down):
        yield Step(
            "meet",
            "meet",
            "",
            why=tr("not all of the {count} nodes know each other", count=len(desired.servers)),
        )
    yield from _replicate_steps(desired, views, down, refilled)
    yield from _relink_steps(desired, observed)
    yield from _forget_stale_steps(desired, views, down)


def in_creation(desired: Desired, observed: Observed) -> bool:
    """Whether the Cluster is still being created. It has no clients yet, so short timeouts are safe and save seconds."""
    if desired.spec.mode != "cluster":
        return False
    views = cluster_views(desired, observed)
    serving = any(v.slots_assigned == SLOTS for v in views.values())
    return not serving and not _is_formed(desired, views, _down_members(desired, observed))


def cluster_views(desired: Desired, observed: Observed) -> dict[str, ClusterView]:
    """Returns server name -> its view (CLUSTER NODES) for all reachable servers, even those being removed."""
    return {n.name: v.cluster for n, v in desired.answering_servers(observed) if v.cluster}


def _down_members(desired: Desired, observed: Observed) -> frozenset[str]:
    """Returns the unreachable nodes that were started before and that all other nodes list as members.

    Their role is unknown until they run again.
    """
    views = cluster_views(desired, observed)
    down = set()
    for node in desired.servers:
        facts = observed.facts.get(node.host)
        started = facts is not None and node.paths.nodes_conf in facts.existing_paths
        if node.name not in views and started and all(entries_for(node, v) for v in views.values()):
            down.add(node.name)
    return frozenset(down)


def entries_for(node: DesiredNode, view: ClusterView) -> list[ClusterNode]:
    """Returns the lines of ``view`` (CLUSTER NODES) that have the address of ``node``, except handshakes."""
    addresses = (node.announced, (node.network.for_clients, node.port))
    return [n for n in view.nodes if n.address in addresses and "handshake" not in n.flags]


def node_ids(desired: Desired, observed: Observed) -> dict[str, str]:
    """Returns server -> its ID, from the running server or else from its disk."""
    on_disk = {
        node.name: facts.cluster_ids[node.paths.name]
        for node in desired.all_servers
        if (facts := observed.facts.get(node.host)) and node.paths.name in facts.cluster_ids
    }
    return on_disk | {name: view.my_id for name, view in cluster_views(desired, observed).items()}


def is_met(entry: ClusterNode | None, own: ClusterNode) -> bool:
    """Whether a node's ``entry`` for another node has the address in that node's ``own`` line."""
    if entry is None or entry.flags & {"handshake", "noaddr"}:
        return False
    return own.address.host in ("", entry.address.host)


def have_met(listings: Collection[Collection[ClusterNode]], *, with_client_addresses: bool) -> bool:
    """Whether the nodes that gave these replies to CLUSTER NODES list each other, and will go on doing so."""
    entries = [{n.id: n for n in listing} for listing in listings]
    lines = [n for listing in listings for n in listing]
    # A second handshake of two nodes can make Valkey forget an address for clients until the next ping.
    if with_client_addresses and any("handshake" in n.flags for n in lines):
        return False
    return all(is_met(each.get(own.id), own) for each in entries for own in lines if "myself" in own.flags)


def _is_formed(desired: Desired, views: Mapping[str, ClusterView], down: AbstractSet[str]) -> bool:
    """Whether every server answers or is a known member, and all that answer list each other."""
    if not all(n.name in views or n.name in down for n in desired.servers):
        return False
    return all(is_met(v.by_id(other.my_id), other.me) for v in views.values() for other in views.values())


def meet_pairs(count: int) -> list[tuple[int, int]]:
    """Returns which nodes to introduce to each other with CLUSTER MEET, as pairs of indexes.

    A small Cluster gets all pairs. A large one gets a ring, with shortcuts at distances of 4, 16, 64, and so on.
    """
    if count <= FULL_MESH_MAX_NODES:
        return [(a, b) for a in range(count) for b in range(count) if a != b]
    distances = [4**power for power in range(count.bit_length()) if 4**power < count]
    return [(a, (a + distance) % count) for a in range(count) for distance in distances]


def _is_unassigned(view: ClusterView | None) -> bool:
    """Whether a node has neither hash slots nor a primary. A node that does not run yet has no view."""
    return view is None or (view.me.is_primary and not view.me.slots)


def _assign_slot_steps(
    desired: Desired, views: Mapping[str, ClusterView], down: AbstractSet[str]
) -> Iterator[Step]:
    """Assigns unowned slots to the planned primaries that have none. A slot is owned if any node reports an owner."""
    ranges = {r for view in views.values() for n in view.nodes for r in n.slots}
    owned = {slot for r in ranges for slot in r}
    if len(owned) == SLOTS or (down and not views):
        return
    shares = even_shares(desired.spec.shards)
    for node in desired.servers:
        if node.initial_role != "primary" or not _is_unassigned(views.get(node.name)) or node.name in down:
            continue
        if share := to_ranges(slot for slot in shares[node.shard] if slot not in owned):
            why = tr("no node has these hash slots")
            yield node.step("slots", "assign-slots", why, slots=share, epoch=node.shard + 1)


def _replicate_steps(
    desired: Desired,
    views: Mapping[str, ClusterView],
    down: AbstractSet[str],
    refilled: Collection[DesiredNode],
) -> Iterator[Step]:
    """Makes each node that has neither slots nor a primary a replica in its shard."""
    primaries = primaries_by_shard(desired, views) | {node.shard: node.name for node in refilled}
    for node in desired.servers:
        primary = primaries[node.shard]
        if _is_unassigned(views.get(node.name)) and node.name not in down and node.name != primary:
            why = tr("shard {shard} needs another replica", shard=node.shard + 1)
            yield node.step("replicate", "replicate", why, primary=primary)


def _relink_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """A replica that learns its primary's new address from gossip goes on connecting to the old one (Redis 7.0)."""
    servers = {
        view.cluster.my_id: (n, view) for n, view in desired.answering_servers(observed) if view.cluster
    }
    for node, view in servers.values():
        if view.cluster and view.primary and not view.link_up and view.cluster.me.primary_id in servers:
            primary, primary_view = servers[view.cluster.me.primary_id]
            address = primary_view.config.get("cluster-announce-ip")
            if address == primary.network.announce != view.primary.host and primary_view.role == "primary":
                why = tr(
                    "it still connects to {address}, the old address of its primary", address=view.primary
                )
                yield node.step("replicate", "replicate", why, primary=primary.name)


def primaries_by_shard(desired: Desired, views: Mapping[str, ClusterView]) -> dict[int, str]:
    """Returns shard -> the current owner of its slots: the planned primary, or a replica that was promoted since.

    Includes nodes and shards that are being removed.
    """
    primaries: dict[int, str] = {}
    # Four sources, the most reliable first. 1. A node that reports owning slots.
    for node in sorted(desired.all_servers, key=lambda n: n.initial_role != "primary"):
        view = views.get(node.name)
        if view and view.me.is_primary and view.me.slots:
            primaries.setdefault(node.shard, node.name)
    # 2. The primary that a replica of the shard reports.
    name_by_id = {v.my_id: name for name, v in views.items()}
    for node in desired.servers:
        view = None if node.shard in desired.joining else views.get(node.name)
        if view and not view.me.is_primary and view.me.primary_id in name_by_id:
            primaries.setdefault(node.shard, name_by_id[view.me.primary_id])
    # 3. An unreachable node that owns slots according to the other nodes.
    for node in desired.all_servers:
        entries = [n for v in views.values() for n in entries_for(node, v)] if node.name not in views else []
        if any(n.is_primary and n.slots for n in entries):
            primaries.setdefault(node.shard, node.name)
    # 4. The planned primary.
    for node in desired.servers:
        if node.initial_role == "primary":
            primaries.setdefault(node.shard, node.name)
    return primaries


def forget_step(node_id: str, why: str, node: str = "") -> Step:
    return Step("forget", "forget", "", node, why, args={"id": node_id})


def forget_rejoined(desired: Desired, observed: Observed, addresses: Collection[str]) -> Iterator[Step]:
    """Plans CLUSTER FORGET for nodes at ``addresses``, which belong to a host that was removed while unreachable.

    Since Valkey 8.1, such nodes rejoin by themselves after CLUSTER FORGET has blocked them for 60 s.
    """
    views = cluster_views(desired, observed)
    entries = {n.id: n for view in views.values() for n in view.nodes if n.address.host in addresses}
    for entry in entries.values():
        if desired.at(entry.address) is None and not entry.slots:
            yield forget_step(entry.id, tr("{address} was removed, and joined again", address=entry.address))


def _forget_stale_steps(
    desired: Desired, views: Mapping[str, ClusterView], down: AbstractSet[str]
) -> Iterator[Step]:
    """Plans CLUSTER FORGET for stale node entries: the old IDs of nodes that came back with an empty disk.

    A stale entry has either the address of a node that is not down, or no address at all. The Cluster clears the
    address of an entry when that address answers with a new ID.
    """
    current_ids = {v.my_id for v in views.values()}
    not_down = {n.name for n in desired.servers} - down
    all_up = all(n.name in views for n in desired.servers)
    stale: dict[str, ClusterNode] = {}
    for view in views.values():
        for n in view.nodes:
            if n.id in current_ids or n.slots or "handshake" in n.flags:
                continue
            node = desired.at(n.address)
            lost_its_address = "noaddr" in n.flags and not down and all_up and not desired.leaving
            if lost_its_address or (node and node.name in not_down):
                stale[n.id] = n
    for entry in stale.values():
        what = (
            tr("an old node ID of {address}", address=entry.address)
            if entry.address.port
            else tr("node {node}", node=entry.id[:8])
        )
        yield forget_step(entry.id, tr("{what} is gone, but other nodes still list it", what=what))
