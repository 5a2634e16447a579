"""Connections to all primaries of a deployment, as a source or target of keys."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from redkeep.errors import RefusedError, ReplyError, UsageError, WireError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.events import Approve
from redkeep.model.slots import SLOTS, key_slot, key_slots
from redkeep.model.topology import Address, ClusterNode, NodeView
from redkeep.model.typed.targets import Access, Target, parse_target
from redkeep.observe.visits import (
    NO_PERMISSION_HINT,
    NO_SOCKET_HINT,
    Resolve,
    Route,
    Visitor,
    resolve_host,
    visitor_for,
)
from redkeep.observe.waysin import find_way
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.run.door import begin_change
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.preconditions import require_all_hosts
from redkeep.run.session import Session
from redkeep.run.targethosts import refuse_all, target_hosts
from redkeep.wire import replies
from redkeep.wire.client import Client, Login, direct

#: Timeout for one batch of commands.
_TIMEOUT_SECONDS = 60.0
#: Error codes with which a Cluster node says: send this command to another node, or send it later.
REDIRECTED = frozenset({"MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN"})
#: Maximum number of attempts for a command while its hash slot moves, and the time between attempts.
_MAX_ATTEMPTS, _RETRY_SECONDS = 100, 0.1
#: The number of databases that are tried if INFO does not list them. Managed services have up to 256.
_MAX_DATABASES = 256


class LoginError(WireError):
    """The server runs, but refuses the user or the password."""

    kind = "no-login"
    #: what the server has answered
    reply = ""


@dataclass
class Primary:
    """A connection to one primary."""

    name: str
    client: Client
    #: the reply to INFO, as of the last ``Primaries.refresh``
    info: dict[str, str]
    #: the node ID in a Cluster
    id: str = ""
    #: the selected database
    database: int = 0
    #: true until the node refuses EVAL
    allows_scripts: bool = True
    #: whether small values are read in pipelines and not by scripts, which saves processor time but sends more bytes
    pipelined: bool = False
    #: opens another connection in the same way as this one, if that is possible
    connect_again: Callable[[], Awaitable[Primary]] | None = None
    #: for a server at a URL: its IP address, and the login that it has accepted
    address: Address | None = None
    login: Login | None = None

    @property
    def engine(self) -> Engine:
        return Engine.from_info(self.info)

    @property
    def exact_expiry(self) -> bool:
        """Whether the node can report exact expiry times (PEXPIRETIME), and not only the remaining time (PTTL)."""
        return self.engine.supports(Capability.EXPIRETIME)

    @property
    def keyspace(self) -> dict[int, dict[str, int]]:
        """Database -> ``keys``, ``expires`` and the other counters of INFO keyspace."""
        return {
            int(name[2:]): {k: int(v) for k, v in replies.info_fields(counters).items() if v.isdigit()}
            for name, counters in self.info.items()
            if name.startswith("db") and name[2:].isdigit()
        }


#: Connects to a node listed in CLUSTER NODES.
ConnectPeer = Callable[[ClusterNode], Awaitable[Primary]]
#: Returns name -> a connection to await, for each replica of these primaries.
ConnectReplicas = Callable[[Sequence[Primary]], dict[str, Awaitable[Primary]]]


@dataclass
class Primaries:
    """All primaries of a deployment. Created by ``primaries_at_url``, ``primaries_of_file`` or a ``TemporaryServer``."""

    #: the deployment's name in messages
    title: str
    nodes: list[Primary]
    #: for each hash slot, the index of its owner in ``nodes``; empty if the deployment is not a Cluster
    slots: list[int] = field(default_factory=list)
    connect_peer: ConnectPeer | None = None
    connect_replicas: ConnectReplicas | None = None

    @property
    def cluster(self) -> bool:
        return bool(self.slots)

    @property
    def databases(self) -> dict[int, int]:
        """Database -> number of keys, as of the last ``refresh``."""
        totals: dict[int, int] = {}
        for node in self.nodes:
            for database, counts in node.keyspace.items():
                totals[database] = totals.get(database, 0) + counts["keys"]
        return totals

    @property
    def fields_expire(self) -> bool:
        """Whether any hash has expiring fields. Valkey and Redis name the counter differently."""
        counts = [c for node in self.nodes for c in node.keyspace.values()]
        return any(c.get("keys_with_volatile_items") or c.get("subexpiry") for c in counts)

    @property
    def memory(self) -> int:
        """The bytes of memory that the keys use, on all primaries together."""
        infos = [node.info for node in self.nodes]
        return sum(max(0, int(i.get("used_memory", 0)) - int(i.get("used_memory_startup", 0))) for i in infos)

    def supports(self, capability: Capability) -> bool:
        return all(node.engine.supports(capability) for node in self.nodes)

    def node_of(self, key: bytes) -> Primary:
        return self.nodes[self.slots[key_slot(key)]] if self.slots else self.nodes[0]

    def by_node(self, keys: Sequence[bytes]) -> list[tuple[Primary, list[int]]]:
        """Returns each node that owns some of these keys, with the indexes of those keys in ``keys``."""
        if not self.slots or len(self.nodes) == 1:
            return [(self.nodes[0], list(range(len(keys))))]
        groups: list[list[int]] = [[] for _ in self.nodes]
        for i, slot in enumerate(key_slots(keys)):
            groups[self.slots[slot]].append(i)
        return [(node, indexes) for node, indexes in zip(self.nodes, groups, strict=True) if indexes]

    async def ask_owners[T](
        self, keys: Sequence[bytes], ask: Callable[[Primary, list[int]], Awaitable[Sequence[T]]]
    ) -> list[T]:
        """Calls ``ask(node, indexes)`` concurrently for each node that owns some of these keys.

        ``ask`` must return one result for each index. This method returns all results in the order of ``keys``.
        """
        by_node = self.by_node(keys)
        answers = await asyncio.gather(*(ask(node, indexes) for node, indexes in by_node))
        if len(answers) == 1:
            return list(answers[0])
        results: dict[int, T] = {}
        for (_, indexes), answer in zip(by_node, answers, strict=True):
            results.update(zip(indexes, answer, strict=True))
        return [results[i] for i in range(len(keys))]

    async def refresh(self) -> None:
        for node in self.nodes:
            node.info = await _info(node.client, node.database)

    async def select(self, database: int) -> None:
        """Selects the database on every node. Raises ``RefusedError`` if it does not exist."""
        for node in self.nodes:
            if node.database == database:
                continue
            try:
                await node.client.call("SELECT", database)
            except ReplyError as error:
                if self.cluster:
                    what = tr(
                        "there are keys in database {database}, but this Cluster has only database 0",
                        database=database,
                    )
                    hint = tr(
                        "--db N copies one database into database 0; repeat it for each one if no key names overlap"
                    )
                else:
                    what = tr(
                        "there are keys in database {database}, but this server has no such database: {reason}",
                        database=database,
                        reason=error.what,
                    )
                    hint = tr(
                        "set `databases` to more than {database} and restart the server, or copy one database: --db N",
                        database=database,
                    )
                raise RefusedError(what, where=node.name, next=hint) from None
            node.database = database

    async def retry_redirects[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Returns the result of ``work``. After a redirect, looks up the slots' owners and calls ``work`` again."""
        for _ in range(_MAX_ATTEMPTS):
            try:
                return await work()
            except ReplyError as error:
                if error.code not in REDIRECTED:
                    raise
                last_error = error
            await asyncio.sleep(_RETRY_SECONDS)
            seed = next((node for node in self.nodes if not node.client.closed), None)
            if seed and self.connect_peer:
                database = seed.database
                self.nodes, self.slots = await _slot_owners(seed, self.connect_peer, self.nodes)
                await self.select(database)
        what = tr("the Cluster's hash slots keep moving: {reason}", reason=last_error.what)
        raise WireError(
            what, where=self.title, next=tr("run the command again when no hash slots are moving")
        )


