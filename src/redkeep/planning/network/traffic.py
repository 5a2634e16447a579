"""What the nodes of an idle deployment send over public addresses. ``python -m bench.poor`` compares it with real bytes."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.model.deploymentfile.spec import Spec
from redkeep.planning.hostfiles.events import is_watched, tick_seconds
from redkeep.planning.network.addresses import AddressPlan
from redkeep.planning.placement.assignment import PlacedNode, Placement

MONTH_S = 30 * 86400
#: Bytes of the IP and TCP headers of a packet, of a TLS record's frame, and of a new TLS connection with a login.
_HEADERS, _TLS_FRAME, _TLS_CONNECT = 52, 22, 6600
#: Bytes of a reply to INFO, of its section on replication, and of a Sentinel's hello message.
_INFO, _INFO_REPLICATION, _HELLO = 6000, 700, 150
#: Bytes of a message on the Cluster bus, and of its entry for one other node (clusterMsg in cluster.h).
_BUS_MESSAGE, _GOSSIP = 2256, 104

#: two nodes, and the bytes per second between them
_Flow = tuple[PlacedNode, PlacedNode, float]


def monthly_bytes(spec: Spec, placement: Placement, addresses: AddressPlan, *, tls: bool) -> int:
    """Returns the sum over all hosts. Behind a NAT, the nodes of one host also use its public address."""
    if addresses.address_mode not in ("public", "hairpin"):
        return 0
    flows = _flows(spec, placement, tls=tls)
    return int(
        MONTH_S * sum(rate for a, b, rate in flows if a.host != b.host or addresses.uses_hairpin(a.host))
    )


def _flows(spec: Spec, placement: Placement, *, tls: bool) -> Iterator[_Flow]:
    def sent(*messages: int) -> int:
        """Each message answers the one before. The last gets an acknowledgement of its own."""
        return sum(size + _HEADERS * (1 + size // 1448) + _TLS_FRAME * tls for size in messages) + _HEADERS

    sentinels, servers = placement.sentinels, placement.servers
    # Each minute, the hosts' timers connect to compare offsets.
    connect = _TLS_CONNECT if tls else 10 * _HEADERS
    timers = connect + _INFO_REPLICATION + (2 * (connect + _INFO) if spec.backup and spec.backup.every else 0)
    if is_watched(spec):  # hostscripts/events.sh
        timers += (connect + _INFO_REPLICATION) * 60 // tick_seconds(spec)
    for primary, *replicas in placement.shards:
        # A report each second, a ping each ten, and the hello messages that the primary has got.
        rate = sent(40) + sent(14) / 10 + len(sentinels) * sent(_HELLO) / 2 + timers / 60
        yield from ((primary, replica, rate) for replica in replicas)
    for sentinel in sentinels:
        # A ping each second and a hello each two. From servers also INFO each ten, and the hellos of all Sentinels.
        rate, hellos = sent(14, 7) + sent(_HELLO, 4) / 2, len(sentinels) * sent(_HELLO) / 2
        yield from ((sentinel, other, rate) for other in sentinels if other != sentinel)
        for server in servers:  # a replica passes on its primary's hellos too
            yield (
                sentinel,
                server,
                rate + sent(14, _INFO) / 10 + hellos * (1 if server.initial_role == "primary" else 2),
            )
    if spec.mode == "cluster" and (others := len(servers) - 1):
        size = _BUS_MESSAGE + _GOSSIP * min(others - 1, max(3, len(servers) // 10))
        # A node pings some node each second, and each node of which it has not heard for half the timeout. Gossip
        # lengthens that to about 0.6 (measured with 3 to 18 nodes).
        pings = max(1 / others, 1000 / (0.6 * spec.timing.detection_ms))
        yield from ((a, b, pings * sent(size, size)) for a in servers for b in servers if a != b)
