"""Judges the key ``allow_from``: whether it admits an address, and which of its entries can admit no application."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from redkeep.messages import tr
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.network.privateranges import PRIVATE_RANGES, is_private, is_public
from redkeep.model.topology import HostFacts
from redkeep.planning.network.addresses import AddressPlan


def covers(entries: Iterable[str], address: str) -> bool:
    return any(ip_address(address) in ip_network(entry) for entry in entries)


def unusable_entries(spec: Spec, addresses: AddressPlan, facts: Mapping[str, HostFacts]) -> Iterator[str]:
    """Yields a warning for each entry that cannot be the source of a connection to the addresses that clients get."""
    given = [host.for_clients for host in addresses.hosts.values() if host.for_clients]
    if not given or spec.is_on_loopback:
        return
    own = {a for host in addresses.hosts.values() for a in (host.private, host.public) if a}
    own |= {address for host in facts.values() for address in host.addresses}
    for entry in spec.allow_from:
        network = ip_network(entry)
        first, last = str(network[0]), str(network[-1])
        if network.is_loopback:
            if len(spec.allow_from) > 1 or not (spec.endpoint or len(spec.hosts) == 1):
                yield tr(
                    "{entry} in allow_from admits no other computer. The deployment's own hosts may always connect",
                    entry=entry,
                )
        elif network.is_multicast or (network.version == 4 and network.is_reserved):
            yield tr(
                "{entry} in allow_from admits nothing: no connection comes from such an address", entry=entry
            )
        elif not network.prefixlen or (first == last and first in own):
            continue
        elif all(ip_address(address).version != network.version for address in given):
            yield tr(
                "{entry} in allow_from is an IPv{version} address, and cannot connect to those that clients get, "
                "such as {example}",
                entry=entry,
                version=network.version,
                example=given[0],
            )
        elif (
            all(map(is_private, given)) and is_public(first) and is_public(last) and not _has_private(network)
        ):
            yield tr(
                "{entry} in allow_from is a public address, but clients get private ones, such as {example}. "
                "Connections to those come from the application's private address, so list that one. For "
                "applications on the internet, write clients: public",
                entry=entry,
                example=given[0],
            )
        elif all(map(is_public, given)) and is_private(first) and is_private(last):
            yield tr(
                "{entry} in allow_from is a private address, but clients get public ones, such as {example}. "
                "Connections to those usually come from the application's public address, also within one cloud, so "
                "list that one",
                entry=entry,
                example=given[0],
            )


def _has_private(network: IPv4Network | IPv6Network) -> bool:
    return any(network.overlaps(each) for each in PRIVATE_RANGES)
