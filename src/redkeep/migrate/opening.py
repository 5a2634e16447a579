"""Locks the deployment, finds its migration, and connects to the old server and the new server."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.errors import RefusedError, UsageError, WireError
from redkeep.keys.primaries import (
    Primaries,
    primaries_at_url,
)
from redkeep.messages import tr
from redkeep.migrate.control import name_connections
from redkeep.migrate.oldside import Choices, OldSide
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit
from redkeep.model.pem import pem_text
from redkeep.model.targets import Access, parse_target
from redkeep.planning.derive import State
from redkeep.planning.identity import identities
from redkeep.planning.migration.facts import new_server
from redkeep.planning.migration.record import CERTIFICATES, Migration
from redkeep.planning.migration.texts import remedy
from redkeep.run.door import begin_change
from redkeep.run.migration.observing import no_hosts_error
from redkeep.run.migration.storing import cached_migration, stored_access, stored_migration
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.preconditions import refuse_conflict
from redkeep.run.session import Session
from redkeep.smallfiles import read_small


@contextlib.asynccontextmanager
async def open_sides(
    spec: Spec, file: Path, url: str, access: Access, choices: Choices, approve: Approve, emit: Emit
) -> AsyncIterator[OldSide]:
    """Yields ``Sides``, or only an ``OldSide`` if no host has the deployment. Changes no server.

    ``url`` and ``access`` begin a migration, or renew the credentials of the current one. Without ``url``, ``access`` is
    used only if the stored credentials fail: a password in the environment might be meant for another server.
    """
    async with contextlib.AsyncExitStack() as stack:
        deployment = await stack.enter_async_context(
            open_deployment(spec, file, save_state=True, approve=approve, proxies=True)
        )
        state = await current_state(deployment) if deployment.fleet.reachable_hosts else None
        if choices.goal == "abandon" and not (state and identities(state.observed.hosts)):
            state, stored = None, cached_migration(deployment)
        elif state is None:
            raise no_hosts_error(deployment)
        else:
            begins = choices.goal == "start" and not stored_migration(deployment)
            await begin_change(deployment, "migrate" if begins else "migrate (begun)", state)
            await stack.enter_async_context(deployment.locked("migrate"))
            if choices.goal != "abandon" and not deployment.fleet.failed:
                refuse_conflict(deployment)
            stored = stored_migration(deployment)
        migration = _migration(file, state, stored, url, access, choices)
        sides = sides_of(
            deployment, state, migration, choices, approve, emit, stack, resumed=stored is not None
        )
        await connect_old(sides, None if url else access)
        if sides.via is None and sides.old_error:
            await _connect_through_proxies(sides, None if url else access)
        if stored and not sides.old_error:
            await sides.store()  # a login that works, and this computer's copy of the record
        if isinstance(sides, Sides) and sides.new_node.name in sides.state.observed.views:
            await sides.connect_new()
        yield sides


def _migration(
    file: Path, state: State | None, stored: Migration | None, url: str, access: Access, choices: Choices
) -> Migration:
    if stored:
        return _with_credentials(stored, _requested_migration(url, access, ""), file) if url else stored
    if state is None and url:
        return replace(_requested_migration(url, access, ""), phase="moved")
    if state is None:
        raise UsageError(
            tr("no host with a record of the migration answers, and this computer has no copy of it"),
            where=str(file),
            next=tr(
                "give the old server and its password: {command}",
                command=Run("migrate", "redis://HOST:6379", "--abandon"),
            ),
        )
    if choices.goal != "start":
        hint = tr("to begin one: {migrate}", migrate=Run("migrate", "redis://HOST:6379"))
        raise UsageError(tr("no migration is under way"), where=str(file), next=hint)
    if not (node := new_server(None, state.desired, state.observed)):
        raise UsageError(tr("no primary of this deployment runs"), where=str(file), next=remedy("no-primary"))
    return _requested_migration(url, access, node.name)


def sides_of(
    deployment: Session,
    state: State | None,
    migration: Migration,
    choices: Choices,
    approve: Approve,
    emit: Emit,
    stack: contextlib.AsyncExitStack,
    *,
    resumed: bool = True,
) -> OldSide:
    hosts = deployment.fleet.reachable_hosts
    common: dict[str, Any] = {"deployment": deployment, "migration": migration, "choices": choices}
    common |= {"resumed": resumed, "approve": approve, "emit": emit, "stack": stack}
    any_host = next(iter(hosts.values()), None)
    if state is None:
        return OldSide(**common, via=any_host)
    node = new_server(migration, state.desired, state.observed) or state.desired.servers[0]
    return Sides(
        **common,
        via=hosts.get(node.host, any_host),
        state=state,
        new_node=node,
        new_primaries=Primaries(node.name, []),
    )


async def connect_old(sides: OldSide, given: Access | None) -> None:
    """Fills ``old_primaries``, or else ``old_error``."""
    try:
        await _log_in(sides, given)
    except WireError as error:
        if not sides.resumed and sides.choices.goal == "start":
            raise
        sides.old_error = error
    if sides.resumed and isinstance(sides, Sides) and _leads_to_deployment(sides):
        sides.old_primaries = Primaries(sides.migration.source, [])
        sides.old_error = RefusedError(
            tr("the old server's address leads to the deployment"),
            where=sides.migration.source,
            next=tr(
                "make this name resolve to the old server on the new hosts (/etc/hosts), and repeat the command"
            ),
        )


async def _connect_through_proxies(sides: OldSide, given: Access | None) -> None:
    """While the deployment's hosts are dead, only the endpoint's hosts might reach the old server's private address."""
    await sides.deployment.proxies.observe({}, (), ())
    sessions = sides.deployment.fleet.proxies
    for name, host in sessions.hosts.items():
        if sides.old_error and name not in sessions.failed:
            sides.via, sides.old_error = host, None
            await connect_old(sides, given)


