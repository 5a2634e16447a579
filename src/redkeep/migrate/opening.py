"""Locks the deployment, finds its migration, and connects to the old server and the new server."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.errors import UsageError
from redkeep.keys.primaries import (
    Primaries,
)
from redkeep.messages import tr
from redkeep.migrate.connecting import connect_named, connect_old, requested_migration
from redkeep.migrate.oldside import Choices, OldSide
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit
from redkeep.model.typed.targets import Access
from redkeep.planning.derive import State
from redkeep.planning.identity import identities
from redkeep.planning.migrate.facts import new_server
from redkeep.planning.migrate.record import Migration
from redkeep.planning.migrate.texts import remedy
from redkeep.run.door import begin_change
from redkeep.run.migrate.observing import no_hosts_error
from redkeep.run.migrate.storing import cached_migration, stored_migration
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.preconditions import refuse_conflict
from redkeep.run.session import Session


@contextlib.asynccontextmanager
async def open_sides(
    spec: Spec, file: Path, url: str, access: Access, choices: Choices, approve: Approve, emit: Emit
) -> AsyncIterator[OldSide]:
    """Yields ``Sides``, or only an ``OldSide`` if no host has the deployment. Changes no server.

    ``url`` and ``access`` begin a migration, or renew its address and credentials. Without ``url``, ``access`` is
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
        migration = stored or _new_migration(file, state, url, access, choices)
        sides = sides_of(
            deployment, state, migration, choices, approve, emit, stack, resumed=stored is not None
        )

        async def connect() -> None:
            if url:
                await connect_named(sides, requested_migration(url, access, ""))
            else:
                await connect_old(sides, access)

        await connect()
        if sides.via is None and sides.old_error:
            await _connect_through_proxies(sides, connect)
        if stored and not (sides.old_error or sides.named):
            await sides.store()  # a login that works, and this computer's copy of the record
        if isinstance(sides, Sides) and sides.new_node.name in sides.state.observed.views:
            await sides.connect_new()
        yield sides


def _new_migration(file: Path, state: State | None, url: str, access: Access, choices: Choices) -> Migration:
    if state is None and url:
        return replace(requested_migration(url, access, ""), phase="moved")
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
    return requested_migration(url, access, node.name)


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


async def _connect_through_proxies(sides: OldSide, connect: Callable[[], Awaitable[None]]) -> None:
    """While the deployment's hosts are dead, only the endpoint's hosts might reach the old server's private address."""
    await sides.deployment.proxies.observe({}, (), ())
    sessions = sides.deployment.fleet.proxies
    for name, host in sessions.hosts.items():
        if sides.old_error and name not in sessions.failed:
            sides.via, sides.old_error = host, None
            await connect()
