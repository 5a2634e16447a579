"""A migration that is under way: what the deployment's hosts store of it, and both sides opened for work."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from redkeep.errors import RefusedError, UsageError, WireError
from redkeep.keys.primaries import LoginError, Node, Primaries, at_url, of_client
from redkeep.model.events import Approve, Emit
from redkeep.model.plan import Step
from redkeep.model.targets import Access, parse_target
from redkeep.model.topology import Address
from redkeep.model.values import Value
from redkeep.planning.evidence.trust import is_loopback
from redkeep.run.deployment import Deployment, State
from redkeep.run.opening import opened
from redkeep.run.preconditions import require_majority
from redkeep.run.steps import ACTIONS, Context
from redkeep.run.unfinished import MIGRATE
from redkeep.wire import replies
from redkeep.wire.client import direct

if TYPE_CHECKING:
    from redkeep.hosts.base import Host
    from redkeep.model.spec import Spec
    from redkeep.observe.visits import Way
    from redkeep.planning.desired import DesiredNode
    from redkeep.wire.client import Opener

_TIMEOUT = 5.0
#: Fields of ``Access``: files that prove the old server to us, and us to it.
CERTIFICATES = ("ca", "cert", "key")
#: ``min-replicas-to-write`` of a Cluster's primary that must not accept writes.
NO_WRITES = 1_000_000_000


class Migration(Value):
    """``source``: its URL without a password. ``node``: the deployment's server that follows it.

    ``phase``: ``following`` (the source is the primary), ``cut-over`` or ``back`` (the roles are changing), ``moved`` (the
    deployment is the primary). ``settings``: what the source had before it followed. ``sentinels``: those that watch the
    source, with their former ``down-after-milliseconds``. ``certificates``: the CA of the source, and what it is shown.
    ``copied``: the deployment does not follow the source (``bycopy.py``). ``several_keys``: commands that a Cluster may
    refuse, as the source had counted them before this began.
    """

    source: str
    node: str
    user: str = ""
    password: str = field(default="", repr=False)
    clear_text: bool = False
    sentinel_password: str = field(default="", repr=False)
    phase: str = "following"
    settings: Mapping[str, str] = field(default_factory=dict, repr=False)
    sentinels: Mapping[str, str] = field(default_factory=dict)
    certificates: Mapping[str, str] = field(default_factory=dict, repr=False)
    copied: bool = False
    several_keys: Sequence[str] = ()

    @property
    def url(self) -> str:
        """With the password of the Sentinels, if they have their own."""
        login = f"://:{quote(self.sentinel_password, safe='')}@" if self.sentinel_password else "://"
        return self.source.replace("://", login, 1)

    @property
    def login(self) -> dict[str, str]:
        """Settings with which the new server logs in at the old one."""
        return {"masteruser": "" if self.user == "default" else self.user, "masterauth": self.password}


def new_migration(url: str, access: Access, node: str) -> Migration:
    """The credentials are those of the URL, else those beside it. If both are there, the URL of a Sentinel has the
    Sentinels' password. Raises ``UsageError``."""
    target = parse_target(url)
    sentinels = target.password if target.sentinel and access.password else ""
    its = target if target.password and not sentinels else access
    return Migration(
        str(target),
        node,
        its.user,
        its.password,
        access.allow_clear_text,
        sentinel_password=sentinels,
        certificates=_texts(access),
    )


def _texts(access: Access) -> dict[str, str]:
    """The certificates' contents, so that any computer can go on."""
    found = {}
    for name in CERTIFICATES:
        if path := getattr(access, name):
            try:
                found[name] = path.read_text(encoding="ascii")
            except (OSError, ValueError) as error:
                what = f"cannot read it: {error}"
                raise UsageError(what, where=str(path), next="a file in PEM form") from None
    return found


def _access(migration: Migration, folder: Path) -> Access:
    """``folder``: for files that end with this command."""
    for name, text in migration.certificates.items():
        (folder / name).write_text(text, encoding="ascii")
    ca, cert, key = (folder / name if name in migration.certificates else None for name in CERTIFICATES)
    clear_text = migration.clear_text
    return Access(migration.user, migration.password, ca, cert=cert, key=key, allow_clear_text=clear_text)


@dataclass
class Both:
    """``node`` is the deployment's primary, or was until it followed the source; ``target``: its keys. ``begun``: the hosts
    have stored this migration. ``access``: to the source."""

    deployment: Deployment
    sight: State
    node: DesiredNode
    migration: Migration
    access: Access
    begun: bool
    source: Primaries
    target: Primaries
    approve: Approve
    emit: Emit
    stack: contextlib.AsyncExitStack

    @property
    def cluster(self) -> bool:
        """The deployment is a Cluster, and ``node`` its only member until the migration ends."""
        return self.deployment.spec.mode == "cluster"

    @property
    def tls(self) -> bool:
        """The source has TLS."""
        return parse_target(self.migration.source).tls

    @property
    def old(self) -> Node:
        return self.source.nodes[0]

    @property
    def new(self) -> Node:
        return self.target.nodes[0]

    @property
    def old_address(self) -> Address:
        host, _, port = self.old.name.rpartition(":")
        return Address(host.strip("[]"), int(port))

    async def store(self, **changes: Any) -> None:
        """On the hosts, so that any computer can go on."""
        self.migration = replace(self.migration, **changes)
        await self.deployment.unfinished.put(MIGRATE, asdict(self.migration))

    def context(self) -> Context:
        passwords = {"sentinel": self.deployment.secrets.sentinel}
        its = self.sight
        return Context(self.deployment.fleet, its.desired, its.observed, self.approve, self.emit, passwords)

    async def act(self, step: Step) -> None:
        """A step as ``apply`` does it."""
        await ACTIONS[step.action](self.context(), step)

    async def connect(self) -> None:
        """Again, after a restart."""
        self.target = await _target(self.deployment, self.node, self.stack)


