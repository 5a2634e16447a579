"""Looks up the hosts' ``dns`` names. A name might exist only inside a cloud, or only outside it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from redkeep.hosts.base import Host
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import NameLookup
from redkeep.model.grouping import by_key
from redkeep.model.network.privateranges import is_loopback
from redkeep.observe.vantages import resolve_on
from redkeep.observe.visits import resolve_host
from redkeep.planning.network.addresses import AddressPlan
from redkeep.planning.network.probes import HERE

#: Lets a resolver ask its second name server.
_LIMIT_SECONDS = 8
#: Proxies such as Clash answer every name with an address of 198.18.0.0/15.
_PLACEHOLDERS = ("198.18.", "198.19.")


async def look_up_names(
    spec: Spec, addresses: AddressPlan, hosts: Mapping[str, Host], vantages: Mapping[str, Host]
) -> tuple[NameLookup, ...]:
    """Asks this computer, the ``vantages``, and for private applications one of the reachable ``hosts``."""

    def addresses_of(name: str) -> tuple[str, ...]:
        own = addresses[name]
        login = (
            hosts[name].peer if name in hosts and not own.public else ""
        )  # behind a NAT, the only evidence
        return tuple(dict.fromkeys(filter(None, (own.for_clients, own.private, own.public, login))))

    async def look_up(name: str, owners: list[str]) -> NameLookup:
        inside = sorted(hosts, key=owners.__contains__)[:1] if spec.clients == "private" else []
        places = {HERE: None, **{host: hosts[host] for host in inside if not spec.is_local}, **vantages}
        found = await asyncio.gather(*(_answer(host, name) for host in places.values()))
        answers = {
            place: ips
            for place, ips in zip(places, found, strict=True)
            # /etc/hosts gives a host's own name a loopback address.
            if not (ips and place in owners and all(map(is_loopback, ips)))
        }
        return NameLookup(name, {owner: addresses_of(owner) for owner in owners}, answers)

    names = by_key((name, host.name) for host in spec.hosts for name in host.dns)
    return tuple(await asyncio.gather(*(look_up(*each) for each in names.items())))


async def _answer(host: Host | None, name: str) -> tuple[str, ...] | None:
    try:
        found = await asyncio.wait_for(resolve_on(host, name) if host else resolve_host(name), _LIMIT_SECONDS)
    except TimeoutError:
        return None
    return None if any(address.startswith(_PLACEHOLDERS) for address in found) else tuple(found)
