"""Measures what applications experience during a fault or a change: the pause in writes, and the lost writes.

It writes test keys to every shard (with the clients in ``meter/``), waits for recovery, and reads the keys back.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from redkeep.errors import RedkeepError, ReplyError
from redkeep.messages import tr
from redkeep.meter.hostclient import connect_from_host
from redkeep.meter.load import AppAccess, Audit, Connect, Load, WriteStream, audit, connect
from redkeep.model.advice import Run
from redkeep.model.slots import hash_tag
from redkeep.model.topology import NodeView
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.switchover import is_primary
from redkeep.run.session import Session
from redkeep.run.waiting import wait_for
from redkeep.wire.client import Client

#: Seconds that a deployment may take to become healthy again.
RECOVERY_LIMIT = 90.0
#: Seconds allowed for removing the keys of an interrupted run.
_CLEANUP_LIMIT = 5.0
#: Number of seconds for which ``probing`` keeps writing, before and after the change.
_EXTRA_WRITE_SECONDS = 0.3
#: Seconds that ``probing`` waits for writes to resume after the change.
_RESUME_LIMIT = 30.0
_KEYS_PER_UNLINK = 1000


async def current_primaries(deployment: Session, state: State) -> dict[str, tuple[DesiredNode, int | None]]:
    """Returns shard name -> its current primary and its first slot (``None`` outside a Cluster), sorted by shard."""
    servers = state.desired.servers
    observed = replace(state.observed, nodes=await deployment.fleet.views(servers))
    by_shard = {}
    for node in sorted(servers, key=lambda n: n.shard):
        if is_primary(observed, node):
            cluster = observed.views[node.name].cluster
            by_shard[shard_name(node.shard)] = node, cluster.me.slots[0].first if cluster else None
    return by_shard


def shard_name(number: int) -> str:
    return tr("shard {shard}", shard=number + 1)


def new_hash_tags(slots: Mapping[str, int | None]) -> dict[str, str]:
    """Returns shard name -> a hash tag for its slot. The tags are new, so keys of an earlier run are not counted."""
    return {name: hash_tag(slot, f"{time.time_ns()}-") for name, slot in slots.items()}


def app_access(deployment: Session, state: State) -> AppAccess:
    """Returns how an application reaches the deployment."""
    spec = deployment.spec
    encrypted = any(n.network.tls for n in state.desired.servers)
    return AppAccess(
        mode=spec.mode,
        servers=tuple((n.network.for_clients, n.port) for n in state.desired.servers),
        sentinels=tuple((n.network.for_clients, n.port) for n in state.desired.sentinels),
        primary_name=spec.name,
        password=deployment.app_login.password or None,
        user=deployment.app_login.user,
        ca=str(deployment.local_state.ca_file) if encrypted else "",
    )


def connector_for_load(
    deployment: Session, state: State, *, avoid: Collection[str] = ()
) -> tuple[Connect, str]:
    """Returns the function that connects the test clients, and a text that says where they run.

    If the deployment is local or sets ``clients: public``, the test clients use redis-py on this computer. Otherwise they
    connect from a host, if possible from one that is not in ``avoid`` (the hosts that are about to fail).
    """
    app = app_access(deployment, state)
    if deployment.spec.is_local or deployment.spec.clients == "public":
        return (lambda stream: connect(app)), tr("here, with redis-py")
    hosts = [h.name for h in deployment.spec.hosts]
    usable = [name for name in hosts if name not in avoid and name in deployment.fleet.hosts]
    name = usable[-1] if usable else hosts[0]
    return _connect_from(deployment, app, name), name


def _connect_from(deployment: Session, app: AppAccess, host: str) -> Connect:
    tls = deployment.fleet.tls if app.ca else None
    return partial(connect_from_host, access=app, from_host=deployment.fleet.hosts[host], tls=tls)


async def is_healthy(deployment: Session, state: State) -> bool:
    """Whether every node answers, every replica is connected to its primary, and there is one primary per shard."""
    views = await deployment.fleet.views(state.desired.nodes)
    reachable = {n: v for n, v in views.items() if isinstance(v, NodeView)}
    if len(reachable) < len(views):
        return False
    servers = [reachable[n.name] for n in state.desired.servers]
    primary_count = sum(v.role == "primary" for v in servers)
    healthy = all(v.link_up and (v.cluster is None or v.cluster.state_ok) for v in servers)
    return healthy and primary_count == deployment.spec.shards


async def wait_until(
    condition: Callable[[], Awaitable[bool]], failure: str, *, seconds: float = RECOVERY_LIMIT
) -> None:
    """Waits for the condition. On timeout, raises an error whose message begins with ``failure``."""
    if not await wait_for(tr("the deployment to recover"), condition, stalled_after=seconds, poll=0.05):
        hint = tr("{status} and {check} show what is wrong", status=Run("status"), check=Run("check"))
        raise RedkeepError(
            tr("{failure} within {seconds:.0f} s", failure=failure, seconds=seconds), next=hint
        )


@contextlib.asynccontextmanager
async def primary_clients(deployment: Session, state: State) -> AsyncIterator[dict[str, Client]]:
    """Yields shard name -> a new connection to its primary, as the application's user, to read and remove test keys."""
    clients: dict[str, Client] = {}
    try:
        for shard, (node, _) in (await current_primaries(deployment, state)).items():
            clients[shard] = await deployment.fleet.new_client(node, timeout=30.0, login=deployment.app_login)
        yield clients
    finally:
        for client in clients.values():
            client.close()


