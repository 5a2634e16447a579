"""Observes a migration, including its old server. Changes nothing."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from dataclasses import replace
from functools import partial

from redkeep.errors import RedkeepError, RefusedError, ReplyError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address
from redkeep.model.typed.targets import parse_target
from redkeep.observe.visits import visitor_for
from redkeep.planning.derive import State
from redkeep.planning.migrate.facts import (
    CLOSED_COUNT,
    Facts,
    OldView,
    facts_of,
    facts_without_hosts,
    new_server,
)
from redkeep.planning.migrate.identity import identity
from redkeep.planning.migrate.latewrites import counters_of, late_writes
from redkeep.planning.migrate.record import Migration
from redkeep.planning.migrate.states import state_of
from redkeep.planning.migrate.texts import OTHER_SERVER, advice
from redkeep.run.migrate.storing import stored_access, stored_migration
from redkeep.run.session import Session
from redkeep.wire import replies
from redkeep.wire.client import Client, Opener, direct

_CONNECT_SECONDS = 5.0


def route_through(host: Host | None, ip: str, port: int, *, is_only_host: bool = False) -> Opener:
    """The old server might have a private address, which only the deployment's hosts can reach.

    A loopback address is accepted if it means the same server everywhere: the deployment's only host is this computer.
    """
    if host is None or host.is_local:
        return direct(ip, port)
    if is_loopback(ip) and not (is_only_host and is_this_computer(host)):
        raise RefusedError(
            tr("a loopback address means another server on each host"),
            where=f"{ip}:{port}",
            next=tr(
                "give the old server's network address, or docker://HOST/NAME. If it listens on no other, run Redkeep "
                "on the old server's host, with `hosts: [local]` and another `port` in the new deployment file"
            ),
        )
    return lambda: host.connect(ip, port, timeout=_CONNECT_SECONDS)


def is_this_computer(host: Host) -> bool:
    """A loopback address does not count, because its SSH port may be forwarded to another machine."""
    if host.is_local:
        return True
    ip = host.peer
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((ip, 9))  # sends nothing; the kernel only chooses the source address
        return not is_loopback(ip) and probe.getsockname()[0] == ip
    return False


async def view_of_old(client: Client) -> OldView:
    text, setting = await client.pipeline([("INFO",), ("CONFIG", "GET", "min-slaves-to-write")])
    if isinstance(text, ReplyError):
        raise text
    info, modules = replies.info(text), replies.info_modules(text)
    if info.get("role") == "slave":
        return OldView("replica", info, modules=modules)
    count = replies.text(setting[-1]) if isinstance(setting, list) and setting else ""
    return OldView(
        "fenced" if count.isdecimal() and int(count) >= CLOSED_COUNT else "primary", info, modules=modules
    )


async def folder_of(client: Client) -> str:
    """Returns the server's ``dir``, or an empty string if it does not say."""
    (reply,) = await client.pipeline([("CONFIG", "GET", "dir")])
    return replies.text(reply[-1]) if isinstance(reply, list) and reply else ""


def facts_in(state: State, migration: Migration, old: OldView) -> Facts:
    node = new_server(migration, state.desired, state.observed)
    return facts_of(migration, old, node, state.desired, state.observed, tls=state.tls.on)


async def migration_facts(deployment: Session, state: State) -> Facts | None:
    if not (migration := stored_migration(deployment)):
        return None
    node, hosts = new_server(migration, state.desired, state.observed), deployment.fleet.reachable_hosts
    old = OldView()
    # Only the new server's host is known to reach the old server.
    if node and node.host in hosts:
        with contextlib.suppress(RedkeepError, TimeoutError):
            async with asyncio.timeout(3 * _CONNECT_SECONDS):
                old = await _ask_old(
                    migration, hosts[node.host], is_only_host=len(deployment.spec.hosts) == 1
                )
    if old.info.get("run_id") in {view.run_id for view in state.observed.views.values()}:
        old = OldView()  # its DNS name has moved with the applications
    facts = facts_in(state, migration, old)
    if state_of(facts) != "both-writable":
        return facts
    # As --finish would find it. Of several old primaries only one was asked, so their writes are unknown.
    names = migration.mark.get("servers", ())
    now = dict.fromkeys(names, counters_of(old.info if len(names) == 1 else {}, old.calls))
    found = replace(facts.found, late_writes=late_writes(migration, {"servers": now}, blocked=False))
    return replace(facts, found=found)


async def _ask_old(migration: Migration, host: Host, *, is_only_host: bool) -> OldView:
    """A Sentinel that does not answer, or a refused login, says nothing about the old server."""
    target = parse_target(migration.primary or migration.url)
    with contextlib.ExitStack() as stack:
        visitor, address = visitor_for([target], stored_access(migration, stack)), target.address
        visitor.route = partial(route_through, host, is_only_host=is_only_host)
        if target.sentinel:
            async with visitor.connect(address, from_trusted=True) as sentinel:
                named = sentinel.client and await sentinel.client.call(
                    "SENTINEL", "GET-MASTER-ADDR-BY-NAME", target.name
                )
            if not named:
                return OldView()
            address = Address(replies.text(named[0]), int(named[1]))
            visitor.named |= {address}
        async with visitor.connect(address, from_trusted=True) as contact:
            if contact.client is None:
                return OldView("silent", failure=tr("the old server does not answer"))
            view = await view_of_old(contact.client)
            server = view.info, await folder_of(contact.client)
            has_failover = migration.has_sentinels or view.info.get("cluster_enabled") == "1"
            seen = [] if migration.relay else list(migration.seen.values())
            if identity(seen, [server], time.time(), has_failover=has_failover) == "other":
                return OldView("silent", failure=OTHER_SERVER)
            if view.role == "primary" and migration.mark:
                with contextlib.suppress(ReplyError):
                    stats = await contact.client.call("INFO", "commandstats")
                    view = replace(view, calls=replies.command_calls(stats))
            return view


def no_hosts_error(deployment: Session) -> RedkeepError:
    """Says that no host answers, and how a migration goes on without them."""
    error = deployment.fleet.none_reachable_error()
    if migration := stored_migration(deployment):
        facts = facts_without_hosts(migration, OldView())
        if state_of(facts) not in ("stale", "following", "cancelling"):
            error.next = advice(facts, first=error.next)
    return error
