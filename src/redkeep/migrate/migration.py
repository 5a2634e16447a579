"""The stored state of a migration, and the connections to its source and target."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from redkeep.errors import HostUnreachable, RefusedError, UsageError, WireError
from redkeep.keys.primaries import LoginError, Primaries, Primary, primaries_at_url, primaries_of_client
from redkeep.model.events import Approve, Emit
from redkeep.model.plan import Step
from redkeep.model.targets import Access, parse_target
from redkeep.model.topology import Address
from redkeep.model.values import Value
from redkeep.planning.analysis.trust import is_loopback
from redkeep.planning.hostfiles.redisconf import server_file
from redkeep.run.deployment import Deployment, State
from redkeep.run.opening import open_deployment
from redkeep.run.preconditions import require_majority
from redkeep.run.steps import ACTIONS, Context
from redkeep.run.unfinished import MIGRATE
from redkeep.wire import replies
from redkeep.wire.client import direct

if TYPE_CHECKING:
    from redkeep.hosts.base import Host
    from redkeep.model.spec import Spec
    from redkeep.observe.visits import Route
    from redkeep.planning.desired import DesiredNode
    from redkeep.wire.client import Opener

_TIMEOUT = 5.0
#: The fields of ``Access`` that name TLS files.
CERTIFICATES = ("ca", "cert", "key")
#: ``min-replicas-to-write`` of a Cluster's primary that must not accept writes.
NO_WRITES = 1_000_000_000
#: The settings with which a primary refuses writes. Without a maximum lag, ``min-replicas-to-write`` has no effect.
FENCE = {"min-replicas-max-lag": "10", "min-replicas-to-write": str(NO_WRITES)}
#: Milliseconds for ``cluster-node-timeout``: ten years. The old server has no Cluster bus, so it counts as failed after
#: that time. Then the new one refuses reads, and accepts writes only five seconds after it became the primary (measured).
_NODE_TIMEOUT_MS = 10 * 365 * 86_400_000


class Migration(Value):
    """The state stored on the hosts. ``source``: its URL without a password. ``node``: the server that replicates
    from it.

    ``phase``: ``following`` (the source is the primary), ``cut-over`` or ``back`` (the roles are changing), ``moved``
    (the deployment is the primary). ``settings``: the source's original settings. ``sentinels``: the source's
    Sentinels, with their original ``down-after-milliseconds`` and quorum. ``certificates``: the source's CA, and the
    client certificate and key. ``copied``: keys are copied instead of replicated (``bycopy.py``). ``warnings``:
    what applications must change (``compatibility.py``). ``primary``: the old server's URL while its Sentinels may
    name the new one (``oldsentinels.py``).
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
    primary: str = ""
    copied: bool = False
    warnings: Sequence[str] = ()

    @property
    def url(self) -> str:
        """The source URL, with the Sentinels' password if they have their own."""
        login = f"://:{quote(self.sentinel_password, safe='')}@" if self.sentinel_password else "://"
        return self.source.replace("://", login, 1)


def new_migration(url: str, access: Access, node: str) -> Migration:
    """Creates the initial state. Raises ``UsageError``.

    Credentials in the URL override ``access``. If both have a password, that of a sentinel:// URL is for the
    Sentinels.
    """
    target = parse_target(url)
    sentinels = target.password if target.sentinel and access.password else ""
    credentials = target if target.password and not sentinels else access
    return Migration(
        str(target),
        node,
        credentials.user,
        credentials.password,
        access.allow_clear_text,
        sentinel_password=sentinels,
        certificates=_read_certificates(access),
    )


def _read_certificates(access: Access) -> dict[str, str]:
    """Reads the TLS files. Their contents are stored, so that another computer can resume."""
    contents = {}
    for name in CERTIFICATES:
        if path := getattr(access, name):
            try:
                contents[name] = path.read_text(encoding="ascii")
            except (OSError, ValueError) as error:
                what = f"cannot read it: {error}"
                raise UsageError(what, where=str(path), next="a file in PEM form") from None
    return contents


