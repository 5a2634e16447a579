"""``derive``: the deployment file, the request and one observation give the state that the planner starts from.

It is pure. ``outline.py`` decides members, addresses and TLS, and ``compose.py`` renders the files.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import field, replace

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, Installed
from redkeep.model.migrate.otherdeployment import Partner
from redkeep.model.topology import HostFacts, Observed, Unreachable
from redkeep.model.updates.packageversions import is_newer
from redkeep.model.values import Value
from redkeep.planning.accounts.shardlogins import common_logins
from redkeep.planning.compose import ComposeInputs, compose
from redkeep.planning.desired import Desired
from redkeep.planning.endpoint.proxies import allowing_proxies, old_server_of, with_proxies
from redkeep.planning.engine.upgrade import retained_engines
from redkeep.planning.hostfiles.aclchanges import users_to_keep
from redkeep.planning.hostfiles.iptables import uses_iptables
from redkeep.planning.identity import Identity, gains_sentinels, identities
from redkeep.planning.memory.maxmemory import limit_until_spread, running_limit
from redkeep.planning.memory.reserve import with_reserves
from redkeep.planning.migrate.record import Migration
from redkeep.planning.modules.wanted import wanted_modules
from redkeep.planning.network.addresses import AddressPlan, TlsDecision
from redkeep.planning.observation import Credentials, Observation
from redkeep.planning.outline import Outline, outline
from redkeep.planning.placement.assignment import Placement, host_of
from redkeep.planning.replication.replicas import current_primary
from redkeep.planning.request import Request
from redkeep.planning.takeover.sharedlogin import needs_shared_login
from redkeep.planning.updates.series import wanted_series


class State(Value):
    """What is and what should be, with the request and the observation that they come from."""

    observed: Observed
    desired: Desired
    identity: Identity
    outline: Outline = field(repr=False)
    request: Request
    observation: Observation = field(repr=False)
    #: the address that the primary gives to other nodes; ``None`` in a Cluster, and before a server has answered
    primary: tuple[str, int] | None

    @property
    def installed(self) -> Mapping[str, Installed]:
        return self.observation.installed

    @property
    def addresses(self) -> AddressPlan:
        return self.outline.addresses

    @property
    def tls(self) -> TlsDecision:
        return self.outline.tls

    @property
    def placement(self) -> Placement:
        return self.outline.membership.placement

    @property
    def expected_engine(self) -> Engine:
        return self.outline.engine


def derive(spec: Spec, request: Request, credentials: Credentials, seen: Observation) -> State:
    """Raises the errors of ``outline``."""
    outlined = outline(spec, request, seen)
    if request.reserves or outlined.hand_built:
        facts = {name: each for name, each in outlined.hosts.items() if isinstance(each, HostFacts)}
        for name in facts.keys() & map(host_of, outlined.hand_built):
            facts[name] = replace(facts[name], programs=facts[name].programs.with_old_servers())
        outlined = replace(outlined, hosts={**outlined.hosts, **with_reserves(facts, request.reserves)})
    inputs = compose_inputs(spec, request, credentials, seen, outlined)
    desired = compose(inputs)
    observed = observed_of(request, seen, outlined)
    primary = seen.last_primary
    # The user might have changed ``mode`` in the deployment file, so also use the mode that each host has stored.
    if observed.views and "cluster" not in {
        spec.mode,
        *(i.mode for i in identities(outlined.hosts).values()),
    }:
        # If there are two primaries, the planner refuses later. Do not fail here: `redkeep status` must show them.
        with suppress(RefusedError):
            primary = current_primary(desired, observed).announced
    engines = retained_engines(seen.engine_request, seen.installed, observed)
    replaced = {*request.to_restart, *seen.old_processes}
    complete = replace(
        inputs,
        primary=primary,
        retained_engines={node: engine for node, engine in engines.items() if node not in replaced},
        shared_login=needs_shared_login(observed),
        common_logins=common_logins(desired, observed),
        unmanaged_users=users_to_keep(desired.all_nodes, outlined.hosts, seen.nodes),
        running_maxmemory=running_limit(spec, observed),
        held_maxmemory=request.maxmemory or limit_until_spread(spec, outlined.membership.placement, observed),
        series=wanted_series(seen, observed, outlined.engine),
    )
    desired = with_proxies(
        desired if complete == inputs else compose(complete),
        observed,
        seen.proxies.layouts,
        credentials.deployment_id,
        credentials.secrets,
        old_server_of(seen.unfinished),
    )
    packages = {
        host: version
        for host, version in request.packages.items()
        if host in seen.installed
        and is_newer(version, seen.installed[host].package, rpm=observed.has_rpm(host))
    }
    desired = replace(desired, packages=packages, renews_proxies=request.renews_proxies)
    return State(observed, desired, inputs.identity, outlined, request, seen, primary)


def observed_of(request: Request, seen: Observation, outlined: Outline) -> Observed:
    """Returns the part of an observation that the planner reads."""
    not_started = Unreachable(tr("not started"), refused=True)
    return Observed(
        outlined.hosts,
        {node.name: seen.nodes.get(node.name, not_started) for node in outlined.membership.nodes},
        seen.old_processes,
        seen.proxies.views or {},
        request.left_out,
        seen.promoted,
        seen.twins,
    )


def compose_inputs(
    spec: Spec, request: Request, credentials: Credentials, seen: Observation, outlined: Outline
) -> ComposeInputs:
    """Returns the inputs of ``compose`` that are known before the nodes are asked."""
    hosts, membership, tls = outlined.hosts, outlined.membership, outlined.wanted_tls
    reachable = {name: facts for name, facts in hosts.items() if isinstance(facts, HostFacts)}
    hand_built_hosts = frozenset(map(host_of, outlined.hand_built))
    proxies = seen.proxies.records(spec, public_servers=outlined.addresses.address_mode != "private")
    identity = replace(
        Identity.of(spec, membership, credentials.deployment_id, outlined.addresses, tls=tls.on),
        mode="standalone" if gains_sentinels(spec, hosts) else spec.mode,
        tls_stage=tls.stage,
        software=outlined.engine_record,
        proxies=proxies,
        modules=wanted_modules(spec, membership, Observed(hosts, seen.nodes), seen.module_trials),
    )
    unreachable_removed = [host for host in membership.removed_hosts if host not in reachable]
    partner = Partner.read(seen.unfinished) if request.admits_partner else None
    migration = Migration.read(seen.unfinished)
    return ComposeInputs(
        spec=allowing_proxies(spec, proxies),
        membership=membership,
        addresses=outlined.addresses,
        tls=outlined.tls.on,
        guests=partner.addresses if partner else (),
        tls_goal=tls.goal,
        locked_out=bool(migration and migration.locks_out),
        secrets=credentials.secrets,
        identity=identity.as_successor_of(identities(hosts).values(), unreachable_removed, request.cleaned),
        layout=seen.layout,
        engine_request=seen.engine_request,
        expected_engine=outlined.engine,
        installed=seen.installed,
        certificates=credentials.certificates,
        systemd=seen.systemd,
        primary=seen.last_primary,
        secrets_file=credentials.record,
        to_restart=request.to_restart,
        lost_hosts=request.lost,
        facts=reachable,
        engine_defaults=seen.engine_defaults,
        somaxconn={name: int(f.kernel.get("net.core.somaxconn", "0")) for name, f in reachable.items()},
        hand_built_hosts=hand_built_hosts,
        iptables_hosts=frozenset(name for name, f in reachable.items() if uses_iptables(seen.layout, f)),
        # Servers that are not yet taken over run as another user, so Redkeep's firewall would block their replies.
        nft_hosts=frozenset(name for name, f in reachable.items() if "nft" in f.tools) - hand_built_hosts,
    )
