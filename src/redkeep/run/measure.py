"""What the demo and the drills share: load on every shard, the wait until all is well, the count of what was lost."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from redkeep.errors import RedkeepError, ReplyError
from redkeep.meter.hostclient import follow
from redkeep.meter.load import Access, Audit, Connect, Lane, Load, audit, connect
from redkeep.model.slots import hash_tag
from redkeep.model.topology import NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.acl import APP
from redkeep.planning.switchover import leads
from redkeep.run.deployment import Deployment, State
from redkeep.wire.client import Client, Login

#: Seconds that a deployment may take to be whole again.
RECOVERY_LIMIT = 90.0
#: Seconds in which what a run wrote is removed when it is cut short.
_SWEEP_LIMIT = 5.0
#: Seconds that a probe writes before the change and after it, and for writes to go on after it.
_CALM, _AGAIN_LIMIT = 0.3, 30.0
#: Keys removed in one pipeline.
_BATCH = 1000


async def primaries(deployment: Deployment, state: State) -> dict[str, tuple[DesiredNode, int | None]]:
    """``shard 1`` -> its primary now and its first slot (``None`` outside a Cluster), in the order of shards."""
    servers = state.desired.servers
    now = replace(state.observed, nodes=await deployment.fleet.views(servers))
    found = {}
    for node in sorted(servers, key=lambda n: n.shard):
        if leads(now, node):
            cluster = now.views[node.name].cluster
            found[shard_name(node.shard)] = node, cluster.me.slots[0].first if cluster else None
    return found


def shard_name(number: int) -> str:
    return f"shard {number + 1}"


def tags(slots: Mapping[str, int | None]) -> dict[str, str]:
    """A hash tag for each slot; none is used twice, so that what an earlier run left cannot pass for this one's."""
    return {name: hash_tag(slot, f"{time.time_ns()}-") for name, slot in slots.items()}


def access(deployment: Deployment, state: State) -> Access:
    """How an application reaches the deployment."""
    spec = deployment.spec

    def handed_out(node: DesiredNode) -> tuple[str, int]:
        return node.wire.for_clients, node.port

    encrypted = any(n.wire.tls for n in state.desired.servers)
    return Access(
        mode=spec.mode,
        servers=tuple(handed_out(n) for n in state.desired.servers),
        sentinels=tuple(handed_out(n) for n in state.desired.sentinels),
        primary_name=spec.name,
        password=deployment.secrets.app,
        ca=str(deployment.vault.folder / "pki/ca.crt") if encrypted else "",
    )


def connector(deployment: Deployment, state: State, *, avoid: Collection[str] = ()) -> tuple[Connect, str]:
    """How a load's clients connect, and from where, in words.

    Clients outside the hosts' networks, or on this machine, are redis-py here. Inside, they start on a host of the
    deployment, one that is not about to be broken (not of ``avoid``).
    """
    way = access(deployment, state)
    if deployment.spec.is_local or deployment.spec.clients == "public":
        return (lambda lane: connect(way)), "here, with redis-py"
    names = [
        h.name for h in deployment.spec.hosts if h.name not in avoid and h.name in deployment.fleet.hosts
    ]
    name = names[-1] if names else deployment.spec.hosts[0].name
    tls = deployment.fleet.tls if way.ca else None
    vantage = deployment.fleet.hosts[name]
    return partial(follow, access=way, vantage=vantage, tls=tls), name


async def whole(deployment: Deployment, state: State) -> bool:
    """Every node answers, every replica is linked, one primary a shard."""
    views = await deployment.fleet.views(state.desired.nodes)
    known = {n: v for n, v in views.items() if isinstance(v, NodeView)}
    if len(known) < len(views):
        return False
    servers = [known[n.name] for n in state.desired.servers]
    leading = sum(v.role == "primary" for v in servers)
    well = all(v.link_up and (v.cluster is None or v.cluster.state_ok) for v in servers)
    return well and leading == deployment.spec.shards


