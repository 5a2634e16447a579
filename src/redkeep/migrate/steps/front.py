"""Puts the proxies of ``endpoint:`` in front of the old server, so that applications need no restart at the cutover.

Until the cutover, a proxy leads to the old server. Just before the servers swap roles, it starts to hold connections,
and then follows the roles by itself, even if Redkeep is gone (``planning/hostfiles/haproxy.py``). The request ``FRONT``
outlives a cancelled migration, because applications then still use the old server through the proxies.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import asdict

from redkeep.errors import RedkeepError, RefusedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.migrate.checks.lostkeys import sightings
from redkeep.migrate.checks.sameserver import identity_of, require_same_from_proxies
from redkeep.migrate.checks.users import both_accept_default
from redkeep.migrate.container.services import direct_users
from redkeep.migrate.oldserver import optional
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.proxies import require_reachable_proxies, update_proxies
from redkeep.model.advice import Run
from redkeep.model.endpoint import FRONT, OldServer
from redkeep.model.events import Note
from redkeep.model.typed.targets import parse_target
from redkeep.planning.endpoint.proxies import reachable_proxies
from redkeep.planning.migrate.record import Migration
from redkeep.run.health.endpoint import write_problem
from redkeep.run.migrate.relay import relays_in_use, remove_relay
from redkeep.run.observing import current_state
from redkeep.wire import replies
from redkeep.wire.client import Client
from redkeep.wire.commandlog import is_own, without_port


async def require_front(sides: Sides) -> None:
    """Raises an error if the proxies cannot be led to the old server."""
    if sides.endpoint or (sides.deployment.spec.endpoint and sides.choices.goal == "start"):
        require_reachable_proxies(sides.deployment)
        if not why_not_in_front(sides):
            await require_same_from_proxies(sides)


async def front_changes(sides: Sides) -> list[str]:
    """After --cancel, the endpoint still leads to an old server. Says so if a new migration leads it to another one."""
    before, front = sides.deployment.old_server, sides.deployment.unfinished.requests.get(FRONT) or {}
    if not before or (before.host, before.port) == parse_target(sides.migration.url).address:
        return []
    if why := why_not_in_front(sides):
        raise RefusedError(
            tr(
                "the endpoint still leads to {address}, the server of an earlier migration",
                address=before.title,
            ),
            where=why,
            next=tr(
                "give the address of a single server, or take `endpoint` out of the file and run {apply}",
                apply=Run("apply"),
            ),
        )
    text = tr(
        "those that use the endpoint get the keys of {source}, and no longer those of {address}",
        source=sides.migration.source,
        address=before.title,
    )
    if await identity_of(sides.old_primaries, sides.migration, front.get("seen", {})) != "same":
        with suppress(RedkeepError):
            async with await Client.open(sides.route(before.host, before.port), where=before.title) as client:
                if not before.ca:
                    await client.pipeline([("PING",)])
                return [text]
    sides.emit(Note(tr("The endpoint leads to {source} from now on.", source=sides.migration.source)))
    return []


async def record_front(sides: Sides) -> None:
    migration = sides.migration
    front = as_old_server(migration).as_dict("host", "port", "ca", "certificate")
    front |= {"source": migration.source, "seen": await sightings(sides.old_primaries)}
    await sides.deployment.unfinished.put(
        FRONT, front | {"relay": migration.relay and asdict(migration.relay)}
    )


async def stand_in_front(sides: Sides) -> None:
    """For the first step: leads the proxies to the old server, and warns about what would make applications fail."""
    deployment = sides.deployment
    if not deployment.spec.endpoint:
        return
    await require_front(sides)
    if not deployment.proxies.recorded:
        text = tr(
            "the endpoint is not set up. To use it for the old server: {cancel}, then {apply}",
            cancel=Run("migrate", "--cancel").conditional,
            apply=Run("apply"),
        )
    elif not (text := why_not_in_front(sides)):
        before = relays_in_use(deployment)
        await record_front(sides)
        await update_proxies(deployment, sides.state)
        for relay in (relay for relay in before if relay not in relays_in_use(deployment)):
            await remove_relay(deployment, relay)
        await _warn(sides)
        return
    sides.emit(Note(tr("warning: {text}", text=text)))


def as_old_server(migration: Migration) -> OldServer:
    target, pem = parse_target(migration.url), migration.certificates
    certificate = "\n".join(pem[name] for name in ("cert", "key") if name in pem)
    return OldServer(*target.address, *((pem["ca"], certificate) if target.tls else ()))


def why_not_in_front(sides: OldSide) -> str:
    target = parse_target(sides.migration.url)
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
    if problem := await password_problem(sides):
        sides.emit(Note(tr("warning: {problem}", problem=problem)))


async def password_problem(sides: Sides) -> str:
    """The proxy passes on what applications send, so both sides must accept the same password. Reports if they do not."""
    problem = await _password_problem(sides) if sides.endpoint else ""
    sides.report(other_password=bool(problem))
    return problem


async def _password_problem(sides: Sides) -> str:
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
    endpoint = sides.deployment.spec.endpoint
    if not sides.migration.password and endpoint and endpoint.containers:
        return tr(
            "the old server has no password, and the deployment needs one for containers, so --cut-over needs a restart "
            "of the applications with it ({url}). If the old server is a container, avoid that with {migrate}",
            url=Run("url", "--reveal").conditional,
            migrate=Run("migrate", "docker://HOST/NAME").conditional,
        )
    return tr(
        "the old server and the deployment have different passwords for applications, so --cut-over needs their restart. "
        "To avoid that, run {cancel}, write `{line}` into the deployment file, run {apply}, and start again",
        line="passwords: {app: {env: OLD_PASSWORD}}" if sides.migration.password else "auth: none",
        cancel=Run("migrate", "--cancel").conditional,
        apply=Run("apply"),
    )


async def direct_clients(sides: Sides) -> set[str]:
    """Returns the addresses of the old server's clients that do not come through a proxy."""
    if sides.migration.relay:
        ours = {"127.0.0.1", "::1"}
    else:
        records = sides.state.observation.proxies.records(sides.deployment.spec, public_servers=True)
        ours = {a for record in records.values() for a in record.addresses}
        ours |= {a for host in sides.state.addresses.hosts.values() for a in (host.private, host.public)}
    lines = replies.text(await optional(sides.old.client, "CLIENT", "LIST") or b"").splitlines()
    clients = [
        c
        for c in map(replies.client_fields, lines)
        if c.get("flags") in ("N", "P", "b", "x") and not is_own(c)
    ]
    return {without_port(client.get("addr", "")) for client in clients} - ours


async def cutover_changes(sides: Sides) -> list[str]:
    """Returns what applications must change at the cutover although the proxies follow it."""
    if not sides.endpoint:
        return []
    changes = list(filter(None, [await password_problem(sides)]))
    others = await direct_users(sides, await direct_clients(sides))
    if others and sides.migration.relay:
        again = Run("migrate", sides.migration.source, "--reveal").conditional
        text = tr(
            "these still use the container itself, and their writes will fail: {names} (for their lines: {migrate})",
            names=listed(others),
            migrate=again,
        )
        changes.append(text)
    elif others:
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
