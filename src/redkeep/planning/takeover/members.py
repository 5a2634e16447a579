"""Works out which nodes belong to a deployment that was set up by hand, from what its nodes report about each other."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address, HostFacts, NodeView, Observed, Role, Unreachable
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.identity import stored_membership
from redkeep.planning.network.networks import LOOPBACK
from redkeep.planning.placement.assignment import host_of, port_of
from redkeep.planning.placement.membership import Membership, StoredMembership
from redkeep.planning.takeover.obstacles import RESTART, port_step

_ALL_ADDRESSES = frozenset({"0.0.0.0", "*"})


def listens_on(facts: HostFacts, port: int, address: str) -> bool:
    everywhere = {"::", "*"} if ":" in address else _ALL_ADDRESSES
    return any(s.port == port and s.address in (address, *everywhere) for s in facts.listeners)


def local_address(facts: HostFacts, port: int) -> str:
    """Returns the address at which the host itself reaches this port. ``bind`` often leaves out the loopback address."""
    bound = [s.address for s in facts.listeners if s.port == port]
    if not bound or listens_on(facts, port, LOOPBACK):
        return LOOPBACK
    return "::1" if bound[0] == "::" else bound[0]


def first_nodes(spec: Spec, hosts: Mapping[str, HostFacts]) -> set[str]:
    """Returns the nodes that listen on the ports in the deployment file."""
    ports = {spec.port, spec.sentinel_port} if spec.mode == "sentinel" else {spec.port}
    return {f"{host}:{s.port}" for host, facts in hosts.items() for s in facts.listeners if s.port in ports}


def reported_nodes(spec: Spec, hosts: Mapping[str, HostFacts], name: str, view: NodeView) -> Iterator[str]:
    """Yields the nodes on the deployment's hosts that the node ``name`` lists as its peers."""
    addresses: list[Address] = [line.address for line in view.replicas]
    addresses += [view.primary] if view.primary else []
    if view.cluster:
        addresses = [n.address for n in view.cluster.nodes if n.id != view.cluster.my_id]
    for entry in view.monitored:
        if entry.name == spec.name:
            addresses += [entry.address, *entry.replicas, *entry.sentinels]
    for address in addresses:
        owners = [
            host
            for host, facts in hosts.items()
            if address.host
            in (*facts.addresses, spec.host(host).private, spec.host(host).public, spec.host(host).ssh_host)
        ]
        if is_loopback(address.host):
            owners = [host_of(name)]
        elif not owners and view.cluster:  # behind a NAT; a wrong guess is recognized by its node ID
            owners = list(hosts)
        for host in owners:
            if any(s.port == address.port for s in hosts[host].listeners):
                yield f"{host}:{address.port}"


def existing_members(spec: Spec, views: Mapping[str, NodeView | Unreachable]) -> StoredMembership | None:
    """Returns these nodes with their shards and roles. Shards are numbered in the order of their hash slots."""
    nodes: dict[str, tuple[int | None, Role]] = {}
    clusters = {n: v.cluster for n, v in sorted(views.items()) if isinstance(v, NodeView) and v.cluster}
    if spec.mode != "cluster":
        for name, view in views.items():
            guess: Role = "sentinel" if port_of(name) == spec.sentinel_port else "replica"
            role = view.role if isinstance(view, NodeView) else guess
            nodes[name] = (None if role == "sentinel" else 0, role)
    elif clusters:
        listed = next((c for n, c in clusters.items() if port_of(n) == spec.port), clusters[min(clusters)])
        owners = sorted((n for n in listed.nodes if n.slots), key=lambda n: n.slots[0].first)
        shards = {n.id: number for number, n in enumerate(owners)}
        for name, cluster in clusters.items():
            entry = listed.by_id(cluster.my_id)
            if entry and (shard := shards.get(entry.primary_id or entry.id)) is not None:
                nodes[name] = (shard, "primary" if entry.slots else "replica")
    return StoredMembership(nodes) if nodes else None


def old_nodes(
    spec: Spec, membership: Membership, layout: Layout, hosts: Mapping[str, HostFacts | Unreachable]
) -> frozenset[str]:
    """Returns the nodes not yet taken over.

    Raises ``RefusedError`` if such a node is down, because the server that replaces it would start without data.
    """
    _require_own_name(spec, hosts)
    old = set()
    for node in membership.nodes:
        facts = hosts[node.host]
        if not isinstance(facts, HostFacts):
            continue
        if layout.node(node.port, sentinel=node.kind == "sentinel").own_config in facts.existing_paths:
            continue
        if not any(sock.port == node.port for sock in facts.listeners):
            raise RefusedError(
                tr(
                    "no {kind} listens on port {port} of {host}, but the deployment file expects one",
                    kind=tr(node.kind),
                    port=node.port,
                    host=node.host,
                ),
                where=node.name,
                next=tr(
                    "start it. If it has only its socket: {step}. {restart}",
                    step=port_step(node.port),
                    restart=RESTART,
                )
                if "unixsocket" in spec.settings and len(membership.nodes) == 1
                else tr(
                    "start it, or correct the keys `hosts`, `port`, `replicas` and `sentinels` in the file"
                ),
            )
        old.add(node.name)
    return frozenset(old)


def _require_own_name(spec: Spec, hosts: Mapping[str, HostFacts | Unreachable]) -> None:
    """Refuses a file for a host's second server that has the name of the first one's deployment."""
    members = stored_membership(hosts)
    if not members or any(port_of(name) == spec.port for name in members.nodes):
        return
    if taken := first_nodes(spec, Observed(hosts, {}).facts) - members.nodes.keys():
        name = f"{spec.name[:25]}-{spec.port}"
        hint = tr("write `name: {name}` in this file, then {plan}", name=name, plan=Run("plan"))
        if spec.mode == "sentinel":
            hint = (
                tr("let these Sentinels and their applications use the name {name}", name=name) + "; " + hint
            )
        raise RefusedError(
            tr(
                "the name {name} belongs to another deployment on this host ({nodes}); nothing was changed",
                name=spec.name,
                nodes=listed(members.nodes),
            ),
            where=min(taken),
            next=hint,
        )
