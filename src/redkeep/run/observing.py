"""Observes a deployment. ``observe`` only reads, and ``current_state`` hands its result to ``planning/derive.py``."""

from __future__ import annotations

import asyncio
import os
from dataclasses import replace

from redkeep.errors import SpecError
from redkeep.hosts.ssh.sessions import connect_removed
from redkeep.install import installers
from redkeep.model.engine.versions import EngineRequest
from redkeep.model.migrate.oldlogin import USER_VARIABLE, old_user
from redkeep.model.topology import HostFacts, NodeView, Observed, Unreachable
from redkeep.planning.compose import compose
from redkeep.planning.derive import State, compose_inputs, derive, observed_of
from redkeep.planning.desired import Desired
from redkeep.planning.engine.record import completed
from redkeep.planning.hostfiles.acl import ADMIN
from redkeep.planning.identity import identities, stored_membership, stored_proxies
from redkeep.planning.observation import Observation
from redkeep.planning.outline import Hosts, Outline, current_hosts, engine_record_of, membership_of, outline
from redkeep.planning.placement.membership import Membership, plan_membership
from redkeep.planning.provision import is_started
from redkeep.planning.request import Request
from redkeep.planning.takeover.members import local_address
from redkeep.run import takeover
from redkeep.run.factsquery import facts_query
from redkeep.run.missinghosts import require_reachable
from redkeep.run.removedhosts import contact_removed
from redkeep.run.session import Session
from redkeep.state import members
from redkeep.state.promotion import promoted_node
from redkeep.wire.client import Login


async def current_state(
    session: Session,
    earlier: State | None = None,
    *,
    request: Request | None = None,
    hosts: bool = True,
    engine: bool = True,
) -> State:
    """Observes the deployment, and derives the desired state. Without ``request``, that of ``earlier`` still counts."""
    request = request or (earlier.request if earlier else Request())
    seen = await observe(session, request, earlier, hosts=hosts, engine=engine)
    return derived(session, request, seen)


def derived(session: Session, request: Request, seen: Observation) -> State:
    """Calls ``derive`` with the session's file and credentials."""
    outlined = _outline(session, request, seen)
    credentials = session.keyring.credentials(session.spec, outlined)
    if credentials.certificates:  # the CA might be new
        session.fleet.trust(
            next(iter(credentials.certificates.values())).ca, outlined.hosts, tls=outlined.tls.on
        )
    return derive(session.spec, request, credentials, seen)


async def observe(
    session: Session,
    request: Request,
    earlier: State | None = None,
    *,
    hosts: bool = True,
    engine: bool = True,
) -> Observation:
    """Reads all nodes, the hosts, and their installed engine. It writes nothing, here or on the hosts.

    With ``hosts`` or ``engine`` false, that part is taken from the ``earlier`` state.
    Raises ``HostUnreachable`` if the address of an unreachable host cannot be determined.
    """
    spec, fleet = session.spec, session.fleet
    if request.takes_over and not earlier:
        await takeover.wait_for_replacements(fleet.reachable_hosts, spec.name)
    asked = earlier.outline.membership if earlier else plan_membership(spec, None)
    stage = earlier.tls.stage if earlier else ""
    if earlier and not hosts:
        seen = replace(earlier.observation, hosts=_without_saved_primaries(earlier.observation.hosts))
    else:
        last = earlier.observation if earlier else None
        seen = await _read_hosts(
            session, request, asked, last, engine=engine or not (last and last.installed)
        )
    seen = replace(
        seen, unfinished=dict(session.unfinished.requests), last_primary=earlier.primary if earlier else None
    )
    seen = await _with_found_members(session, request, seen)

    async def follow(membership: Membership) -> bool:
        """Reads the hosts again, if they were asked about other nodes than these."""
        nonlocal asked, seen
        if membership == asked:
            return False
        is_covered = not (membership.removed_hosts or asked.removed_hosts) and all(
            facts_query(spec, fleet, membership, h.name) == facts_query(spec, fleet, asked, h.name)
            for h in spec.hosts
        )
        asked = membership
        if is_covered:  # only their shards or first roles differ
            return False
        await _connect_removed(session, request, membership)
        seen = await _read_hosts(session, request, membership, seen, engine=False)
        return True

    await follow(membership_of(spec, request, seen).at_stage(stage))
    outlined = _outline(session, request, seen)
    if outlined.tls.stage != stage:  # the nodes have other ports than was assumed
        fleet.close_preconnected()
        seen = replace(seen, last_primary=None)
    if await follow(outlined.membership):
        outlined = _outline(session, request, seen)
    seen = await _read_nodes(session, request, seen, outlined)
    await follow(
        membership_of(spec, request, seen).at_stage(outlined.tls.stage)
    )  # roles decide which nodes leave
    return seen


