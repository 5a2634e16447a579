"""Lists the running containers of a host, and finds one by its name. ``stopped.py`` reads the stopped ones."""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from redkeep.errors import HostError, HostUnreachable, UsageError, WireError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.containers.container import Container, ContainerName, Mount, named
from redkeep.model.topology import Address

_USUAL_PORT = 6379


async def running_containers(host: Host) -> list[Container]:
    """Those with a Redis or Valkey have a ``pid``. Raises ``HostError``, also if Docker does not answer."""
    try:
        result = await host.run(invocation("facts/runningcontainers"))
    except HostUnreachable:  # no sudo
        result = await host.run(invocation("facts/runningcontainers"), root=False)
    if failed := re.search(r"^failed (\w+)$", result.stdout, re.MULTILINE):
        raise HostError(
            tr("{tool} does not list its containers", tool=failed[1]),
            where=host.name,
            next=tr("log in as root or with sudo, and check that `{tool} ps` works there", tool=failed[1]),
        )
    return parse(result.stdout)


async def find_container(host: Host, wanted: ContainerName) -> tuple[Container, list[Container]]:
    """Returns the server's container, and all containers. Raises ``WireError`` if it does not run, and ``UsageError``."""
    containers = await running_containers(host)
    servers = [container for container in containers if container.pid]
    matches = named(servers, wanted.name)
    if len(matches) == 1:
        return matches[0], containers
    names = [str(replace(wanted, name=c.name if matches else c.lasting_name)) for c in matches or servers]
    hint = tr("name one of them: {choices}", choices=joined("; ", names))
    if matches:
        raise UsageError(tr("several containers have this name"), where=str(wanted), next=hint)
    what = tr("no running container has this name")
    if named(containers, wanted.name):
        what = tr("no Redis or Valkey runs in this container")
    hint = tr("start it, or give one that runs: {names}", names=listed(names, 6)) if names else tr("start it")
    raise WireError(what, where=str(wanted), next=hint, kind="no-listener")


def parse(output: str) -> list[Container]:
    rows = [line.split(" ", 3) for line in output.split("\n")]
    servers: dict[str, tuple[int, str]] = {}
    for _, pid, namespace, title in sorted(
        (row for row in rows if row[0] == "server" and len(row) == 4), key=lambda row: int(row[1])
    ):
        if not re.match(r"\w+-(rdb|aof)-", title):  # a child that saves
            servers.setdefault(namespace, (int(pid), title))
    containers: dict[str, Container] = {}
    for _, tool, namespace, text in (row for row in rows if row[0] == "container" and len(row) == 4):
        with suppress(ValueError, LookupError, TypeError, AttributeError):  # another format of `inspect`
            container = inspected_container(tool, json.loads(text))
            if namespace in servers:
                container = _with_server(container, *servers[namespace])
            containers.setdefault(container.id, container)  # `docker` can be another name of Podman
    return sorted(
        (_with_shared_network(c, list(containers.values())) for c in containers.values()), key=_name
    )


def _name(container: Container) -> str:
    return container.name


def _with_server(container: Container, pid: int, title: str) -> Container:
    bound, socket = re.match(r"\S+ (\S*):\d{1,5}\b", title), re.search(r" unixsocket:(\S+)", title)
    container = replace(container, pid=pid, port=_port(title), bound=bound[1] if bound else "")
    if container.network_mode == "host" and re.fullmatch(r"(?!0\.)[\d.]+", container.bound):
        container = replace(container, addresses={"host": container.bound})
    return replace(container, socket=posixpath.join(container.folder, socket[1])) if socket else container


def _port(title: str) -> int:
    """A server's title has its port. With ``set-proc-title no``, the title is its command."""
    if " unixsocket:" in title:
        return 0
    found = re.match(r"\S+ \S*:(\d{1,5})\b", title) or re.search(r" --(?:tls-)?port ([1-9]\d{0,4})\b", title)
    return int(found[1]) if found else _USUAL_PORT


def _with_shared_network(container: Container, others: Sequence[Container]) -> Container:
    """For ``network_mode: service:NAME``."""
    kind, _, name = container.network_mode.partition(":")
    owner = next((c for c in others if kind == "container" and name in (c.id, c.name)), None)
    return replace(container, addresses=owner.addresses, published=owner.published) if owner else container


def inspected_container(tool: str, info: Mapping[str, Any]) -> Container:
    config, of_host, network = info["Config"], info["HostConfig"], info["NetworkSettings"]
    networks = network.get("Networks") or {}
    addresses = {name: each["IPAddress"] for name, each in networks.items() if each.get("IPAddress")}
    mode, labels = of_host.get("NetworkMode") or "", config.get("Labels") or {}
    aliases = [
        a for each in networks.values() for a in (*(each.get("Aliases") or ()), *(each.get("DNSNames") or ()))
    ]
    mounts = [
        Mount(m["Type"], m.get("Source", ""), m["Destination"], m.get("Name", ""), m.get("RW", True))
        for m in info.get("Mounts") or ()
    ]
    return Container(
        tool,
        info["Id"],
        info["Name"].lstrip("/"),
        config["Image"],
        (info.get("Path", ""), *(info.get("Args") or ())),
        dict(entry.partition("=")[::2] for entry in config.get("Env") or ()),
        labels,
        {"host": "127.0.0.1"} if mode == "host" else addresses,
        tuple(dict.fromkeys(aliases)),
        {
            int(port.partition("/")[0]): [
                Address(b["HostIp"] or "0.0.0.0", int(b["HostPort"])) for b in bindings
            ]
            for port, bindings in (network.get("Ports") or {}).items()
            if bindings and port.endswith("/tcp")
        },
        (*mounts, *(Mount("tmpfs", "", path) for path in of_host.get("Tmpfs") or ())),
        tuple(of_host.get("ExtraHosts") or ()),
        mode,
        config.get("WorkingDir") or "/",
        # A Swarm replaces its containers itself.
        "always"
        if "com.docker.swarm.task.id" in labels
        else (of_host.get("RestartPolicy") or {}).get("Name", ""),
        memory=of_host.get("Memory") or 0,
    )
