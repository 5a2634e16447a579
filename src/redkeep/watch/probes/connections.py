"""Connects the probes (``probe.py``: test writes to one shard) to the servers, and detects changes to the deployment.

The servers of a managed deployment, which Redkeep created, are reached through their hosts. Those of an external
deployment are reached by URL.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from itertools import chain
from math import inf
from shlex import quote
from typing import TYPE_CHECKING, Any

from redkeep.errors import NodeUnreachable, RedkeepError, UsageError, WireError
from redkeep.hosts.facts.host import OPERATOR_LOCK
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ssh.hostkeys import HostKeys
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.doctor.usage import OWN_NAME
from redkeep.model.state.lockholder import LockHolder
from redkeep.model.topology import Address
from redkeep.model.typed.targets import Access, Target
from redkeep.model.values import Value
from redkeep.planning.hostfiles.acl import WATCH
from redkeep.planning.hostfiles.layout import Layout
from redkeep.state.localstate import LocalState
from redkeep.watch import clock
from redkeep.watch.deployments import RESUMABLE_COMMANDS, WatchedDeployment
from redkeep.watch.probes.probe import FIRST_WRITE_TIMEOUT_S, WRITE_INTERVAL_S, Probe
from redkeep.watch.probes.reconnect import ReconnectingSession, first_connection
from redkeep.wire.client import Client, Login
from redkeep.wire.tls import client_context

if TYPE_CHECKING:
    from redkeep.hosts.ssh.host import SshHost
    from redkeep.model.doctor.checkup import Checkup
    from redkeep.observe.visits import Visitor


#: If there are more shards than this, each is probed less often, to keep the total at 40 writes a second. But
#: each shard is still probed at least once a second.
_FULL_RATE_SHARDS = 4
#: Seconds after which a command that stopped before its end counts as interrupted.
_INTERRUPTED_AFTER_S = 30.0


class Changes(Value):
    """What other Redkeep commands did to the deployment."""

    #: the last command that changed the deployment, such as "redkeep apply by anna@laptop"
    command: str = ""
    #: start and end of that command, in Unix time; the end is infinity while it runs
    since: float = inf
    until: float = 0.0
    #: whether the nodes or passwords might differ from those that the probes use
    changed: bool = False
    #: the name of an interrupted command; empty if there is none, ``None`` if that is not known yet
    interrupted: str | None = None
    #: digest of unfinished.json and secrets.json on a host, or "running"; a new digest means that the deployment changed
    version: str = ""


@dataclass
class DeploymentInfo:
    """What ``redkeep watch`` can find out about the deployment, apart from the results of the probes."""

    engine: str
    mode: str
    changes: Callable[[], Coroutine[Any, Any, Changes]]
    #: host of each Sentinel
    sentinels: Sequence[str] = ()
    #: returns host -> free bytes on the disk with the servers' data
    free_disk: Callable[[], Awaitable[dict[str, int]]] | None = None
    #: runs a script on all hosts that answer
    run_on_hosts: Callable[[str], Coroutine[Any, Any, None]] | None = None


def run_probes(
    deployment: WatchedDeployment, probes: dict[int, Probe]
) -> AbstractAsyncContextManager[DeploymentInfo]:
    """Probes every shard while the block runs. Adds missing probes to ``probes``."""
    if deployment.targets:
        return _probe_external(deployment.targets, deployment.access, probes)
    return _probe_managed(deployment, probes)


@asynccontextmanager
async def _probe_managed(
    deployment: WatchedDeployment, probes: dict[int, Probe]
) -> AsyncIterator[DeploymentInfo]:
    hosts, description = _ManagedHosts(deployment), deployment.description
    info = DeploymentInfo(
        description["engine"],
        description["mode"],
        hosts.changes,
        description["sentinels"],
        hosts.free_disk,
        hosts.run_on_all,
    )
    sessions = hosts.sessions.values()
    try:
        with suppress(TimeoutError):  # the probes report unreachable hosts
            async with asyncio.timeout(FIRST_WRITE_TIMEOUT_S):
                await asyncio.gather(*(s.host.open() for s in sessions), return_exceptions=True)
        async with _probing(probes, [list(shard) for shard in description["shards"]], info, hosts.connect):
            yield info
    finally:
        await asyncio.gather(*(s.host.close() for s in sessions), return_exceptions=True)


@asynccontextmanager
async def _probe_external(
    targets: Sequence[Target], access: Access, probes: dict[int, Probe]
) -> AsyncIterator[DeploymentInfo]:
    """Probes servers given by URL. Sends passwords only to servers that ``observe/passwordpolicy.py`` allows."""
    from redkeep.observe.visits import visitor_for
    from redkeep.observe.waysin import find_way
    from redkeep.run.targethosts import target_hosts

    async with AsyncExitStack() as stack:
        if any(target.container for target in targets):
            way = await find_way(
                targets, access, await stack.enter_async_context(target_hosts(targets, access))
            )
            targets, visitor = way.targets, way.visitor
        else:
            visitor = visitor_for(targets, access)
        yield await stack.enter_async_context(_probe_servers(targets, visitor, probes))


@asynccontextmanager
async def _probe_servers(
    targets: Sequence[Target], visitor: Visitor, probes: dict[int, Probe]
) -> AsyncIterator[DeploymentInfo]:
    from redkeep.observe.discovery import explore
    from redkeep.observe.routes import Visitors

    async def discover(visitor: Visitor) -> Checkup:
        names = frozenset(t.name for t in targets if t.name)
        return await explore("", [t.address for t in targets], Visitors(visitor), names)

    async def changes() -> Changes:
        current = await discover(visitor.anew())
        shards = _shards(current)
        # A server that does not answer might still belong to the deployment. A new server might be the next primary.
        all_answer = len(current.answering) == len(current.nodes)
        new_servers = set(chain(*shards)) - set(chain(*initial_shards))
        return Changes(changed=bool(new_servers) or (all_answer and shards != initial_shards))

    checkup = await discover(visitor)
    if not checkup.servers:
        errors = [v.login_detail or v.detail or v.ping for v in checkup.visits.values()]
        raise WireError(
            tr("cannot query any server: {error}", error=next(filter(None, errors), "no answer")),
            where=str(targets[0]),
            next=Run("check", targets[0]),
        )
    if len(checkup.primaries) > 1 and not checkup.servers[0][1].cluster:
        raise UsageError(
            tr("found several primaries that are not part of a Cluster"),
            where=str(targets[0]),
            next=tr("choose the primary to watch: sentinel://HOST:PORT/NAME"),
        )
    initial_shards = _shards(checkup)
    # A visit is the result of one attempt to connect and log in to a server (``observe/visits.py``).
    visits = {str(address): visit for address, visit in checkup.visits.items()}
    containers = {str(address): address for address in visitor.containers}

    async def connect(name: str) -> Client:
        host, _, port = name.rpartition(":")
        address = containers.get(name) or Address(host.strip("[]"), int(port))
        # If the server was down, it is not yet known whether the password may be sent to it. A container can come
        # back with another address and password.
        if name in containers or name not in visits or not visits[name].connects:
            visits[name] = await visitor.visit(address, from_trusted=True)
        visit, route = visits[name], visitor.containers.get(address)
        if route and not visit.connects:
            raise NodeUnreachable(visit.detail, where=name, kind=visit.kind)
        login = visitor.accepted.get(address) or visitor.logins.get(address) or visitor.logins.get(None)
        opener = route.open if route else visitor.route(visit.ip or address.host, address.port)
        client = await Client.open(
            partial(first_connection, opener),
            where=name,
            login=login if visit.login == "ok" else None,
            tls=visitor.context if visit.tls else None,
            name=None if visitor.own_ca else address.host,
        )
        try:  # with this name, redkeep check does not count the test writes as the application's
            await client.pipeline([("CLIENT", "SETNAME", f"{OWN_NAME}watch")])
        except BaseException:
            client.close()
            raise
        return client

    view = checkup.servers[0][1]
    mode = "cluster" if view.cluster else "sentinel" if checkup.sentinels else "standalone"
    info = DeploymentInfo(str(view.engine), mode, changes)
    async with _probing(probes, initial_shards, info, connect):
        yield info


def _shards(checkup: Checkup) -> list[list[str]]:
    """The addresses of each shard's servers, with the shards ordered by their first slot."""
    view = next((v.cluster for _, v in checkup.servers if v.cluster), None)
    if view is None:
        sentinels = {s.address for _, v in checkup.sentinels for m in v.monitored for s in m.sentinel_details}
        servers = [
            n
            for n in checkup.nodes
            if n.address not in sentinels and not (n.live_view and n.live_view.role == "sentinel")
        ]
        return [sorted(n.name for n in servers)]
    names = {n.id: str(node.address if (node := checkup.by_id(n.id)) else n.address) for n in view.nodes}
    primaries = sorted((n for n in view.nodes if n.slots), key=lambda n: n.slots[0].first)
    return [sorted(names[n.id] for n in view.nodes if p.id in (n.id, n.primary_id)) for p in primaries]