@contextlib.asynccontextmanager
async def primaries_at_url(
    url: str,
    access: Access,
    *,
    write: bool = False,
    route: Route = direct,
    resolve: Resolve = resolve_host,
    approve: Approve = refuse_all,
) -> AsyncIterator[Primaries]:
    """Connects to the deployment at a URL: a single server, any node of a Cluster, or a Sentinel.

    If ``write`` is true, a replica is refused. ``route`` opens the connections; by default, directly from this machine.
    A container is reached from its host instead, and ``approve`` is asked about that host's SSH key.

    Raises ``UsageError``, ``WireError`` and ``RefusedError``.
    """
    target = parse_target(url)
    # The visitor connects to an address, detects TLS, and logs in if that is safe. A visit is the result of that.
    visitor = visitor_for([target], access)
    visitor.route, visitor.resolve = route, resolve
    async with contextlib.AsyncExitStack() as stack:
        if target.container:
            points = await stack.enter_async_context(target_hosts([target], access, approve))
            way = await find_way([target], access, points)
            target, visitor = way.targets[0], way.visitor

        async def connect(address: Address) -> Primary:
            return await connect_to(stack, visitor, address, tls=target.tls)

        async def connect_peer(node: ClusterNode) -> Primary:
            return await connect(Address(node.address.host or target.address.host, node.address.port))

        def connect_replicas(nodes: Sequence[Primary]) -> dict[str, Awaitable[Primary]]:
            addresses = {line.address for node in nodes for line in replies.replica_lines(node.info)}
            return {str(address): connect(address) for address in addresses}

        address = target.address
        if target.sentinel:
            address = await primary_of_sentinel(visitor, target)
            visitor.named |= {address}
        first = await connect(address)
        if write and first.info.get("role") == "slave" and first.info.get("cluster_enabled") != "1":
            host, port = first.info.get("master_host", "?"), first.info.get("master_port", "?")
            what, hint = (
                tr("that is a replica, which accepts no writes"),
                tr("specify its primary, {host}:{port}", host=host, port=port),
            )
            raise UsageError(what, where=str(target.address), next=hint)
        yield await connect_all(str(target), first, connect_peer, connect_replicas)


