"""Connects to the shards of a deployment to read their keys: to each primary, and to one of its replicas.

Unlike ``primaries.py``, it works with a damaged deployment, and says which shards it cannot reach.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from redkeep.errors import RedkeepError, RefusedError, ReplyError, UsageError, WireError
from redkeep.keys.primaries import (
    LoginError,
    Primary,
    connect_to,
    primary_of_sentinel,
    read_primary,
)
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import TOO_MANY_CLIENTS
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address, ClusterNode, NodeView
from redkeep.model.typed.targets import Target
from redkeep.observe.usage.memory import NO_TOUCH
from redkeep.observe.visits import Visitor
from redkeep.planning.desired import DesiredNode
from redkeep.run.observing import current_state
from redkeep.run.session import Session
from redkeep.wire import replies

#: The name of the connections, by which other commands of Redkeep know that their work is not the application's.
CLIENT_NAME = "redkeep-keys"
#: A replica that needs longer to answer is not worth the wait, because the primary has the same keys.
_REPLICA_TIMEOUT_S = 1.0
_REPLY_TIMEOUT_S = 60.0
#: Errors of a server that refuses every command for a while, whatever the login is.
_NOT_NOW = ("BUSY", "LOADING", "MASTERDOWN")

#: Connects to a server. The class ``Primary`` is a connection with its INFO, whatever the server's role is.
_Connect = Callable[[], Awaitable[Primary]]


@dataclass
class Shard:
    #: the primary; a replica only if the primary does not answer, or the user gave the replica's address
    server: Primary
    #: an up-to-date replica, or else ``server``
    reader: Primary


@dataclass
class Shards:
    shards: list[Shard] = field(default_factory=list)
    #: the shards that do not answer, and why
    not_seen: list[str] = field(default_factory=list)


@contextlib.asynccontextmanager
async def shards_at(targets: Sequence[Target], visitor: Visitor) -> AsyncIterator[Shards]:
    """Uses the first target that answers: a server, a node of a Cluster, or a Sentinel. Raises the first error."""
    async with contextlib.AsyncExitStack() as stack:
        errors: list[RedkeepError] = []
        for target in targets:
            try:
                shards = await _shards_at(stack, target, visitor)
            except RedkeepError as error:
                errors.append(error)
                continue
            yield shards
            return
        raise errors[0]


async def _shards_at(stack: contextlib.AsyncExitStack, target: Target, visitor: Visitor) -> Shards:
    async def connect(address: Address) -> Primary:
        try:
            return await _named(await connect_to(stack, visitor, address, tls=target.tls))
        except WireError as error:
            if error.what.startswith(TOO_MANY_CLIENTS):
                error.next = tr(
                    "all connections are taken. To see how to free some: {check}", check=Run("check", address)
                )
            elif (reply := error.reply if isinstance(error, LoginError) else error.what).startswith(_NOT_NOW):
                hint = tr(
                    "try again in a moment. To see what keeps it from answering: {check}",
                    check=Run("check", address),
                )
                raise WireError(reply, where=str(address), next=hint) from None
            raise

    first = None if target.sentinel and target.name else await connect(target.address)
    if first is None or first.info.get("redis_mode", first.info.get("server_mode")) == "sentinel":
        name = await _only_name(first, target) if first else target.name
        address = await primary_of_sentinel(visitor, replace(target, sentinel=True, name=name))
        visitor.named |= {address}
        first = await connect(address)
    if first.info.get("cluster_enabled") == "1":
        return await _of_cluster(
            first, lambda node: connect(Address(node.address.host or target.address.host, node.address.port))
        )
    # A replica on the primary's host can have a loopback address, which means another host here.
    addresses = [
        line.address
        for line in replies.replica_lines(first.info)
        if line.state == "online" and (is_loopback(target.address.host) or not is_loopback(line.address.host))
    ]
    return Shards([await _with_replica(first, [partial(connect, address) for address in addresses])])


async def _only_name(sentinel: Primary, target: Target) -> str:
    names = [replies.flat_map(entry)["name"] for entry in await sentinel.client.call("SENTINEL", "MASTERS")]
    if len(names) != 1:
        what = (
            tr("this Sentinel watches {names}", names=listed(names))
            if names
            else tr("this Sentinel watches no primary")
        )
        raise UsageError(
            what, where=str(target), next=tr("name one: sentinel://{address}/NAME", address=target.address)
        )
    return names[0]


@contextlib.asynccontextmanager
async def shards_of(deployment: Session) -> AsyncIterator[Shards]:
    """Connects through SSH. Hosts may be down. Raises ``WireError`` if no server answers."""
    if deployment.fleet.failed and not deployment.fleet.reachable_hosts:
        raise deployment.fleet.none_reachable_error()
    deployment.require_created()
    state = await current_state(deployment)
    views = state.observed.views
    servers = [n for n in state.desired.all_nodes if n.name in views and views[n.name].role != "sentinel"]
    if not servers:
        raise WireError(
            tr("no server of this deployment answers"), where=str(deployment.file), next=Run("check")
        )
    by_id = {cluster.my_id: node for node in servers if (cluster := views[node.name].cluster)}
    with contextlib.ExitStack() as stack:

        async def connect(node: DesiredNode) -> Primary:
            client = await deployment.fleet.new_client(node, timeout=_REPLY_TIMEOUT_S)
            return await _named(
                await read_primary(stack.enter_context(contextlib.closing(client)), node.name)
            )

        async def connect_peer(node: ClusterNode) -> Primary:
            if node.id not in by_id:
                raise WireError(tr("it does not answer"))
            return await connect(by_id[node.id])

        first = _primary_among(servers, views) or servers[0]
        if by_id:
            yield await _of_cluster(await connect(first), connect_peer)
        else:
            replicas = [partial(connect, node) for node in servers if node is not first]
            yield Shards([await _with_replica(await connect(first), replicas)])


def _primary_among(servers: Sequence[DesiredNode], views: Mapping[str, NodeView]) -> DesiredNode | None:
    """During a failover, two servers can be primaries. Returns the one of the Sentinels' latest vote."""
    primaries = [node for node in servers if views[node.name].role == "primary"]
    if len(primaries) < 2 or views[primaries[0].name].cluster:
        return next(iter(primaries), None)
    latest = max(
        (e for view in views.values() for e in view.monitored), key=lambda e: e.config_epoch, default=None
    )
    for node in primaries:
        if latest and node.announced == latest.address:
            return node
    what = tr("two servers are primaries, but only one of them can have the current data")
    raise RefusedError(what, where=listed(node.name for node in primaries), next=Run("status"))


