"""Decides which addresses each node binds and announces, and lists the traffic that crosses public networks.

A server announces the same address to peers and clients; only newer versions in Cluster mode can announce two. So if
an application or a server is in another network, all servers announce public addresses. Hosts in the same network
then reach each other through the provider's NAT (hairpin).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import field, replace
from typing import Any, Literal

from redkeep.errors import SpecError
from redkeep.messages import tr, tr_in
from redkeep.messages.lists import listed
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.network.privateranges import is_private
from redkeep.model.network.tlsstage import (
    ENCRYPTED,
    TlsStage,
)
from redkeep.model.topology import HostFacts, Unreachable
from redkeep.model.values import Value
from redkeep.planning.network.networks import LOOPBACK, HostAddresses, detect_addresses

#: Which addresses the servers announce. ``hairpin``: public addresses, although all hosts are in one network behind a
#: NAT. ``client-address``: private addresses to each other, and public addresses to clients.
AddressMode = Literal["private", "public", "hairpin", "client-address"]

_SERVER_TRAFFIC = {
    "cluster": tr("the Cluster bus and replication"),
    "sentinel": tr("replication and Sentinel messages"),
    "standalone": tr("replication"),
}


class NetworkDecisions(Value):
    """The decisions made when the deployment was created, as stored on its hosts.

    Applications depend on the addresses, so the decisions stay when hosts are added, removed or down. They change
    only if the deployment file changes, or if the other hosts cannot reach a new host by its private address.
    """

    address_mode: str
    #: the value of the key ``clients`` in the deployment file at that time: ``private`` or ``public``
    clients: str
    tls: bool
    #: host -> the address that its servers announce
    announced: Mapping[str, str] = field(default_factory=dict)
    tls_stage: TlsStage = ""
    #: host -> its recorded private address
    private: Mapping[str, str] = field(default_factory=dict)

    @property
    def public(self) -> bool:
        return self.address_mode in ("public", "hairpin")


class AddressPlan(Value):
    """The addresses that each host binds and announces, with explanations for the user."""

    hosts: Mapping[str, HostAddresses]
    address_mode: AddressMode
    #: the reason for the address mode
    why: str
    #: one line for each kind of traffic that uses public addresses
    public_traffic: tuple[str, ...]
    #: for the user: which addresses were detected on the hosts
    notes: tuple[str, ...] = ()
    #: for the user: how to switch to private addresses, if that seems possible
    suggestion: str = ""

    def __getitem__(self, host: str) -> HostAddresses:
        return self.hosts[host]

    def source_addresses(self, source: str, target: str) -> tuple[str, ...]:
        """Returns the source addresses that ``target`` might see when ``source`` connects to its announced address.

        Through a hairpin NAT this is the private or the public address, depending on the cloud.
        """
        sender, receiver = self.hosts[source], self.hosts[target]
        # The record of a host that is being removed does not have its network.
        same_network = sender.network == receiver.network or not (sender.network and receiver.network)
        private = sender.private if same_network else ""
        to_private_address = receiver.announce == receiver.private and receiver.private != receiver.public
        public = "" if to_private_address else sender.public
        return tuple(dict.fromkeys(address for address in (public, private) if address))

    def uses_hairpin(self, host: str) -> bool:
        """Whether traffic from the host to its own announced address goes through a NAT."""
        addrs = self.hosts[host]
        return addrs.announce == addrs.public and addrs.public != addrs.private and not addrs.direct


class TlsDecision(Value):
    """Whether TLS is on, and why."""

    on: bool
    why: str
    #: the traffic that uses public addresses without encryption, which the user must accept
    clear_text: tuple[str, ...] = ()
    #: for a running deployment that gets TLS: the form to plan for now, and the one that the file asks for
    stage: TlsStage = ""
    goal: TlsStage = ""
    #: whether ``tls: auto`` has just chosen, by the kind of the addresses
    is_by_addresses: bool = False


def plan_addresses(
    spec: Spec,
    facts: Mapping[str, HostFacts | Unreachable] | None = None,
    engine: Engine | None = None,
    decided: NetworkDecisions | None = None,
) -> AddressPlan:
    """Chooses the addresses of all hosts. Without ``engine``, assumes that a server can announce only one address.

    ``decided`` is ``None`` for a new deployment. A Cluster that announces public addresses keeps them even after an
    upgrade to a version that supports a separate client address. Otherwise, during the rolling restart, old nodes would
    give clients the private addresses of upgraded nodes (measured: such a client could not write for 16 s).

    Raises ``SpecError`` if a required address is neither in the deployment file nor found on the host. Unreachable
    hosts are not checked.
    """
    first_host = spec.hosts[0]
    if spec.is_on_loopback:
        loopback = HostAddresses(LOOPBACK, announce=LOOPBACK, bind=(LOOPBACK,))
        return AddressPlan(
            {first_host.name: loopback},
            "private",
            tr("everything is on this machine, and announces 127.0.0.1")
            if spec.is_local
            else tr("only 127.0.0.1, for applications on {host}", host=first_host.name),
            (),
        )
    facts = facts or {}
    reachable = {name: f for name, f in facts.items() if isinstance(f, HostFacts)}
    announced_before = decided.announced if decided else {}
    private_before = decided.private if decided else {}
    detected = {
        h.name: detect_addresses(h, reachable.get(h.name), announced_before.get(h.name, ""))
        for h in spec.hosts
    }
    new_hosts = [host for host in detected if host in reachable and host not in announced_before]
    if any(not detected[host].public for host in new_hosts):
        decided = None  # a new host has no public address, so the others might have to announce private ones
    mode, why = _choose_mode(spec, detected, engine, decided)
    # The addresses of an unreachable host cannot be detected now.
    _require_addresses(
        spec, {h: a for h, a in detected.items() if not isinstance(facts.get(h), Unreachable)}, mode
    )
    chosen = {
        host: _choose_addresses(addrs, mode, announced_before.get(host, ""))
        for host, addrs in detected.items()
    }
    # Otherwise a host that is only off would lose this address in the others' records and firewalls.
    chosen |= {
        host: replace(addrs, private=private_before.get(host, ""))
        for host, addrs in chosen.items()
        if host not in reachable and not addrs.private and addrs.announce == announced_before.get(host)
    }
    notes = tuple(addrs.note for addrs in detected.values() if addrs.note)
    suggestion = ""
    one_network_with_nat = len(_hosts_per_network(detected)) == 1 and not _no_host_behind_nat(detected)
    if mode != "private" and spec.clients == "private" and one_network_with_nat:
        suggestion = tr(
            "all hosts are in one network now. If all applications are there too, remove the key `public` "
            "from each host. Then servers announce private addresses"
        )
    return AddressPlan(chosen, mode, why, tuple(_public_traffic(spec, chosen, mode)), notes, suggestion)


def removed_host_addresses(entries: Mapping[str, Mapping[str, Any]]) -> dict[str, HostAddresses]:
    """Returns the recorded addresses of hosts that are no longer in the deployment file."""
    hosts = {}
    for name, record in entries.items():
        entry, announce = record.get("entry", {}), str(record.get("announce", ""))
        private, public = (str(record.get(key) or entry.get(key, "")) for key in ("private", "public"))
        bind = tuple(dict.fromkeys(a for a in (private, announce, LOOPBACK) if a))
        hosts[name] = HostAddresses(private, public, announce=announce, bind=bind)
    return hosts


def decide_tls(
    spec: Spec, address_plan: AddressPlan, engine: Engine, decided: NetworkDecisions | None = None
) -> TlsDecision:
    """Turns TLS on for all traffic or for none. Only ``tls: both`` gives a mix, on a running deployment."""
    decision = _wanted_tls(spec, address_plan, engine, decided)
    if decided is None or (decided.tls and not decided.tls_stage):
        return decision
    if decided.tls_stage == "only":
        return replace(decision, stage="only", goal="only")
    if not (decided.tls_stage or spec.tls == "both"):
        return decision
    stage = decided.tls_stage or "added"
    goal: TlsStage = "only" if spec.tls is True else "both" if decision.on else ""
    clear_text = () if goal == "only" else address_plan.public_traffic
    return TlsDecision(stage in ENCRYPTED, decision.why, clear_text, stage, goal)


def _wanted_tls(
    spec: Spec, address_plan: AddressPlan, engine: Engine, decided: NetworkDecisions | None
) -> TlsDecision:
    public_traffic = address_plan.public_traffic
    if spec.tls in (True, "both") and not engine.tls:
        raise SpecError(
            tr("the file sets `tls: true`, but {engine} was built without TLS", engine=engine),
            where=f"engine: source: {spec.engine.source}",
            next=tr("use the distribution's package or a tarball, or write tls: false"),
        )
    if spec.tls in (True, "both"):
        return TlsDecision(True, tr("set in the deployment file"))
    if spec.tls is False:
        return TlsDecision(False, tr("set in the deployment file"), public_traffic)
    if decided and decided.tls and decided.tls_stage != "both":
        return TlsDecision(True, tr("unchanged since the first apply"))
    if not public_traffic:
        return TlsDecision(False, tr("nothing crosses public addresses"), is_by_addresses=True)
    if decided and (decided.public or decided.clients == "public"):
        return TlsDecision(False, tr("unchanged since the first apply"), public_traffic)
    if engine.tls:
        why = tr("crosses public addresses") + ": " + "; ".join(public_traffic)
        return TlsDecision(True, why, is_by_addresses=True)
    return TlsDecision(False, tr("{engine} was built without TLS", engine=engine), public_traffic)


def _hosts_per_network(hosts: Mapping[str, HostAddresses]) -> Counter[str]:
    return Counter(host.network for host in hosts.values() if host.network)


def _choose_mode(
    spec: Spec,
    detected: Mapping[str, HostAddresses],
    engine: Engine | None,
    decided: NetworkDecisions | None,
) -> tuple[AddressMode, str]:
    """Returns the address mode, and its reason for the user."""
    networks = _hosts_per_network(detected)
    several_networks = len(networks) > 1
    public_clients = spec.clients == "public"
    was_public = decided is not None and decided.public and any(addrs.public for addrs in detected.values())
    if decided and was_public and not several_networks and decided.clients == spec.clients == "private":
        return "public", tr("servers announce public addresses, unchanged since the first apply")
    if not several_networks and not public_clients:
        return "private", tr("private, because applications and servers are in one network")
    if several_networks:
        why = tr("public, because the hosts are in {count} networks", count=len(networks))
        if public_clients:
            why = tr(
                "public, because applications are outside the hosts' networks, "
                "and the hosts are in {count} networks",
                count=len(networks),
            )
        shared = [name for name, count in networks.items() if count > 1]
        hairpin = tr(
            "; hosts within {networks} reach each other through their provider's NAT (hairpin)",
            networks=", ".join(shared[:4]),
        )
        return "public", why + (hairpin if shared and not _no_host_behind_nat(detected) else "")
    has_client_address = spec.mode == "cluster" and engine and engine.supports(Capability.CLIENT_ADDRESS)
    if has_client_address and not was_public:
        return (
            "client-address",
            tr(
                "servers use private addresses, and {engine} announces a separate public address to clients",
                engine=engine,
            ),
        )
    if _no_host_behind_nat(detected) or spec.nodes_total + spec.sentinels == 1:
        return (
            "public",
            tr("applications are outside the hosts' network: servers announce their public addresses"),
        )
    reason = (
        tr(", because {engine} has no separate address for clients", engine=engine)
        if spec.mode == "cluster" and engine
        else ""
    )
    if has_client_address:
        reason = tr(", unchanged since the first apply")
    why = tr(
        "applications are outside the hosts' network: servers announce public addresses, to each other as well{reason}",
        reason=reason,
    )
    return "hairpin", tr("{why}; hosts reach each other through their provider's NAT (hairpin)", why=why)


def _no_host_behind_nat(detected: Mapping[str, HostAddresses]) -> bool:
    return all(host.direct for host in detected.values())


def _require_addresses(spec: Spec, detected: Mapping[str, HostAddresses], mode: AddressMode) -> None:
    """Raises one ``SpecError`` for all hosts that lack a required address, so that one edit fixes them all."""
    no_private = [host for host, addrs in detected.items() if not addrs.private]
    if no_private and mode in ("private", "client-address"):
        raise SpecError(
            tr("the private address of {hosts} could not be found on the host", hosts=listed(no_private, 4)),
            where=f"hosts: {listed(no_private, 4)}",
            next=tr("add the key `private` with the host's address inside its network"),
        )
    no_public = [host for host, addrs in detected.items() if not addrs.public]
    if no_public and mode != "private":
        reason = (
            tr("applications are outside the hosts' network")
            if spec.clients == "public"
            else tr("the other hosts use public addresses")
        )
        logins = {host: spec.host(host).ssh_host for host in no_public}
        ssh_addresses = ", ".join(
            f"{host}: {ssh}" for host, ssh in logins.items() if ssh not in (host, "local")
        )
        raise SpecError(
            tr(
                "no public address is known for {hosts}, and {reason}",
                hosts=listed(no_public, 4),
                reason=reason,
            ),
            where=f"hosts: {listed(no_public, 4)}",
            next=tr("add the key `public` with the host's public address")
            + (tr(" (ssh uses {ssh_addresses})", ssh_addresses=ssh_addresses) if ssh_addresses else "")
            + tr(
                ". Or, if private addresses are routed between all hosts, give all hosts the same value for the key "
                "`network`, and remove the key `public`"
            ),
        )


def _choose_addresses(detected: HostAddresses, mode: AddressMode, announced_before: str) -> HostAddresses:
    """Returns ``detected`` with the addresses to announce and to bind filled in.

    Loopback is always bound, because Redkeep connects to it through SSH. A public address behind a NAT cannot be bound.
    """
    announces_public = mode in ("public", "hairpin")
    bind = [detected.private] if detected.private else []
    if mode != "private" and detected.direct:
        bind.append(detected.public)
    if announces_public:
        # Connections to public peers must use the source address of the default route, so bind that first.
        bind.sort(key=lambda address: address != detected.outgoing_address)
    return replace(
        detected,
        announce=(detected.public if announces_public else detected.private) or announced_before,
        client_announce=detected.public if mode == "client-address" else "",
        bind=tuple(dict.fromkeys((*bind, LOOPBACK))),
    )


def _public_traffic(spec: Spec, hosts: Mapping[str, HostAddresses], mode: AddressMode) -> Iterator[str]:
    """Yields a line for each kind of traffic that uses public addresses."""
    public_hosts = [
        name
        for name, host in hosts.items()
        if host.announce and (mode in ("public", "hairpin") or not is_private(host.announce))
    ]
    if public_hosts and len(hosts) > 1 and spec.nodes_total + spec.sentinels > 1:
        traffic = _SERVER_TRAFFIC[spec.mode]
        networks = _hosts_per_network(hosts)
        if len(networks) > 1:
            yield tr(
                "hosts of {networks}: {traffic}, over the internet",
                networks=listed(sorted(networks), 4),
                traffic=traffic,
            )
        shared = sorted(name for name, count in networks.items() if count > 1)
        if shared or not networks:
            within = (
                tr("hosts within {networks}", networks=listed(shared, 4))
                if shared
                else tr_in("traffic", "hosts")
            )
            route = tr("their network") if _no_host_behind_nat(hosts) else tr("their provider's NAT")
            yield tr(
                "{within}: {traffic}, over {route}, by public addresses",
                within=within,
                traffic=traffic,
                route=route,
            )
    public_clients = spec.clients == "public"
    if public_clients or public_hosts:
        names = listed(hosts if public_clients else public_hosts, 4)
        route = (
            tr("the internet")
            if public_clients or mode == "public"
            else tr("their network, by public addresses")
        )
        yield tr(
            "applications and {names}: commands, replies and passwords, over {route}",
            names=names,
            route=route,
        )
