"""Migration into a Cluster: one new server replicates from the old server, then owns all slots until other nodes join.

Cluster mode refuses REPLICAOF. But a server replicates from the primary that its ``nodes.conf`` lists, even if that
primary is in no Cluster. This is undocumented, so ``tests/live/migrate/test_migrate.py`` tests it with every engine.
"""

from __future__ import annotations

import contextlib
import secrets

from redkeep.errors import ReplyError
from redkeep.migrate.sides import Sides
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.plan import Step
from redkeep.model.topology import BUS_OFFSET, Address
from redkeep.run.steps.processes import start, stop
from redkeep.wire import replies


async def replicate_in_cluster(sides: Sides, address: Address) -> None:
    """Restarts the new server as a replica of this address. If the new server has no keys, resets the Cluster first."""
    context, node, new = sides.context(), sides.new_node, sides.new
    if not await new.client.call("DBSIZE"):
        for other in sides.state.desired.servers:
            if other != node:
                await context.fleet.call(other, "CLUSTER", "RESET", "HARD")
        await new.client.call("CLUSTER", "RESET", "HARD")  # fails if keys were written since DBSIZE
    new_id = replies.text(await new.client.call("CLUSTER", "MYID"))
    old_id = secrets.token_hex(20)  # the old server has no Cluster node ID, so invent one
    host, port = node.announced
    # With TLS on, newer versions assume a TLS port unless these fields are given.
    no_tls_fields = f",,tls-port=0,tcp-port={address.port}" if sides.new_uses_tls else ""
    nodes_conf = (
        f"{old_id} {address.host}:{address.port}@{address.port + BUS_OFFSET}{no_tls_fields} "
        "master - 0 0 1 connected 0-16383",
        f"{new_id} {host}:{port}@{node.bus_port} myself,slave {old_id} 0 0 1 connected",
        "vars currentEpoch 1 lastVoteEpoch 0\n",
    )
    await stop(context, node)
    server_user = sides.state.desired.hosts[node.host].layout.user
    await sides.new_host.write(
        [RemoteFile(node.paths.nodes_conf, "\n".join(nodes_conf).encode(), 0o644)], user=server_user
    )
    await sides.save_settings(sides.replica_settings)
    await start(context, Step("start", "start", node.host, node.name))
    await sides.connect_new()


async def promote_in_cluster(sides: Sides) -> None:
    """Makes the new server take over all hash slots and accept writes."""
    client = sides.new.client
    await client.call("CONFIG", "SET", "min-replicas-to-write", 0)
    with contextlib.suppress(ReplyError):  # fails if the server is already a primary
        await client.call("CLUSTER", "FAILOVER", "TAKEOVER")


async def forget_old_server(sides: Sides) -> None:
    """Removes the old server from the new server's list of Cluster nodes."""
    for line in replies.text(await sides.new.client.call("CLUSTER", "NODES")).splitlines():
        if "myself" not in line:
            await sides.new.client.call("CLUSTER", "FORGET", line.split()[0])
