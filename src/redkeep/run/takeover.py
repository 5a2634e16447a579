"""Observes and stops old nodes during a takeover (``planning/takeover/plan.py``).

An old node is a server or Sentinel that was set up by hand, and that Redkeep has not yet replaced with its own service.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial

from redkeep.errors import WireError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.host import listeners
from redkeep.hosts.facts.processes import ServerProcess, processes
from redkeep.hosts.facts.socketaccess import socket_access
from redkeep.hostscripts import invocation, script
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.topology import HostFacts, NodeView, Unreachable
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.layout import NodePaths
from redkeep.planning.placement.assignment import host_of, port_of
from redkeep.planning.placement.membership import StoredMembership
from redkeep.planning.takeover.members import existing_members, first_nodes, local_address, reported_nodes
from redkeep.planning.takeover.obstacles import USES_TLS, cannot_take_over, obstacles
from redkeep.planning.takeover.plan import cannot_log_in
from redkeep.planning.takeover.sharedlogin import predates_users
from redkeep.planning.takeover.sockets import socket_path
from redkeep.planning.takeover.starters import OldServer, find_starters, own_unit
from redkeep.run.fleet import NODE_TIMEOUT, Fleet
from redkeep.wire.client import Client, Login
from redkeep.wire.nodeview import observe, unreachable
from redkeep.wire.replies import info, module_list

Views = Mapping[str, NodeView | Unreachable]

#: Name of the systemd unit that replaces one server (``steps/takeover.py``). Fill in the deployment name and the port.
TAKEOVER_UNIT = "redkeep-takeover-{}-{}"
#: Timeout in seconds for replacing one old server: it saves its data, and that file is copied.
REPLACE_LIMIT = 3600.0


def stop_old_script(nodes: Iterable[NodePaths]) -> str:
    """Returns a script that stops and disables the old servers that an interrupted takeover did not replace."""
    words = (word for node in nodes for word in (node.name.rpartition("-")[2], node.own_config))
    return invocation("takeover/stopold", *words, KEEP_DATA=script("takeover/keepdata"))


async def wait_for_replacements(hosts: Mapping[str, Host], name: str) -> None:
    """Waits until the takeover units of the deployment ``name`` end. They keep running if ``redkeep apply`` is killed."""
    units = TAKEOVER_UNIT.format(name, "*")
    is_running = f"systemctl list-units --no-legend --state=active,activating '{units}' | grep -q ."
    await asyncio.gather(
        *(
            host.run(f"while {is_running}; do sleep 0.2; done", timeout=REPLACE_LIMIT)
            for host in hosts.values()
        )
    )


async def find_members(
    fleet: Fleet, spec: Spec, hosts: Mapping[str, HostFacts], login: Login
) -> StoredMembership | None:
    """Asks the nodes on the deployment file's ports for their peers, and those for theirs.

    Raises ``RefusedError`` if the nodes can never be taken over, or refuse the password.
    """
    is_released = any(facts.started_folders for facts in hosts.values())
    pending = first_nodes(spec, hosts)
    if spec.tls is True and not is_released:
        raise cannot_take_over(spec, {}, min(pending, default=spec.name), USES_TLS)
    views: dict[str, NodeView | Unreachable] = {}

    async def ask(name: str) -> None:
        host, port = host_of(name), port_of(name)
        if hosts[host].certificates:
            views[name] = Unreachable(USES_TLS)
            return
        opener = partial(fleet.connect_to_old, host, local_address(hosts[host], port), port)
        for each in _logins(login):
            try:
                async with await Client.open(opener, where=name, login=each, timeout=NODE_TIMEOUT) as client:
                    views[name] = await _with_details(client, await observe(client))
                    return
            except WireError as error:
                views.setdefault(name, unreachable(error))

    answering: dict[str, NodeView] = {}
    while pending:
        await asyncio.gather(*map(ask, pending))
        answering = {name: view for name, view in sorted(views.items()) if isinstance(view, NodeView)}
        reported = (reported_nodes(spec, hosts, name, view) for name, view in answering.items())
        pending = {name for names in reported for name in names} - views.keys()
    members = existing_members(spec, views)
    if is_released:
        return members
    for name, view in sorted(views.items()):
        if isinstance(view, Unreachable):
            if port_of(name) == spec.port:
                raise cannot_log_in(name, view)
        elif (not members or name in members.nodes) and (
            why := "; ".join(obstacles(view, view.module_names))
        ):
            raise cannot_take_over(spec, answering, name, why)
    if not any(port_of(name) == spec.port for name in views):
        return None  # ``old_nodes`` reports the wrong port
    return members or existing_members(spec.model_copy(update={"mode": "standalone"}), views)


def _logins(login: Login) -> list[Login]:
    """Sentinels seldom have the users of their servers."""
    return [login, replace(login, user="")] if login.user else [login]


async def choose_sentinel_logins(fleet: Fleet, nodes: Iterable[DesiredNode]) -> None:
    """Lets the fleet log in as ``default`` to those of these old Sentinels that refuse the servers' user."""

    async def choose(node: DesiredNode) -> None:
        try:
            await fleet.call(node, "PING")
        except WireError:
            fleet.drop(node)
            fleet.logins[node.name] = _logins(fleet.logins[node.name])[-1]

    named = (n for n in nodes if n.sentinel and n.name in fleet.logins and fleet.logins[n.name].user)
    await asyncio.gather(*map(choose, named))


