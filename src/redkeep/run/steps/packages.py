"""Replaces the server's package on a host whose nodes run, and undoes that if the new one does not start."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from redkeep.install import package
from redkeep.install.installation import Installation
from redkeep.model.plan import Step
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.engine.upgrade import program_is_replaced, replaced_files
from redkeep.run.context import Context


def installation(context: Context, host: str, version: str | None = None) -> Installation:
    request = replace(context.desired.hosts[host].engine_request, version=version)
    return Installation(context.host(host), context.observed.facts[host], request, context.note, None)


async def update_package(context: Context, step: Step) -> None:
    await package.install(installation(context, step.host, step.args["version"]))


def is_unproven(desired: Desired, observed: Observed, host: str) -> bool:
    """Whether the host's program was replaced, and none of its nodes runs the new one."""
    running = [node for node in desired.on(host) if node.name in observed.views]
    return bool(running) and all(program_is_replaced(replaced_files(observed, node)) for node in running)


async def undo_package(context: Context, host: str, expected: str) -> bool:
    return bool(await package.go_back(installation(context, host), expected))


async def undo_packages(context: Context, failed: DesiredNode) -> bool:
    """Gives the previous package to this node's host, and to each where no node runs the new one. False if there is none."""
    desired, observed = context.desired, context.observed
    is_packaged = desired.hosts[failed.host].engine_request.is_packaged
    if not (is_packaged and program_is_replaced(replaced_files(observed, failed))):
        return False
    hosts = [
        failed.host,
        *(h for h in desired.hosts if h != failed.host and is_unproven(desired, observed, h)),
    ]
    running = str(observed.views[failed.name].engine.version)
    return (await asyncio.gather(*(undo_package(context, host, running) for host in hosts)))[0]
