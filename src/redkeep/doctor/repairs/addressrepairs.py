"""Repairs that make a server or Sentinel announce the address at which it answered this check.

A finding reports one wrong address, such as 127.0.0.1. Several nodes might announce that address, and other nodes pass
it on. So these repairs examine all nodes, not only the node in the finding.
"""

from __future__ import annotations

from redkeep.doctor.repairs.conditions import AddressListed, LinkUp
from redkeep.doctor.repairs.repair import (
    SAVED_BY_SENTINEL,
    Repair,
    RepairInput,
    Repairs,
    ServerCommand,
    config_set,
)
from redkeep.doctor.rulehelpers.addresses import announcing_peers, reachable_address, serves_other_hosts
from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters
from redkeep.doctor.rulehelpers.logins import replication_login, why_login_refused
from redkeep.doctor.rulehelpers.timeouts import node_timeout_ms
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.engine.versions import Capability
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.slots import to_ranges
from redkeep.model.topology import Address, NodeView
from redkeep.observe.advertised import advertised_addresses
from redkeep.observe.aliases import listed_address

#: A replica announces its address when it connects. Afterwards it gets the missed writes from the backlog.
_RECONNECT: ServerCommand = ("CLIENT", "KILL", "TYPE", "master")


def repair_replicas(inputs: RepairInput) -> Repairs:
    """Repairs replica-announce-ip outside a Cluster. Primaries need it too: a failover makes them replicas."""
    for node, view in inputs.checkup.servers:
        if view.cluster is None and (ip := reachable_address(inputs.checkup, node)):
            yield from _repair_replica(inputs.checkup, node, view, ip)


def _repair_replica(checkup: Checkup, node: Node, view: NodeView, ip: str) -> Repairs:
    """Yields at most one repair that makes the server announce ``ip``, or announce its configured address again."""
    port = number(node.setting("replica-announce-port")) or number(view.info.get("tcp_port"))
    configured = node.setting("replica-announce-ip")
    if configured is None or port != node.address.port:
        return
    primary = checkup.primary_of(node) if view.role == "replica" else None
    if primary and (login := replication_login(node)) and why_login_refused(primary, login):
        return  # it could not authenticate again after a disconnect
    known_as = listed_address(checkup, primary, node) if primary else None
    announced = configured or (known_as.host if known_as else "")
    commands, how_saved = config_set(node, ("replica-announce-ip", ip))
    if announced not in ("", ip) and is_unusable(checkup, Address(announced, port), node):
        undo, _ = config_set(node, ("replica-announce-ip", configured))
        sentinels = dict.fromkeys(
            sentinel.name
            for sentinel, entry in checkup.monitored
            if primary is (checkup.by_id(entry.settings.get("runid", "")) or checkup.at(entry.address))
        )
        yield Repair(
            rule_for_address(Address(announced, port)),
            node.name,
            tr("announce {ip} instead of {announced}, which others cannot use", ip=ip, announced=announced),
            (*commands, _RECONNECT) if primary else commands,
            how_saved,
            confirmation=LinkUp(node.name, primary.name, Address(ip, port), tuple(sentinels))
            if primary
            else None,
            undo=(*undo, _RECONNECT) if primary else undo,
        )
    elif announcing_peers(checkup, node):
        why = tr("announce {ip} as its replica address, as the others do", ip=ip)
        yield Repair("announce-differs", node.name, why, commands, how_saved)
    elif configured and view.link_up and primary and primary.live_view:
        wanted = Address(configured, port)
        if wanted not in [replica.address for replica in primary.live_view.replicas]:
            why, how_saved = (
                tr(
                    "reconnect to {primary} and announce {configured}",
                    primary=primary.name,
                    configured=configured,
                ),
                tr("no setting changes"),
            )
            confirmation = LinkUp(node.name, primary.name, wanted)
            yield Repair(
                "announce-differs", node.name, why, (_RECONNECT,), how_saved, confirmation=confirmation
            )