async def with_details(
    fleet: Fleet, nodes: Iterable[DesiredNode], views: Views
) -> dict[str, NodeView | Unreachable]:
    """Adds what only a takeover needs to the views of these nodes."""

    async def add(node: DesiredNode, view: NodeView) -> NodeView:
        with contextlib.suppress(WireError):
            return await _with_details(await fleet.client(node), view)
        return view

    answering = [(n, v) for n in nodes if isinstance(v := views.get(n.name), NodeView)]
    updated = await asyncio.gather(*(add(node, view) for node, view in answering))
    return {**views, **{node.name: view for (node, _), view in zip(answering, updated, strict=True)}}


async def _with_details(client: Client, view: NodeView) -> NodeView:
    """Adds ``INFO commandstats``, which plain INFO omits, and the modules, which the INFO of Redis 5 omits."""
    if view.role == "sentinel":
        return view
    stats, modules = await client.pipeline([("INFO", "commandstats"), ("MODULE", "LIST")])
    details = info(stats) if isinstance(stats, bytes) else {}
    if isinstance(modules, list):
        view = replace(view, modules=module_list(modules))
    # Redis 6.0 lets every user use all channels. Later versions need a rule for that.
    users = tuple(f"{line} &*" for line in view.acl) if predates_users(view) else view.acl
    return replace(view, info={**view.info, **details}, acl=users)


async def old_processes(hosts: Mapping[str, Host], views: Views) -> dict[str, ProcessFacts]:
    """Returns node name -> the process of that old node, and what starts it."""
    by_node = dict.fromkeys(views, ProcessFacts())
    by_host: dict[str, dict[str, NodeView]] = {}
    for name, view in views.items():
        if isinstance(view, NodeView):
            by_host.setdefault(host_of(name), {})[name] = view
    for on_one_host in await asyncio.gather(*(_processes(hosts[h], v) for h, v in by_host.items())):
        by_node |= on_one_host
    return by_node


async def _processes(host: Host, views: Mapping[str, NodeView]) -> dict[str, ProcessFacts]:
    reported = {
        name: ServerProcess(
            int(view.info.get("process_id", 0)),
            view.info.get("config_file", ""),
            folder=view.config.get("dir", ""),
            snapshot=view.config.get("dbfilename", "") if view.role == "primary" else "",
        )
        for name, view in views.items()
    }
    by_pid, sockets, printed = await asyncio.gather(
        processes(host, list(reported.values())),
        listeners(host),
        host.run(
            invocation(
                "takeover/starters",
                *(p.config_file for p in reported.values() if p.config_file.startswith("/")),
            ),
            check=False,
        ),
    )
    files = {
        path: [line[1:] for line in lines if line.startswith("|")]
        for path, lines in _split_at_files(printed.stdout)
    }
    is_last = printed.stdout.count("\n@server ") + printed.stdout.startswith("@server ") <= 1
    config_users = Counter(process.config_file for process in reported.values())
    found = {}
    for name, server in reported.items():
        port, process = port_of(name), by_pid.get(server.pid)
        owners = {s.pid for s in sockets if s.port == port} - {0}
        if process is None or (owners and server.pid not in owners):
            # The server reports an ID from another PID namespace. On the host, that ID is another process.
            found[name] = ProcessFacts(supervisor="container")
            continue
        usual_port = "26379" if views[name].role == "sentinel" else "6379"
        port_in_file = (process.settings or {}).get("port", (usual_port,))[-1]
        shares_config = config_users[server.config_file] > 1 or port_in_file != str(port)
        unit = own_unit(process.supervisor)
        is_included = f"@included {server.config_file}" in printed.stdout.split("\n")
        old = OldServer(
            port, server.config_file, bool(server.config_file) and shares_config, unit, is_included
        )
        found[name] = replace(
            process,
            supervisor=unit if process.supervisor.endswith(".service") else process.supervisor,
            starters=find_starters(files, old, is_last=is_last),
            socket=await socket_access(host, path) if (path := socket_path(views[name])) else None,
        )
    return await _with_dependents(host, found)


async def _with_dependents(host: Host, found: dict[str, ProcessFacts]) -> dict[str, ProcessFacts]:
    """Adds the services that depend on the units of the host's old nodes."""
    units = {unit for process in found.values() for unit in process.starters.units}
    if not units:
        return found
    printed = await host.run(invocation("takeover/dependents", *sorted(units)), check=False)
    lines = (line.partition(" ") for line in printed.stdout.splitlines())
    others = sorted({(name, kind) for kind, _, name in lines if name not in units})
    required_by = tuple(name for name, kind in others if kind == "RequiredBy")
    bound_by = tuple(name for name, kind in others if kind in ("BoundBy", "RequisiteOf"))
    return {
        name: replace(p, starters=replace(p.starters, required_by=required_by, bound_by=bound_by))
        for name, p in found.items()
    }


def _split_at_files(output: str) -> Iterator[tuple[str, list[str]]]:
    """Yields each path with its lines. Only a line feed ends a line, as for sed, which edits these files."""
    for part in f"\n{output}".split("\n@file ")[1:]:
        path, *lines = part.split("\n")
        yield path, lines