async def read_test_keys(clients: dict[str, Client], stream: WriteStream, keys: list[str]) -> list[Any]:
    """Reads the keys from the primary that has them now. Tries the stream's own shard first."""
    answers: list[Any] = []
    for client in [c for s, c in clients.items() if s == stream.shard] + list(clients.values()):
        answers = await client.pipeline([("GET", k) for k in keys])
        if not any(isinstance(a, ReplyError) for a in answers):  # MOVED means that another shard has the keys
            return answers
    return answers


async def remove_test_keys(clients: dict[str, Client], streams: list[WriteStream]) -> None:
    """Removes everything that the streams wrote, including writes that were not acknowledged."""
    for stream in streams:
        for client in [c for s, c in clients.items() if s == stream.shard] or list(clients.values()):
            for start in range(0, stream.sent, _KEYS_PER_UNLINK):
                numbers = range(start, min(stream.sent, start + _KEYS_PER_UNLINK))
                # another shard's primary answers MOVED, which does no harm
                await client.pipeline([("UNLINK", *map(stream.key, numbers))])


@contextlib.asynccontextmanager
async def cleanup_on_error(
    deployment: Session, state: State, streams: list[WriteStream], *, keep: bool
) -> AsyncIterator[None]:
    """If the block fails or is cancelled, tries briefly to remove the test keys, unless ``keep`` is set.

    Test keys that remain expire later.
    """
    try:
        yield
    except BaseException:
        if not keep:
            with contextlib.suppress(Exception):
                async with asyncio.timeout(_CLEANUP_LIMIT), primary_clients(deployment, state) as clients:
                    await remove_test_keys(clients, streams)
        raise


@dataclass
class ProbeResult:
    """What a writing client measured during a change."""

    #: the longest gap between two acknowledged writes
    window_ms: float = 0.0
    #: the numbers of acknowledged and lost writes
    audit: Audit = field(default_factory=lambda: Audit(0, 0))


@contextlib.asynccontextmanager
async def probing(
    deployment: Session, state: State, slots: Mapping[str, int | None]
) -> AsyncIterator[ProbeResult]:
    """Writes test keys while the block runs, then checks and removes them. ``slots`` maps each shard to a slot or None.

    The client is on one of the hosts, so this works even if this computer reaches the hosts only over SSH.
    """
    result, host = ProbeResult(), next(iter(deployment.fleet.reachable_hosts))
    load = Load(_connect_from(deployment, app_access(deployment, state), host), new_hash_tags(slots))
    await load.start()
    try:
        await load.wait_for_writes()
        await asyncio.sleep(_EXTRA_WRITE_SECONDS)
        yield result
        ended = time.monotonic()

        async def resumed() -> bool:
            return all(stream.times[-1] > ended for stream in load.streams)

        await wait_for(tr("writes to work"), resumed, stalled_after=_RESUME_LIMIT, poll=0.05)
        await asyncio.sleep(_EXTRA_WRITE_SECONDS)
    finally:
        await load.stop()
    result.window_ms = max(stream.longest_gap(stream.times[0]) for stream in load.streams) * 1000
    async with primary_clients(deployment, state) as clients:
        result.audit = await audit(load.streams, partial(read_test_keys, clients))
        await remove_test_keys(clients, load.streams)
