"""Observes and stops old nodes during a takeover (``planning/takeover.py``).

An old node is a server or Sentinel that was set up by hand, and that Redkeep has not yet replaced with its own service.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Mapping
from dataclasses import replace

from redkeep.errors import RefusedError, WireError
from redkeep.hosts.base import Host
from redkeep.hosts.processes import ServerProcess, processes
from redkeep.hostscripts import invocation
from redkeep.model.process import ProcessFacts
from redkeep.model.topology import HostFacts, NodeView, Unreachable
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.layout import Layout, NodePaths
from redkeep.planning.placing.membership import Membership
from redkeep.planning.placing.placement import host_of
from redkeep.run.fleet import Fleet
from redkeep.wire.replies import info

Views = Mapping[str, NodeView | Unreachable]

#: Name of the systemd unit that replaces one server (``steps/takeover.py``). Fill in the deployment name and the port.
TAKEOVER_UNIT = "redkeep-takeover-{}-{}"
#: Timeout in seconds for replacing one old server: it saves its data, and that file is copied.
REPLACE_LIMIT = 3600.0


def stop_old_script(nodes: Iterable[NodePaths]) -> str:
    """Returns a script that stops and disables the old servers that an interrupted takeover did not replace."""
    words = (word for node in nodes for word in (node.name.rpartition("-")[2], node.own_config))
    return invocation("takeover/stopold", *words)


async def wait_for_replacements(hosts: Mapping[str, Host], name: str) -> None:
    """Waits until the takeover units of the deployment ``name`` end. They keep running if ``redkeep apply`` is killed."""
    is_running = f"systemctl list-units --no-legend --plain '{TAKEOVER_UNIT.format(name, '*')}' | grep -q ."
    await asyncio.gather(
        *(
            host.run(f"while {is_running}; do sleep 0.2; done", timeout=REPLACE_LIMIT)
            for host in hosts.values()
        )
    )


def old_nodes(
    membership: Membership, layout: Layout, hosts: Mapping[str, HostFacts | Unreachable]
) -> frozenset[str]:
    """Returns the nodes not yet taken over.

    Raises ``RefusedError`` if such a node is down, because the server that replaces it would start without data.
    """
    old = set()
    for node in membership.nodes:
        facts = hosts[node.host]
        if not isinstance(facts, HostFacts):
            continue
        if layout.node(node.port, sentinel=node.kind == "sentinel").own_config in facts.existing_paths:
            continue
        if not any(sock.port == node.port for sock in facts.listeners):
            raise RefusedError(
                f"no {node.kind} listens on port {node.port} of {node.host}, but the deployment file expects one",
                where=node.name,
                next="start it, or correct the keys `hosts`, `port`, `replicas` and `sentinels` in the file",
            )
        old.add(node.name)
    return frozenset(old)


async def with_command_stats(
    fleet: Fleet, nodes: Iterable[DesiredNode], views: Views
) -> dict[str, NodeView | Unreachable]:
    """Adds ``INFO commandstats``, which plain INFO omits, to the views of these servers."""

    async def add_stats(node: DesiredNode, view: NodeView) -> NodeView:
        with contextlib.suppress(WireError):
            return replace(view, info={**view.info, **info(await fleet.call(node, "INFO", "commandstats"))})
        return view

    servers = [(n, v) for n in nodes if isinstance(v := views.get(n.name), NodeView) and not n.sentinel]
    updated = await asyncio.gather(*(add_stats(node, view) for node, view in servers))
    return {**views, **{node.name: view for (node, _), view in zip(servers, updated, strict=True)}}


async def old_services(hosts: Mapping[str, Host], views: Views) -> dict[str, ProcessFacts]:
    """Returns node name -> the process of that old node, including the systemd service that runs it."""

    async def on_host(host: str) -> dict[str, ProcessFacts]:
        by_node = {
            name: ServerProcess(int(view.info.get("process_id", 0)), view.info.get("config_file", ""))
            for name, view in views.items()
            if host_of(name) == host and isinstance(view, NodeView)
        }
        by_pid = await processes(hosts[host], list(by_node.values())) if by_node else {}
        return {name: by_pid.get(process.pid, ProcessFacts()) for name, process in by_node.items()}

    by_node = dict.fromkeys(views, ProcessFacts())
    for on_one_host in await asyncio.gather(*map(on_host, {host_of(name) for name in views})):
        by_node |= on_one_host
    return by_node
