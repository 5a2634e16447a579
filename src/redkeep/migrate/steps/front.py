"""Puts the proxies of ``endpoint:`` in front of the old server, so that applications need no restart at the cutover.

Until the cutover, a proxy leads to the old server. Just before the servers swap roles, it starts to hold connections,
and then follows the roles by itself, even if Redkeep is gone (``planning/hostfiles/haproxy.py``). The request ``FRONT``
outlives a cancelled migration, because applications then still use the old server through the proxies.
"""

from __future__ import annotations

import re

from redkeep.errors import RedkeepError, RefusedError
from redkeep.messages import tr
from redkeep.migrate.checks.users import both_accept_default
from redkeep.migrate.oldserver import optional
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.proxies import require_reachable_proxies, update_proxies
from redkeep.model.advice import Run
from redkeep.model.events import Note
from redkeep.model.finding import listed
from redkeep.model.proxy import FRONT, OldServer
from redkeep.model.targets import parse_target
from redkeep.model.topology import Address
from redkeep.planning.endpoint import reachable_proxies
from redkeep.planning.migration.record import Migration
from redkeep.run.health.proxies import write_problem
from redkeep.run.observing import current_state
from redkeep.wire import replies
from redkeep.wire.client import Client
from redkeep.wire.commandlog import is_own, without_port


def require_front(sides: Sides) -> None:
    """Raises an error if the proxies cannot be led to the old server."""
    deployment, target = sides.deployment, parse_target(sides.migration.source)
    if not deployment.spec.endpoint:
        return
    require_reachable_proxies(deployment)
    if (before := deployment.old_server) and (before.host, before.port) != target.address:
        raise RefusedError(
            tr(
                "the endpoint still leads to {address}, the server of an earlier migration",
                address=Address(before.host, before.port),
            ),
            where=str(deployment.file),
            next=tr("to lead it to the deployment first: {finish}", finish=Run("migrate", "--finish")),
        )


async def stand_in_front(sides: Sides) -> None:
    """For the first step: leads the proxies to the old server, and warns about what would make applications fail."""
    deployment, migration = sides.deployment, sides.migration
    if not deployment.spec.endpoint:
        return
    require_front(sides)
    if not deployment.proxies.recorded:
        text = tr(
            "the endpoint is not set up. To use it for the old server: {cancel}, then {apply}",
            cancel=Run("migrate", "--cancel").conditional,
            apply=Run("apply"),
        )
    elif not (text := why_not_in_front(sides)):
        old = as_old_server(migration)
        await deployment.unfinished.put(FRONT, old.as_dict("host", "port", "ca", "certificate"))
        await update_proxies(deployment, sides.state)
        await _warn(sides)
        return
    sides.emit(Note(tr("warning: {text}", text=text)))


def as_old_server(migration: Migration) -> OldServer:
    target, pem = parse_target(migration.source), migration.certificates
    certificate = "\n".join(pem[name] for name in ("cert", "key") if name in pem)
    return OldServer(*target.address, *((pem["ca"], certificate) if target.tls else ()))


def why_not_in_front(sides: OldSide) -> str:
    target = parse_target(sides.migration.source)
    if target.sentinel or sides.old_primaries.cluster or not re.fullmatch(r"[\w.:-]+", target.address.host):
        return tr("the endpoint can stand in front of a single server only. Do not use it before --cut-over")
    if target.tls and "ca" not in sides.migration.certificates:
        return tr(
            "the endpoint needs --ca to stand in front of a server with TLS. Do not use it before --cut-over"
        )
    return ""


async def _warn(sides: Sides) -> None:
    state = await current_state(sides.deployment, sides.state, engine=False)
    for proxy, view in reachable_proxies(state.desired, state.observed):
        if problem := await write_problem(sides.deployment, state, state.observed, proxy, view):
            sides.emit(
                Note(
                    tr(
                        "warning: {host}: {problem}. The old server must accept connections from there",
                        host=proxy.host,
                        problem=problem,
                    )
                )
            )
    if problem := await _password_problem(sides):
        sides.emit(Note(tr("warning: {problem}", problem=problem)))


async def _password_problem(sides: Sides) -> str:
    """The proxy passes on what applications send, so both sides must accept the same password."""
    if not await both_accept_default(sides):
        return ""  # users.py compares the passwords of accounts
    password, address = sides.deployment.secrets.app, sides.old_address
    if sides.migration.user in ("", "default"):
        same = sides.migration.password == (password or "")
    elif sides.old_uses_tls:
        return ""
    else:
        async with await Client.open(sides.route(*address), where=str(address)) as client:
            (reply,) = await client.pipeline([("AUTH", password) if password else ("PING",)])
        same = not isinstance(reply, RedkeepError)
    if same:
        return ""
    return tr(
        "the old server and the deployment have different passwords for applications, so --cut-over needs their restart. "
        "To avoid that, run {cancel}, write `passwords: {{app: {{env: OLD_PASSWORD}}}}` (or `auth: none` if "
        "there is none) into the deployment file, run {apply}, and start again",
        cancel=Run("migrate", "--cancel").conditional,
        apply=Run("apply"),
    )


async def cutover_changes(sides: Sides) -> list[str]:
    """Returns what applications must change at the cutover although the proxies follow it."""
    if not sides.endpoint:
        return []
    deployment = sides.deployment
    records = sides.state.observation.proxies.records(deployment.spec, public_servers=True)
    ours = {a for record in records.values() for a in record.addresses}
    ours |= {a for host in sides.state.addresses.hosts.values() for a in (host.private, host.public)}
    lines = replies.text(await optional(sides.old.client, "CLIENT", "LIST") or b"").splitlines()
    clients = [
        c
        for c in map(replies.client_fields, lines)
        if c.get("flags") in ("N", "P", "b", "x") and not is_own(c)
    ]
    changes = list(filter(None, [await _password_problem(sides)]))
    if others := sorted({without_port(client.get("addr", "")) for client in clients} - ours):
        changes.append(
            tr(
                "the clients at {addresses} do not use the endpoint: restart them with the new settings",
                addresses=listed(others),
            )
        )
    return changes


async def hold_connections(sides: Sides) -> None:
    """Before the swap: new connections wait, and the open ones get a moment to end. So applications see no READONLY."""
    if sides.deployment.old_server:
        await update_proxies(sides.deployment, sides.state)