@contextlib.asynccontextmanager
async def both(
    spec: Spec,
    file: Path,
    approve: Approve,
    emit: Emit,
    *,
    url: str = "",
    given: Access | None = None,
    gone: bool = False,
) -> AsyncIterator[Both]:
    """Opens the deployment, under its lock, and the source. ``url`` begins a migration, or names the one that is there.
    ``gone``: the source may be off; then it has no nodes.

    Raises ``UsageError`` where there is none, and what opening either side raises.
    """
    async with opened(spec, file, keep=True, approve=approve) as deployment:
        sight = await deployment.look()
        deployment.require_all(sight)
        require_majority(deployment, sight, migrating=True)
        async with deployment.locked("migrate"):
            stored = deployment.unfinished.requests.get(MIGRATE)
            known = Migration(**stored) if stored else None
            if known is None and not url:
                hint = "redkeep migrate redis://HOST:6379 begins one"
                raise UsageError("no migration is under way", where=str(file), next=hint)
            moving = known is not None and known.phase != "moved"
            fixed = known and (moving or spec.mode == "cluster")
            if known and fixed and known.node not in {n.name for n in sight.desired.servers}:
                if gone:
                    await deployment.unfinished.put(MIGRATE, None)
                raise RefusedError(
                    f"{known.node}, which had the copy, is not in the deployment file any more",
                    where=str(file),
                    next="the migration has ended; if the old server refuses writes, tell it: REPLICAOF NO ONE"
                    if gone
                    else "redkeep migrate --cancel gives the migration up",
                )
            node = sight.desired.node(known.node) if known and fixed else _primary(sight, file)
            migration = new_migration(url, given or Access(), node.name) if url else known
            assert migration is not None
            if known and migration.source != known.source:
                raise RefusedError(
                    f"a migration from {known.source} is under way",
                    where=str(file),
                    next="redkeep migrate --finish ends it; before --cut-over: redkeep migrate --cancel",
                )
            if known:  # with the credentials of now
                login = migration if migration.password else known
                certificates = migration.certificates or known.certificates
                migration = replace(
                    known,
                    user=login.user,
                    password=login.password,
                    sentinel_password=login.sentinel_password,
                    certificates=certificates,
                )
            async with contextlib.AsyncExitStack() as stack:
                access = _access(migration, Path(stack.enter_context(TemporaryDirectory())))
                try:
                    way = way_from(deployment.fleet.hosts[node.host])
                    source = await stack.enter_async_context(at_url(migration.url, access, way=way))
                except WireError as error:
                    # one that refuses the password may accept writes, and then this deployment must not
                    if not gone or (isinstance(error, LoginError) and migration.phase != "moved"):
                        raise
                    source = Primaries(migration.source, [])
                if node.name not in sight.observed.views:  # stopped, and then interrupted
                    context = Context(deployment.fleet, sight.desired, sight.observed, approve, emit)
                    await ACTIONS["start"](context, Step("start", "start", node.host, node.name))
                target = await _target(deployment, node, stack)
                begun = known is not None
                yield Both(
                    deployment, sight, node, migration, access, begun, source, target, approve, emit, stack
                )


async def _target(deployment: Deployment, node: DesiredNode, stack: contextlib.AsyncExitStack) -> Primaries:
    client = stack.enter_context(contextlib.closing(await deployment.fleet.another(node, timeout=60.0)))
    if deployment.spec.mode == "cluster":
        await client.call("READONLY")  # a replica answers then
    return await of_client(node.name, client)


def way_from(host: Host) -> Way:
    """To the old server from the new one's host: a private address may not be reached from here."""

    def way(ip: str, port: int) -> Opener:
        if host.is_local:
            return direct(ip, port)
        if is_loopback(ip):
            raise RefusedError(
                f"{host.name} cannot reach the old server by this address",
                where=f"{ip}:{port}",
                next="name the address that it has in its network",
            )
        return lambda: host.connect(ip, port, timeout=_TIMEOUT)

    return way


def _primary(sight: State, file: Path) -> DesiredNode:
    for node in sight.desired.servers:
        view = sight.observed.views.get(node.name)
        if view and view.role == "primary":
            return node
    raise UsageError(
        "no primary of this deployment runs", where=str(file), next="redkeep apply, then this again"
    )


async def replication(node: Node) -> dict[str, str]:
    """INFO replication, as of now. A Cluster's primary that refuses writes (``cutover.sh``) counts as a replica."""
    info = replies.info(await node.client.call("INFO", "replication"))
    if node.info.get("cluster_enabled") == "1" and info["role"] == "master":
        found = replies.flat_map(await node.client.call("CONFIG", "GET", "min-replicas-to-write"))
        if int(found["min-replicas-to-write"]) >= NO_WRITES:
            info["role"] = "slave"
    return info