async def connect_to(
    stack: contextlib.AsyncExitStack, visitor: Visitor, address: Address, *, tls: bool
) -> Primary:
    """Logs in to the server at an address. ``tls`` is true if the user's URL asks for TLS."""
    session = await stack.enter_async_context(visitor.connect(address, from_trusted=True))
    visit, name = session.visit, str(address)
    if session.client is None and not address.port:
        hint = NO_PERMISSION_HINT if visit.kind == "no-permission" else NO_SOCKET_HINT
        raise WireError(visit.detail, where=name, next=hint, kind=visit.kind)
    if session.client is None:
        raise WireError(visit.detail, where=name, next=tr("is the server running, and is that its port?"))
    # "withheld" means that sending the password was unsafe. The detail says which option allows it anyway.
    if visit.login == "withheld":
        hint = tr("if you accept the risk, add the option that this error names")
        raise RefusedError(visit.login_detail, where=name, next=hint)
    if (
        visit.tls
        and address not in visitor.containers
        and not (visit.certificate and visit.certificate.trusted)
    ):
        hint = tr("give the CA that signed the certificate with --ca FILE")
        raise RefusedError(tr("the server's certificate is not trusted"), where=name, next=hint)
    if tls and not visit.tls:
        what = tr("the URL asks for TLS, but the server does not use it")
        raise RefusedError(what, where=name, next=tr("write redis:// instead of rediss://"))
    if visit.login == "refused":
        raise _login_error(visit.login_detail, name)
    node = await read_primary(session.client, name)
    node.connect_again = partial(connect_to, stack, visitor, address, tls=tls)
    node.address, node.login = Address(visit.ip, address.port), visitor.accepted.get(address)
    return node


@contextlib.asynccontextmanager
async def primaries_of_file(spec: Spec, file: Path, approve: Approve) -> AsyncIterator[Primaries]:
    """Connects to the deployment of a deployment file, through the SSH connections to its hosts.

    Raises ``UsageError`` if no primary is running, and any error from opening the deployment.
    """
    async with open_deployment(spec, file, save_state=False, approve=approve) as deployment:
        state = await current_state(deployment)
        require_all_hosts(deployment, state)
        async with primaries_of_deployment(deployment, state) as primaries:
            yield primaries


