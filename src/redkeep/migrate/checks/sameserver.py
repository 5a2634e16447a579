"""Verifies that an address leads to the old server: from this command's host, and from the host of each proxy."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from functools import partial

from redkeep.errors import HostError, RefusedError, WireError
from redkeep.hosts.base import Host
from redkeep.keys.primaries import LoginError, Primaries, primaries_at_url
from redkeep.messages import tr
from redkeep.migrate.oldserver import optional
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.model.typed.targets import parse_target
from redkeep.observe.vantages import resolve_on
from redkeep.planning.migrate.identity import Identity, Sighting, identity
from redkeep.planning.migrate.record import Migration
from redkeep.run.migrate.observing import folder_of
from redkeep.run.migrate.relay import known_hosts, relay_state
from redkeep.wire import replies

_CONNECT_SECONDS = 5.0
#: A managed service's proxy shows several processes within this number of connections.
_SAMPLES = 8


async def identity_of(old: Primaries, migration: Migration, seen: Mapping[str, Sighting]) -> Identity:
    servers = [(node.info, await folder_of(node.client)) for node in old.nodes]
    has_failover = old.cluster or migration.has_sentinels
    return identity(list(seen.values()), servers, time.time(), has_failover=has_failover)


async def require_named_members(sides: OldSide) -> None:
    """The nodes of an old Cluster and its Sentinels report addresses that hold in their own network."""
    old, target = sides.old_primaries, parse_target(sides.migration.url)
    for node in old.nodes if old.cluster else ():
        lines = replies.cluster_nodes(await optional(node.client, "CLUSTER", "NODES") or b"")
        if node.info.get("cluster_enabled") == "0" or any(
            "myself" in n.flags and n.id != node.id for n in lines
        ):
            raise _other_member(sides, node.name)
    if target.sentinel and not sides.migration.primary:
        async with sides.visitor(sides.migration.url).connect(target.address, from_trusted=True) as contact:
            reply = contact.client and await optional(contact.client, "SENTINEL", "MASTER", target.name)
        entry, info = replies.flat_map(reply or []), sides.old.info
        # A Sentinel learns the ID of a restarted server within ten seconds.
        is_settled = int(info.get("uptime_in_seconds", 0)) * 1000 > int(entry.get("info-refresh", 0)) + 2000
        is_named = (
            entry.get("port") == str(sides.old_address.port) and entry.get("ip") == sides.old_address.host
        )
        if is_settled and is_named and entry.get("runid") not in ("", info.get("run_id", entry.get("runid"))):
            raise _other_member(sides, sides.old.name)


def _other_member(sides: OldSide, address: str) -> RefusedError:
    return RefusedError(
        tr("the old servers name this address, but it leads the deployment's host to another server"),
        where=address,
        next=tr("let the old servers announce addresses that hold on all hosts, and repeat the command"),
    )


async def require_same_from_proxies(sides: Sides) -> None:
    """Raises ``RefusedError`` if a proxy's host reaches another server. One that reaches none gets a warning elsewhere."""
    hosts = known_hosts(sides.deployment)
    others = [
        hosts[name]
        for name in sides.deployment.proxies.in_file
        if hosts.get(name, sides.via) is not sides.via
    ]
    if relay := sides.migration.relay:
        states = await asyncio.gather(*(relay_state(host, relay) for host in others))
        for host in (host for host, state in zip(others, states, strict=True) if not state):
            raise WireError(
                tr(
                    "{hosts} cannot reach the container through port {port} of its host",
                    hosts=host.name,
                    port=relay.port,
                ),
                where=str(relay.address),
                next=tr("check the security group, and repeat the command"),
            )
        return
    own = sides.old.info.get("run_id", "")
    for host, process in zip(
        others, await asyncio.gather(*(_process(sides, h) for h in others)), strict=True
    ):
        if process in (None, own) or (process and not await _is_one_process(sides)):
            continue
        raise RefusedError(
            tr(
                "this address leads to different servers on {proxy} and on {host}. Applications would use one server, "
                "and the keys would come from the other",
                proxy=host.name,
                host=sides.new_node.host,
            ),
            where=str(sides.old_address),
            next=tr(
                "give an address that means the same server on all hosts. For a container: {migrate}",
                migrate=Run("migrate", "docker://HOST/NAME").conditional,
            ),
        )


async def _process(sides: Sides, host: Host) -> str | None:
    """Returns the run ID; empty if that server refuses the old server's login, and ``None`` if no server answers."""
    try:
        async with primaries_at_url(
            sides.migration.url,
            sides.access,
            route=lambda ip, port: partial(host.connect, ip, port, timeout=_CONNECT_SECONDS),
            resolve=partial(resolve_on, host),
        ) as found:
            return found.nodes[0].info.get("run_id", "")
    except LoginError as error:
        return "" if error.reply.startswith(("WRONGPASS", "NOAUTH", "ERR invalid pass")) else None
    except WireError, RefusedError, HostError:
        return None


async def _is_one_process(sides: Sides) -> bool:
    own = sides.old.info.get("run_id")
    return all([await _process(sides, sides.new_host) == own for _ in range(_SAMPLES)])
