"""Reads the process and the settings of a server in a container. Its paths are not those of its host."""

from __future__ import annotations

from dataclasses import replace

from redkeep.hosts.base import Host
from redkeep.hosts.containers.settings import start_settings
from redkeep.hosts.facts.processes import ServerProcess, processes
from redkeep.model.containers.container import Container, ContainerAddress, ContainerName
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.engine.process import ProcessFacts


async def with_container(host: Host, node: Node, container: Container) -> Node:
    """Raises ``HostError``."""
    view, file = node.live_view, node.info.get("config_file")
    snapshot = view.config.get("dbfilename", "") if view and view.role == "primary" else ""
    wanted = ServerProcess(container.pid, "", folder=f"/proc/{container.pid}/cwd", snapshot=snapshot)
    facts = (await processes(host, [wanted])).get(container.pid, ProcessFacts(container.pid))
    start = await start_settings(host, container, file)
    folder = node.setting("dir") or container.folder
    facts = replace(
        facts,
        config_file=start.file,
        settings=start.values,
        options=start.options,
        supervisor="container",
        restart=container.restart or "no",
        disk=facts.disk and replace(facts.disk, folder=container.host_path(folder) or wanted.folder),
        data_folder=facts.data_folder and replace(facts.data_folder, is_at_its_path=False),
    )
    return replace(node, container=container, process=facts)


def container_name(checkup: Checkup, node: Node) -> ContainerName | None:
    if node.container is None or node.host not in checkup.hosts:
        return None
    return ContainerName(checkup.hosts[node.host].ssh or "local", node.container.lasting_name)


def named_as_containers(checkup: Checkup) -> Checkup:
    """Renames the nodes that a peer has named by a container's own address. A port of the host stays a node's name."""
    names = {
        node.name: str(name)
        for node in checkup.nodes
        if node.container and node.container.network_mode != "host"
        if checkup.ip_of(node) in node.container.addresses.values()
        and not isinstance(node.address, ContainerAddress)
        if (name := container_name(checkup, node))
    }
    return (
        replace(
            checkup,
            nodes=tuple(replace(node, name=names.get(node.name, node.name)) for node in checkup.nodes),
            aliases={address: names.get(name, name) for address, name in checkup.aliases.items()},
        )
        if names
        else checkup
    )