@contextlib.asynccontextmanager
async def primaries_of_deployment(deployment: Session, state: State) -> AsyncIterator[Primaries]:
    """Like ``primaries_of_file``, for a deployment that is open. Hosts without a primary may be down."""
    file = deployment.file
    with contextlib.ExitStack() as stack:

        async def connect(node: DesiredNode) -> Primary:
            client = await deployment.fleet.new_client(node, timeout=_TIMEOUT_SECONDS)
            primary = await read_primary(stack.enter_context(contextlib.closing(client)), node.name)
            primary.connect_again = partial(connect, node)
            return primary

        primaries = primaries_of(state)
        if not primaries:
            hint = tr("run {apply}, then try again", apply=Run("apply"))
            raise UsageError(tr("no primary of this deployment runs"), where=str(file), next=hint)
        by_id = {view.cluster.my_id: node for node, view in _running_nodes(state) if view.cluster}

        async def connect_peer(node: ClusterNode) -> Primary:
            if node.id not in by_id:
                if silent := [
                    n.name for n in state.desired.all_servers if n.name not in state.observed.views
                ]:
                    what = tr("a primary of the Cluster does not answer")
                    raise WireError(what, where=", ".join(silent), next=Run("status"))
                what = tr("a node of the Cluster does not belong to this deployment")
                raise WireError(what, where=str(node.address), next=Run("check"))
            return await connect(by_id[node.id])

        def connect_replicas(_: Sequence[Primary]) -> dict[str, Awaitable[Primary]]:
            return {
                node.name: connect(node) for node, view in _running_nodes(state) if view.role == "replica"
            }

        yield await connect_all(str(file), await connect(primaries[0]), connect_peer, connect_replicas)


@contextlib.asynccontextmanager
async def primaries_to_change(
    command: str, spec: Spec, file: Path, approve: Approve
) -> AsyncIterator[Primaries]:
    """Like ``primaries_of_file``, for a command (a key of ``GUARDS``) that writes keys. Holds the deployment's lock."""
    async with open_deployment(spec, file, save_state=False, approve=approve) as deployment:
        await begin_change(deployment, command)
        async with primaries_of_file(spec, file, approve) as primaries, deployment.locked(command):
            yield primaries


def primaries_of(state: State) -> list[DesiredNode]:
    """Returns the running primaries.

    Raises ``RefusedError`` if a deployment that is not a Cluster has two primaries, because one of them has stale data.
    """
    primaries = [(node, view) for node, view in _running_nodes(state) if view.role == "primary"]
    if len(primaries) > 1 and not any(view.cluster for _, view in primaries):
        raise RefusedError(
            tr("two servers are primaries, but only one of them can have the current data"),
            where=", ".join(node.name for node, _ in primaries),
            next=tr("to see how one of them becomes a replica: {plan}", plan=Run("plan")),
        )
    return [node for node, _ in primaries]


def _running_nodes(state: State) -> list[tuple[DesiredNode, NodeView]]:
    views = state.observed.views
    return [(node, views[node.name]) for node in state.desired.all_nodes if node.name in views]


async def primaries_of_client(title: str, client: Client) -> Primaries:
    return Primaries(title, [await read_primary(client, title)])


async def primary_of_sentinel(visitor: Visitor, target: Target) -> Address:
    hint = tr("specify the address of the primary instead")
    async with visitor.connect(target.address, from_trusted=True) as session:
        if session.client is None:
            what = tr("the Sentinel does not answer: {detail}", detail=session.visit.detail)
            raise WireError(what, where=str(target), next=hint)
        try:
            address = await session.client.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", target.name)
        except ReplyError as error:
            if error.code in ("NOAUTH", "WRONGPASS"):
                hint = tr("add the Sentinels' password: sentinel://:PASSWORD@HOST:PORT/NAME")
            raise WireError(
                tr("the Sentinel says: {reply}", reply=error.what), where=str(target), next=hint
            ) from None
    if not address:
        raise UsageError(
            tr("no Sentinel watches {name}", name=target.name),
            where=str(target),
            next=tr("correct the name in the URL"),
        )
    return Address(replies.text(address[0]), int(address[1]))


