"""Plans the proxies of ``endpoint:``.

``planning/hostfiles/haproxy.py`` has their files, and says how they find the primary.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Any

from redkeep.errors import HostUnreachable, RefusedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run, for_each
from redkeep.model.containers.bridges import HOST_NAME, PROXY_ADDRESS
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.endpoint import FRONT, OLDEST_HAPROXY, OldServer, ProxyRecord
from redkeep.model.firewall import container_openings
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.plan import Plan, Step
from redkeep.model.topology import Address, HostFacts, Observed, ProxyView, Unreachable
from redkeep.planning.desired import Desired, DesiredProxy
from redkeep.planning.firewall.hostfirewall import FirewallChanges, changes_in
from redkeep.planning.hostfiles.acl import Secrets, is_endpoint_user
from redkeep.planning.hostfiles.haproxy import STATE_ADDRESS, ProxyConfig, proxy_password, proxy_unit
from redkeep.planning.hostfiles.iptables import uses_iptables
from redkeep.planning.hostfiles.layout import Layout, ProxyLayout
from redkeep.planning.hostfiles.proxyfilter import filter_files
from redkeep.planning.migrate.record import Migration
from redkeep.planning.provision import changed_files, firewall_problem

#: Where the distributions install it.
_PACKAGED_PROGRAM = "/usr/sbin/haproxy"
#: A listener at one of these addresses keeps the proxy from using the same port.
_CONFLICTING = ("127.0.0.1", STATE_ADDRESS, "0.0.0.0", "::", "*", "::ffff:127.0.0.1")


def allowing_proxies(spec: Spec, records: Mapping[str, ProxyRecord]) -> Spec:
    """Adds the proxies' hosts to ``allow_from``. With ``auth: none`` and no ``allow_from``, only they are let in."""
    if not (spec.endpoint and (spec.allow_from or spec.auth == "none")):
        return spec
    addresses = [
        a for host in spec.endpoint.hosts if host.name in records for a in records[host.name].addresses
    ]
    allowed = tuple(dict.fromkeys((*spec.allow_from, *addresses))) or ("127.0.0.1",)
    return spec.model_copy(update={"allow_from": allowed})


def old_server_of(requests: Mapping[str, Any]) -> OldServer | None:
    """Returns the old server of a migration, while the proxies have it in their configuration."""
    front, migration = requests.get(FRONT), Migration.read(requests)
    rule = migration.proxy_rule if migration else "old"
    if not (front and rule):
        return None
    address = Address(front["host"], int(front["port"]))
    title = front["source"] if front.get("relay") else str(address)
    return OldServer(*address, front["ca"], front["certificate"], rule, title)


def with_proxies(
    desired: Desired,
    observed: Observed,
    layouts: Mapping[str, ProxyLayout],
    deployment_id: str,
    secrets: Secrets,
    old: OldServer | None,
) -> Desired:
    """Adds the proxy of each observed application host."""
    proxies = {name: DesiredProxy(name, layout) for name, layout in layouts.items()}
    if proxies and (endpoint := desired.spec.endpoint):
        ca = next((f.content for h in desired.hosts.values() for f in h.files if f.path == h.layout.ca), b"")
        ca = b"" if desired.tls_stage == "added" else ca
        password = proxy_password(secrets.gate)
        nodes = desired.all_nodes if desired.sentinels else desired.all_servers
        config = ProxyConfig(desired.spec, deployment_id, endpoint.port, nodes, password, ca, old)
        for name in (host.name for host in endpoint.hosts):
            proxies[name] = desired_proxy(name, layouts[name], observed.proxies[name], config)
    return replace(desired, proxies=tuple(proxies.values()), deployment_id=deployment_id)


def desired_proxy(
    name: str, layout: ProxyLayout, view: ProxyView | Unreachable, config: ProxyConfig
) -> DesiredProxy:
    seen = view if isinstance(view, ProxyView) else None
    facts = seen.facts if seen and config.spec.endpoint and config.spec.endpoint.containers else None
    bridges_port = config.port if facts and config.spec.bridges else 0
    version, files = config.files(layout, facts.containers.gateway if facts else "")
    if layout.user:
        program = (seen and seen.program) or _PACKAGED_PROGRAM
        unit = proxy_unit(layout, program, bridges_port)
        files.append(RemoteFile(layout.unit_file, unit.encode(), 0o644))
    if facts is None:
        return DesiredProxy(name, layout, tuple(files), version)
    paths = filter_paths(layout, facts)
    containers = facts.containers.with_named(config.spec.bridges)
    files += filter_files(paths, containers, config.port)
    openings = container_openings(containers, ["0.0.0.0/0"], [config.port])
    return DesiredProxy(name, layout, tuple(files), version, paths, tuple(openings), bridges_port)


