"""Repairs of announced addresses: each server and Sentinel announces the address at which it answered."""

from __future__ import annotations

from redkeep.doctor.repairs.base import (
    IN_SENTINELS_FILE,
    AddressListed,
    LinkUp,
    Repair,
    RepairInput,
    Repairs,
    ServerCommand,
    config_set,
)
from redkeep.doctor.rulehelpers.addresses import announcing_peers, reachable_address, serves_remote
from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters
from redkeep.doctor.rulehelpers.logins import login_of, refusal
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.engine import Capability
from redkeep.model.topology import Address, NodeView
from redkeep.planning.analysis.advertised import advertised_addresses
from redkeep.planning.analysis.aliases import listed_address
from redkeep.planning.analysis.trust import is_loopback

#: Default of Redis and Valkey, used if CONFIG GET was refused.
_NODE_TIMEOUT_MS = 15_000

#: A replica announces its address when it connects. Afterwards it gets the missed writes from the backlog.
_RECONNECT: ServerCommand = ("CLIENT", "KILL", "TYPE", "master")


def repair_replicas(case: RepairInput) -> Repairs:
    """Repairs replica-announce-ip outside a Cluster. Includes primaries, which use it after a failover."""
    for node, view in case.checkup.servers:
        if view.cluster is None and (ip := reachable_address(case.checkup, node)):
            yield from _replica(case.checkup, node, view, ip)


def _replica(checkup: Checkup, node: Node, view: NodeView, ip: str) -> Repairs:
    port = number(node.setting("replica-announce-port")) or number(view.info.get("tcp_port"))
    configured = node.setting("replica-announce-ip")
    if configured is None or port != node.address.port:
        return
    primary = checkup.primary_of(node) if view.role == "replica" else None
    login = login_of(node)
    if primary and login and refusal(primary, login):
        return  # it could not authenticate again after a disconnect
    line = listed_address(checkup, primary, node) if primary else None
    announced = configured or (line.host if line else "")
    if not announced or announced == ip or not is_unusable(checkup, Address(announced, port), node):
        if announcing_peers(checkup, node):
            why = f"announce {ip} as its replica address, as the others do"
            commands, keeps = config_set(node, ("replica-announce-ip", ip))
            yield Repair("announce-differs", node.name, why, commands, keeps)
        yield from _reconnect(node, view, primary, Address(configured, port))
        return
    commands, keeps = config_set(node, ("replica-announce-ip", ip))
    undo, _ = config_set(node, ("replica-announce-ip", configured))
    watching = tuple(
        sentinel.name
        for sentinel, sentinel_view in checkup.sentinels
        if any(
            primary is (checkup.by_id(entry.settings.get("runid", "")) or checkup.at(entry.address))
            for entry in sentinel_view.monitored
        )
    )
    settled = LinkUp(node.name, primary.name, Address(ip, port), watching) if primary else None
    yield Repair(
        rule_of(Address(announced, port)),
        node.name,
        f"announce {ip} instead of {announced}, which others cannot use",
        (*commands, _RECONNECT) if primary else commands,
        keeps,
        settled=settled,
        undo=(*undo, _RECONNECT) if primary else undo,
    )


def _reconnect(node: Node, view: NodeView, primary: Node | None, wanted: Address) -> Repairs:
    """Reconnects a replica whose announced address has not taken effect yet."""
    if primary is None or primary.live_view is None or not wanted.host or not view.link_up:
        return
    if wanted not in [line.address for line in primary.live_view.replicas]:
        yield Repair(
            "announce-differs",
            node.name,
            f"reconnect to {primary.name} and announce {wanted.host}",
            (_RECONNECT,),
            "the setting is already in place",
            settled=LinkUp(node.name, primary.name, wanted),
        )


