"""Closes client connections, as root on the host, when a server has reached ``maxclients`` and rejects even Redkeep."""

from __future__ import annotations

import asyncio

from redkeep.errors import EngineError
from redkeep.hosts.facts.host import listeners
from redkeep.hosts.facts.tcpconnections import TcpConnection, connections
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.planning.desired import DesiredNode
from redkeep.run.context import Context
from redkeep.run.steps.processes import ping_error
from redkeep.run.waiting import wait_for

#: Seconds to wait until the server notices the closed connections and accepts Redkeep's connection.
_ACCEPT_SECONDS = 10.0


async def close_connections(context: Context, step: Step) -> None:
    """Closes all connections of one client address, except those of the deployment's servers and Sentinels."""
    node, address = context.desired.node(step.node), step.args["address"]
    host = context.host(node.host)
    sockets = await connections(host, f"sport = :{node.port}")
    node_ports = await _node_ports(context, node, address, sockets)
    ss_address = f"[{address}]" if ":" in address else address
    condition = " and ".join(
        [f"dst {ss_address}", f"sport = :{node.port}", *(f"dport != :{port}" for port in sorted(node_ports))]
    )
    result = await host.run(f"ss -K -Htn '{condition}' 2>&1 >/dev/null", check=False)
    client_ports = {c.peer_port for c in sockets if c.address == address} - node_ports
    still_open = client_ports & {c.peer_port for c in await connections(host, condition)}
    if still_open:
        reason = result.stdout.strip().splitlines()
        raise EngineError(
            tr(
                "{count} connections of {address} could not be closed: ",
                count=len(still_open),
                address=address,
            )
            + (reason[-1] if reason else tr("the host's kernel does not support it (ss -K)")),
            where=f"{node.host}: {node.name}",
            next=tr(
                "stop the application on {address} to close its connections, or run as root: ss -K '{condition}'",
                address=address,
                condition=condition,
            ),
        )
    context.note(
        tr(
            "{node}: {count} connections of {address} are closed",
            node=node.name,
            count=len(client_ports),
            address=address,
        )
    )

    async def accepts_us() -> bool:
        return not await ping_error(context, node)

    if not await wait_for(
        tr("an answer from {node}", node=node.name), accepts_us, stalled_after=_ACCEPT_SECONDS, poll=0.1
    ):
        raise EngineError(
            tr(
                "{node} has reached maxclients again: new connections replaced the closed ones",
                node=node.name,
            ),
            where=f"{node.host}: {node.name}",
            next=tr("stop the application on {address}, then {apply}", address=address, apply=Run("apply")),
        )


async def _node_ports(
    context: Context, node: DesiredNode, address: str, incoming: list[TcpConnection]
) -> set[int]:
    """Returns the source ports of other nodes' connections to ``node``, as their hosts report them.

    Raises ``EngineError`` if these connections cannot be distinguished from the clients at ``address``.
    """
    client_addresses, client_ports = {c.address for c in incoming}, {c.peer_port for c in incoming}

    async def ports_on(host: str) -> set[int]:
        # A host without facts is unreachable and being removed. If a replica still runs there, it will reconnect.
        if host not in context.observed.facts:
            return set()
        nodes = [n for n in context.desired.all_nodes if n.host == host]
        sockets = await listeners(context.host(host))
        pids = {sock.pid for sock in sockets if any(sock.port == n.port for n in nodes)}
        outgoing = await connections(context.host(host), f"dport = :{node.port}", with_pids=True)
        from_nodes = [c for c in outgoing if c.pids & pids]
        # If ``node`` sees neither the source address nor the source port of a connection, NAT might have changed both.
        # The port then cannot separate that connection from the clients. If ``node`` sees the address but not the
        # port, the connection goes to another server with the same port number.
        behind_nat = any(
            c.local_address not in client_addresses and c.port not in client_ports for c in from_nodes
        )
        announced = {a for n in nodes for a in (n.network.announce, n.network.client_announce) if a}
        own_addresses = announced | set(context.observed.facts[host].addresses)
        might_use_address = address in own_addresses or not own_addresses & client_addresses
        unknown_process = 0 in pids
        if unknown_process or (behind_nat and might_use_address):
            raise EngineError(
                tr(
                    "servers of {host} may be connected from {address} too, and cannot be distinguished from its clients",
                    host=host,
                    address=address,
                ),
                where=f"{node.host}: {node.name}",
                next=tr("stop the application on {address} to close its connections", address=address),
            )
        return {c.port for c in from_nodes}

    hosts = dict.fromkeys(n.host for n in context.desired.all_nodes)
    return set().union(*await asyncio.gather(*map(ports_on, hosts)))