def filter_paths(layout: ProxyLayout, facts: HostFacts) -> Layout:
    return layout.firewalls.with_iptables if uses_iptables(layout.firewalls, facts) else layout.firewalls


def has_filter(layout: ProxyLayout, facts: HostFacts) -> bool:
    return not facts.digests.keys().isdisjoint(layout.firewalls.filter_files)


def port_changes(proxy: DesiredProxy, view: ProxyView) -> list[FirewallChanges]:
    return [changes_in(each, proxy.openings, set()) for each in view.facts.firewalls if each.zones]


def reachable_proxies(desired: Desired, observed: Observed) -> Iterator[tuple[DesiredProxy, ProxyView]]:
    """Yields the proxies of the deployment file whose hosts answer."""
    for proxy in desired.proxies:
        if proxy.files and isinstance(view := observed.proxies[proxy.host], ProxyView):
            yield proxy, view


def proxies_to_remove(desired: Desired, observed: Observed) -> list[DesiredProxy]:
    """Skips a machine that is still in the deployment file under another name."""
    in_use = {_machine(view.facts) for _, view in reachable_proxies(desired, observed)}
    return [
        proxy
        for proxy in desired.proxies
        if not proxy.files
        and isinstance(view := observed.proxies[proxy.host], ProxyView)
        and view.owner == desired.deployment_id
        and _machine(view.facts) not in in_use
    ]


def _machine(facts: HostFacts) -> tuple[str, frozenset[str]]:
    return facts.boot_id, frozenset(facts.addresses)


def proxy_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """A running proxy learns of new nodes before they start, so that a failover to one of them never surprises it.

    It has to wait if the new majority of Sentinels does not run yet. Even then, it is updated before any switchover.
    """
    for proxy in proxies_to_remove(desired, observed):
        yield Step(
            "haproxy", "remove-proxy", proxy.host, why=tr("the host is no longer listed under `endpoint`")
        )
    for node in () if desired.spec.endpoint else desired.nodes:
        if node.name in observed.views and any(map(is_endpoint_user, observed.views[node.name].acl)):
            yield node.step("settings", "delete-proxy-user", tr("the deployment has no endpoint any more"))
    has_majority = len(desired.sentinel_entries(observed.nodes)) >= desired.spec.quorum
    for proxy, view in reachable_proxies(desired, observed):
        if not view.program:
            yield Step("haproxy", "install-haproxy", proxy.host, why=tr("HAProxy is not installed"))
        if why := update_reason(proxy, view):
            yield Step(
                "proxies" if view.running and has_majority else "endpoint", "set-proxy", proxy.host, why=why
            )
        elif desired.renews_proxies and (files := replaced_proxy_files(view)):
            why = tr("{files} was replaced while it runs", files=listed(files, 3))
            yield Step("endpoint", "restart-proxy", proxy.host, why=why)


def replaced_proxy_files(view: ProxyView) -> tuple[str, ...]:
    return next(iter(view.facts.replaced_files.values()), ())


def moved_gateway(proxy: DesiredProxy, view: ProxyView) -> str:
    """Says that Docker's address for the host has changed under a proxy that served the containers."""
    facts = view.facts
    addresses = {listener.address for listener in facts.listeners if listener.port == view.port}
    if (
        proxy.filter
        and has_filter(proxy.layout, facts)
        and addresses
        and facts.containers.gateway not in addresses
    ):
        return tr(
            "containers cannot connect: Docker's host-gateway is {address}, and the proxy does not listen there",
            address=facts.containers.gateway,
        )
    return ""


def update_reason(proxy: DesiredProxy, view: ProxyView) -> str:
    """Empty if the proxy runs with its files, and would do so after a reboot."""
    if not view.port:
        return tr("the proxy is new")
    if not view.running:
        return tr("the proxy is not running")
    if view.report is None:
        return tr("the proxy does not answer")
    if view.report.version != proxy.version:
        return moved_gateway(proxy, view) or tr(
            "the proxy gets new addresses or credentials, and closes its connections once"
        )
    if changed_files(proxy.files, view.facts):
        return tr("the proxy's files were changed")
    if proxy.layout.user and proxy.layout.unit not in view.facts.enabled_units:
        return tr("the proxy would not start after a reboot")
    if proxy.filter is None:
        return tr("the firewall is no longer wanted") if has_filter(proxy.layout, view.facts) else ""
    if problem := firewall_problem(proxy.filter, view.facts):
        return problem
    if kinds := [each.kind for each in port_changes(proxy, view) if each.to_open or each.to_close]:
        return tr("{kind} needs other rules for containers", kind=kinds[0])
    return ""


