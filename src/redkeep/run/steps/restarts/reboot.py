"""Reboots one host while all nodes are healthy, and waits until its nodes, services and containers are back."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from redkeep.errors import EngineError, HostError, HostUnreachable, RefusedError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.upkeep import write_note
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.planning.desired import DesiredNode
from redkeep.run.backup import store_missed_writes
from redkeep.run.context import Context
from redkeep.run.steps.packages import undo_packages
from redkeep.run.steps.processes import launch_and_wait, wait_until_linked, wait_until_ready
from redkeep.run.steps.restarts.node import prepare_replay
from redkeep.run.steps.restarts.stopping import wait_for_others, wait_until_it_may_stop
from redkeep.run.upkeep import upkeep_of, wait_for_tenants
from redkeep.run.waiting import wait_for
from redkeep.state.lock import unlocked

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
#: Seconds for the shutdown, in which servers save their keys, and for the boot.
_RETURN_LIMIT = 600.0


def refuse_own_computer(host: Host, boot_id: str) -> None:
    if host.is_local or (_BOOT_ID.exists() and _BOOT_ID.read_text(encoding="ascii").strip() == boot_id):
        raise RefusedError(
            tr(
                "{host} is the computer that runs this command, so Redkeep does not reboot it", host=host.name
            ),
            where="--reboot",
            next=tr("run the command on another computer, or reboot this host yourself"),
        )


async def reboot(context: Context, step: Step) -> None:
    host, nodes, before = (
        context.host(step.host),
        context.desired.on(step.host),
        context.desired.to_restart[step.host],
    )
    refuse_own_computer(host, before)
    for node in nodes:
        await prepare_replay(context, node)
    upkeep = await wait_until_it_may_stop(context, nodes, reboots=True)
    await write_note(host, context.fleet.layout.before_reboot, upkeep)

    async def is_back() -> bool:
        with suppress(HostError):
            if (await host.run(f"cat {_BOOT_ID}", timeout=10.0)).stdout.strip() != before:
                return True
        await host.close()
        return False

    async with unlocked(host, context.fleet.layout.base):
        with suppress(HostUnreachable):  # the session can end before the reply
            await host.run("systemctl --no-block reboot")
        for node in nodes:
            context.fleet.drop(node)
        if not await wait_for(
            tr("{host} to return from its reboot", host=step.host),
            is_back,
            stalled_after=_RETURN_LIMIT,
            poll=3.0,
        ):
            raise HostUnreachable(
                tr("{host} has not returned from its reboot, so no other host is rebooted", host=step.host),
                where=step.host,
                next=tr("start it in the provider's console. Then {apply} continues", apply=Run("apply")),
            )
    for node in nodes:
        await _wait_or_go_back(context, node)
        if (linked := await wait_until_linked(context, node)) is not True:
            what = linked.explain(tr("{node} runs again, but is not in sync", node=node.name))
            raise EngineError(what, where=node.host, next=Run("status"))
    await wait_for_others(context, nodes[0])
    await store_missed_writes(context, nodes)
    await _wait_for_tenants(context, step.host)
    context.note(tr("{host} is back, and its nodes are in sync", host=step.host))


async def finish_interrupted_reboots(context: Context, boots_before: Mapping[str, str]) -> None:
    """Goes on waiting for the work of rebooted hosts. What has failed already bars further reboots, but no repair."""
    for name, facts in context.observed.facts.items():
        if boots_before.get(name, facts.boot_id) != facts.boot_id:
            upkeep = await upkeep_of(context.host(name), context.fleet.layout, "", tenants=True)
            if upkeep.awaited and all(t.state == "starting" and t.kind != "proxy" for t in upkeep.missing):
                await _wait_for_tenants(context, name)


async def _wait_for_tenants(context: Context, host: str) -> None:
    try:
        await wait_for_tenants(context.host(host), context.fleet.layout)
    except EngineError as error:
        error.next += tr(". When all runs again, {apply} continues", apply=Run("apply").conditional)
        raise


async def _wait_or_go_back(context: Context, node: DesiredNode) -> None:
    """A package can pass its trial, and still fail with the node's settings or data."""
    try:
        await wait_until_ready(context, node)
    except EngineError as error:
        if not await undo_packages(context, node):
            raise
        for each in context.desired.on(node.host):
            await launch_and_wait(context, each)
        raise EngineError(
            tr("the update was stopped, and the previous program runs again: {reason}", reason=error.what),
            where=node.host,
            next=Run("status"),
        ) from error
