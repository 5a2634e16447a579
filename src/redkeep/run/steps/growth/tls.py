"""The steps that give a running deployment TLS. ``planning/growth/tls.py`` has their order."""

from __future__ import annotations

import asyncio
import shlex
from dataclasses import replace
from operator import attrgetter

from redkeep.model.engine.versions import Capability
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.network.tlsstage import ENCRYPTED
from redkeep.model.plan import Step
from redkeep.model.topology import Address
from redkeep.planning.desired import DesiredNode
from redkeep.planning.edits.heldback import files_for
from redkeep.planning.growth.forms import LINK_SETTINGS
from redkeep.planning.identity import identities
from redkeep.run.context import Context
from redkeep.run.replication.replicas import wait_for_node
from redkeep.run.steps.processes import launch_and_wait, stop
from redkeep.run.steps.restarts.node import uninterrupted, write_and_reload
from redkeep.run.steps.restarts.stopping import wait_for_others
from redkeep.tasks import raise_first_error


async def change_tls(context: Context, step: Step) -> None:
    """Waits until the deployment is healthy, and then records the form ``args["stage"]`` on the hosts."""
    await wait_for_others(context, context.desired.servers[0])
    await wait_for_node(context, context.desired.servers[0])
    records, stage = identities(context.observed.hosts), step.args["stage"]
    newest = max(records.values(), key=attrgetter("serial"))
    identity = replace(newest, tls=stage in ENCRYPTED, tls_stage=stage, serial=newest.serial + 1)
    file = RemoteFile(context.fleet.layout.identity, f"{identity.text()}\n".encode(), 0o600)
    writes = (context.host(name).write([file]) for name in records)
    raise_first_error(await asyncio.gather(*writes, return_exceptions=True))
    for node in context.desired.all_nodes:
        context.fleet.drop(node)  # the next connection might use the other port


async def relink(context: Context, step: Step) -> None:
    """Changes the links of all servers in one round trip: a Cluster bus with TLS refuses nodes without it."""
    desired, observed = context.desired, context.observed
    nodes = [node for node, _ in desired.answering_servers(observed)]

    async def prepare(node: DesiredNode) -> None:
        await context.fleet.call(node, "CONFIG", "REWRITE")
        await context.host(node.host).write(files_for(node, observed, "relink"))

    async def change(node: DesiredNode) -> None:
        view = observed.views[node.name]
        names = [name for name in LINK_SETTINGS if name in node.settings]
        if view.cluster and view.engine.supports(Capability.BOTH_PORTS):
            names.remove("tls-replication")  # until its restart, a replica keeps the port of its primary
        commands: list[tuple[str | int, ...]] = [
            ("CONFIG", "SET", name, node.settings[name]) for name in names
        ]
        if not view.cluster and (source := desired.at(view.primary)):
            commands.append(("REPLICAOF", *source.announced))
        await (await context.fleet.client(node)).all([*commands, ("CONFIG", "REWRITE")])

    async def undo(node: DesiredNode) -> None:
        before = observed.views[node.name].config
        commands = [("CONFIG", "SET", name, before[name]) for name in LINK_SETTINGS if name in before]
        await (await context.fleet.client(node)).all([*commands, ("CONFIG", "REWRITE")])

    raise_first_error(await asyncio.gather(*map(prepare, nodes), return_exceptions=True))
    errors = await asyncio.gather(*map(change, nodes), return_exceptions=True)
    if any(errors) and desired.spec.mode == "cluster":
        # Nodes that differ in tls-cluster mix up each other's ports, and send clear clients to TLS ports.
        await asyncio.gather(*map(undo, nodes), return_exceptions=True)
    raise_first_error(errors)
    for node in nodes:
        await wait_for_node(context, node)  # so that new Sentinels find the replicas at once


async def reseed_sentinel(context: Context, step: Step) -> None:
    """Restarts a Sentinel with a new file: a twin is frozen afterwards, and any other Sentinel is not."""
    node = context.desired.node(step.node)

    async def stop_and_start() -> None:
        await stop(context, node)
        await write_and_reload(context, node, node.files)
        await context.host(node.host).write([node.initial_config], user=context.fleet.layout.user)
        await launch_and_wait(context, node)

    await uninterrupted(context, node, stop_and_start())


async def close_port(context: Context, step: Step) -> None:
    """Connections would outlive their port, so this closes them too."""
    node = context.desired.node(step.node)
    kills = [
        ("CLIENT", "KILL", "LADDR", str(Address(address, step.args["port"]))) for address in node.network.bind
    ]
    await (await context.fleet.client(node)).all([("CONFIG", "SET", step.args["setting"], "0"), *kills])


async def delete_certificates(context: Context, step: Step) -> None:
    layout = context.fleet.layout
    await context.host(step.host).run(shlex.join(["rm", "-f", layout.key, layout.certificate, layout.ca]))