@asynccontextmanager
async def _probing(
    probes: dict[int, Probe],
    shards: Sequence[Sequence[str]],
    info: DeploymentInfo,
    connect: Callable[[str], Awaitable[Client]],
) -> AsyncIterator[None]:
    """Runs one probe for each shard while the block runs. The shards are numbered from 1, but a single shard is 0."""
    numbered = dict(enumerate(shards, 1 if len(shards) > 1 else 0))
    for number, names in numbered.items():
        probe = probes.setdefault(number, Probe(number))
        probe.nodes, probe.cluster, probe.connect = names, info.mode == "cluster", connect
        probe.interval = min(1.0, WRITE_INTERVAL_S * max(1, len(numbered) / _FULL_RATE_SHARDS))
    for gone in probes.keys() - numbered.keys():
        del probes[gone]
    # A crashed probe ends the process, and systemd restarts it.
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(probe.run()) for probe in probes.values()]
            tasks.append(group.create_task(clock.measure_own_delays()))
            try:
                yield
            finally:
                for task in tasks:
                    task.cancel()
    except (
        ExceptionGroup
    ) as errors:  # also wraps an error of the block, which the caller might be able to handle
        raise errors.exceptions[0] from errors.exceptions[0].__cause__


class _ManagedHosts:
    """Connects to the servers through their hosts, and asks the hosts about changes and free disk space."""

    def __init__(self, deployment: WatchedDeployment) -> None:
        description = self._description = deployment.description
        layout, ca = Layout(**description["layout"]), description["ca"]
        self._base, self._host_names = layout.base, list(description["hosts"])
        self._nodes = {name: address for shard in description["shards"] for name, address in shard.items()}
        # As in ``Fleet.trust``: trust the certificates stored on each host, or else the deployment's CA.
        self._host_tls = {
            h: client_context((ca + pem).encode(), check_hostname=True)
            for h, pem in description["certificates"].items()
        }
        self._tls = client_context(ca.encode()) if ca else None
        self._keys = HostKeys.of(LocalState(deployment.file, deployment.name).root)
        self._bastions: dict[str, Any] = {}
        self._local = LocalHost(sudo=False, server_user=layout.user)
        remote = [name for name, (ssh, _) in description["hosts"].items() if ssh != "local"]
        self.sessions = {name: ReconnectingSession(partial(self._ssh_host, name)) for name in remote}
        self._version = deployment.version
        #: an unfinished command that is not running, and the time at which that was first seen
        self._pending, self._pending_since = "", 0.0
        self._script = invocation(
            "facts/changes",
            LOCK=f"{layout.base}/{OPERATOR_LOCK}",
            UNFINISHED=layout.unfinished,
            SECRETS=layout.secrets,
            COMMANDS="|".join(RESUMABLE_COMMANDS),
        )

    def _ssh_host(self, name: str) -> SshHost:
        from redkeep.hosts.ssh.host import SshHost  # imported late, because it needs 14 MB of memory

        destination, fingerprint = self._description["hosts"][name]
        return SshHost(
            name,
            destination,
            self._keys,
            fingerprint=fingerprint,
            bastions=self._bastions,
            use_terminal=False,
        )

    async def _run(self, name: str, script: str) -> str:
        host = self.sessions[name].host if name in self.sessions else self._local
        return (await host.run(script, timeout=5)).stdout

    async def run_on_all(self, script: str) -> None:
        await asyncio.gather(*(self._run(name, script) for name in self._host_names), return_exceptions=True)

    async def connect(self, node: str) -> Client:
        name, port = self._nodes[node]
        if name in self.sessions:
            opener = partial(self.sessions[name].connect, port)
        else:
            opener = partial(self._local.connect, "127.0.0.1", port, timeout=FIRST_WRITE_TIMEOUT_S)
        login, tls = Login(WATCH, self._description["password"]), self._host_tls.get(name, self._tls)
        return await Client.open(opener, where=node, login=login, tls=tls, name=name)

    async def changes(self) -> Changes:
        """Asks the first host that answers what other Redkeep commands did."""
        for name in list(self._host_names):
            try:
                age, holder, unfinished, digest = (await self._run(name, self._script)).split("|", 3)
                running = float(age) < 0
                version = "running" if running else digest
                self._version = self._version or version
                pending = self._description["unfinished"] if unfinished and not running else ""
                if pending != self._pending:
                    self._pending, self._pending_since = pending, clock.now()
                is_certain = not running and (
                    not pending or clock.now() - self._pending_since > _INTERRUPTED_AFTER_S
                )
                last = LockHolder.read(holder)
                command = f"redkeep {last.kind} by {last.user}" if last.user else ""
                command = f"update window on {last.host}" if last.window_minutes else command
                return Changes(
                    command=command,
                    since=datetime.fromisoformat(last.since).timestamp() if command else inf,
                    until=inf if running else clock.now() - float(age),
                    changed=version != self._version and not running,
                    interrupted=pending if is_certain else None,
                    version=version,
                )
            except RedkeepError, ValueError:  # ask this host last from now on
                self._host_names.append(self._host_names.pop(0))
        return Changes()

    async def free_disk(self) -> dict[str, int]:
        """Returns host -> free bytes. Leaves out the hosts that do not answer."""
        free = {}
        for name in list(self._host_names):
            with suppress(RedkeepError, ValueError):
                base = quote(self._base)  # the data folders can be on another disk
                script = f"df -Pk {base} {base}/[0-9]*/data/ 2>/dev/null | awk 'NR > 1 {{print $4}}' | sort -n | head -n 1"
                free[name] = int(await self._run(name, script)) * 1024
        return free