async def _named(server: Primary) -> Primary:
    await server.client.pipeline([("CLIENT", "SETNAME", CLIENT_NAME), NO_TOUCH])  # both may be refused
    return server


async def _of_cluster(first: Primary, connect: Callable[[ClusterNode], Awaitable[Primary]]) -> Shards:
    try:
        nodes, info = await first.client.pipeline([("CLUSTER", "NODES"), ("CLUSTER", "INFO")])
        if isinstance(nodes, ReplyError):
            raise nodes
        view = replies.cluster_view(nodes, info)
    except (ReplyError, ValueError) as error:
        reason = error.what if isinstance(error, ReplyError) else tr("unexpected reply")
        return Shards(
            [Shard(first, first)],
            [tr("the other shards of the Cluster (CLUSTER NODES): {reason}", reason=reason)],
        )
    found = Shards()

    async def reach(node: ClusterNode) -> Primary:
        return first if node.id == view.my_id else await connect(node)

    async def shard(owner: ClusterNode) -> Shard | None:
        replicas = [
            partial(reach, n) for n in view.nodes if n.primary_id == owner.id and n.id not in view.down
        ]
        try:
            return await _with_replica(await reach(owner), replicas)
        except RedkeepError as error:
            reason = error.what
        for replica in replicas:
            with contextlib.suppress(RedkeepError):
                server = await replica()
                return Shard(server, server)
        found.not_seen.append(
            tr(
                "the keys of {address} ({count:,} hash slots): {reason}",
                address=owner.address,
                count=owner.slot_count,
                reason=reason,
            )
        )
        return None

    owners = sorted((node for node in view.nodes if node.slots or node.importing), key=lambda n: n.address)
    found.shards = [s for s in await asyncio.gather(*map(shard, owners)) if s] or [Shard(first, first)]
    return found


async def _with_replica(primary: Primary, replicas: Sequence[_Connect]) -> Shard:
    """Adds the first replica that has the primary's data: the same replication history, and about as many keys."""
    keys = sum(counts.get("keys", 0) for counts in primary.keyspace.values())
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_REPLICA_TIMEOUT_S):
            for connect in replicas:
                with contextlib.suppress(RedkeepError):
                    replica = await connect()
                    own_keys = sum(counts.get("keys", 0) for counts in replica.keyspace.values())
                    if (
                        replica.info.get("master_link_status") == "up"
                        and replica.info.get("master_replid") == primary.info.get("master_replid")
                        and abs(own_keys - keys) <= keys / 100
                    ):
                        return Shard(primary, replica)
    return Shard(primary, primary)