def repair_sentinels(case: RepairInput) -> Repairs:
    """Repairs Sentinels that announce an unusable address. SENTINEL CONFIG SET exists since 6.2."""
    for node, view in case.checkup.sentinels:
        ip = reachable_address(case.checkup, node)
        if not ip or not view.engine.supports(Capability.SENTINEL_HOSTNAMES):
            continue
        announced = [
            h
            for h in advertised_addresses(case.checkup)
            if h.sentinel and case.checkup.by_id(h.identity) is node
        ]
        bad = {h.address: h.advertisers for h in announced if is_unusable(case.checkup, h.address, node)}
        address = next(iter(bad), None)
        if address is None or address.port != node.address.port or address.host == ip:
            continue
        listing = tuple(sorted({n.name for h in announced if h.audience == "clients" for n in h.advertisers}))
        yield Repair(
            rule_of(address),
            node.name,
            f"announce {ip} instead of {address.host}, which other nodes cannot use",
            (("SENTINEL", "CONFIG", "SET", "announce-ip", ip),),
            IN_SENTINELS_FILE,
            settled=AddressListed(Address(ip, address.port), listing) if listing else None,
        )


def repair_cluster_nodes(case: RepairInput) -> Repairs:
    """Repairs the addresses of Cluster nodes, but only if every node answered, so that its address is known to work."""
    for cluster in clusters(case.checkup):
        alive = {
            i
            for i, lines in cluster.lines.items()
            if not all(n.flags & {"noaddr", "handshake"} for _, n in lines)
        }
        if alive - cluster.ids.keys():
            continue
        client_only = all(
            v.engine.supports(Capability.CLIENT_ADDRESS) for n, _ in cluster.members if (v := n.live_view)
        )
        for node_id, nodes in cluster.ids.items():
            if len(nodes) == 1 and (ip := reachable_address(case.checkup, nodes[0])):
                yield from _cluster_node(case.checkup, cluster, node_id, ip, client_only)


def _cluster_node(checkup: Checkup, cluster: Cluster, node_id: str, ip: str, client_only: bool) -> Repairs:
    """``client_only``: all nodes support a separate address for clients, which is safer to change than that of the
    bus.
    """
    node = cluster.ids[node_id][0]
    announced = {
        h.address
        for h in advertised_addresses(checkup)
        if h.identity == node_id and h.source.startswith("CLUSTER")
    }
    bad = next((a for a in sorted(announced, key=str) if is_unusable(checkup, a, node)), None)
    if bad is None or bad.port != node.address.port:
        return
    family = "ipv6" if ":" in ip else "ipv4"
    setting = f"cluster-announce-client-{family}" if client_only else "cluster-announce-ip"
    before = node.setting(setting)
    if before is None or before == ip:
        return
    commands, keeps = config_set(node, (setting, ip))
    undo, _ = config_set(node, (setting, before))
    others = tuple(n.name for n, _ in cluster.members if n is not node)
    yield Repair(
        rule_of(bad),
        node.name,
        f"advertise {ip} instead of {bad.host}, which clients cannot use",
        commands,
        keeps,
        stage="settings" if client_only else "in-turn",
        settled=AddressListed(Address(ip, bad.port), others) if others else None,
        undo=undo,
        # the bus uses this address, too: after the node timeout, the others would regard the node as down
        within=None if client_only else number(node.setting("cluster-node-timeout"), _NODE_TIMEOUT_MS) / 1000,
    )


def is_unusable(checkup: Checkup, address: Address, owner: Node) -> bool:
    """Whether the address fails to reach its owner from at least one vantage point."""
    if is_loopback(address.host):
        return serves_remote(checkup)
    for vantage in checkup.vantages.values():
        visit = vantage.visits.get(address)
        if visit is None or visit.outcome == "untried":
            continue
        answering = checkup.by_id(visit.run_id) if visit.run_id else None
        if not visit.connects or visit.ping.startswith("DENIED") or answering not in (None, owner):
            return True
    return False


def rule_of(address: Address) -> str:
    """Returns the ID of the rule that reports this unusable address."""
    return "announce-loopback" if is_loopback(address.host) else "announce-unroutable"