async def with_current_proxies(session: Session, state: State) -> State:
    """Observes only the proxies again."""
    request = state.request
    proxies = await session.proxies.observe(
        stored_proxies(state.observed.hosts), request.removed, request.lost
    )
    seen = replace(state.observation, proxies=proxies, unfinished=dict(session.unfinished.requests))
    return derived(session, request, seen)


def _without_saved_primaries(hosts: Hosts) -> Hosts:
    """Servers can rewrite their configuration files at any time."""
    return {n: replace(f, saved_primaries={}) if isinstance(f, HostFacts) else f for n, f in hosts.items()}


def _outline(session: Session, request: Request, seen: Observation) -> Outline:
    try:
        return outline(session.spec, request, seen)
    except SpecError as error:  # an unreachable host is the likelier cause than the deployment file
        require_reachable(session.spec, session.file, session.fleet, seen.hosts)
        error.where = f"{session.file}: {error.where}"
        raise


async def _read_hosts(
    session: Session, request: Request, membership: Membership, last: Observation | None, *, engine: bool
) -> Observation:
    """Reads host facts and installed engines, and connects to the nodes. Does all three at once, to save time."""
    spec, fleet = session.spec, session.fleet

    def engine_request(hosts: Hosts) -> EngineRequest:
        if request.engine:
            return request.engine.request
        record = engine_record_of(spec, request, hosts)
        return completed(session.wanted_engine, spec.engine.model_fields_set, record)

    names = (*(host.name for host in spec.hosts), *membership.removed_hosts)
    reachable = {h.name: fleet.hosts[h.name] for h in spec.hosts if h.name not in fleet.failed}
    assumed = engine_request(last.hosts if last else {})
    facts, installed, _ = await asyncio.gather(
        fleet.facts({name: facts_query(spec, fleet, membership, name) for name in names}),
        installers.find_all(reachable if engine else {}, assumed),
        fleet.preconnect(() if last else membership.placement.nodes),
    )
    removed_here = members.removed_here(session.local_state)
    hosts, _ = current_hosts(request, facts, removed_here)
    proxies = await session.proxies.observe(stored_proxies(hosts), request.removed, request.lost)
    wanted = engine_request(hosts)
    if last and not engine:
        installed = dict(last.installed)
    elif wanted != assumed or not installed:
        installed = await installers.find_all(reachable, wanted, hosts)
    offered = next((server.engine for server in (installed or {}).values()), None)
    offered = offered or (request.engine and request.engine.engine) or await installers.expected(wanted)
    seen = last or Observation(fleet.layout, fleet.systemd, facts, wanted, {}, offered)
    return replace(
        seen,
        hosts=facts,
        engine_request=wanted,
        installed=installed or {},
        offered_engine=offered,
        proxies=proxies,
        removed_here=removed_here,
    )


async def _with_found_members(session: Session, request: Request, seen: Observation) -> Observation:
    """Looks for the members elsewhere, until the hosts in the deployment file have recorded them."""
    in_file = {host.name: seen.hosts[host.name] for host in session.spec.hosts}
    if seen.found_members or seen.silent_members or stored_membership(in_file):
        return seen
    reachable = Observed(in_file, {}).facts
    if request.takes_over:  # the old servers know their peers
        require_reachable(session.spec, session.file, session.fleet, in_file)
        found = await takeover.find_members(session.fleet, session.spec, reachable, _old_login(session))
        return replace(seen, found_members=found)
    if len(reachable) < len(in_file):  # one of the others might have the record
        return seen
    # If every host was replaced in the file, the earlier ones still have the data. A slow one must not count as lost.
    async with contact_removed(session, patient=True) as earlier:
        hosts = {name: facts for name, (_, facts) in (await earlier.reachable()).items()}
    ours = {name for name, each in identities(hosts).items() if each.id == session.secrets_file.deployment_id}
    members_now = earlier.names - members.removed_here(session.local_state)
    found = stored_membership({name: hosts[name] for name in ours & members_now})
    return replace(
        seen, found_members=found, silent_members=frozenset(() if found else members_now - hosts.keys())
    )