def check_proxies(desired: Desired, observed: Observed) -> None:
    """Raises ``RefusedError`` if an application host cannot run its proxy."""
    endpoint = desired.spec.endpoint
    if endpoint and not all(node.acl for node in desired.sentinels):
        raise RefusedError(
            tr("the proxies of the endpoint cannot log in to Sentinels of Redis 6.0, which have no users"),
            where="endpoint",
            next=tr("remove the key `endpoint` until the deployment runs Redis 6.2 or later"),
        )
    for proxy, view in reachable_proxies(desired, observed):
        assert endpoint is not None
        facts, where = view.facts, f"endpoint: {proxy.host} ({view.facts.system} {view.facts.system_version})"
        if proxy.layout.user and not facts.systemd:
            raise RefusedError(
                tr("systemd does not run on this host (or the login is not root there)"),
                where=where,
                next=tr(
                    "use a host with systemd, and a login that is root or can use sudo without a password"
                ),
            )
        if proxy.filter and not (proxy.layout.user and facts.can_filter):
            raise RefusedError(
                tr("Redkeep cannot keep other machines from the proxy's address for containers on this host"),
                where=where,
                next=tr("use a host with systemd and nftables or iptables, as root; or remove `containers`"),
            )
        if view.program and view.version < OLDEST_HAPROXY:
            raise too_old(".".join(map(str, view.version)), where)
        if view.owner not in ("", desired.deployment_id):
            raise RefusedError(
                tr(
                    "another deployment with the name {deployment} has its proxy on this host",
                    deployment=desired.spec.name,
                ),
                where=f"{proxy.host}: {proxy.layout.folder}",
                next=tr(
                    "choose another name in the file. If that deployment no longer exists, run on that host: "
                    "systemctl disable --now {unit}; rm -r {folder}",
                    unit=proxy.layout.unit,
                    folder=proxy.layout.folder,
                ),
            )
        own_port = view.running and view.port == endpoint.port
        taken = {s.address for s in facts.listeners if s.port == endpoint.port}
        gateway_is_new = proxy.filter and not (own_port and has_filter(proxy.layout, facts))
        if (not own_port and not taken.isdisjoint(_CONFLICTING)) or (
            gateway_is_new and facts.containers.gateway in taken
        ):
            raise RefusedError(
                tr("the endpoint's port {port} is taken by another program on this host", port=endpoint.port),
                where=where,
                next=tr(
                    "write another `port` under `endpoint`, or stop that program. To see it on the host: "
                    "ss -ltnp sport = :{port}",
                    port=endpoint.port,
                ),
            )


def too_old(version: str, where: str) -> RefusedError:
    return RefusedError(
        tr("the endpoint needs HAProxy 2.4 or later, but this host's version is {version}", version=version),
        where=where,
        next=tr(
            "install a newer HAProxy as /usr/local/sbin/haproxy, or use Debian 12, Ubuntu 22.04, RHEL 9 or a later "
            "system; nothing was changed"
        ),
    )


def require_proxies(
    desired: Desired,
    observed: Observed,
    plan: Plan,
    recorded: Collection[str],
    *,
    rotating: bool,
    command: str,
) -> None:
    """Raises ``HostUnreachable`` if a proxy that cannot be reached would stop working after the plan.

    Repairs and other changes do not wait for an application host. ``recorded`` are the hosts that have a proxy
    already. ``rotating`` means that the proxies' password or CA changes. ``command`` is the command that accepts --lost.
    """
    moves_primary = bool(desired.leaving) and any(step.action == "switchover" for step in plan)
    adds_nodes = any(
        node.paths.name not in facts.started_folders
        for node in desired.nodes
        if (facts := observed.facts.get(node.host))
    )
    missing = {
        proxy.host: view.reason
        for proxy in desired.proxies
        if proxy.files and proxy.host not in desired.lost_hosts
        if isinstance(view := observed.proxies[proxy.host], Unreachable)
        if moves_primary or adds_nodes or rotating or proxy.host not in recorded
    }
    if missing:
        options = for_each("--lost", missing)
        raise HostUnreachable(
            tr(
                "this change must update the proxy on {hosts}, which cannot be reached", hosts=listed(missing)
            ),
            where="; ".join(f"{host}: {reason}" for host, reason in missing.items()),
            next=tr(
                "make the host reachable, or take it out of `endpoint` and run {apply}. To go on and update it "
                "with a later apply, although its applications might fail until then: {command}",
                command=Run(*command.split(), *options),
                apply=Run("apply"),
            ),
        )


