"""Connects a job on a host directly to the servers of a deployment. Hosts have no SSH access to each other."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from redkeep.errors import WireError
from redkeep.hosts.local import LocalHost
from redkeep.keys.primaries import Primaries, Primary, connect_all, primaries_of, read_primary
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.topology import ClusterNode
from redkeep.wire.client import Client, Login, direct
from redkeep.wire.tls import client_context

if TYPE_CHECKING:
    from redkeep.planning.derive import State
    from redkeep.run.session import Session

_CONNECT_SECONDS = 10.0


def describe_servers(deployment: Session, state: State, host: str) -> dict[str, Any]:
    """Returns the JSON value for ``primaries_described`` in a job on ``host``. It has the admin password.

    ``host`` is empty for a host of another deployment, which uses the addresses that applications get.
    """
    facts, views = state.observed.facts, state.observed.views
    ca = deployment.local_state.read("pki/ca.crt") if state.tls.on else None
    servers: dict[str, Any] = {}
    sentinels: dict[str, Any] = {}
    for node in (*state.desired.all_servers, *state.desired.sentinels):
        if view := views.get(node.name):
            address = node.network.announce if host else node.network.for_clients
            (sentinels if node.sentinel else servers)[node.name] = {
                "host": node.host,
                "address": "" if node.host == host else address,
                "port": node.port,
                "announced": [node.announced.host, node.announced.port],
                "id": view.cluster.my_id if view.cluster else "",
                "role": view.role,
                "run_id": view.run_id,
                "trusted": (ca or b"").decode() + facts[node.host].certificates if state.tls.on else "",
            }
    assert deployment.fleet.login is not None
    return {
        "title": str(deployment.file),
        "login": [deployment.fleet.login.user, deployment.fleet.login.password],
        "user": deployment.layout.user,
        "primaries": [node.name for node in primaries_of(state)],
        "servers": servers,
        "sentinels": sentinels,
    }


async def connect_described(description: dict[str, Any], name: str) -> Client:
    """Opens a connection to one server or Sentinel. The caller must close it."""
    server = description["servers"].get(name) or description["sentinels"][name]
    opener = direct(server["address"], server["port"])
    if not server["address"]:  # this refuses a port on which another user's program listens
        here = LocalHost(sudo=False, server_user=description["user"])
        opener = partial(here.connect, "127.0.0.1", server["port"], timeout=_CONNECT_SECONDS)
    return await Client.open(
        opener,
        where=name,
        login=Login(*description["login"]),
        tls=client_context(server["trusted"].encode(), check_hostname=True) if server["trusted"] else None,
        name=server["host"],
        timeout=_CONNECT_SECONDS,
    )


@contextlib.asynccontextmanager
async def primaries_described(description: dict[str, Any]) -> AsyncIterator[Primaries]:
    """Like ``primaries_of_deployment``. Raises ``WireError`` if a server cannot be reached, or its role has changed."""
    servers = description["servers"]
    with contextlib.ExitStack() as stack:

        async def connect(name: str) -> Primary:
            client = await connect_described(description, name)
            primary = await read_primary(stack.enter_context(contextlib.closing(client)), name)
            primary.connect_again = partial(connect, name)
            return primary

        async def connect_peer(node: ClusterNode) -> Primary:
            for name, server in servers.items():
                if server["id"] == node.id:
                    return await connect(name)
            what = tr("a node of the Cluster does not belong to this deployment")
            raise WireError(what, where=str(node.address), next=Run("check"))

        def connect_replicas(nodes: Sequence[Primary]) -> dict[str, Awaitable[Primary]]:
            primaries = {node.name for node in nodes}
            return {name: connect(name) for name in servers if name not in primaries}

        if not description["primaries"]:
            hint = tr("run {apply}, then try again", apply=Run("apply"))
            raise WireError(tr("no primary of this deployment runs"), where=description["title"], next=hint)
        first = await connect(description["primaries"][0])
        if first.info.get("role") != "master" and first.info.get("cluster_enabled") != "1":
            hint = tr("run the same command again")
            raise WireError(tr("this server is no longer the primary"), where=first.name, next=hint)
        yield await connect_all(description["title"], first, connect_peer, connect_replicas)
