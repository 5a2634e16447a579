"""Reads server processes, their files and their logs on the hosts. Read-only.

The results are added to a ``Checkup``, which holds everything that ``redkeep check`` has observed.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.containers.running import running_containers
from redkeep.hosts.containers.settings import container_log
from redkeep.hosts.containers.stopped import by_place, log_with_settings, stopped_containers
from redkeep.hosts.facts.host import FactsQuery, gather_facts, listeners
from redkeep.hosts.facts.processes import ServerProcess, processes
from redkeep.hosts.local import LocalHost
from redkeep.hosts.logs.serverlogs import loaded_units, running_logs, stopped_units
from redkeep.model.containers.container import Container, ContainerAddress, behind
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import Checkup, HostView, Node, number
from redkeep.model.doctor.nodedetails import ServerLog
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.topology import Address, HostFacts, Listener, NodeView, Unreachable
from redkeep.observe.containerfacts import with_container


async def local_facts() -> HostFacts | Unreachable:
    return await facts_of(LocalHost())


async def facts_of(host: Host, *, root: bool = True) -> HostFacts | Unreachable:
    try:
        return await gather_facts(host, FactsQuery("/"), root=root)
    except HostError as error:
        return Unreachable(error.what)


async def with_local_facts(
    checkup: Checkup, facts: Awaitable[HostFacts | Unreachable] | None = None
) -> Checkup:
    """Adds this computer's facts for every node that runs here. This is used when there is no deployment file.

    If the caller has already started ``local_facts``, it passes that task as ``facts``.
    """
    names = {host for host in {node.host for node in checkup.nodes} if is_here(host)}
    if not names:
        return checkup
    view = HostView(await (facts or local_facts()), here=True)
    hosts = {**checkup.hosts, **dict.fromkeys(names, view)}
    return await with_processes(replace(checkup, hosts=hosts), dict.fromkeys(names, LocalHost()))


async def with_processes(checkup: Checkup, hosts: Mapping[str, Host], *, root: bool = True) -> Checkup:
    """Adds the process facts of each node. Skips unreachable hosts.

    If ``root`` is false, reads as the SSH user first, and uses passwordless sudo only for what this user cannot read.
    """
    by_node: dict[str, ProcessFacts] = {}
    in_containers: dict[str, Node] = {}

    async def read_container(host: Host, node: Node, container: Container) -> None:
        with contextlib.suppress(HostError):
            in_containers[node.name] = await with_container(host, node, container)

    async def find_containers(host: Host, nodes: Sequence[Node]) -> None:
        with contextlib.suppress(HostError):
            containers = await running_containers(host) if nodes and not checkup.spec else ()
            for node in nodes:
                if container := behind(containers, Address(checkup.ip_of(node), node.address.port)):
                    await read_container(host, node, container)

    async def read_processes(name: str, host: Host) -> None:
        own = [n for n in checkup.nodes if n.host == name]
        await asyncio.gather(*(read_container(host, n, n.container) for n in own if n.container))
        nodes = [(n, n.live_view) for n in own if n.live_view and not n.container]
        refusing = [n for n in own if not (n.live_view or n.container) and (v := checkup.visit(n)) and v.ping]
        with contextlib.suppress(HostError):
            by_node.update(await _processes(host, nodes, (), root=root))
            # These nodes run in a container, or this user cannot read their files.
            read = {
                node for node, facts in by_node.items() if facts.settings is not None and facts.data_folder
            }
            unread = [(n, v) for n, v in nodes if n.name not in read]
            await find_containers(host, [*(n for n, _ in unread), *refusing])
            unread = [(n, v) for n, v in unread if n.name not in in_containers]
            if unread:
                by_node.update(await _processes(host, unread, await listeners(host), root=True))

    await asyncio.gather(*(read_processes(name, host) for name, host in hosts.items()))
    nodes = tuple(replace(n, process=by_node[n.name]) if n.name in by_node else n for n in checkup.nodes)
    nodes = tuple(in_containers.get(node.name, node) for node in nodes)
    return await _with_logs(replace(checkup, nodes=nodes), hosts)


async def _with_logs(checkup: Checkup, hosts: Mapping[str, Host]) -> Checkup:
    """Adds the log of each server that is stopped, or whose INFO shows a failure that only the log explains."""
    by_node: dict[str, ServerLog] = {}

    async def read_logs(host: Host) -> None:
        own = [n for n in checkup.nodes if hosts.get(n.host) is host]
        nodes = [n for n in own if not n.container]
        files = {
            n.name: str(PurePosixPath(n.setting("dir") or "/") / file)
            for n in nodes
            if (file := n.setting("logfile")) and _log_explains(checkup, n)
        }
        with contextlib.suppress(HostError):
            for n in own:
                if n.container and _log_explains(checkup, n):
                    by_node[n.name] = await container_log(host, n.container, n.setting("logfile") or "")
            if files:
                logs = await running_logs(host, list(files.values()))
                by_node.update({n: logs[file] for n, file in files.items() if file in logs})
            refused = {n.name for n in own if (v := checkup.visit(n)) and v.outcome == "refused"}
            unreachable = [(n, n.view) for n in own if isinstance(n.view, Unreachable)]
            refused |= {n.name for n, view in unreachable if view.refused}
            if down := [n for n, _ in unreachable if n.name in refused and not n.container]:
                ports = units_by_port(await stopped_units(host), checkup.spec)
                by_node.update({n.name: ports[p] for n in down if (p := place_of(n.address)) in ports})
            silent = [n for n, _ in unreachable if not ((v := checkup.visit(n)) and v.ping)]
            containers = by_place(await stopped_containers(host)) if silent and not checkup.spec else {}
            for n in silent:
                stopped = containers.get(f"name:{n.container.name}" if n.container else place_of(n.address))
                # While a container restarts, its port can also accept a connection and close it.
                is_named = bool(n.container) or isinstance(n.address, ContainerAddress)
                if stopped and (
                    n.name in refused or is_named or (stopped.is_restarting and stopped.published)
                ):
                    by_node[n.name] = await log_with_settings(host, stopped)

    # Read each host only once: a hostile server can list thousands of loopback addresses, which all mean this computer.
    await asyncio.gather(*map(read_logs, set(hosts.values())))
    nodes = tuple(replace(n, log=by_node[n.name]) if n.name in by_node else n for n in checkup.nodes)
    # The process that was seen in a restart loop has ended.
    nodes = tuple(
        replace(n, container=None, process=None) if n.log and n.log.definition else n for n in nodes
    )
    return replace(checkup, nodes=nodes)


def place_of(address: Address) -> str:
    """Returns the key of this address in ``units_by_port`` and ``by_place``."""
    if isinstance(address, ContainerAddress):
        return f"name:{address.name.name}"
    return str(address.port or _run_path(address.host))


async def with_services(checkup: Checkup, hosts: Mapping[str, Host]) -> Checkup:
    """Adds the units and init scripts of each host, and gives each node those for its port or socket."""

    async def read(name: str) -> tuple[ServerLog, ...]:
        supervisors = {n.process.supervisor for n in checkup.nodes if n.host == name and n.process}
        return tuple(await loaded_units(hosts[name], (s for s in supervisors if s.endswith(".service"))))

    # A hostile server can list thousands of addresses that all mean this computer, but none of them answers.
    used = {n.host for n in checkup.nodes if not n.address.port or ((v := checkup.visit(n)) and v.connects)}
    names = [
        n
        for n, view in checkup.hosts.items()
        if n in used and view.live_facts and "systemctl" in view.live_facts.tools
    ]
    found = dict(zip(names, await asyncio.gather(*map(read, names)), strict=True))

    def services_of(node: Node) -> tuple[ServerLog, ...]:
        units = (unit for unit in found.get(node.host, ()) if unit.config_file)
        return tuple(unit for unit in units if place_of(node.address) in units_by_port([unit], None))

    return replace(
        checkup,
        nodes=tuple(replace(node, services=services_of(node)) for node in checkup.nodes),
        hosts={name: replace(view, services=found.get(name, ())) for name, view in checkup.hosts.items()},
    )


def units_by_port(units: Iterable[ServerLog], spec: Spec | None) -> dict[str, ServerLog]:
    """Returns port or Unix socket -> the log of the systemd unit whose server should listen there.

    If ``spec`` is given, only the deployment's own units count, because the distribution's unit for the same port is
    stopped on purpose.
    """
    own_prefix = f"redkeep-{spec.name}-" if spec else "redkeep-"
    # Redkeep's units come last, so that they replace other units with the same port. Unused ones come first.
    ordered = sorted(
        units,
        key=lambda u: (
            u.unit.startswith(own_prefix),
            u.properties.get("ActiveState") != "inactive",
            u.properties.get("UnitFileState") != "disabled" and bool(u.config_file),
        ),
    )
    if spec:
        return {_port(u): u for u in ordered if u.unit.startswith(own_prefix)}
    ports = {_port(u): u for u in ordered}
    ports |= {_run_path(u.settings["unixsocket"]): u for u in ordered if "unixsocket" in u.settings}
    return ports | {u.settings["tls-port"]: u for u in ordered if "tls-port" in u.settings}


def _run_path(path: str) -> str:
    return re.sub("^/var/run/", "/run/", path)


def _port(log: ServerLog) -> str:
    """Returns the unit's port.

    Redkeep's units set the port in an included file, which is not read here. So their port comes from the unit name.
    """
    if named := re.fullmatch(r"redkeep-.*-(\d+)\.service", log.unit):
        return named[1]
    return log.settings.get("port", "26379" if "sentinel" in log.unit else "6379")


def _log_explains(checkup: Checkup, node: Node) -> bool:
    """Whether the log might explain a failed sync or disk write."""
    if (view := node.live_view) is None:
        return False
    failed = "err" in view.info.values() and any(
        k.endswith("_status") and v == "err" for k, v in view.info.items()
    )
    link_down = not view.link_up or any(not v.link_up for _, v in checkup.replicas_of(node))
    resynced = view.role == "primary" and number(view.info.get("sync_full")) > len(view.replicas)
    return failed or link_down or resynced


async def _processes(
    host: Host, nodes: Iterable[tuple[Node, NodeView]], sockets: Sequence[Listener], *, root: bool
) -> dict[str, ProcessFacts]:
    """Returns process facts by node name."""
    pid_by_port = {s.port: s.pid for s in sockets if s.pid and s.process.startswith(("redis", "valkey"))}
    wanted = {}
    for node, view in nodes:
        # Prefer the process that listens on the port. In a container, the PID in INFO differs from the PID on the host.
        pid = pid_by_port.get(node.address.port) or pid_by_port.get(number(view.info.get("tcp_port")))
        if (pid := pid or number(view.info.get("process_id"))) <= 0:
            continue
        file = view.info.get("config_file", "")
        # a node that Redkeep created also includes managed.conf
        managed = str(PurePosixPath(file).parent.parent / "conf/managed.conf")
        included_files = (managed,) if file.endswith("/data/node.conf") else ()
        executable, folder = view.info.get("executable", ""), node.setting("dir") or ""
        snapshot = view.config.get("dbfilename", "") if view.role == "primary" else ""
        wanted[node.name] = ServerProcess(pid, file, included_files, executable, folder, snapshot)
    by_pid = await processes(host, list(wanted.values()), root=root) if wanted else {}
    return {name: by_pid[p.pid] for name, p in wanted.items() if p.pid in by_pid}


def is_here(address: str) -> bool:
    """Whether an interface of this computer has this IP address. A socket can bind only to such addresses."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((address, 0))
            return True
    except OSError:
        return False