def require_known_to_proxies(desired: Desired, observed: Observed, servers: Collection[str]) -> None:
    """Raises ``RefusedError`` if a running proxy could not follow the primary to one of these servers."""
    for proxy, view in reachable_proxies(desired, observed):
        if view.report and (unknown := [name for name in servers if name not in view.report.answers]):
            raise RefusedError(
                tr(
                    "the proxy on {host} does not have the address of {node}",
                    host=proxy.host,
                    node=unknown[0],
                ),
                where=f"endpoint: {proxy.host}",
                next=tr("{apply}, then run the command again", apply=Run("apply")),
            )


def proxy_changes(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields the changes that applications must adapt to."""
    for proxy in desired.proxies:
        view = observed.proxies[proxy.host]
        if not (isinstance(view, ProxyView) and view.running):
            continue
        if proxy in proxies_to_remove(desired, observed):
            yield tr(
                "applications on {host} can no longer use 127.0.0.1:{port}", host=proxy.host, port=view.port
            )
        elif proxy.files and (endpoint := desired.spec.endpoint) and endpoint.port != view.port:
            yield tr(
                "applications on {host} must use port {port} instead of {old_port}",
                host=proxy.host,
                port=endpoint.port,
                old_port=view.port,
            )
        elif proxy.files and not proxy.filter and has_filter(proxy.layout, view.facts):
            yield tr("containers on {host} can no longer use the endpoint", host=proxy.host)


def proxy_notes(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields what new proxies cost, and which hosts the plan leaves out."""
    yield from proxy_details(desired, observed)
    if not all(proxy.layout.user or view.port for proxy, view in reachable_proxies(desired, observed)):
        yield tr(
            "endpoint: without root and systemd, only {apply} starts the proxy after a crash or a reboot",
            apply=Run("apply"),
        )
    yield from unreachable_proxy_notes(desired, observed, removed_only=False)


def proxy_details(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields the notes that hold for every new proxy."""
    spec = desired.spec
    new = [proxy for proxy, view in reachable_proxies(desired, observed) if not view.port]
    if new and spec.endpoint:
        yield tr(
            "endpoint: HAProxy listens at {address} on {hosts}. It about doubles "
            "the latency of fast commands, or more on a busy host, and uses that host's processor. "
            "Applications must reconnect after an error",
            address=spec.endpoint.address,
            hosts=listed(p.host for p in new),
        )
        if spec.mode == "sentinel":
            yield tr(
                "endpoint: a proxy serves only while it reaches {quorum} of the {sentinels} Sentinels, "
                "even if the primary is healthy",
                quorum=spec.quorum,
                sentinels=spec.sentinels,
            )
        else:
            yield tr(
                "endpoint: a proxy follows {switchover} and redkeep promote, but starts no failover",
                switchover=Run("switchover"),
            )
    opened = {
        proxy.host: view.facts.containers.gateway
        for proxy, view in reachable_proxies(desired, observed)
        if proxy.filter and not has_filter(proxy.layout, view.facts)
    }
    if spec.endpoint and spec.bridges:
        hosts = [
            proxy.host
            for proxy, view in reachable_proxies(desired, observed)
            if proxy.filter
            and not any((s.address, s.port) == (PROXY_ADDRESS, view.port) for s in view.facts.listeners)
        ]
        if hosts:
            yield tr(
                "endpoint: containers and pods on {host} connect to {address}",
                host=listed(hosts),
                address=f"{PROXY_ADDRESS}:{spec.endpoint.port}",
            )
    elif opened and spec.endpoint:
        yield tr(
            "endpoint: containers on {host} connect to {address} ({gateway}). The lines for Compose: {client}",
            host=listed(opened),
            address=f"{HOST_NAME}:{spec.endpoint.port}",
            gateway=listed(sorted(set(opened.values()))),
            client=Run("client", "compose").conditional,
        )


def unreachable_proxy_notes(desired: Desired, observed: Observed, *, removed_only: bool) -> Iterator[str]:
    for proxy in desired.proxies:
        if not isinstance(view := observed.proxies[proxy.host], Unreachable):
            continue
        if not proxy.files:
            yield tr(
                "{host} is not under `endpoint` in this file, but its proxy might still run ({reason}). To "
                "remove it: {apply}. If that host is gone: {apply_lost}",
                host=proxy.host,
                reason=view.reason,
                apply=Run("apply", "--remove", proxy.host).conditional,
                apply_lost=Run("apply", "--lost", proxy.host).conditional,
            )
        elif not removed_only:
            yield tr(
                "{host} cannot be reached, so its proxy stays as it is ({reason})",
                host=proxy.host,
                reason=view.reason,
            )
