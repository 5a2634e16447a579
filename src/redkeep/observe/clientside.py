"""Reads what the servers' hosts show about their applications (``model/doctor/clientside.py``). Read-only."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.containers.running import running_containers
from redkeep.hostscripts import invocation
from redkeep.model.doctor.checkup import Checkup, number
from redkeep.model.doctor.clientside import ClientSide, parse_client_side


async def with_client_side(checkup: Checkup, hosts: Mapping[str, Host]) -> Checkup:
    """Sets ``client_side`` for each host on which a server answers."""

    async def read(name: str) -> ClientSide:
        nodes = [node for node, _ in checkup.servers if node.host == name]
        ports = {port for node in nodes for port in (node.address.port, number(node.info.get("tcp_port")))}
        if checkup.spec and checkup.spec.endpoint:
            ports.add(checkup.spec.endpoint.port)
        sockets = {path for node in nodes if (path := node.setting("unixsocket") or "").startswith("/")}
        script = invocation("facts/clientside", *sorted(sockets), PORTS=" ".join(map(str, ports - {0})))
        found = ClientSide()
        with suppress(HostError):
            found = parse_client_side((await hosts[name].run(script, root=bool(sockets))).stdout.splitlines())
        with suppress(HostError):
            found = replace(found, containers=tuple(await running_containers(hosts[name])))
        return found

    names = list({node.host for node, _ in checkup.servers} & hosts.keys())
    return replace(
        checkup, client_side=dict(zip(names, await asyncio.gather(*map(read, names)), strict=True))
    )
