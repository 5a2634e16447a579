"""``redkeep top``: what a deployment is busy with. It changes nothing, and reads no values."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from redkeep.doctor.check import raise_unreachable, targets_of_file, without_wrong_guesses
from redkeep.doctor.topreport import TopReport, top_report
from redkeep.errors import RedkeepError, WireError
from redkeep.hosts.base import Host
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ssh.sessions import host_key_prompt
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.hosts import LOCAL
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.events import Approve
from redkeep.model.typed.targets import Access, Target
from redkeep.model.values import Value
from redkeep.observe.hostfacts import is_here
from redkeep.observe.usage.culprits import HOT_KEYS, with_culprits
from redkeep.observe.usage.survey import WINDOW_S, Connect, measure, with_nodes
from redkeep.observe.vantages import HostSelection, VantagePoints, vantage_points
from redkeep.observe.visits import PATIENCE
from redkeep.observe.waysin import find_way
from redkeep.run.targethosts import target_hosts

#: Seconds after which the live screen looks for the nodes and their hot keys again. Both cost more than a reading.
_REFRESH_S = 30


class Servers(Value):
    """The nodes of a deployment, and how to reach them and their hosts."""

    checkup: Checkup
    connect: Connect
    hosts: Mapping[str, Host]


Discover = Callable[[], Awaitable[Servers]]


async def once(discover: Discover, trace_s: int = 0) -> TopReport:
    """Measures once. Raises ``WireError`` if no server answers. For ``trace_s``, see ``with_culprits``."""
    servers = await discover()
    return top_report(await _with_keys(servers, await _measured(servers), trace_s))


async def continuously(discover: Discover, trace_s: int = 0) -> AsyncIterator[TopReport | RedkeepError]:
    """Yields a report every two seconds. After the first, yields errors too, and goes on. Traces only once."""
    servers = await discover()
    while True:
        checkup = await _measured(servers)
        yield top_report(checkup)
        searched, trace_s = await _with_keys(servers, checkup, trace_s), 0
        yield top_report(searched)
        end = time.monotonic() + _REFRESH_S
        while time.monotonic() < end and _unchanged(checkup):
            checkup = await _measured(servers)
            yield top_report(with_nodes(checkup, [_with_keys_of(n, searched) for n in checkup.nodes]))
        while True:
            try:
                servers = await discover()
                break
            except RedkeepError as error:
                yield error
                await asyncio.sleep(WINDOW_S)


async def _measured(servers: Servers) -> Checkup:
    nodes = await measure([node for node, _ in servers.checkup.servers], servers.connect, WINDOW_S)
    return with_nodes(servers.checkup, nodes)


async def _with_keys(servers: Servers, checkup: Checkup, trace_s: int) -> Checkup:
    return await with_culprits(checkup, servers.connect, servers.hosts, all_active=True, trace_s=trace_s)


def _unchanged(checkup: Checkup) -> bool:
    """Whether all servers still answer, in the roles that they had when they were found."""
    return all(
        n.usage and n.usage.seconds and n.usage.second.get("role") == view.info.get("role")
        for n, view in checkup.servers
    )


def _with_keys_of(node: Node, searched: Checkup) -> Node:
    """Adds the results of the last search for keys to a newer measurement."""
    old = searched.by_name[node.name].usage
    if node.usage is None or old is None:
        return node
    kept = {
        name: getattr(old, name)
        for name in ("hot_keys", "large_keys", "slow_keys", "channels", "crowded_slot")
    }
    not_seen = {what: why for what, why in old.not_seen.items() if what == HOT_KEYS}
    return replace(
        node,
        usage=replace(
            node.usage,
            **kept,
            partly_searched=old.partly_searched,
            not_seen={**node.usage.not_seen, **not_seen},
        ),
    )


@contextlib.asynccontextmanager
async def servers_at(targets: Sequence[Target], access: Access, approve: Approve) -> AsyncIterator[Discover]:
    async with target_hosts(targets, access, approve) as points:
        yield lambda: _discover(targets, access, points)


async def _discover(
    targets: Sequence[Target],
    access: Access,
    points: VantagePoints,
    spec: Spec | None = None,
    label: str = "",
) -> Servers:
    """``label`` is the deployment file, if the targets are guessed from it."""
    way = await find_way(targets, access, points, spec)
    # The hosts also reach the single nodes that this computer does not.
    way = replace(way, points=replace(points, vantages=points.to_examine))
    checkup, visitors = await way.explore(
        label or ", ".join(map(str, targets)), patience=2 * PATIENCE, brief=True
    )
    if label:
        checkup = without_wrong_guesses(checkup, {t.address for t in targets})
    if not checkup.servers:
        raise_unreachable(checkup)
    here = {
        n.host: LocalHost() for n in checkup.nodes if is_here(n.host) and n.address not in visitors.routed_via
    }
    return Servers(replace(checkup, tls_options=access.tls_options), visitors.reconnect, way.hosts or here)


@contextlib.asynccontextmanager
async def servers_of_file(
    spec: Spec, file: Path, access: Access, approve: Approve
) -> AsyncIterator[Discover]:
    """Raises ``UsageError`` before the first apply."""
    from redkeep.doctor.managed import connector, examine_nodes
    from redkeep.run.observing import current_state
    from redkeep.run.opening import open_deployment
    from redkeep.state.localstate import LocalState

    if spec.adopted:
        logins = [h.name for h in spec.hosts if h.ssh not in (h.name, LOCAL)]
        wanted = HostSelection(from_file=logins, spec=spec, folder=LocalState(file, spec.name).root)
        async with vantage_points(wanted, host_key_prompt(approve)) as points:
            yield lambda: _discover(targets_of_file(spec), access, points, spec, str(file))
        return
    async with open_deployment(spec, file, save_state=False, as_running=True, approve=approve) as deployment:
        if not deployment.fleet.reachable_hosts:
            raise deployment.fleet.none_reachable_error()
        deployment.require_created()

        async def discover() -> Servers:
            state = await current_state(deployment)
            nodes = await examine_nodes(deployment, state, brief=True)
            checkup = Checkup(str(file), datetime.now(UTC), nodes, spec=spec)
            if not checkup.servers:
                raise WireError(
                    tr("no server answers"), where=str(file), next=tr("{check} shows why", check=Run("check"))
                )
            return Servers(checkup, connector(deployment, state), deployment.fleet.reachable_hosts)

        yield discover