def repair_sentinels(inputs: RepairInput) -> Repairs:
    """Repairs Sentinels that announce an unusable address. SENTINEL CONFIG SET exists since 6.2."""
    checkup = inputs.checkup
    for node, view in checkup.sentinels:
        ip = reachable_address(checkup, node)
        if not ip or not view.engine.supports(Capability.SENTINEL_HOSTNAMES):
            continue
        announced = [
            a for a in advertised_addresses(checkup) if a.sentinel and checkup.by_id(a.identity) is node
        ]
        unusable = next((a.address for a in announced if is_unusable(checkup, a.address, node)), None)
        if unusable is None or unusable.port != node.address.port or unusable.host == ip:
            continue
        listing = tuple(sorted({n.name for a in announced if a.audience == "clients" for n in a.advertisers}))
        yield Repair(
            rule_for_address(unusable),
            node.name,
            tr("announce {ip} instead of {host}, which other nodes cannot use", ip=ip, host=unusable.host),
            (("SENTINEL", "CONFIG", "SET", "announce-ip", ip),),
            SAVED_BY_SENTINEL,
            confirmation=AddressListed(Address(ip, unusable.port), listing) if listing else None,
        )


def repair_cluster_nodes(inputs: RepairInput) -> Repairs:
    """Repairs the addresses of Cluster nodes, but only if every node answered. That proves that the new addresses work."""
    for cluster in clusters(inputs.checkup):
        member_ids = {line.id for line in cluster.distinct_lines if not line.flags & {"noaddr", "handshake"}}
        if member_ids - cluster.members_by_id.keys():
            continue
        for node_id, nodes in cluster.members_by_id.items():
            if len(nodes) == 1 and (ip := reachable_address(inputs.checkup, nodes[0])):
                yield from _repair_cluster_node(inputs.checkup, cluster, node_id, ip)


def _repair_cluster_node(checkup: Checkup, cluster: Cluster, node_id: str, ip: str) -> Repairs:
    node = cluster.members_by_id[node_id][0]
    announced = {
        a.address
        for a in advertised_addresses(checkup)
        if a.identity == node_id and a.source.startswith("CLUSTER")
    }
    unusable = next((a for a in sorted(announced, key=str) if is_unusable(checkup, a, node)), None)
    if unusable is None or unusable.port != node.address.port:
        return
    # changing only the address for clients is safer than changing the bus address, but all nodes must support that
    client_only = all(
        n.live_view and n.live_view.engine.supports(Capability.CLIENT_ADDRESS) for n, _ in cluster.members
    )
    family = "ipv6" if ":" in ip else "ipv4"
    setting = f"cluster-announce-client-{family}" if client_only else "cluster-announce-ip"
    before = node.setting(setting)
    if before is None or before == ip:
        return
    commands, how_saved = config_set(node, (setting, ip))
    undo, _ = config_set(node, (setting, before))
    others = tuple(n.name for n, _ in cluster.members if n is not node)
    ports = {view.me.bus_port for n, view in cluster.members if reachable_address(checkup, n) == ip}
    hint = tr(
        "let all nodes connect to the Cluster bus at {ip}, TCP ports {ports} (security group, firewall); "
        "then run the command again",
        ip=ip,
        ports=", ".join(map(str, to_ranges(ports))),
    )
    yield Repair(
        rule_for_address(unusable),
        node.name,
        tr("announce {ip} instead of {host}, which clients cannot use", ip=ip, host=unusable.host),
        commands,
        how_saved,
        stage="settings" if client_only else "in-turn",
        confirmation=AddressListed(Address(ip, unusable.port), others) if others else None,
        undo=undo,
        # The Cluster bus uses this address too. Undo a wrong address before the others regard the node as down.
        timeout_s=None if client_only else node_timeout_ms(node) / 1000,
        bus_id="" if client_only else node_id,
        hint="" if client_only else hint,
    )


def is_unusable(checkup: Checkup, address: Address, owner: Node) -> bool:
    """Whether a host that tested the address (a vantage point) could not reach the node ``owner`` there."""
    if is_loopback(address.host):
        return serves_other_hosts(checkup)
    for vantage in checkup.vantages.values():
        visit = vantage.visits.get(address)
        if visit is None or visit.outcome == "untried":
            continue
        answering = checkup.by_id(visit.run_id)
        if not visit.connects or visit.ping.startswith("DENIED") or answering not in (None, owner):
            return True
    return False


def rule_for_address(address: Address) -> str:
    """Returns the ID of the rule that reports this unusable address."""
    return "announce-loopback" if is_loopback(address.host) else "announce-unroutable"
