"""Examines a deployment for ``redkeep check``: its nodes, its hosts, and whether clients can reach the nodes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial

from redkeep.errors import RedkeepError, WireError
from redkeep.model.copies.lossnotices import noticed_losses
from redkeep.model.datafiles.damagedcommand import judged_failure
from redkeep.model.deploymentfile.hosts import network_of
from redkeep.model.doctor.checkup import Checkup, HostView, Node, Origin, SkippedHost, Vantage, Visit
from redkeep.model.doctor.nodedetails import ServerLog
from redkeep.model.logs.timeline import CHECKED_PERIOD
from redkeep.model.network.privateranges import is_private
from redkeep.model.plan import Step
from redkeep.model.state.lockholder import LockHolder
from redkeep.model.topology import BUS_OFFSET, Address, Unreachable
from redkeep.observe.clientside import with_client_side
from redkeep.observe.discovery import visit_from_all
from redkeep.observe.dnsnames import look_up_names
from redkeep.observe.hostfacts import with_processes
from redkeep.observe.origins import origin
from redkeep.observe.passwordpolicy import PasswordPolicy
from redkeep.observe.pastevents import deployment_events, with_results
from redkeep.observe.reachability import probe
from redkeep.observe.usage.culprits import with_culprits
from redkeep.observe.usage.memorysurvey import with_memory
from redkeep.observe.usage.survey import Connect, with_usage
from redkeep.observe.vantages import VantagePoints
from redkeep.observe.visits import PATIENCE, TIMEOUT, NodeReport, Route, Visitor, examine_node
from redkeep.planning.containers import blocked_networks
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.recovery import load_remedy, promotions
from redkeep.planning.health.alertstatus import AlertStatus
from redkeep.planning.hostfiles.managedconf import saved_settings
from redkeep.planning.identity import stored_modules
from redkeep.planning.migrate.record import MIGRATE
from redkeep.planning.network.probes import HERE, THE_HOSTS, wanted_probes
from redkeep.planning.planner import steps_left
from redkeep.planning.window.ownupdater import reboots_together
from redkeep.run.edits.aofscan import at_next_start
from redkeep.run.health.applied import as_applied
from redkeep.run.health.assess import assess
from redkeep.run.health.loadfailures import start_logs
from redkeep.run.olderfile import older_file_risk
from redkeep.run.removedhosts import RemovedHosts
from redkeep.run.session import Session
from redkeep.run.updates import known_updates, state_and_software
from redkeep.state.lock import lock_holder, window_turn
from redkeep.wire.client import Client, Opener, direct


async def examine_deployment(
    deployment: Session, removed: RemovedHosts, *, allow_clear_text: bool, points: VantagePoints
) -> Checkup:
    """Collects the data that the rules of ``redkeep check`` need.

    ``points`` has the vantage points that the user gave: additional hosts from which to test connections to the nodes.

    Raises ``HostUnreachable`` if none of several hosts is reachable, and ``UsageError`` before the first apply.
    """
    failed = deployment.fleet.failed
    if len(failed) > 1 and not deployment.fleet.reachable_hosts:
        raise deployment.fleet.none_reachable_error()
    deployment.require_created()
    state, software = await state_and_software(deployment, thorough=True)
    older, edited = older_file_risk(deployment, state), (deployment, state)
    applied, applied_state = await as_applied(deployment, state)
    # An edit of ``hosts`` says where the machines are now. The rules on lost and moved hosts need to know that.
    if older or not deployment.edit.touches("hosts."):
        deployment, state = applied, applied_state
    spec = deployment.spec
    nodes = await examine_nodes(deployment, state)
    hosts = {h.name: HostView(state.observed.hosts[h.name], h.zone or "") for h in spec.hosts}
    vantage, route = _client_vantage(deployment, state)
    visitor = _visitor(deployment, {n.address for n in nodes}, route, allow_clear_text)
    checkup = Checkup(str(deployment.file), datetime.now(UTC), nodes, hosts=hosts, spec=spec)
    reachable = deployment.fleet.reachable_hosts
    here = replace(visitor, route=direct)
    visitors = {HERE: here, **points.visitors(here)}
    by_vantage, bus_paths, inspected, assessment, events, name_lookups = await asyncio.gather(
        visit_from_all(checkup, {**{name: visitors[name] for name in points.names}, vantage: visitor}),
        _bus_paths(deployment, state),
        with_processes(checkup, reachable),
        assess(*edited, removed, applied=(applied, applied_state)),
        deployment_events(reachable, deployment.layout, checkup.time - CHECKED_PERIOD),
        look_up_names(spec, state.addresses, reachable, points.vantages),
    )
    skipped = [
        SkippedHost(n, "host", e.what, e.next) for n, e in deployment.fleet.failed.items() if n in hosts
    ]
    logs = await start_logs(deployment.fleet, state.desired, state.observed)
    servers = state.desired.servers
    replays = await asyncio.gather(*(at_next_start(deployment.fleet, n, state.observed) for n in servers))
    steps: tuple[Step, ...] = ()
    plan_error = ""
    turn = window_turn(holder := lock_holder(state.observed)[1])
    # The planned steps are offered as repairs. During a migration or a turn in the window, they would not be repairs.
    if not (applied.edit.waits or turn or MIGRATE in deployment.unfinished.requests):
        try:  # for the proxies, see rules/endpoint.py
            steps = steps_left(replace(applied_state.desired, proxies=()), applied_state.observed)
        except RedkeepError as error:
            plan_error = error.what
    checkup = replace(
        checkup,
        visits=by_vantage[vantage].visits,
        by_vantage={
            name: await _with_origins(deployment, state, points, name, by_vantage[name])
            for name in points.names or (vantage,)
        },
        admitted=_admitted(state),
        proxy_addresses={name: record.addresses for name, record in deployment.proxies.recorded.items()},
        bus_paths=bus_paths,
        name_lookups=name_lookups,
        nodes=tuple(
            _with_own_log(n, state.desired.node(n.name), logs.get(n.name, [])) for n in inspected.nodes
        ),
        ssh_options=points.ssh_options,
        skipped_hosts=(*points.skipped_hosts, *skipped),
        backup=assessment.backup,
        health=assessment.health,
        updates=known_updates(deployment, state, software),
        postponed=assessment.postponing.text,
        migration=assessment.migration,
        steps=steps,
        plan_error=plan_error,
        window_turn=turn,
        turn_host=LockHolder.read(holder).host if turn else "",
        promotions={primary.name: remedy for primary, remedy in promotions(state.desired, state.observed)},
        modules=frozenset(module.name for module in state.desired.modules),
        load_remedies={
            name: load_remedy(state.desired, state.observed, state.desired.node(name), failure)
            for name, lines in logs.items()
            if (failure := judged_failure(lines, stored_modules(state.observed.hosts)))
        },
        unreplayable={node.name: found for node, found in zip(servers, replays, strict=True)},
        older_file=older.what if older else "",
        missing_folders={
            node.name: node.paths.data
            for node in state.desired.nodes
            if (facts := state.observed.facts.get(node.host))
            and node.paths.own_config not in facts.existing_paths
            and facts.digests.keys() & {node.paths.managed, node.paths.acl}
        },
        leaving=frozenset(
            Address(host, node.port)
            for node in state.desired.leaving
            for host in (node.network.announce, node.network.for_clients)
        ),
        possible_losses=noticed_losses(state.observed.kept, state.desired.spec),
        blocked_networks=tuple(blocked_networks(state.desired, state.observed)),
        cannot_send=AlertStatus.of_hosts(state.desired, state.observed, checkup.time.timestamp()).failing,
        reboots_together=reboots_together(state.observed.facts),
        returned_hosts={
            name: tuple(
                Address(address, sock.port) for sock in facts.listeners for address in facts.addresses
            )
            for name, (_, facts) in (await removed.with_old_servers(state)).items()
        },
    )
    checkup = await with_client_side(with_results(checkup, [*events.values()]), reachable)
    connect = connector(deployment, state)
    checkup = await with_culprits(await with_usage(checkup, connect), connect, reachable)
    return await with_memory(checkup, connect)


def connector(deployment: Session, state: State) -> Connect:
    """Returns the function that gives its caller a connection of its own to a node, as the administrator."""

    @contextlib.asynccontextmanager
    async def connect(node: Node) -> AsyncIterator[Client]:
        timeout = 3 * PATIENCE if node.details.blocked else PATIENCE
        async with await deployment.fleet.take_client(
            state.desired.node(node.name), timeout=timeout
        ) as client:
            yield client

    return connect


def _with_own_log(node: Node, desired: DesiredNode, lines: list[str]) -> Node:
    """Adds the log and the data folder to a stopped unit. Both are set in managed.conf, which the unit only includes.

    A server that has no stopped unit gets its log only if its last start could not listen.
    """
    starts = [i for i, line in enumerate(lines) if "is starting" in line]
    since_start = lines[max(starts, default=0) :]
    if any("Ready to accept connections" in line for line in since_start):
        since_start = []  # this start worked, so its warnings explain nothing
    if (
        node.log is None
        and not node.live_view
        and any("TCP listening socket" in line for line in since_start)
    ):
        return replace(node, log=ServerLog(f"{desired.paths.data}/server.log", tuple(since_start)))
    if node.log is None or not node.log.unit:
        return node
    log = replace(
        node.log,
        file="" if desired.sentinel else f"{desired.paths.data}/server.log",
        lines=tuple(since_start),
        settings={**node.log.settings, "dir": desired.paths.data},
    )
    return replace(node, log=log)


async def examine_nodes(deployment: Session, state: State, *, brief: bool = False) -> tuple[Node, ...]:
    """Returns the nodes with the details that the rules of ``redkeep check`` need. For ``brief``, see ``Visitor``."""

    async def report_of(node: DesiredNode) -> NodeReport:
        view = state.observed.nodes[node.name]
        might_be_blocked = isinstance(view, Unreachable) and view.kind == "timeout" and not node.sentinel
        if isinstance(view, Unreachable) and not might_be_blocked:
            return NodeReport(view)
        try:
            client = await deployment.fleet.take_client(node, timeout=PATIENCE)
        except WireError as error:
            return NodeReport(Unreachable(error.what, kind=error.kind))
        try:
            return await examine_node(client, brief=brief, sentinel_of=deployment.fleet.monitored_by(node))
        finally:
            deployment.fleet.give_back(node, client)

    reports = await asyncio.gather(*map(report_of, state.desired.nodes))
    addresses = [Address(n.network.for_clients or n.host, n.port) for n in state.desired.nodes]
    is_older = older_file_risk(deployment, state) is not None

    def wanted(node: DesiredNode) -> Mapping[str, str]:
        """No fix may advise the values of a file that is older than the applied one."""
        return (
            saved_settings(state.observed.facts.get(node.host), node.paths).values
            if is_older
            else node.settings
        )

    return tuple(
        Node(n.name, address, n.host, report.view, report.details, desired_settings=wanted(n))
        for n, address, report in zip(state.desired.nodes, addresses, reports, strict=True)
    )


def _visitor(deployment: Session, addresses: set[Address], route: Route, allow_clear_text: bool) -> Visitor:
    """Returns a ``Visitor``, which tests whether a client can connect to the nodes.

    It gets only the application's password, which is enough to read a server's run ID.
    """
    login = deployment.app_login
    policy = PasswordPolicy(frozenset(a.host for a in addresses), allow_clear_text=allow_clear_text)
    tls = deployment.fleet.tls
    return Visitor(
        policy,
        {None: login} if login.password else {},
        frozenset(addresses),
        tls=tls is not None,
        context=tls,
        own_ca=True,
        route=route,
    )


def _client_vantage(deployment: Session, state: State) -> tuple[str, Route]:
    """Returns the name of the place that applications connect from, and how to connect from there.

    That place is this computer, or the deployment's hosts. Each node is then tested from another host, if possible.
    """
    spec, fleet = deployment.spec, deployment.fleet
    names = list(fleet.reachable_hosts)
    if spec.is_local:
        return HERE, lambda ip, port: partial(fleet.hosts[names[0]].connect, ip, port, timeout=TIMEOUT)
    if spec.clients == "public" or not names:
        return HERE, direct

    def route(ip: str, port: int) -> Opener:
        own_hosts = {n for n, h in state.addresses.hosts.items() if ip in (h.private, h.public, h.announce)}
        host = fleet.hosts[next((n for n in names if n not in own_hosts), names[0])]
        return lambda: host.connect(ip, port, timeout=TIMEOUT)

    return THE_HOSTS, route


def _admitted(state: State) -> tuple[str, ...]:
    """The same sources as in ``nftables_rules``."""
    if state.desired.spec.is_on_loopback or not (listed := state.desired.spec.allow_from):
        return ()
    return (
        *listed,
        *(a for host in state.addresses.hosts.values() for a in (host.private, host.public) if a),
    )


async def _with_origins(
    deployment: Session, state: State, points: VantagePoints, name: str, vantage: Vantage
) -> Vantage:
    """Adds the source addresses of the connections that have failed, and of those that have reached a Cluster bus."""
    if name == THE_HOSTS:
        return vantage
    spec, members = deployment.spec, deployment.fleet.reachable_hosts.values()
    public = {h.name: h.public for h in spec.endpoint.hosts} if spec.endpoint else {}
    public |= {h.name: h.public for h in spec.hosts}
    networks = {network_of(h.private) for h in state.addresses.hosts.values() if h.private}
    own = {a for host in state.addresses.hosts.values() for a in (host.private, host.public) if a}

    async def origin_of(ip: str) -> Origin:
        found = await origin(points.vantages.get(name), ip, members, public.get(name) or "")
        # Without a route, there is no source address.
        is_outside = is_private(ip) and not (found.address and network_of(found.address) in networks)
        return replace(found, is_outside=is_outside, is_member=found.address in own)

    doubtful = {a.host for a, visit in vantage.visits.items() if not visit.connects}
    doubtful |= {a.host for a, visit in vantage.buses.items() if visit.connects}
    ips = [ip for ip in sorted(own) if ip in doubtful]
    origins = dict(zip(ips, await asyncio.gather(*map(origin_of, ips)), strict=True))
    return replace(vantage, is_named=name in points.names, origins=origins)


async def _bus_paths(deployment: Session, state: State) -> dict[tuple[str, str], Visit]:
    """Tests the cluster bus between the hosts. Returns (source host, target node) -> the result."""
    if deployment.spec.mode != "cluster":
        return {}
    wanted = wanted_probes(deployment.spec, state.placement, state.addresses)
    reachable = deployment.fleet.reachable_hosts
    bus = [w for w in wanted if w.purpose == "bus" and w.source in reachable]
    probes = await probe(deployment.fleet.hosts, bus) if bus else []
    return {(p.source, f"{p.target}:{p.port - BUS_OFFSET}"): Visit(p.outcome, p.detail) for p in probes}