def _access(migration: Migration, folder: Path) -> Access:
    """Returns the credentials for the source, and writes its TLS files to the temporary ``folder``."""
    for name, text in migration.certificates.items():
        (folder / name).write_text(text, encoding="ascii")
    ca, cert, key = (folder / name if name in migration.certificates else None for name in CERTIFICATES)
    clear_text = migration.clear_text
    return Access(migration.user, migration.password, ca, cert=cert, key=key, allow_clear_text=clear_text)


@dataclass
class Sides:
    """Both sides of a migration. ``node``: the deployment's primary, or the server that replicates from the source.
    ``target``: the connection to it. ``begun``: the migration is already stored. ``access``: credentials for the
    source.
    """

    deployment: Deployment
    state: State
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
    def host(self) -> Host:
        """The host of ``node``."""
        return self.deployment.fleet.hosts[self.node.host]

    @property
    def disk_settings(self) -> dict[str, str]:
        """Turns the append-only file on if the old server is the new one's only replica (``crashes.py``)."""
        alone = self.cluster or len(self.state.desired.servers) == 1
        needed = alone and not self.deployment.spec.aof and not self.migration.copied
        return {"appendonly": "yes"} if needed else {}

    @property
    def replica_settings(self) -> dict[str, str]:
        """The settings that the new server has while it replicates from the old one."""
        user, password = self.migration.user, self.migration.password
        settings = {"masteruser": "" if user == "default" else user, "masterauth": password}
        settings |= self.disk_settings
        if self.state.tls.on:
            settings["tls-replication"] = "no"
        if self.cluster:
            return settings | {"cluster-node-timeout": str(_NODE_TIMEOUT_MS), "min-replicas-to-write": "0"}
        # The old Sentinels may not promote it, so a failover that chose it would time out.
        return settings | {"replica-priority": "0"}

    @property
    def old(self) -> Primary:
        return self.source.nodes[0]

    @property
    def new(self) -> Primary:
        return self.target.nodes[0]

    @property
    def old_address(self) -> Address:
        return parse_target(self.old.name).address

    async def store(self, **changes: Any) -> None:
        """Updates the state on the hosts, so that another computer can resume."""
        self.migration = replace(self.migration, **changes)
        await self.deployment.unfinished.put(MIGRATE, asdict(self.migration))

    def context(self) -> Context:
        passwords = {"sentinel": self.deployment.secrets.sentinel}
        state = self.state
        return Context(
            self.deployment.fleet, state.desired, state.observed, self.approve, self.emit, passwords
        )

    async def act(self, step: Step) -> None:
        """Runs one plan step, as ``apply`` would."""
        await ACTIONS[step.action](self.context(), step)

    async def save_settings(self, changes: Mapping[str, str]) -> None:
        """Writes the new server's ``managed.conf`` with these changes, so that they survive a restart."""
        managed = next(file for file in self.node.files if file.path == self.node.paths.managed)
        if changes:
            managed = replace(managed, content=server_file({**self.node.settings, **changes}).encode())
        await self.host.write([managed])

    async def connect(self) -> None:
        """Reconnects to the new server after a restart."""
        self.target = await _connect_target(self.deployment, self.node, self.stack)


