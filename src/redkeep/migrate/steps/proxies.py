"""Updates the proxies of ``endpoint:`` during a migration, when ``apply`` is refused. ``front.py`` says what for."""

from __future__ import annotations

import asyncio
from pathlib import Path

from redkeep.errors import HostUnreachable
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.endpoint import FRONT, OldServer
from redkeep.model.events import Approve, confirm, question
from redkeep.model.topology import ProxyView, Unreachable
from redkeep.planning.derive import State
from redkeep.planning.endpoint.proxies import desired_proxy, reachable_proxies, update_reason
from redkeep.planning.hostfiles.haproxy import HARD_STOP_MS, ProxyConfig
from redkeep.planning.migrate.record import MIGRATE
from redkeep.run.door import begin_change
from redkeep.run.migrate.relay import leave_front, remove_relay
from redkeep.run.observing import with_current_proxies
from redkeep.run.opening import open_deployment
from redkeep.run.session import Session
from redkeep.run.steps.endpoint import update_proxy
from redkeep.tasks import raise_first_error


def require_reachable_proxies(deployment: Session) -> None:
    for name in deployment.proxies.in_file.keys() & deployment.proxies.recorded.keys():
        if isinstance(view := deployment.proxies.views[name], Unreachable):
            raise HostUnreachable(
                tr("the proxy on {name} must be updated, but its host cannot be reached", name=name),
                where=view.reason,
                next=tr(
                    "make the host reachable, and repeat the command. To go on without its applications, "
                    "take it out of `endpoint`"
                ),
            )


def abandoned_proxies(deployment: Session) -> list[str]:
    """Warns about each proxy that has left the deployment file but still has its old configuration."""
    return [
        tr("the proxy on {name} is not updated, so its applications can lose the primary", name=name)
        for name in sorted(deployment.proxies.recorded.keys() - deployment.proxies.in_file.keys())
    ]


async def update_proxies(deployment: Session, state: State) -> None:
    """Gives the reachable proxies the configuration for the stored phase, and waits for their old connections to end."""
    if not deployment.proxies.recorded:
        return
    state = await with_current_proxies(deployment, state)
    updates = [
        update_proxy(deployment.fleet.proxies.hosts[proxy.host], proxy, view)
        for proxy, view in reachable_proxies(state.desired, state.observed)
        if view.program and view.port and update_reason(proxy, view)
    ]
    raise_first_error(await asyncio.gather(*updates, return_exceptions=True))
    if updates:
        await asyncio.sleep(HARD_STOP_MS / 1000)


async def lead_without_hosts(deployment: Session, old: OldServer) -> None:
    """Gives the proxies a configuration with only the old server."""
    proxies = deployment.proxies
    await proxies.observe({}, (), ())
    for name, view in proxies.views.items():
        if isinstance(view, ProxyView) and view.program and view.port:
            config = ProxyConfig(deployment.spec, view.owner, view.port, (), "", b"", old)
            proxy = desired_proxy(name, proxies.layout(name), view, config)
            await update_proxy(deployment.fleet.proxies.hosts[name], proxy, view)


async def leave_old_server(deployment: Session, state: State) -> None:
    if FRONT in deployment.unfinished.requests:
        relays = await leave_front(deployment)
        await update_proxies(deployment, state)
        for relay in relays:
            await remove_relay(deployment, relay)


async def finish_cancelled(spec: Spec, file: Path, approve: Approve) -> str:
    """For --finish after --cancel: leads the proxies to the deployment. Returns the server that they leave, if any."""
    async with open_deployment(spec, file, save_state=True, approve=approve, proxies=True) as deployment:
        old = deployment.old_server
        if old is None or MIGRATE in deployment.unfinished.requests:
            return ""
        state = await begin_change(deployment, "migrate")
        require_reachable_proxies(deployment)
        address = old.title
        change = tr(
            "those that use the endpoint no longer see the keys of {address}: the cancelled migration has left no keys "
            "in the deployment. To bring the keys along, answer no, and run {migrate} with the old server's present address",
            address=address,
            migrate=Run("migrate").conditional,
        )
        approval = question(
            tr(
                "lead the endpoint to {deployment} instead of {address}?",
                deployment=spec.name,
                address=address,
            ),
            applications=[change],
        )
        await confirm(approve, approval, next=tr("run the command again"))
        async with deployment.locked("migrate"):
            await leave_old_server(deployment, state)
        return address
