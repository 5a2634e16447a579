"""Detects a host's addresses from the deployment file and the host facts."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping

from redkeep.errors import SpecError
from redkeep.messages import tr
from redkeep.model.deploymentfile.hosts import HostSpec, network_of
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.network.privateranges import is_private
from redkeep.model.topology import HostFacts, Unreachable
from redkeep.model.values import Value

LOOPBACK = "127.0.0.1"

#: Docker's default bridge, the same on every host that has it.
_DOCKER_BRIDGE = "172.17.0.1"


class HostAddresses(Value):
    """One host's addresses. Each is empty if it is not known or not needed."""

    private: str = ""
    public: str = ""
    network: str = ""
    #: Whether the public address is on one of the host's own interfaces (no NAT).
    direct: bool = False
    #: The source address of the host's traffic to the internet.
    outgoing_address: str = ""
    #: A message that says where the private address was found, if the deployment file does not set it.
    note: str = ""

    # addresses.py fills in the remaining fields.
    #: The address that servers and Sentinels announce, and that the Cluster bus uses.
    announce: str = ""
    #: A separate address for clients, if this version of Redis or Valkey supports one.
    client_announce: str = ""
    #: The addresses to listen on. The first one is also the source address of outgoing connections (as in Redis 6.2).
    bind: tuple[str, ...] = ()

    @property
    def for_clients(self) -> str:
        return self.client_announce or self.announce


def cidr(address: str) -> str:
    """Returns an address or range in CIDR notation."""
    return str(ipaddress.ip_network(address))


def detect_addresses(host: HostSpec, facts: HostFacts | None, announced: str = "") -> HostAddresses:
    """Returns the host's addresses from the deployment file, or else from its facts.

    ``announced`` is the address that the host's servers announce now. It is preferred, so that a new address on the
    host changes nothing.
    """
    private, note = host.private or "", ""
    if facts:
        if (
            private
            and facts.addresses
            and private not in (*facts.addresses, facts.outgoing_address, LOOPBACK)
        ):
            raise SpecError(
                tr("{private} is not an address of {host}", private=private, host=host.name),
                where=f"hosts: {host.name}: private",
                next=tr(
                    "the host has {addresses}: write one of these, or remove the key `private`",
                    addresses=", ".join(facts.addresses),
                ),
            )
        if not private and (private := _private_address(facts, announced)):
            source = (
                tr("the source of its default route")
                if private == facts.outgoing_address
                else tr("its only private address")
            )
            note = tr(
                "{host}: address {private} was found on the host ({source})",
                host=host.name,
                private=private,
                source=source,
            )
    public_on_host = [a for a in facts.addresses if _is_usable(a) and not is_private(a)] if facts else []
    public = host.public or (private if private and not is_private(private) else "")
    if not public and (announced in public_on_host or len(public_on_host) == 1):
        public = announced if announced in public_on_host else public_on_host[0]
    return HostAddresses(
        private=private,
        public=public,
        network=host.network_name or (network_of(private) if private else ""),
        direct=bool(public) and public in (private, *public_on_host),
        outgoing_address=facts.outgoing_address if facts else "",
        note=note,
    )


def with_network_zones(spec: Spec, facts: Mapping[str, HostFacts | Unreachable]) -> Spec:
    """If the hosts are in several networks (usually clouds), uses the network as the zone of hosts that have no zone."""
    known = {name: f for name, f in facts.items() if isinstance(f, HostFacts)}
    networks = {h.name: detect_addresses(h, known.get(h.name)).network for h in spec.hosts}
    if len(set(networks.values()) - {""}) < 2:
        return spec
    hosts = (h.model_copy(update={"zone": h.zone or networks[h.name]}) for h in spec.hosts)
    return spec.model_copy(update={"hosts": tuple(hosts)})


def _private_address(facts: HostFacts, announced: str) -> str:
    """Returns the address at which other hosts of the same network reach this host.

    This is usually the source address of the default route. If that address is public and the host has exactly one
    private address, the host has a second interface for the private network.
    """
    usable = [address for address in facts.addresses if _is_usable(address)]
    outgoing = facts.outgoing_address if facts.outgoing_address in usable else ""
    privates = [address for address in usable if is_private(address)]
    if announced in privates:
        return announced
    if outgoing and (is_private(outgoing) or len(privates) != 1):
        return outgoing
    return privates[0] if len(privates) == 1 else ""


def _is_usable(address: str) -> bool:
    parsed = ipaddress.ip_address(address)
    return not (parsed.is_loopback or parsed.is_link_local or address == _DOCKER_BRIDGE)