@contextlib.asynccontextmanager
async def open_sides(
    spec: Spec,
    file: Path,
    approve: Approve,
    emit: Emit,
    *,
    url: str = "",
    given: Access | None = None,
    gone: bool = False,
    start: bool = True,
) -> AsyncIterator[Sides]:
    """Locks the deployment, and connects to it and to the source. ``url`` starts a migration, or names the current
    one. ``gone``: tolerate an unreachable source, which then has no nodes. ``start``: start the new server if it is
    down; otherwise ``target`` then has no nodes.

    Raises ``UsageError`` if there is neither a migration nor a ``url``.
    """
    async with open_deployment(spec, file, keep=True, approve=approve) as deployment:
        state = await deployment.observe()
        try:
            deployment.require_all(state)
        except HostUnreachable as error:
            stored = deployment.unfinished.requests.get(MIGRATE)
            if stored and stored["phase"] in ("cut-over", "back"):
                error.what = f"a host does not answer, and perhaps no server accepts writes: {error.where}"
                limit = stored["settings"].get("min-replicas-to-write", 0)
                undo = f"CONFIG SET min-replicas-to-write {limit}" if stored["copied"] else "REPLICAOF NO ONE"
                error.where = stored["source"]
                error.next = (
                    "start the host, then repeat the command. Only if no application writes to the new deployment, "
                    f"you can send this to the old primary meanwhile: {undo}"
                )
            raise
        require_majority(deployment, state, migrating=True)
        async with deployment.locked("migrate"):
            stored = deployment.unfinished.requests.get(MIGRATE)
            known = Migration(**stored) if stored else None
            if known is None and not url:
                hint = "redkeep migrate redis://HOST:6379 begins one"
                raise UsageError("no migration is under way", where=str(file), next=hint)
            moving = known is not None and known.phase != "moved"
            fixed = known and (moving or spec.mode == "cluster")
            if known and fixed and known.node not in {n.name for n in state.desired.servers}:
                if gone:
                    await deployment.unfinished.put(MIGRATE, None)
                raise RefusedError(
                    f"{known.node}, which had the copy, is not in the deployment file any more",
                    where=str(file),
                    next="the migration has ended; if the old server refuses writes, tell it: REPLICAOF NO ONE"
                    if gone
                    else "redkeep migrate --cancel gives the migration up",
                )
            node = state.desired.node(known.node) if known and fixed else _primary(state, file)
            migration = new_migration(url, given or Access(), node.name) if url else known
            assert migration is not None
            if known and migration.source != known.source:
                raise RefusedError(
                    f"a migration from {known.source} is under way",
                    where=str(file),
                    next="redkeep migrate --finish ends it; before --cut-over: redkeep migrate --cancel",
                )
            if known:  # newly given credentials replace the stored ones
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
                    way = route_via(deployment.fleet.hosts[node.host])
                    source = await stack.enter_async_context(
                        primaries_at_url(migration.primary or migration.url, access, way=way)
                    )
                except WireError as error:
                    # A source that refuses the password may still accept writes, so do not treat it as down.
                    if not gone or (isinstance(error, LoginError) and migration.phase != "moved"):
                        raise
                    source = Primaries(migration.source, [])
                target, running = Primaries(node.name, []), node.name in state.observed.views
                if start and not running:  # an interrupted run left it stopped
                    context = Context(deployment.fleet, state.desired, state.observed, approve, emit)
                    await ACTIONS["start"](context, Step("start", "start", node.host, node.name))
                if start or running:
                    target = await _connect_target(deployment, node, stack)
                begun = known is not None
                yield Sides(
                    deployment, state, node, migration, access, begun, source, target, approve, emit, stack
                )


async def _connect_target(
    deployment: Deployment, node: DesiredNode, stack: contextlib.AsyncExitStack
) -> Primaries:
    client = stack.enter_context(contextlib.closing(await deployment.fleet.new_client(node, timeout=60.0)))
    if deployment.spec.mode == "cluster":
        await client.call("READONLY")  # allows reads from a replica
    return await primaries_of_client(node.name, client)


def route_via(host: Host) -> Route:
    """Connects to the old server through the new server's host: a private address may be unreachable from here."""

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


def _primary(state: State, file: Path) -> DesiredNode:
    for node in state.desired.servers:
        view = state.observed.views.get(node.name)
        if view and view.role == "primary":
            return node
    raise UsageError(
        "no primary of this deployment runs", where=str(file), next="redkeep apply, then try again"
    )


async def replication(node: Primary) -> dict[str, str]:
    """Returns INFO replication. A Cluster primary that ``cutover.sh`` has fenced is reported as a replica."""
    info = replies.info(await node.client.call("INFO", "replication"))
    if node.info.get("cluster_enabled") == "1" and info["role"] == "master":
        config = replies.flat_map(await node.client.call("CONFIG", "GET", "min-replicas-to-write"))
        if int(config["min-replicas-to-write"]) >= NO_WRITES:
            info["role"] = "slave"
    return info