async def _log_in(sides: OldSide, given: Access | None) -> None:
    """Logs in with the stored credentials, or else with the given ones."""

    async def log_in(migration: Migration, access: Access) -> None:
        sides.old_primaries = await sides.stack.enter_async_context(
            primaries_at_url(migration.primary or migration.url, access, route=sides.route)
        )

    stored = sides.migration
    try:
        await log_in(stored, sides.access)
    except (WireError, RefusedError):
        if given is None:
            raise
        renewed = replace(
            stored,
            user=given.user or stored.user,
            password=given.password or stored.password,
            clear_text=given.allow_clear_text or stored.clear_text,
            certificates={**stored.certificates, **_read_certificates(given)},
        )
        if renewed == stored:
            raise
        access = stored_access(renewed, sides.stack)
        await log_in(renewed, access)
        sides.migration, sides.access = renewed, access
        sides.new_certificates = renewed.certificates != stored.certificates
    await name_connections(sides.old_primaries)


def _leads_to_deployment(sides: Sides) -> bool:
    """Whether the "old server" is one of the deployment's, because its DNS name has moved with the applications."""
    own = {view.info.get("run_id") for view in sides.state.observed.views.values()} - {None}
    return any(node.info.get("run_id") in own for node in sides.old_primaries.nodes)


def _requested_migration(url: str, access: Access, node: str) -> Migration:
    """Creates the initial state from the command line. Raises ``UsageError``.

    Credentials in the URL override those in ``access``. There is one exception: if both have a password and the URL is
    a sentinel:// URL, its password is for the Sentinels, and the password in ``access`` is for the old server.
    """
    target = parse_target(url)
    sentinel_password = target.password if target.sentinel and access.password else ""
    login = target if target.password and not sentinel_password else access
    return Migration(
        str(target),
        node,
        login.user,
        login.password,
        access.allow_clear_text,
        sentinel_password,
        certificates=_read_certificates(access),
    )


def _read_certificates(access: Access) -> dict[str, str]:
    certificates = {}
    for name in CERTIFICATES:
        if path := getattr(access, name):
            try:
                certificates[name] = pem_text(read_small(path))
            except (OSError, ValueError) as error:
                what = tr("cannot read this file: {error}", error=error)
                raise UsageError(what, where=str(path), next=tr("give a file in PEM format")) from None
    return certificates


def _with_credentials(stored: Migration, requested: Migration, file: Path) -> Migration:
    """Replaces the stored credentials with newly given ones. Raises ``RefusedError`` if the source differs."""
    if requested.source != stored.source:
        raise RefusedError(
            tr("a migration from {source} is under way", source=stored.source),
            where=str(file),
            next=tr("{status} says how to end it", status=Run("status")),
        )
    if requested.password:
        stored = replace(
            stored,
            user=requested.user,
            password=requested.password,
            sentinel_password=requested.sentinel_password,
        )
    return replace(stored, certificates=requested.certificates or stored.certificates)