async def until(
    condition: Callable[[], Awaitable[bool]], failure: str, *, seconds: float = RECOVERY_LIMIT
) -> None:
    deadline = time.monotonic() + seconds
    while not await condition():
        if time.monotonic() > deadline:
            raise RedkeepError(
                f"{failure} within {seconds:.0f} s",
                next="redkeep status and redkeep check show what is missing",
            )
        await asyncio.sleep(0.05)


@contextlib.asynccontextmanager
async def owners(deployment: Deployment, state: State) -> AsyncIterator[dict[str, Client]]:
    """``shard 1`` -> a plain connection to its primary of now, as the application's user: another way than the
    writer's, for counting and removing what it wrote."""
    clients: dict[str, Client] = {}
    login = Login(APP, deployment.secrets.app or "")
    try:
        for shard, (node, _) in (await primaries(deployment, state)).items():
            clients[shard] = await deployment.fleet.another(node, timeout=30.0, login=login)
        yield clients
    finally:
        for client in clients.values():
            client.close()


async def read(clients: dict[str, Client], lane: Lane, keys: list[str]) -> list[Any]:
    """The values, from whichever primary has them now."""
    answers: list[Any] = []
    for client in [c for s, c in clients.items() if s == lane.shard] + list(clients.values()):
        answers = await client.pipeline([("GET", k) for k in keys])
        if not any(isinstance(a, ReplyError) for a in answers):  # MOVED: another shard's
            return answers
    return answers


async def remove(clients: dict[str, Client], lanes: list[Lane]) -> None:
    """Removes everything that the lanes wrote, acknowledged or not."""
    for lane in lanes:
        for client in [c for s, c in clients.items() if s == lane.shard] or list(clients.values()):
            for start in range(0, lane.sent, _BATCH):
                numbers = range(start, min(lane.sent, start + _BATCH))
                await client.pipeline([("UNLINK", *(lane.key(n) for n in numbers))])  # MOVED: another shard's


@contextlib.asynccontextmanager
async def swept(
    deployment: Deployment, state: State, lanes: list[Lane], *, keep: bool
) -> AsyncIterator[None]:
    """A run that is cut short leaves no keys, as far as that goes in a moment; what is left expires by itself."""
    try:
        yield
    except BaseException:
        if not keep:
            with contextlib.suppress(Exception):
                async with asyncio.timeout(_SWEEP_LIMIT), owners(deployment, state) as clients:
                    await remove(clients, lanes)
        raise


@dataclass
class Probed:
    """What a client saw while something was changed: the longest time between two acknowledged writes, and what is lost."""

    window_ms: float = 0.0
    audit: Audit = field(default_factory=lambda: Audit(0, 0))


@contextlib.asynccontextmanager
async def probing(
    deployment: Deployment, state: State, slots: Mapping[str, int | None]
) -> AsyncIterator[Probed]:
    """Writes to keys of these hash slots (``None``: without a Cluster) until the block ends, and then reads all again.

    The client is on one of the hosts, so it works wherever ``status`` does.
    """
    found, way = Probed(), access(deployment, state)
    vantage = next(iter(deployment.fleet.answering.values()))
    connect = partial(follow, access=way, vantage=vantage, tls=deployment.fleet.tls if way.ca else None)
    load = Load(connect, tags(slots))
    await load.start()
    try:
        await load.flowing()
        await asyncio.sleep(_CALM)
        yield found
        ended = time.monotonic()
        with contextlib.suppress(RedkeepError):
            await until(lambda: _written(load.lanes, ended), "writes did not come back", seconds=_AGAIN_LIMIT)
        await asyncio.sleep(_CALM)
    finally:
        await load.stop()
    found.window_ms = max(lane.longest_gap(lane.times[0]) for lane in load.lanes) * 1000
    async with owners(deployment, state) as clients:
        found.audit = await audit(load.lanes, partial(read, clients))
        await remove(clients, load.lanes)


async def _written(lanes: list[Lane], since: float) -> bool:
    return all(lane.times[-1] > since for lane in lanes)
