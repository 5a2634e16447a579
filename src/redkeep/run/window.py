"""Reads from the hosts what ``plan`` and ``status`` say about the window, and about reboots."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

from redkeep.errors import HostError, RefusedError
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.restarts.upkeep import Refusal, Upkeep
from redkeep.model.updates.fixes import HostSoftware
from redkeep.model.window.lastround import LastRound
from redkeep.planning.derive import State
from redkeep.planning.engine.upgrade import packaged_flavor
from redkeep.planning.restarts.stopping.guard import not_returned
from redkeep.planning.window.summary import Supply, WindowStatus
from redkeep.run.session import Session
from redkeep.run.updates import Software, software_of
from redkeep.run.upkeep import upkeep_of
from redkeep.state import learned


async def window_status(
    deployment: Session, state: State, software: Software | None = None
) -> WindowStatus | None:
    """Asks no host unless the file has a window. ``software`` spares a question."""
    updates, layout, hosts = state.desired.spec.updates, deployment.layout, deployment.fleet.hosts
    if not (updates and updates.window and deployment.systemd):
        return None
    names = [name for name in state.observed.facts if state.desired.on(name)]
    upkeeps: dict[str, Upkeep] = {}
    accounts: list[LastRound] = []

    async def read_upkeep(name: str) -> None:
        flavor = packaged_flavor(state.desired, state.observed, name)
        with suppress(HostError):  # the observation reports a host that fails
            upkeeps[name] = await upkeep_of(hosts[name], layout, flavor, tenants=updates.reboot)

    async def read_account(name: str) -> None:
        with suppress(HostError, RefusedError):
            if text := await hosts[name].read(layout.window_last):
                accounts.append(LastRound.read(text, layout.window_last))

    supplies, _ = await asyncio.gather(
        asyncio.gather(*(_supply(deployment, state, name, software) for name in names)),
        asyncio.gather(*map(read_upkeep, names), *map(read_account, names)),
    )
    ordered = {name: upkeeps[name] for name in names if name in upkeeps}
    return WindowStatus.of(
        state, ordered, dict(zip(names, supplies, strict=True)), LastRound.among(accounts), time.time()
    )


async def _supply(deployment: Session, state: State, name: str, software: Software | None) -> Supply:
    """``plan`` has tested the makers' repository. Otherwise the host's own last attempt counts."""
    request, option, host = (
        state.observation.engine_request,
        state.request.engine,
        deployment.fleet.hosts[name],
    )
    if not request.is_packaged:
        return Supply()
    if option and option.obstacles:
        return Supply(unread=Refusal(option.obstacles[0].what))
    if option and (coming := option.coming.get(name)):
        return Supply(coming, [coming.version])
    program, own, mark = f"{request.flavor}-server", HostSoftware(), b""
    with suppress(HostError):
        mark = await host.read(deployment.layout.window_doubt) or b""
        own = (
            await software_of(host, deployment.spec.name, False)
            if software is None
            else software.get(name, own)
        )
    refreshed = learned.read(deployment.local_state).packages.get(name, {}).get(program)
    offer = max(filter(None, (own.offers.get(program), refreshed)), key=lambda each: each.seen, default=None)
    second, _, doubt = " ".join(mark.decode(errors="replace").split())[:400].partition(" ")
    unread = None
    if option and request.source == "repository":
        unread = Refusal(error.what) if (error := option.unreachable.get(name)) else None
    elif second.isdecimal() and not (refreshed and refreshed.seen > int(second)):
        test = Run("apply" if request.source == "repository" else "update")
        unread = Refusal(tr("in the last window, {doubt}", doubt=recognized(doubt)), test)
    package = own.packages.get(program) or (option.packages.get(name) if option else None)
    return Supply(package, offer.versions if offer else None, unread)


async def missing_after_reboots(deployment: Session, state: State) -> list[str]:
    """For an interrupted ``restart --reboot``, which might not have seen what did not return."""
    hosts, layout = deployment.fleet.hosts, deployment.layout
    requested = deployment.unfinished.requests.get("restart", {})

    async def read(name: str) -> str:
        with suppress(HostError):
            if names := (await upkeep_of(hosts[name], layout, "", tenants=True)).still_missing:
                return not_returned(name, names)
        return ""

    rebooted = (
        name
        for name, facts in state.observed.facts.items()
        if requested.get(name, facts.boot_id) != facts.boot_id
    )
    return list(filter(None, await asyncio.gather(*map(read, rebooted))))


async def forget_doubts(deployment: Session, state: State) -> None:
    """A host that has just passed the test of the makers' repository no longer counts as cut off from it."""
    option = state.request.engine
    if not (option and option.request.source == "repository" and deployment.spec.has_window):
        return
    hosts = (deployment.fleet.hosts[name] for name in option.packages if name not in option.unreachable)
    await asyncio.gather(
        *(host.run(f"rm -f {deployment.layout.window_doubt}", check=False) for host in hosts)
    )
