"""Keeps a copy of a host from taking the place of its original while that still runs."""

from __future__ import annotations

from redkeep.errors import HostError, RefusedError
from redkeep.messages import tr
from redkeep.model.events import Approve
from redkeep.model.topology import Address
from redkeep.planning.derive import State
from redkeep.planning.network.readdress import is_crossed, is_down, readdressed_hosts, saved_address
from redkeep.run.session import Session
from redkeep.usecases.apply.risks import confirm_risk

_CONNECT_SECONDS = 2.0


async def refuse_running_originals(deployment: Session, state: State, approve: Approve) -> None:
    """Raises ``RefusedError`` if a stopped server gets a new address, and a server still runs at its old one."""
    desired, observed = state.desired, state.observed
    hosts = readdressed_hosts(desired, observed)
    for node in {n.host: n for n in desired.servers if n.host in hosts and is_down(n, observed)}.values():
        old = Address(saved_address(node, observed), node.port)
        if old == node.announced or is_crossed(desired, observed, node):
            continue
        try:
            _, writer = await deployment.fleet.hosts[node.host].connect(*old, timeout=_CONNECT_SECONDS)
        except OSError, HostError:
            continue
        writer.close()
        risk = RefusedError(
            tr(
                "{host} might be a copy: another machine still answers at {address}",
                host=node.host,
                address=old,
            ),
            where=tr("writes since the copy was made would be lost"),
            next=tr(
                "write the old addresses into the entry of {host}, and give the copy a new name",
                host=node.host,
            ),
        )
        if any(
            (view.primary == old and view.link_up) or any(line.address == old for line in view.replicas)
            for view in observed.views.values()
        ):
            raise risk
        await confirm_risk(approve, deployment.spec, "lost-writes", risk)
