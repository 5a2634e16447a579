"""The first half of ``derive``: which nodes there are, at which addresses, and whether they use TLS.

An observation needs this much to know which hosts and nodes to ask.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from redkeep.messages import tr
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine
from redkeep.model.network.tlsstage import ENCRYPTED
from redkeep.model.topology import HostFacts, Unreachable
from redkeep.model.values import Value
from redkeep.planning.engine.record import EngineRecord
from redkeep.planning.growth.forms import stage_in_files
from redkeep.planning.identity import (
    identities,
    returned_hosts,
    spare_copies,
    stored_decisions,
    stored_engine,
    stored_membership,
    without_old_servers,
)
from redkeep.planning.network.addresses import (
    AddressPlan,
    NetworkDecisions,
    TlsDecision,
    decide_tls,
    plan_addresses,
)
from redkeep.planning.network.networks import with_network_zones
from redkeep.planning.observation import Observation
from redkeep.planning.placement.membership import Membership, observed_roles, plan_membership
from redkeep.planning.provision import has_no_files
from redkeep.planning.request import Request
from redkeep.planning.takeover.members import old_nodes

Hosts = Mapping[str, HostFacts | Unreachable]


class Outline(Value):
    #: as observed, but without the old servers of ``returned_hosts``
    hosts: Hosts
    #: removed hosts that are back with their old servers, and copies of other hosts
    returned_hosts: Mapping[str, HostFacts]
    membership: Membership
    #: in a takeover: the nodes that were set up by hand, and are not replaced yet
    hand_built: frozenset[str]
    #: The installed engine or, before installation, the expected one. If the hosts have different versions, it is
    #: the oldest, because all hosts must support a feature.
    engine: Engine
    #: the engine that the hosts have recorded, or are to record
    engine_record: EngineRecord | None
    addresses: AddressPlan
    #: what the deployment file asks for; ``apply`` refuses a file that changes it at once
    wanted_tls: TlsDecision
    #: what the servers use
    tls: TlsDecision


def outline(spec: Spec, request: Request, seen: Observation) -> Outline:
    """Raises ``SpecError`` if the addresses cannot be decided, and ``RefusedError`` if an old server is down."""
    hosts, returned = current_hosts(request, seen.hosts, seen.removed_here)
    membership = membership_of(spec, request, seen)
    names = (*(host.name for host in spec.hosts), *membership.removed_hosts)
    hosts = {name: hosts.get(name, Unreachable(tr("not asked"))) for name in names}
    hand_built = old_nodes(spec, membership, seen.layout, hosts) if request.takes_over else frozenset()
    engines = (server.engine for server in seen.installed.values())
    engine = min(engines, key=lambda each: each.version, default=seen.offered_engine)
    stored = stored_decisions(hosts)
    # Old nodes cannot pass on a separate address for clients, so a takeover chooses one address for all.
    addresses = plan_addresses(spec, hosts, None if hand_built else engine, stored)
    if stored is None and (stage := stage_in_files(hosts)):
        stored = NetworkDecisions(addresses.address_mode, spec.clients, stage in ENCRYPTED, tls_stage=stage)
    wanted_tls = decide_tls(spec, addresses, engine, stored)
    return Outline(
        hosts,
        returned,
        membership.at_stage(wanted_tls.stage),
        hand_built,
        engine,
        engine_record_of(spec, request, hosts),
        addresses,
        wanted_tls,
        replace(wanted_tls, on=stored.tls) if stored else wanted_tls,
    )


def current_hosts(
    request: Request, hosts: Hosts, removed_here: frozenset[str]
) -> tuple[dict[str, HostFacts | Unreachable], dict[str, HostFacts]]:
    """Returns ``Outline.hosts`` and ``Outline.returned_hosts``."""
    returned = returned_hosts(hosts, request.removed | removed_here) | spare_copies(hosts, request.lost)
    return {**hosts, **{name: without_old_servers(name, facts) for name, facts in returned.items()}}, returned


def engine_record_of(spec: Spec, request: Request, hosts: Hosts) -> EngineRecord | None:
    if request.engine:
        return request.engine_record
    in_file = {host.name: hosts[host.name] for host in spec.hosts if host.name in hosts}
    return stored_engine(in_file if identities(in_file) else hosts)


def membership_of(spec: Spec, request: Request, seen: Observation) -> Membership:
    """Returns which nodes stay, join and leave. That depends on their roles, if the members change."""
    hosts, _ = current_hosts(request, seen.hosts, seen.removed_here)
    # The records of hosts that were removed from the deployment file do not count.
    stored = stored_membership({host.name: hosts[host.name] for host in spec.hosts}) or seen.found_members
    zoned, may_spread = with_network_zones(spec, hosts), not request.takes_over
    recorded = plan_membership(zoned, stored, may_spread=may_spread)
    deleted = {
        node.name
        for node in recorded.leaving
        if isinstance(hosts.get(node.host), HostFacts)
        and has_no_files(seen.layout.node(node.port, sentinel=node.kind == "sentinel"), hosts[node.host])
    }
    roles = observed_roles(recorded, seen.nodes, deleted)
    return plan_membership(zoned, stored, roles, may_spread=may_spread) if stored and roles else recorded