async def read_primary(client: Client, name: str) -> Primary:
    client.timeout = max(client.timeout, _TIMEOUT_SECONDS)
    client.max_reply_bytes = 0  # values may have any size
    try:
        return Primary(name, client, await _info(client, 0))
    except ReplyError as error:
        raise _login_error(error.what, name) from None


async def _info(client: Client, selected: int) -> dict[str, str]:
    """Returns INFO. If a proxy leaves out the section Keyspace, DBSIZE fills it in: no section does not mean no keys."""
    reply = await client.call("INFO")
    info = replies.info(reply)
    if b"# keyspace" in reply.lower() or info.get("redis_mode", info.get("server_mode")) == "sentinel":
        return info
    for number in range(_MAX_DATABASES):
        selection, size, _ = await client.pipeline([("SELECT", number), ("DBSIZE",), ("SELECT", selected)])
        if number and isinstance(selection, ReplyError):
            break
        if isinstance(size, ReplyError):
            raise size
        if size:
            info[f"db{number}"] = f"keys={size}"
    return info


def _login_error(what: str, name: str) -> LoginError:
    hint = tr(
        "give the password with redis://USER:PASSWORD@HOST, the variable REDKEEP_PASSWORD, or --password-file"
    )
    if what.startswith("WRONGPASS"):
        hint += tr("; for another user than default, add --user NAME")
    if what.startswith("NOPERM"):
        hint = tr("specify a user that may access all keys and run INFO: --user")
        return LoginError(tr("the user lacks a permission: {what}", what=what), where=name, next=hint)
    error = LoginError(tr("authentication failed: {what}", what=what), where=name, next=hint)
    error.reply = what
    return error


async def connect_all(
    title: str, first: Primary, connect_peer: ConnectPeer, connect_replicas: ConnectReplicas
) -> Primaries:
    """Returns ``first`` and, if it is in a Cluster, connects to the other primaries as well."""
    if first.info.get("cluster_enabled") != "1" or await _is_proxy(first):
        return Primaries(title, [first], connect_replicas=connect_replicas)
    nodes, slots = await _slot_owners(first, connect_peer, [])
    return Primaries(title, nodes, slots, connect_peer, connect_replicas)


async def _is_proxy(node: Primary) -> bool:
    """A cloud's proxy can pose as a Cluster whose shards all have its address. It scans the keys of all shards."""
    owners = [
        each.address
        for each in replies.cluster_nodes(await node.client.call("CLUSTER", "NODES"))
        if each.slots
    ]
    if is_proxy := len(owners) > 1 and len(set(owners)) == 1:
        node.allows_scripts = False  # a script sees the keys of one shard only
    return is_proxy


async def _slot_owners(
    seed: Primary, connect_peer: ConnectPeer, connected: Sequence[Primary]
) -> tuple[list[Primary], list[int]]:
    """Asks ``seed`` for the primaries that own hash slots. Returns them as ``Primaries.nodes`` and ``Primaries.slots``.

    Reuses the connections in ``connected`` that are still open.
    """
    view = replies.cluster_view(*await seed.client.all([("CLUSTER", "NODES"), ("CLUSTER", "INFO")]))
    owners = [n for n in view.nodes if n.slots]
    missing = SLOTS - sum(r.size for n in owners for r in n.slots)
    if missing or not view.state_ok:
        what = tr("{count} slots have no owner", count=missing) if missing else tr("cluster_state is not ok")
        hint = tr("run {check} to see what is wrong", check=Run("check"))
        raise WireError(tr("the Cluster is not healthy: {what}", what=what), where=seed.name, next=hint)
    seed.id = view.my_id
    known = {n.id: n for n in (*connected, seed) if not n.client.closed}
    slots = [0] * SLOTS
    nodes: list[Primary] = []
    for number, node in enumerate(owners):
        for span in node.slots:
            slots[span.first : span.last + 1] = [number] * span.size
        primary = known.get(node.id) or await connect_peer(node)
        primary.id = node.id
        nodes.append(primary)
    return nodes, slots
