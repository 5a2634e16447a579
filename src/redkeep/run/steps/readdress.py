"""The step of ``planning/network/readdress.py``. It leaves some nodes stopped, and the next steps start them."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Awaitable, Iterable
from dataclasses import replace

from redkeep.hostscripts import invocation
from redkeep.model.plan import Step
from redkeep.planning.cluster import node_ids
from redkeep.planning.desired import DesiredNode
from redkeep.planning.network.readdress import (
    has_lost_its_bind,
    has_new_address,
    is_crossed,
    is_down,
    is_set_up,
)
from redkeep.planning.replication.replicas import current_primary
from redkeep.run.context import Context
from redkeep.run.steps.processes import stop
from redkeep.run.steps.provision import write_files
from redkeep.run.steps.restarts.node import save_at_shutdown
from redkeep.tasks import raise_first_error


async def readdress(context: Context, step: Step) -> None:
    """Each edit can be repeated. Redkeep's own files come last, because they show that this step is still needed."""
    desired, observed = context.desired, context.observed
    nodes = [node for node in desired.all_nodes if is_set_up(desired, observed, node)]
    servers = [node for node in nodes if not node.sentinel]
    changed = {n.host for n in nodes if has_new_address(n, observed) or has_lost_its_bind(n, observed)}
    sentinels = [node for node in nodes if node.sentinel]
    crossed = any(is_crossed(desired, observed, node) for node in nodes)
    if sentinels and not crossed and current_primary(desired, observed).host not in changed:
        sentinels = [node for node in sentinels if node.host in changed]  # the others can go on
    await _all(stop(context, node) for node in sentinels)

    # A failover or a start might have happened since the plan was made.
    observed = replace(observed, nodes={**observed.nodes, **await context.fleet.views(servers)})
    context = replace(context, observed=observed)
    primary = None if desired.spec.mode == "cluster" else current_primary(desired, observed)
    stopped = [n for n in servers if is_down(n, observed) or has_lost_its_bind(n, observed)]
    await _stop_servers(context, stopped)
    await _all(_edit_server(context, node, primary) for node in stopped)
    await _all(
        _tell_server(context, n, primary) for n in servers if n not in stopped and n.name in observed.views
    )
    if primary:
        await _all(_edit_sentinel(context, node, primary) for node in sentinels)
    await _all(write_files(context, n.step("files", "write-files", "")) for n in nodes if n in desired.nodes)


async def _all(work: Iterable[Awaitable[object]]) -> None:
    raise_first_error(await asyncio.gather(*work, return_exceptions=True))


async def _stop_servers(context: Context, nodes: list[DesiredNode]) -> None:
    """Stops them without a switchover, which would use the old addresses."""
    hosts = [context.host(name) for name in {node.host for node in nodes}]
    marker = shlex.quote(context.fleet.layout.taken_down)
    await _all(save_at_shutdown(context, node) for node in nodes if node.name in context.observed.views)
    await _all(host.run(f"touch {marker}") for host in hosts)
    try:
        await _all(stop(context, node) for node in nodes)
    finally:
        await _all(host.run(f"rm -f {marker}") for host in hosts)


async def _edit(context: Context, node: DesiredNode, file: str, edits: list[str], added: str = "") -> None:
    script = invocation("nodes/editfile", file, "\n".join(edits), added)
    await context.run_as_server_user(node, shlex.join(["sh", "-c", script]))


async def _edit_server(context: Context, node: DesiredNode, primary: DesiredNode | None) -> None:
    if primary is None:
        edits = [
            rf"s/^{id_} [^ @]*:([1-9][0-9]*@)/{id_} {context.desired.node(name).network.announce}:\1/"
            for name, id_ in node_ids(context.desired, context.observed).items()
        ]
        await _edit(context, node, node.paths.nodes_conf, edits)
        return
    role = "" if node == primary else f"replicaof {primary.announced.host} {primary.port}\n"
    await _edit(context, node, node.paths.own_config, ["/^ *(replicaof|slaveof) /Id"], role)
    # These files of the gate have old addresses.
    outdated = [f"{node.paths.data}/gate.{name}" for name in ("fences", "returns")]
    await context.run_as_server_user(node, shlex.join(["rm", "-f", *outdated]))


async def _tell_server(context: Context, node: DesiredNode, primary: DesiredNode | None) -> None:
    """A second primary is left to the later steps, which keep its files."""
    view, address = context.observed.views[node.name], node.network.announce
    commands: list[tuple[str | int, ...]] = []
    if has_new_address(node, context.observed):
        commands.append(("CONFIG", "SET", "replica-announce-ip", address))
        commands += [("CONFIG", "SET", "cluster-announce-ip", address)] if view.cluster else []
        commands.append(("CLIENT", "KILL", "TYPE", "master"))  # a replica announces itself when it connects
    if primary and view.role == "replica":
        source = ("NO", "ONE") if node == primary else primary.announced
        commands += [("REPLICAOF", *source), ("CONFIG", "REWRITE")]
    if commands:
        await (await context.fleet.client(node)).all(commands)


async def _edit_sentinel(context: Context, node: DesiredNode, primary: DesiredNode) -> None:
    """Keeps its ID and its epochs. It finds the other Sentinels again through the servers."""
    edits = [
        f"s/^bind .*/bind {' '.join(node.network.bind)}/",
        f"s/^sentinel announce-ip .*/sentinel announce-ip {node.network.announce}/",
        rf"s/^(sentinel monitor [^ ]+) [^ ]+ [0-9]+/\1 {primary.announced.host} {primary.port}/",
        "/^sentinel known-(replica|slave|sentinel) /d",
    ]
    replicas = "".join(
        f"sentinel known-replica {context.spec.name} {server.announced.host} {server.port}\n"
        for server in context.desired.all_servers
        if server != primary and is_set_up(context.desired, context.observed, server)
    )
    await _edit(context, node, node.paths.own_config, edits, replicas)
