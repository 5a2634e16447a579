"""Connections to all primaries of a deployment of any shape: where keys are read from, and where they are written to."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from redkeep.errors import RedkeepError, RefusedError, ReplyError, UsageError, WireError
from redkeep.model.engine import Capability, Engine
from redkeep.model.slots import SLOTS, key_slot
from redkeep.model.targets import Access, Target, parse_target
from redkeep.model.topology import Address, ClusterNode, NodeView
from redkeep.observe.visits import Visitor, Way, visitor_for
from redkeep.run.opening import opened
from redkeep.wire import replies
from redkeep.wire.client import direct

if TYPE_CHECKING:
    from redkeep.model.events import Approve
    from redkeep.model.spec import Spec
    from redkeep.planning.desired import DesiredNode
    from redkeep.run.deployment import State
    from redkeep.wire.client import Client

#: Seconds for the answers to one batch of commands.
_TIMEOUT = 60.0
#: How a node answers where a key is not its own, or not yet.
REDIRECTED = frozenset({"MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN"})
#: How many times a command is sent while its slot moves, and the seconds in between.
_TRIES, _PAUSE = 100, 0.1
T = TypeVar("T")


class LoginError(WireError):
    """The server runs, and refuses the user or the password."""


@dataclass
class Node:
    """One primary. ``info``: INFO, as of the last ``refresh``. ``scripts``: EVAL is allowed, as far as is known."""

    name: str
    client: Client
    info: dict[str, str]
    id: str = ""
    database: int = 0
    scripts: bool = True

    @property
    def engine(self) -> Engine:
        return Engine.from_info(self.info)

    @property
    def exact_expiry(self) -> bool:
        """PEXPIRETIME tells expiry as a point in time, else PTTL the milliseconds that are left."""
        return self.engine.supports(Capability.EXPIRETIME)

    @property
    def keyspace(self) -> dict[int, dict[str, int]]:
        """Database -> ``keys``, ``expires``, and what else the server counts there."""
        found = {}
        for name, value in self.info.items():
            if name.startswith("db") and name[2:].isdigit():
                pairs = (part.partition("=") for part in value.split(","))
                found[int(name[2:])] = {k: int(v) for k, _, v in pairs if v.isdigit()}
        return found


#: Connects to a node of a Cluster that another one names.
Reach = Callable[[ClusterNode], Awaitable[Node]]


@dataclass
class Primaries:
    """Made by ``at_url``, ``of_file`` or ``CleanEngine.primaries``. ``slots``: number of the node for each hash slot; empty
    where there is no Cluster."""

    title: str
    nodes: list[Node]
    slots: list[int] = field(default_factory=list)
    reach: Reach | None = None

    @property
    def cluster(self) -> bool:
        return bool(self.slots)

    @property
    def databases(self) -> dict[int, int]:
        """Database -> number of keys, as of the last ``refresh``."""
        found: dict[int, int] = {}
        for node in self.nodes:
            for database, counts in node.keyspace.items():
                found[database] = found.get(database, 0) + counts["keys"]
        return found

    @property
    def fields_expire(self) -> bool:
        """Whether there are hashes with fields that expire, as Valkey and Redis count them."""
        counts = [c for node in self.nodes for c in node.keyspace.values()]
        return any(c.get("keys_with_volatile_items") or c.get("subexpiry") for c in counts)

    @property
    def memory(self) -> int:
        """Bytes that the keys take."""
        infos = [node.info for node in self.nodes]
        return sum(max(0, int(i.get("used_memory", 0)) - int(i.get("used_memory_startup", 0))) for i in infos)

    def supports(self, capability: Capability) -> bool:
        return all(node.engine.supports(capability) for node in self.nodes)

    def node_of(self, key: bytes) -> Node:
        return self.nodes[self.slots[key_slot(key)]] if self.slots else self.nodes[0]

    def by_node(self, keys: Sequence[bytes]) -> list[tuple[Node, list[int]]]:
        """The positions of these keys, grouped by the node that has them."""
        if not self.slots:
            return [(self.nodes[0], list(range(len(keys))))]
        found: dict[int, list[int]] = {}
        for i, key in enumerate(keys):
            found.setdefault(self.slots[key_slot(key)], []).append(i)
        return [(self.nodes[number], some) for number, some in found.items()]

    async def refresh(self) -> None:
        for node in self.nodes:
            node.info = replies.info(await node.client.call("INFO"))

    async def select(self, database: int) -> None:
        """Raises ``RefusedError`` where there is no such database."""
        for node in self.nodes:
            if node.database == database:
                continue
            try:
                await node.client.call("SELECT", database)
            except ReplyError as error:
                raise _no_database(node, database, error, cluster=self.cluster) from None
            node.database = database

    async def settled(self, work: Callable[[], Awaitable[T]]) -> T:
        """What ``work`` returns; it is done again as long as slots move under it."""
        for _ in range(_TRIES):
            try:
                return await work()
            except ReplyError as error:
                if error.code not in REDIRECTED:
                    raise
                refused = error
            await asyncio.sleep(_PAUSE)
            await self.look_again()
        raise WireError(
            f"its hash slots move all the time: {refused.what}",
            where=self.title,
            next="run it again when that has ended",
        )

    async def look_again(self) -> None:
        """Who owns which slot now: after a redirection. Connections that are there stay."""
        seed = next((n for n in self.nodes if not n.client.closed), None)
        if seed is None or self.reach is None:
            return
        database = seed.database
        self.nodes, self.slots = await _owners(seed, self.reach, self.nodes)
        await self.select(database)


@contextlib.asynccontextmanager
async def at_url(
    url: str, access: Access, *, write: bool = False, way: Way = direct
) -> AsyncIterator[Primaries]:
    """The deployment that a URL names: its server, one node of a Cluster, or a Sentinel.

    ``write``: a replica is refused. ``way``: how to connect, if not from here.

    Raises ``UsageError``, ``WireError`` and ``RefusedError``.
    """
    target = parse_target(url)
    visitor = visitor_for([target], access)
    visitor.way = way
    async with contextlib.AsyncExitStack() as stack:

        async def enter(address: Address) -> Node:
            met = await stack.enter_async_context(visitor.at(address, vouched=True))
            visit, name = met.visit, str(address)
            if met.client is None:
                raise WireError(visit.detail, where=name, next="is the server running, and is that its port?")
            if visit.login == "withheld":
                hint = "name the option, if that is acceptable"
                raise RefusedError(visit.login_detail, where=name, next=hint)
            if visit.tls and not (visit.certificate and visit.certificate.trusted):
                hint = "--ca FILE names the CA that signed it"
                raise RefusedError("its certificate is not trusted", where=name, next=hint)
            if target.tls and not visit.tls:
                raise RefusedError("no TLS there, where TLS was named", where=name, next="write redis://")
            if visit.login == "refused":
                raise _not_let_in(visit.login_detail, name)
            return await _node(met.client, name)

        async def reach(node: ClusterNode) -> Node:
            return await enter(Address(node.address.host or target.address.host, node.address.port))

        address = target.address
        if target.sentinel:
            address = await _primary_of_sentinel(visitor, target)
            visitor.named |= {address}
        first = await enter(address)
        if write and first.info.get("role") == "slave" and first.info.get("cluster_enabled") != "1":
            host, port = first.info.get("master_host", "?"), first.info.get("master_port", "?")
            raise UsageError(
                "that is a replica, which takes no writes",
                where=str(target.address),
                next=f"name its primary, {host}:{port}",
            )
        yield await _all(str(target), first, reach)


@contextlib.asynccontextmanager
async def of_file(spec: Spec, file: Path, approve: Approve) -> AsyncIterator[Primaries]:
    """A deployment that Redkeep made, through the sessions with its hosts.

    Raises ``UsageError`` where nothing of it runs yet, and what opening a deployment raises.
    """
    async with contextlib.AsyncExitStack() as stack:
        deployment = await stack.enter_async_context(opened(spec, file, keep=False, approve=approve))

        async def enter(node: DesiredNode) -> Node:
            client = await deployment.fleet.another(node, timeout=_TIMEOUT)
            return await _node(stack.enter_context(contextlib.closing(client)), node.name)

        state = await deployment.look()
        deployment.require_all(state)
        primaries = primaries_of(state)
        if not primaries:
            hint = "redkeep apply, then this again"
            raise UsageError("no primary of this deployment runs", where=str(file), next=hint)
        by_id = {view.cluster.my_id: node for node, view in _running(state) if view.cluster}

        async def reach(node: ClusterNode) -> Node:
            if node.id not in by_id:
                what = "a node of the Cluster is not of this deployment"
                raise WireError(what, where=str(node.address), next="redkeep check")
            return await enter(by_id[node.id])

        yield await _all(str(file), await enter(primaries[0]), reach)


def primaries_of(state: State) -> list[DesiredNode]:
    """Raises ``RefusedError`` where there are two without a Cluster: one of them was cut off, and has old values."""
    found = [(node, view) for node, view in _running(state) if view.role == "primary"]
    if len(found) > 1 and not any(view.cluster for _, view in found):
        raise RefusedError(
            "two servers are primaries, and only one of them can have the present keys",
            where=", ".join(node.name for node, _ in found),
            next="redkeep apply makes one of them a replica",
        )
    return [node for node, _ in found]


def _running(state: State) -> list[tuple[DesiredNode, NodeView]]:
    views = state.observed.views
    return [(node, views[node.name]) for node in state.desired.everyone if node.name in views]


async def of_client(title: str, client: Client) -> Primaries:
    """One server, over a connection that is there."""
    return Primaries(title, [await _node(client, title)])


async def _primary_of_sentinel(visitor: Visitor, target: Target) -> Address:
    async with visitor.at(target.address, vouched=True) as met:
        if met.client is None:
            hint = "name the primary itself"
            raise WireError(f"the Sentinel does not answer: {met.visit.detail}", where=str(target), next=hint)
        try:
            found = await met.client.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", target.name)
        except ReplyError as error:
            what = f"the Sentinel says: {error.what}"
            login = error.code in ("NOAUTH", "WRONGPASS")
            hint = "add the Sentinels' password: sentinel://:PASSWORD@HOST:PORT/NAME"
            raise WireError(
                what, where=str(target), next=hint if login else "name the primary itself"
            ) from None
    if not found:
        raise UsageError(f"no Sentinel watches {target.name}", where=str(target), next="correct the name")
    return Address(replies.text(found[0]), int(found[1]))


async def _node(client: Client, name: str) -> Node:
    client.timeout, client.limit = max(client.timeout, _TIMEOUT), 0
    try:
        return Node(name, client, replies.info(await client.call("INFO")))
    except ReplyError as error:
        raise _not_let_in(error.what, name) from None


def _not_let_in(what: str, name: str) -> LoginError:
    hint = "redis://USER:PASSWORD@HOST, the variable REDKEEP_PASSWORD, or --password-file"
    if what.startswith("NOPERM"):
        hint = "a user with the rights to read and write all keys, and INFO: --user"
    return LoginError(f"not let in: {what}", where=name, next=hint)


def _no_database(node: Node, database: int, error: ReplyError, *, cluster: bool) -> RedkeepError:
    if cluster:
        return RefusedError(
            f"there are keys in database {database}, and this Cluster has only database 0",
            where=node.name,
            next="--db N takes one database, into database 0; once for each, where their keys' names do not meet",
        )
    return RefusedError(
        f"there are keys in database {database}, which is not there: {error.what}",
        where=node.name,
        next=f"raise `databases` there above {database} and restart it, or take one database: --db N",
    )


async def _all(title: str, first: Node, reach: Reach) -> Primaries:
    """All primaries of a Cluster, or the one server."""
    if first.info.get("cluster_enabled") != "1":
        return Primaries(title, [first])
    nodes, slots = await _owners(first, reach, [])
    return Primaries(title, nodes, slots, reach)


async def _owners(seed: Node, reach: Reach, before: Sequence[Node]) -> tuple[list[Node], list[int]]:
    """The nodes that own slots, and the number of the one for each slot."""
    answers: list[Any] = await seed.client.all([("CLUSTER", "NODES"), ("CLUSTER", "INFO")])
    view = replies.cluster_view(*answers)
    owners = [n for n in view.nodes if n.slots]
    missing = SLOTS - sum(r.size for n in owners for r in n.slots)
    if missing or not view.state_ok:
        what = f"{missing} slots have no owner" if missing else "cluster_state is not ok"
        hint = "redkeep check says what is wrong with it"
        raise WireError(f"the Cluster is not whole: {what}", where=seed.name, next=hint)
    seed.id = view.my_id
    known: Mapping[str, Node] = {n.id: n for n in (*before, seed) if not n.client.closed}
    slots = [0] * SLOTS
    nodes: list[Node] = []
    for number, node in enumerate(owners):
        for one in node.slots:
            slots[one.first : one.last + 1] = [number] * one.size
        found = known.get(node.id) or await reach(node)
        found.id = node.id
        nodes.append(found)
    return nodes, slots
