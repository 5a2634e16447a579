"""What ``plan``, ``apply``, ``rotate`` and ``status`` check and say about the proxies of ``endpoint:``."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

from redkeep.errors import RefusedError
from redkeep.install.haproxy import require_package
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run, for_each
from redkeep.model.endpoint import FRONT, OLD_SERVER
from redkeep.model.finding import Finding
from redkeep.model.plan import Plan
from redkeep.model.topology import Address, Unreachable
from redkeep.model.values import Value
from redkeep.observe.reachability import probe
from redkeep.planning.derive import State
from redkeep.planning.endpoint.proxies import reachable_proxies, require_proxies
from redkeep.planning.migrate.record import MIGRATE
from redkeep.planning.network.probes import Probe
from redkeep.run.health.endpoint import repair_command
from redkeep.run.migrate.relay import leave_front, remove_relay
from redkeep.run.session import Session
from redkeep.state.secrets.rotation import rotating_roles
from redkeep.state.secrets.secretsfile import CA


class ProxyStatus(Value):
    host: str
    address: str
    #: "ok", "no primary", "no answer", "not running" or "unreachable"
    state: str
    #: the node, or the old server of a migration, to which the proxy leads
    primary: str | None = None


def proxy_statuses(deployment: Session, state: State) -> tuple[ProxyStatus, ...]:
    endpoint, old, statuses = deployment.spec.endpoint, deployment.old_server, []
    for host in endpoint.hosts if endpoint else ():
        assert endpoint is not None
        view, address, primary = state.observed.proxies[host.name], str(endpoint.address), None
        if isinstance(view, Unreachable):
            word = "unreachable"
        elif view.report is None:
            word = tr("no answer") if view.running else tr("not running")
        else:
            address, primary = str(Address(endpoint.address.host, view.port)), view.report.primary or None
            word = tr("ok") if primary else tr("no primary")
        if old and primary == OLD_SERVER:
            primary = old.title
        statuses.append(ProxyStatus(host.name, address, word, primary))
    return tuple(statuses)


def front_lines(deployment: Session) -> Iterator[str]:
    if (old := deployment.old_server) and MIGRATE not in deployment.unfinished.requests:
        yield tr(
            "the endpoint still leads to {address}, the old server of a cancelled migration. To lead it to this "
            "deployment, which lacks its keys: {finish}",
            address=old.title,
            finish=Run("migrate", "--finish").conditional,
        )


async def forget_old_server(deployment: Session) -> None:
    """Without an endpoint, nothing leads to the old server of a cancelled migration. The caller holds the lock."""
    requests = deployment.unfinished.requests
    if FRONT in requests and MIGRATE not in requests and not deployment.spec.endpoint:
        for relay in await leave_front(deployment):
            await remove_relay(deployment, relay)


def stopped_proxies_hint(deployment: Session, state: State) -> str:
    """Says how to start the proxies while a migration keeps ``apply`` from doing that."""
    stopped = [
        p.host
        for p, view in reachable_proxies(state.desired, state.observed)
        if view.port and not view.report
    ]
    if not stopped or MIGRATE not in deployment.unfinished.requests:
        return ""
    return tr(
        ". To start the proxy on {hosts}: {command}",
        hosts=listed(stopped),
        command=repair_command(deployment, state),
    )


def require_proxies_for(deployment: Session, state: State, plan: Plan, command: str = "apply") -> None:
    rotating = bool({"gate", CA} & set(rotating_roles(deployment.secrets_file)))
    require_proxies(
        state.desired, state.observed, plan, deployment.proxies.recorded, rotating=rotating, command=command
    )


def check_proxy_removals(deployment: Session) -> None:
    """Prevents an outdated copy of the deployment file from leaving out a proxy that was added later."""
    if hosts := sorted(deployment.proxies.unconfirmed):
        options = for_each("--remove", hosts)
        raise RefusedError(
            tr(
                "the proxy on {hosts} was added from another computer, but is missing from this deployment file",
                hosts=listed(hosts),
            ),
            where=f"{deployment.file}: endpoint",
            next=tr("to keep it, get the current file. To remove it: {apply}", apply=Run("apply", *options)),
        )


async def proxy_findings(deployment: Session, state: State, plan: Plan) -> list[Finding]:
    """Tests whether new proxies will reach the nodes. Raises ``RefusedError`` if a host cannot get HAProxy."""
    hosts = deployment.fleet.proxies.hosts
    new = {
        proxy.host: view for proxy, view in reachable_proxies(state.desired, state.observed) if not view.port
    }
    await asyncio.gather(
        *(
            require_package(hosts[name], view.facts, read_only=True)
            for name, view in new.items()
            if not view.program
        )
    )
    if state.desired.spec.allow_from or any(step.action == "open-ports" for step in plan):
        return []  # the plan itself opens the way
    wanted = [
        Probe(name, node.host, node.network.for_clients, node.port, "client")
        for name in new
        for node in state.desired.nodes
    ]
    blocked = [each for each in await probe(hosts, wanted) if not each.passed]
    return [
        Finding(
            rule="preflight-endpoint-closed",
            severity="error",
            subject=name,
            evidence=tr(
                "it cannot reach {addresses}",
                addresses=listed(str(Address(p.address, p.port)) for p in blocked if p.source == name),
            ),
            why=tr("its proxy needs all servers and Sentinels"),
            fix=tr(
                "open these ports for that host in the security group. If it is in another network, write clients: public"
            ),
        )
        for name in dict.fromkeys(each.source for each in blocked)
    ]
