"""Asks the servers what their applications do, before a change to a Cluster or to TLS."""

from __future__ import annotations

from redkeep.errors import WireError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.network.tlsstage import (
    TLS_OFFSET,
    TWO_PORTS,
)
from redkeep.observe.clusterfit import command_warnings, queue_warnings, slow_calls
from redkeep.planning.derive import State
from redkeep.planning.growth.tocluster import require_database_0, unconverted
from redkeep.run.edits.checks import application_clients
from redkeep.run.session import Session
from redkeep.wire import replies


async def cluster_warnings(deployment: Session, state: State) -> list[str]:
    """Returns what will fail in Cluster mode. Raises ``RefusedError`` if a client has selected another database."""
    warnings = []
    for node in unconverted(state.desired):
        if (view := state.observed.views.get(node.name)) and view.role == "primary":
            connected = (await application_clients(deployment, [node]))[node.name]
            require_database_0(node, [int(each["db"]) for each in connected])
            client = await deployment.fleet.client(node)
            stats = {
                name.removeprefix("cmdstat_"): int(replies.info_fields(fields)["calls"])
                for name, fields in replies.info(await client.call("INFO", "commandstats")).items()
            }
            warnings += await queue_warnings(client)
            stats.pop("select", 0)  # replication sends it too, and the clients' databases are checked above
            hint = tr("a few calls can be from Redkeep or the Sentinels")
            warnings += await command_warnings(client, stats, await slow_calls(client), hint)
    return warnings


async def clients_to_move(deployment: Session, state: State) -> list[str]:
    """Names the applications at the ports that are going to close."""
    desired = state.desired
    if desired.tls_stage not in TWO_PORTS:
        return []
    offset = 0 if desired.tls_goal else TLS_OFFSET
    try:
        clients = await application_clients(
            deployment, (n for n, _ in desired.answering_servers(state.observed))
        )
    except WireError as error:
        return [tr("the clients of the servers are unknown: {reason}", reason=error.what)]
    names = {
        f"{client['addr'].rpartition(':')[0]} ({client.get('name') or client['user']})"
        for node, connected in clients.items()
        for client in connected
        if client.get("laddr", "").endswith(f":{desired.node(node).number + offset}")
    }
    text = (
        tr("these clients still use TLS: {clients}")
        if offset
        else tr("these clients still use clear text: {clients}")
    )
    return [text.format(clients=listed(sorted(names), 20))] if names else []
