"""Verifies that a deployment is ready for applications.

All nodes must be healthy and agree on the primaries, and every replica must be connected to its primary. Then a test
key is written and read on every shard, at the address that the primary announces to clients.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from redkeep.errors import RedkeepError, ReplyError
from redkeep.hosts.base import Host
from redkeep.hosts.local import LocalHost
from redkeep.model.slots import SLOTS, SlotRange, key_slot
from redkeep.model.topology import NodeView, Observed, Unreachable
from redkeep.model.values import Value
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.quorum import failover_conditions
from redkeep.planning.switchover import is_primary
from redkeep.run.deployment import Deployment, State
from redkeep.wire.client import Client

_KEY_PREFIX = "redkeep:verify"
_KEY_TTL_SECONDS = 60


class Check(Value):
    name: str
    ok: bool
    detail: str = ""

    @property
    def failure(self) -> str:
        return f'check "{self.name}" failed' + (f": {self.detail}" if self.detail else "")


class Verified:
    """Base class for the result of a command that ends with a verification."""

    checks: tuple[Check, ...]

    @property
    def ok(self) -> bool:
        return all(c.ok for c in self.checks)

    @property
    def verified(self) -> dict[str, Any]:
        """The part of the command's JSON output that lists the checks."""
        return {"ok": self.ok, "checks": [c.as_json() for c in self.checks]}


async def verify(deployment: Deployment, state: State, *, seconds: float) -> list[Check]:
    """Repeats the checks until all pass or ``seconds`` have passed. Returns the last results."""
    deadline = time.monotonic() + seconds
    desired = state.desired
    views: Mapping[str, NodeView | Unreachable] = state.observed.nodes
    while True:
        checks = list(_check_nodes(desired, views))
        if all(c.ok for c in checks):
            checks += await _check_writes(deployment, desired, views)
        if all(c.ok for c in checks) or time.monotonic() > deadline:
            return checks
        await asyncio.sleep(0.05)
        views = await deployment.fleet.views(desired.nodes)


def _check_nodes(desired: Desired, views: Mapping[str, NodeView | Unreachable]) -> Iterator[Check]:
    unreachable = [f"{n}: {v.reason}" for n, v in views.items() if isinstance(v, Unreachable)]
    yield Check("every node answers", not unreachable, "; ".join(unreachable[:5]))
    reachable = {n: v for n, v in views.items() if isinstance(v, NodeView)}
    link_down = [n for n, v in reachable.items() if v.role == "replica" and not v.link_up]
    yield Check("every replica is linked", not link_down, ", ".join(link_down[:5]))
    if desired.spec.mode == "cluster":
        yield from _check_cluster(reachable)
    else:
        primaries = [n for n, v in reachable.items() if v.role == "primary"]
        yield Check("there is one primary", len(primaries) == 1, ", ".join(primaries))
    if desired.sentinels:
        yield from _check_sentinels(desired, reachable)


def _check_cluster(reachable: dict[str, NodeView]) -> Iterator[Check]:
    views = {n: v.cluster for n, v in reachable.items() if v.cluster}
    unhealthy = [n for n, v in views.items() if not v.state_ok]
    yield Check("every node reports a healthy cluster", not unhealthy, ", ".join(unhealthy[:5]))
    slot_maps = {
        n: tuple(sorted((r.first, r.last, m.id) for m in v.nodes for r in m.slots)) for n, v in views.items()
    }
    all_served = all(sum(last - first + 1 for first, last, _ in m) == SLOTS for m in slot_maps.values())
    yield Check("all 16384 hash slots are served", all_served)
    yield Check("all nodes agree on the owners of the slots", len(set(slot_maps.values())) == 1)
    disconnected = {
        n
        for n, v in views.items()
        for m in v.nodes
        if m.id != v.my_id and (not m.link_up or m.flags & {"fail", "fail?", "handshake"})
    }
    yield Check(
        "every node is connected with every other", not disconnected, ", ".join(sorted(disconnected)[:5])
    )


def _check_sentinels(desired: Desired, reachable: dict[str, NodeView]) -> Iterator[Check]:
    entries = desired.sentinel_entries(reachable)
    yield Check("every Sentinel watches the primary", len(entries) == len(desired.sentinels))
    yield Check("the Sentinels agree on the primary", len({e.address for e in entries.values()}) == 1)
    peers, replicas = len(desired.sentinels) - 1, len(desired.servers) - 1
    yield Check("every Sentinel knows the others", all(len(e.sentinels) >= peers for e in entries.values()))
    yield Check(
        "every Sentinel knows all replicas", all(len(e.replicas) >= replicas for e in entries.values())
    )
    for title, fault in failover_conditions(desired, reachable):
        yield Check(title, not fault, fault)


async def _check_writes(
    deployment: Deployment, desired: Desired, views: Mapping[str, NodeView | Unreachable]
) -> list[Check]:
    """Writes, reads and deletes a key on every shard, at its primary's announced address, as the application's user."""
    observed, semaphore = Observed({}, views), asyncio.Semaphore(32)

    async def check(node: DesiredNode) -> Check:
        cluster = observed.views[node.name].cluster
        async with semaphore:
            return await _check_write(deployment, node, cluster.me.slots if cluster else ())

    return await asyncio.gather(*(check(node) for node in desired.servers if is_primary(observed, node)))


def _client_host(deployment: Deployment) -> tuple[Host, str]:
    """Returns the host from which the test key is written, and its name for messages.

    That is this computer if the deployment is local, or if the deployment file sets ``clients: public``.
    """
    name = deployment.placement.servers[-1].host
    if deployment.spec.is_local:
        return deployment.fleet.hosts[name], "here"
    if deployment.spec.clients == "public":
        return LocalHost(), "here"
    return deployment.fleet.hosts[name], name


async def _check_write(deployment: Deployment, node: DesiredNode, slots: Sequence[SlotRange]) -> Check:
    host, host_name = _client_host(deployment)
    address = f"{node.network.for_clients}:{node.port}"
    title = f"written and read at {address} from {host_name}"
    # In a Cluster, take the first random key that belongs to one of this primary's slots.
    keys = (f"{_KEY_PREFIX}:{secrets.token_hex(4)}" for _ in itertools.count())
    key = next(k for k in keys if not slots or any(key_slot(k.encode()) in span for span in slots))
    value = secrets.token_hex(8)
    opener = partial(host.connect, node.network.for_clients, node.port, timeout=5.0)
    # Trust the deployment's CA, like a client that has the CA file. The addresses in a server's certificate are not
    # checked here: they were checked when the certificate was issued.
    tls = deployment.fleet.tls if node.network.tls else None
    try:
        async with await Client.open(opener, where=address, login=deployment.app_login, tls=tls) as client:
            set_reply, get_reply, _ = await client.pipeline(
                [("SET", key, value, "EX", _KEY_TTL_SECONDS), ("GET", key), ("DEL", key)]
            )
    except RedkeepError as error:
        return Check(title, False, error.what)
    problem = next((reply.what for reply in (set_reply, get_reply) if isinstance(reply, ReplyError)), "")
    return Check(title, get_reply == value.encode(), problem)
