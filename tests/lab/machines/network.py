"""Two clouds and an internet, as network namespaces.

Ports are routed with proxy ARP, not bridged, so that every packet, within a cloud too, crosses the router's
forward hook, which applies the security group and the faults. Each host has a private address. Its public
address exists only on the router (1:1 NAT), as in a real cloud.
"""

from __future__ import annotations

import json
import socket
import struct
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import NamedTuple

from tests.lab.errors import output_of
from tests.lab.facts import (
    CLIENT,
    CLIENT_ADDRESS,
    INTERNET,
    MAKERS_SERVER,
    PACKAGE_SERVER,
    PRIVATE_NETS,
    PUBLIC_NET,
    ROUTER_ADDRESSES,
    ROUTERS,
    Cloud,
    Host,
)

from .namespaces import SMALL_TCP_TABLES, call_in_network, network_path, within_lab

_SERVICES = (
    range(6379, 6391),
    range(7000, 7011),
    range(16379, 16391),
    range(17000, 17011),
    range(26379, 26385),
)
OPEN_PORTS = (22, *chain.from_iterable(_SERVICES))
"""Ports that the security group opens to the internet by default."""


class Sent(NamedTuple):
    """The bytes of the IP packets that a host has sent since the lab started."""

    #: to the public addresses of hosts, also in its own cloud
    hosts: int
    #: to the client and the package servers
    outside: int
    #: to private addresses
    private: int


class Network:
    """The wires, routers and addresses of one lab."""

    def __init__(self, keeper: int, hosts: Mapping[str, Host]) -> None:
        self._keeper = keeper
        self._hosts = hosts
        self.mbit: float = 0
        self.limited_targets = f"{PUBLIC_NET}.0/24"

    def build(self) -> None:
        """Creates the network, except for the hosts' namespaces, which are created at each boot."""
        self._create_namespaces(INTERNET, *ROUTERS.values(), CLIENT)
        bridge = ["link add br0 type bridge", "link set br0 up", f"address add {PACKAGE_SERVER}/24 dev br0"]
        self.ip(INTERNET, bridge)
        members = {ROUTERS[cloud]: ROUTER_ADDRESSES[cloud] for cloud in ROUTERS}
        for name, address in {CLIENT: CLIENT_ADDRESS, **members}.items():
            wire = f"link add to-{name} type veth peer name wan netns {name}"
            self.ip(INTERNET, [wire, f"link set to-{name} master br0 up"])
            self.ip(name, [f"address add {address}/24 dev wan", "link set wan up"])
        for cloud in ROUTERS:
            self._build_router(cloud, [host for host in self._hosts.values() if host.cloud == cloud])

    def plug_in(self, host: Host) -> None:
        """Gives a host a new network namespace, so that no retransmitting socket survives a reboot."""
        router, gateway = ROUTERS[host.cloud], f"{PRIVATE_NETS[host.cloud]}.1"
        port = f"v{host.name}"
        script = f"""
ip -n {router} link delete {port} 2>/dev/null
ip netns delete {host.name} 2>/dev/null
set -e
nsenter --net=/run/netns/{router} sh -c '{SMALL_TCP_TABLES}; ip netns add {host.name}'
ip -n {router} link add {port} type veth peer name eth0 netns {host.name}
"""
        output_of(within_lab(self._keeper, "sh", "-c", script))
        self.ip(
            host.name,
            [
                "link set lo up",
                f"address add {host.private}/24 dev eth0",
                "link set eth0 up",
                f"route add default via {gateway}",
            ],
        )
        self.sysctl(router, {f"net.ipv4.neigh.{port}.proxy_delay": 0})
        self.ip(router, [f"link set {port} up", f"route add {host.private}/32 dev {port} src {gateway}"])
        if self.mbit:
            self.shape(host.name)

    def shape(self, name: str) -> None:
        """Limits what a host sends to the ``limited_targets`` to ``mbit``.

        The queue is on the host's interface, because hairpin traffic does not pass the router's ``wan``.
        """
        script = "tc qdisc delete dev eth0 root 2>/dev/null; set -e"
        if self.mbit:
            script += f"""
tc qdisc add dev eth0 root handle 1: htb
tc class add dev eth0 parent 1: classid 1:1 htb rate 10gbit quantum 60000
tc qdisc add dev eth0 parent 1:1 tbf rate {self.mbit}mbit burst 16k latency 200ms
tc filter add dev eth0 parent 1: protocol ip u32 match ip dst {self.limited_targets} flowid 1:1
"""
        output_of(within_lab(self._keeper, "ip", "netns", "exec", name, "sh", "-c", script))

    def sent(self, host: Host) -> Sent:
        argv = ["ip", "netns", "exec", ROUTERS[host.cloud], "nft", "--json", "list", "counters"]
        rows = json.loads(output_of(within_lab(self._keeper, *argv)))["nftables"]
        counts = {row["counter"]["name"]: row["counter"]["bytes"] for row in rows if "counter" in row}
        return Sent(*(counts[f"{host.name}_{kind}"] for kind in Sent._fields))

    def readdress(self, before: Sequence[Host], after: Sequence[Host]) -> None:
        """Moves addresses among hosts of one cloud. Their open connections end."""
        router, gateway = ROUTERS[before[0].cloud], f"{PRIVATE_NETS[before[0].cloud]}.1"
        rules = [f"delete element inet lab inward {{ {host.public} }}" for host in before]
        rules += [f"delete element inet lab outward {{ {host.private} }}" for host in before]
        rules += [f"add element inet lab inward {{ {host.public} : {host.private} }}" for host in after]
        rules += [f"add element inet lab outward {{ {host.private} : {host.public} }}" for host in after]
        self.nft(router, "\n".join([*rules, ""]))
        for old, new in zip(before, after, strict=True):
            if old.private != new.private:
                addresses = [
                    f"address del {old.private}/24 dev eth0",
                    f"address add {new.private}/24 dev eth0",
                ]
                self.ip(new.name, [*addresses, f"route replace default via {gateway}"])
                self.ip(router, [f"route replace {new.private}/32 dev v{new.name} src {gateway}"])
        call_in_network(network_path(self._keeper, router), _forget_connections)

    def ip(self, name: str, commands: Iterable[str]) -> None:
        """Runs iproute2 commands in a namespace, as one process."""
        argv = within_lab(self._keeper, "ip", "-n", name, "-batch", "-")
        output_of(argv, stdin="\n".join(commands) + "\n")

    def nft(self, name: str, commands: str) -> None:
        """Runs nftables commands in a namespace, as one transaction."""
        argv = within_lab(self._keeper, "ip", "netns", "exec", name, "nft", "-f", "-")
        output_of(argv, stdin=commands)

    def sysctl(self, name: str, values: Mapping[str, int]) -> None:
        """Sets kernel parameters of a namespace."""
        settings = [f"{key}={value}" for key, value in values.items()]
        output_of(within_lab(self._keeper, "ip", "netns", "exec", name, "sysctl", "-qw", *settings))

    def _create_namespaces(self, *names: str) -> None:
        script = "set -e; for name; do ip netns add $name; ip -n $name link set lo up; done"
        output_of(within_lab(self._keeper, "sh", "-c", script, "sh", *names))

    def _build_router(self, cloud: Cloud, hosts: list[Host]) -> None:
        router, net = ROUTERS[cloud], PRIVATE_NETS[cloud]
        self.sysctl(
            router,
            {
                "net.ipv4.ip_forward": 1,
                "net.ipv4.conf.all.send_redirects": 0,
                "net.ipv4.conf.default.send_redirects": 0,
                "net.ipv4.conf.default.proxy_arp": 1,
            },
        )
        public = [f"address add {host.public}/32 dev wan" for host in hosts]
        self.ip(router, [f"address add {net}.1/32 dev lo", f"route add unreachable {net}.0/24", *public])
        self.nft(router, _ruleset(net, hosts) + _counters(net, hosts))


