"""Checks that Redkeep's firewall (``planning/firewall/rules.py``) lets the old nodes reach each other.

The firewall is loaded before the first node is replaced, and admits one private and one public address of each host.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.network.privateranges import is_loopback, is_public
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired
from redkeep.planning.network.networks import LOOPBACK, detect_addresses


def check_peer_addresses(desired: Desired, observed: Observed) -> None:
    """Raises ``RefusedError`` if old nodes use an address of a host that the deployment file does not have."""
    spec, facts = desired.spec, observed.facts
    bound = {address for node in desired.nodes for address in node.network.bind}
    if bound <= {LOOPBACK} or not (spec.mode == "cluster" or spec.allow_from):
        return
    admitted = {node.network.announce for node in desired.nodes} | bound
    for host in spec.hosts:
        detected = detect_addresses(host, facts.get(host.name))
        admitted |= {detected.private, detected.public}
    is_one_host = len({node.host for node in desired.nodes}) == 1
    edits = {}
    for name, address in _addresses_in_use(desired, observed):
        is_own = name in facts and address in facts[name].addresses
        if address in admitted or is_loopback(address) or (is_own and is_one_host):
            continue
        try:
            parsed = ipaddress.ip_address(address)
        except ValueError:  # a host name, or not known yet
            continue
        if spec.mode == "cluster" or not any(parsed in ipaddress.ip_network(s) for s in spec.allow_from):
            key = "private" if is_own and not is_public(address) else "public"
            edits[address] = tr("`{key}: {address}` for host {name}", key=key, address=address, name=name)
    if edits:
        has_public = spec.clients != "public" and any(map(is_public, edits))
        raise RefusedError(
            tr(
                "the servers reach each other at {addresses}, which the deployment file does not have, "
                "so Redkeep's firewall would separate them; nothing was changed",
                addresses=", ".join(edits),
            ),
            where=spec.name,
            next=tr("write {value}", value=", ".join(edits.values()))
            + (
                tr(". If applications use public addresses too, write `clients: public`")
                if has_public
                else ""
            ),
        )


def _addresses_in_use(desired: Desired, observed: Observed) -> Iterator[tuple[str, str]]:
    """Yields the host of each old server, with each address at which another server reaches that server."""
    views = desired.answering_servers(observed)
    old = [(node, view) for node, view in views if node.name in observed.adopted]
    for node, view in old:
        for _, other in views:
            if view.cluster and other.cluster:
                if entry := other.cluster.by_id(view.cluster.my_id):
                    yield node.host, entry.address.host
            elif view.role == "primary" and other.primary and other.link_up:
                yield node.host, other.primary.host
