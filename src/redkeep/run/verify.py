"""Verifies that a deployment is ready for applications.

The nodes must meet the conditions of health (``health/``). Then a test key is written and read on every shard, at
the address that the primary announces to clients.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from redkeep.errors import RedkeepError, ReplyError, StuckError, WireError
from redkeep.hosts.base import Host
from redkeep.hosts.local import LocalHost
from redkeep.messages import joined, tr
from redkeep.model.network.transfer import RateMeter
from redkeep.model.slots import SlotRange, key_slot
from redkeep.model.topology import NodeView, Observed, Unreachable
from redkeep.model.troubles import Kind
from redkeep.model.values import Value
from redkeep.observe.origins import origin
from redkeep.planning.derive import State
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.endpoint.proxies import reachable_proxies
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.firewall.allowfrom import covers
from redkeep.run.health.assess import readiness
from redkeep.run.health.endpoint import write_problem
from redkeep.run.session import Session
from redkeep.run.snapshots import save_snapshot
from redkeep.run.waiting import Pending, wait_for
from redkeep.wire.client import Client

_KEY_PREFIX = "redkeep:verify"
_KEY_TTL_SECONDS = 60
_HERE = tr("here")


class Check(Value):
    name: str
    ok: bool
    detail: str = ""
    kind: Kind | None = None

    def as_json(self) -> dict[str, Any]:
        return self.as_dict("name", "ok", "detail")

    @property
    def failure(self) -> str:
        return joined(": ", filter(None, (tr('check "{name}" failed', name=self.name), self.detail)))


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


async def verify(
    deployment: Session, state: State, *, seconds: float, waited: float = 0, meter: RateMeter | None = None
) -> list[Check]:
    """Repeats the checks until all pass or ``seconds`` have passed. Returns the last results."""
    desired = state.desired
    views: Mapping[str, NodeView | Unreachable] = state.observed.nodes
    if await _retry_failed_snapshots(deployment, desired, views):
        views = await deployment.fleet.views(desired.nodes)
    checks: list[Check] = []
    rates = meter or RateMeter()

    async def passes() -> bool | Pending:
        nonlocal checks, views
        if checks:
            views = await deployment.fleet.views(desired.nodes)
        conditions = await readiness(
            deployment.fleet, desired, Observed(state.observed.hosts, views, left_out=state.request.left_out)
        )
        checks = [Check(c.name, c.answer == "yes", c.text, c.kind) for c in conditions]
        if all(c.ok for c in checks):
            checks += await _check_writes(deployment, state, views)
            checks += await _check_proxies(deployment, state, Observed({}, views))
        for condition in conditions:
            if condition.progress:
                progress = rates.read(condition.progress, time.monotonic()).text
                return Pending(
                    tr("{node} has received {progress}", node=min(condition.stops), progress=progress)
                )
        return all(c.ok for c in checks) or Pending(
            next((c.text for c in conditions if c.answer != "yes"), "")
        )

    await wait_for(
        tr("all nodes to be healthy"),
        passes,
        stalled_after=seconds,
        poll=0.05,
        must_answer=True,
        waited=waited,
    )
    return checks


async def _retry_failed_snapshots(
    deployment: Session, desired: Desired, views: Mapping[str, NodeView | Unreachable]
) -> bool:
    """Lets each server whose last snapshot failed take another one. Returns whether there was such a server.

    It refuses writes until a snapshot succeeds, and by itself it might not try again for an hour.
    """

    async def retry(node: DesiredNode) -> None:
        with suppress(WireError, StuckError):  # the checks report a server that still fails
            await save_snapshot(node.name, partial(deployment.fleet.call, node))

    failed = [
        node
        for node in desired.servers
        if isinstance(view := views.get(node.name), NodeView)
        and view.info.get("rdb_last_bgsave_status") == "err"
    ]
    await asyncio.gather(*map(retry, failed))
    return bool(failed)


async def _check_writes(
    deployment: Session, state: State, views: Mapping[str, NodeView | Unreachable]
) -> list[Check]:
    """Writes, reads and deletes a key on every shard, at its primary's announced address, as the application's user."""
    observed, semaphore = Observed({}, views), asyncio.Semaphore(32)

    async def check(node: DesiredNode) -> Check:
        cluster = observed.views[node.name].cluster
        async with semaphore:
            return await _check_write(deployment, state, node, cluster.me.slots if cluster else ())

    open_servers = (node for node in state.desired.servers if not node.locked_out)
    return await asyncio.gather(*(check(node) for node in open_servers if is_primary(observed, node)))


async def _check_proxies(deployment: Session, state: State, observed: Observed) -> list[Check]:
    proxies = list(reachable_proxies(state.desired, state.observed))
    problems = await asyncio.gather(*(write_problem(deployment, state, observed, *each) for each in proxies))
    return [
        Check(tr("written through the proxy on {host}", host=proxy.host), not problem, problem)
        for (proxy, _), problem in zip(proxies, problems, strict=True)
    ]


def _last_host(state: State) -> str:
    return [node.host for node in state.placement.servers if node.host not in state.request.left_out][-1]


def _client_host(deployment: Session, state: State) -> tuple[Host, str]:
    """Returns the host from which the test key is written, and its name for messages.

    That is this computer if the deployment is local, or if the deployment file sets ``clients: public``.
    """
    name = _last_host(state)
    if deployment.spec.is_local:
        return deployment.fleet.hosts[name], _HERE
    if deployment.spec.clients == "public":
        return LocalHost(), _HERE
    return deployment.fleet.hosts[name], name


async def _check_write(
    deployment: Session, state: State, node: DesiredNode, slots: Sequence[SlotRange]
) -> Check:
    host, host_name = _client_host(deployment, state)
    check = await _write_from(deployment, node, slots, host, host_name, node.network.for_clients)
    if check.ok or not deployment.spec.allow_from or host_name != _HERE or deployment.spec.is_local:
        return check
    source = await origin(None, node.network.for_clients, deployment.fleet.reachable_hosts.values())
    if source.address and covers(deployment.spec.allow_from, source.address):
        return check
    # ``allow_from`` might exclude this computer on purpose, but it never excludes the deployment's hosts.
    name = _last_host(state)
    # A host's way to its own public address can be closed in the security group.
    target = node.network.bind[0] if name == node.host else node.network.announce
    return await _write_from(deployment, node, slots, deployment.fleet.hosts[name], name, target)


async def _write_from(
    deployment: Session,
    node: DesiredNode,
    slots: Sequence[SlotRange],
    host: Host,
    host_name: str,
    target: str,
) -> Check:
    address = f"{target}:{node.port}"
    title = tr("written and read at {address} from {host}", address=address, host=host_name)
    # In a Cluster, take the first random key that belongs to one of this primary's slots.
    keys = (f"{_KEY_PREFIX}:{secrets.token_hex(4)}" for _ in itertools.count())
    key = next(k for k in keys if not slots or any(key_slot(k.encode()) in span for span in slots))
    value = secrets.token_hex(8)
    opener = partial(host.connect, target, node.port, timeout=5.0)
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