def _forget_connections() -> None:
    """Empties the router's table of translated connections, as ``conntrack -F`` does (IPCTNL_MSG_CT_DELETE)."""
    netfilter, delete, request_with_reply = 12, (1 << 8) | 2, 5
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, netfilter) as kernel:
        kernel.send(struct.pack("=IHHIIBBH", 20, delete, request_with_reply, 1, 0, socket.AF_INET, 0, 0))
        if error := struct.unpack_from("=i", kernel.recv(4096), 16)[0]:
            raise OSError(-error, "the router's connections cannot be deleted")


def _counters(net: str, hosts: list[Host]) -> str:
    """Returns the rules for ``Sent``. They come before NAT, so they see the address that the host has used."""
    targets = {
        "outside": f"{{ {CLIENT_ADDRESS}, {PACKAGE_SERVER}, {MAKERS_SERVER} }}",
        "hosts": f"{PUBLIC_NET}.0/24",
        "private": f"{net}.0/24",
    }
    rules = "add chain inet lab sent { type filter hook prerouting priority raw; }\n"
    for host in hosts:
        for kind, target in targets.items():
            counter, match = f"{host.name}_{kind}", f'iifname "v{host.name}" ip daddr {target}'
            rules += f"add counter inet lab {counter}\n"
            rules += f"add rule inet lab sent {match} counter name {counter} accept\n"
    return rules


def _ruleset(net: str, hosts: list[Host]) -> str:
    """Returns the router's rules: 1:1 NAT, then faults, then the security group.

    As in real clouds, a host that connects to a public address in its own cloud gets its public source address
    (hairpin). Faults come before `established`, so that they also affect open connections.
    """
    add = "add element inet lab"
    inward = "".join(f"{add} inward {{ {host.public} : {host.private} }}\n" for host in hosts)
    outward = "".join(f"{add} outward {{ {host.private} : {host.public} }}\n" for host in hosts)
    ports = ", ".join(map(str, OPEN_PORTS))
    return f"""
table inet lab {{
  map inward {{ type ipv4_addr : ipv4_addr; }}
  map outward {{ type ipv4_addr : ipv4_addr; }}
  set open_ports {{ type inet_service; elements = {{ {ports} }}; }}
  set closed_ports {{ type ipv4_addr . inet_service; }}
  set cut {{ type ipv4_addr; }}
  set cut_pairs {{ type ipv4_addr . ipv4_addr; }}
  chain prerouting {{
    type nat hook prerouting priority dstnat;
    dnat ip to ip daddr map @inward
  }}
  chain postrouting {{
    type nat hook postrouting priority srcnat;
    oifname "wan" snat ip to ip saddr map @outward
    ct status dnat ip saddr {net}.0/24 snat ip to ip saddr map @outward
  }}
  chain loss {{ }}
  chain clouds {{ }}
  chain forward {{
    type filter hook forward priority filter; policy drop;
    ip saddr @cut drop
    ip daddr @cut drop
    ip saddr . ip daddr @cut_pairs drop
    jump clouds
    jump loss
    ct state established,related accept
    ct status dnat ip daddr . tcp dport @closed_ports drop
    ct status dnat tcp dport @open_ports accept
    ct status dnat icmp type echo-request accept
    iifname "v*" oifname "wan" accept
    iifname "v*" oifname "v*" ct status & dnat == 0 accept
  }}
}}
{inward}{outward}"""
