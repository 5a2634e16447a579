"""Asks ``planning/restarts/stopping/guard.py`` for a command, and does what it answers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace

from redkeep.errors import EngineError, RefusedError, WireError
from redkeep.install import package
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.network.transfer import RateMeter
from redkeep.model.restarts.upkeep import Upkeep
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import DesiredNode
from redkeep.planning.engine.upgrade import (
    packaged_flavor,
    program_is_replaced,
    replaced_files,
    upgrade_reason,
)
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.health.replicas import full_syncs
from redkeep.planning.restarts.stopping.guard import Answer, Evidence, Stop, foreseen, may_stop, others_fail
from redkeep.planning.restarts.stopping.health import Views, node_problem
from redkeep.run.context import Context
from redkeep.run.edits.harm import Harm
from redkeep.run.replication.replicas import sync_state
from redkeep.run.steps.packages import installation, undo_packages
from redkeep.run.upkeep import settled_upkeep, upkeep_of
from redkeep.run.waiting import Pending, Probe, wait_for
from redkeep.wire import replies

#: Seconds to wait until the other nodes are healthy, while no sync makes progress.
_HEALTHY_LIMIT = 120.0
#: Seconds for which another installation may run, as for apt's own lock. And seconds between two looks at the host.
_INSTALLING_LIMIT, _LOOK_S = 600.0, 3.0


async def wait_until_it_may_stop(
    context: Context, nodes: Sequence[DesiredNode], *, reboots: bool = False, is_urgent: bool = False
) -> Upkeep:
    """Returns the last look at their host. Raises ``RefusedError``, ``Harm`` or ``EngineError``; nothing is stopped."""
    stop, began = _stop(context, nodes, reboots=reboots, is_urgent=is_urgent), time.monotonic()
    evidence, looked, meter = await _look(context, stop), time.monotonic(), RateMeter()
    answer = Answer("wait")

    async def is_decided() -> bool | Pending:
        nonlocal evidence, looked, answer
        if time.monotonic() - looked > _LOOK_S:
            evidence, looked = replace(await _look(context, stop), starts=evidence.starts), time.monotonic()
        views = await context.fleet.views(nodes if is_urgent else context.desired.nodes)
        waited = time.monotonic() - began
        evidence = _with_views(context, evidence, views, waited)
        if (answer := may_stop(stop, evidence)).do == "try":
            evidence = replace(evidence, starts=await _try_program(context, stop))
            answer = may_stop(stop, evidence)
        if evidence.upkeep.is_installing and answer.do == "wait":
            return Pending(answer.reason, (-len(views) - 1, min(waited, _INSTALLING_LIMIT - _HEALTHY_LIMIT)))
        return answer.do != "wait" or await _pending(context, answer.reason, views, stop.nodes, meter)

    await _wait(nodes[0], is_decided)
    if answer.do == "go-back":
        node = context.desired.node(min(stop.renewed))
        if await undo_packages(context, node) or not program_is_replaced(
            replaced_files(context.observed, node)
        ):
            raise Harm(answer.reason, node, ["engine"])
        cure = tr("no node was stopped. Install a program that starts, and run the command again")
        raise EngineError(answer.reason, where=node.host, next=cure)
    if answer.do == "switch-over":  # the plan has one for each primary that it has seen
        what = tr("{node} has become a primary, so it was not stopped", node=answer.node)
        raise EngineError(what, where=stop.host, next=tr("run the command again"))
    if answer.do == "refuse":
        raise RefusedError(answer.reason, where=stop.host, next=answer.cure)
    return evidence.upkeep


async def refuse_foreseen(context: Context) -> None:
    """Raises the lasting refusal of a requested restart or reboot, so that no role moves in vain."""
    desired, stops = context.desired, []
    for host in desired.hosts:
        if (facts := context.observed.facts.get(host)) and desired.to_restart.get(host) == facts.boot_id:
            stops.append(_stop(context, desired.on(host), reboots=True))
        elif nodes := [node for node in desired.on(host) if node.name in desired.to_restart]:
            stops.append(_stop(context, nodes))
    for stop, evidence in zip(stops, await asyncio.gather(*(_look(context, s) for s in stops)), strict=True):
        if refusal := foreseen(stop, evidence):
            raise RefusedError(refusal.reason, where=stop.host, next=refusal.cure)


async def wait_for_others(context: Context, node: DesiredNode, *, ignore: Collection[str] = ()) -> None:
    """Waits until nothing fails besides this node and those in ``ignore``."""
    stop = Stop(node.host, {node.name: node.paths}, by_owner=True)
    began, meter = time.monotonic(), RateMeter()

    async def are_healthy() -> bool | Pending:
        views = await context.fleet.views(
            n for n in context.desired.nodes if n != node and n.name not in ignore
        )
        problem = others_fail(stop, _with_views(context, Evidence({}), views, time.monotonic() - began))
        return not problem or await _pending(context, problem, views, (), meter)

    await _wait(node, are_healthy)


def _stop(
    context: Context, nodes: Sequence[DesiredNode], *, reboots: bool = False, is_urgent: bool = False
) -> Stop:
    desired, observed, host = context.desired, context.observed, nodes[0].host
    renewed = (
        node.name
        for node in nodes
        if (view := observed.views.get(node.name))
        and (
            upgrade_reason(desired, observed, node, view)
            or program_is_replaced(replaced_files(observed, node))
        )
    )
    return Stop(
        host,
        {node.name: node.paths for node in nodes},
        reboots,
        frozenset(renewed),
        by_owner=True,
        is_urgent=is_urgent,
        with_outage=frozenset(node.name for node in nodes if is_primary(observed, node)),
        chosen=desired.hosts[host].engine_request.version or "",
    )


async def _look(context: Context, stop: Stop) -> Evidence:
    desired, observed, layout = context.desired, context.observed, context.fleet.layout
    evidence = Evidence(observed.nodes, facts=observed.facts.get(stop.host))
    if not context.fleet.systemd:
        return evidence
    others = [host for host in observed.facts if stop.reboots and host != stop.host and desired.on(host)]
    upkeep, *elsewhere = await asyncio.gather(
        upkeep_of(
            context.host(stop.host),
            layout,
            packaged_flavor(desired, observed, stop.host),
            tenants=stop.reboots,
        ),
        *(settled_upkeep(context.host(host), layout) for host in others),
    )
    missing = {host: each.still_missing for host, each in zip(others, elsewhere, strict=True)}
    return replace(evidence, upkeep=upkeep, missing=missing)


def _with_views(context: Context, evidence: Evidence, views: Views, waited_s: float) -> Evidence:
    """Sentinels that were set up by hand, and are not yet taken over, may name any primary."""
    desired, sentinels = context.desired, frozenset(node.name for node in context.desired.sentinels)
    entries = {} if sentinels & {*context.observed.adopted} else desired.sentinel_entries(views)
    named = {name: n.name if (n := desired.at(e.address)) else str(e.address) for name, e in entries.items()}
    return replace(evidence, views=views, sentinels=sentinels, named=named, waited_s=waited_s)


async def _try_program(context: Context, stop: Stop) -> bool:
    job = installation(context, stop.host)
    if job.request.is_packaged and job.facts.root:
        await package.keep_running(job)
    server = context.desired.node(min(stop.renewed)).command[0]
    return await package.starts(job, server, context.fleet.layout.user)


async def _pending(
    context: Context, problem: str, views: Views, without: Collection[str], meter: RateMeter
) -> Pending:
    unhealthy = [name for name, view in views.items() if name not in without and node_problem(name, view)]
    progress: tuple[float, ...] = ()
    for name in unhealthy[:1]:
        if isinstance(view := views[name], NodeView) or view.reason.startswith("LOADING"):
            with suppress(WireError):
                info = replies.info(await context.fleet.call(context.desired.node(name), "INFO"))
                progress = sync_state(info).progress
            if sync := full_syncs(context.desired, Observed({}, {**context.observed.nodes, **views})).get(
                name
            ):
                problem += ": " + meter.read(sync, time.monotonic()).text
    return Pending(problem, (-len(unhealthy), *progress))


async def _wait(node: DesiredNode, probe: Probe) -> None:
    answer = await wait_for(tr("all nodes to be healthy"), probe, stalled_after=_HEALTHY_LIMIT, poll=0.1)
    if isinstance(answer, Pending):
        raise EngineError(
            tr(
                "the restart of {node} cannot continue while other nodes are unhealthy: {problem}",
                node=node.name,
                problem=answer.cause,
            ),
            where=node.host,
            next=tr("fix what {status} shows, and run the command again", status=Run("status")),
        )