async def _connect_removed(session: Session, request: Request, membership: Membership) -> None:
    """The SSH address of a removed host comes from the other hosts, which might be compromised.

    So connect only if this computer has recorded the same address, or if the operator confirmed the removal of a host
    that is not lost.
    """
    unknown = {h: e for h, e in membership.removed_hosts.items() if h not in session.fleet.hosts}
    recorded = members.read(session.local_state).hosts if unknown else {}
    trusted = {
        host: record
        for host, record in unknown.items()
        if record.get("entry")
        and (host in request.removed - request.lost or record["entry"] == recorded.get(host))
    }
    if trusted:
        session.fleet.add(await connect_removed(trusted, session.local_state.root, request.lost))
    session.fleet.leave_unconfirmed(unknown.keys() - trusted.keys())


async def _read_nodes(
    session: Session, request: Request, seen: Observation, outlined: Outline
) -> Observation:
    fleet, spec, passwords = session.fleet, session.spec, session.keyring.passwords(session.spec)
    ca = session.local_state.read("pki/ca.crt") if outlined.tls.on or outlined.tls.stage else None
    fleet.trust(ca or b"", outlined.hosts, tls=outlined.tls.on)
    draft = compose(compose_inputs(spec, request, passwords, seen, outlined))
    views = await _views(session, draft, outlined)
    old_views = {name: views[name] for name in outlined.hand_built if name in views}
    seen = replace(
        seen,
        nodes=views,
        old_processes=await takeover.old_processes(fleet.hosts, old_views),
        twins=await fleet.views(draft.twins),
    )
    observed = observed_of(request, seen, outlined)
    seen = replace(seen, promoted=promoted_node(session.local_state, session.unfinished, observed))
    if not request.tries_settings:
        return seen
    if spec.modules:
        hosts = {n.host: observed.facts[n.host] for n in draft.servers if n.host in observed.facts}
        trials = await session.trials.modules.on_hosts(
            spec.modules, hosts, seen.engine_request, seen.installed
        )
        seen = replace(seen, module_trials=trials)
    await session.trials.ask_defaults(draft, observed, seen.installed)
    if session.trials.defaults == seen.engine_defaults:
        return seen
    # The defaults can have hidden settings, which the servers have not reported.
    seen = replace(seen, engine_defaults=dict(session.trials.defaults))
    draft = compose(compose_inputs(spec, request, passwords, seen, outlined))
    again = (node for node, _ in draft.answering_servers(observed) if node.name not in seen.old_processes)
    return replace(seen, nodes=views | await fleet.views(again))


async def _views(session: Session, draft: Desired, outlined: Outline) -> dict[str, NodeView | Unreachable]:
    """Skips nodes that were never started: another program on their port would get the password."""
    fleet, hosts = session.fleet, outlined.hosts
    old_nodes = [node for node in draft.all_nodes if node.name in outlined.hand_built]
    old_addresses = {
        n.name: local_address(facts, n.port)
        for n in old_nodes
        if isinstance(facts := hosts[n.host], HostFacts)
    }
    fleet.log_in_as(Login(ADMIN, session.secrets.admin), _old_login(session), old_addresses)
    await takeover.choose_sentinel_logins(fleet, old_nodes)
    views = await fleet.views(
        node
        for node in draft.all_nodes
        if not isinstance(facts := hosts[node.host], HostFacts)
        or node.paths.name in facts.started_folders
        or is_started(node, draft.hosts[node.host], facts)  # even if its files were deleted
        or node.name in outlined.hand_built
    )
    views = await takeover.with_details(fleet, old_nodes, views)
    fleet.close_preconnected()
    return views


def _old_login(session: Session) -> Login:
    """The user is empty for ``default``, because Redis 5 has no user names."""
    password = session.secrets.app or ""
    return Login(old_user(session.spec, password, os.environ.get(USER_VARIABLE, "")), password)
