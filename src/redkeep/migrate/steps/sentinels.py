"""Keeps the old server's Sentinels from failing over during a migration.

If a primary has become a replica, its Sentinels treat it as down after ``down-after-milliseconds``, and would promote
a second primary. So this timeout and the quorum are raised while the old server replicates from the new server.

The old Sentinels might use the same name for their primary as the new Sentinels. Then the old ones receive the hello
messages of the new ones through replication, send their clients to the new server, and list the new Sentinels as
peers. In this case, ``Migration.primary`` holds the old server's own URL.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping

from redkeep.errors import EngineError, ReplyError, WireError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.model.events import Note
from redkeep.model.topology import Address
from redkeep.model.typed.targets import parse_target
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.hostfiles.acl import HELLO
from redkeep.run.waiting import wait_for
from redkeep.wire import replies
from redkeep.wire.client import Client

#: 23 days. It cannot be much higher: Sentinels read the value from their configuration file as a 32-bit ``int``.
_DOWN_AFTER_MS = 2_000_000_000
_IMPOSSIBLE_QUORUM = 1_000_000
#: Seconds to wait until the old Sentinels have heard the new ones, which announce the primary every two seconds.
_REDIRECTION_S = 10


async def disable_failover(sides: Sides) -> None:
    """Keeps the old Sentinels from starting a failover, and stores their original settings.

    Raises ``WireError`` if a Sentinel is unreachable, because that Sentinel could still start a failover.
    """
    target = parse_target(sides.migration.url)
    if not target.sentinel:
        return
    name, original_settings = target.name, {}
    async for address, client in _each_sentinel(sides):
        config = await _sentinel_master(client, name)
        original_settings[str(address)] = f"{config['down-after-milliseconds']} {config['quorum']}"
    await sides.store(sentinels={**original_settings, **sides.migration.sentinels})
    async for _, client in _each_sentinel(sides):
        await client.call(
            "SENTINEL", "SET", name, "down-after-milliseconds", _DOWN_AFTER_MS, "quorum", _IMPOSSIBLE_QUORUM
        )
    if name == sides.deployment.spec.name and sides.state.desired.sentinels:
        await sides.store(primary=f"{'rediss' if sides.old_uses_tls else 'redis'}://{sides.old.name}")


async def enable_failover(sides: OldSide) -> None:
    """Restores the Sentinels' original timeout and quorum."""
    if not sides.migration.sentinels:
        return
    name = parse_target(sides.migration.url).name
    if sides.migration.primary:
        await _announce_old_primary(sides, name)
    async for address, client in _each_sentinel(sides):
        original_settings = sides.migration.sentinels.get(str(address))
        if original_settings:
            await _wait_for_primary_role(client, name, address)
            down_after, quorum = original_settings.split()
            await client.call(
                "SENTINEL", "SET", name, "down-after-milliseconds", down_after, "quorum", quorum
            )
    await sides.store(sentinels={}, primary="")


async def _wait_for_primary_role(client: Client, name: str, address: Address) -> None:
    """Waits until the Sentinel lists the old server as a primary. Until then, the original timeout causes a failover.

    A Sentinel reads the role every ten seconds.
    """

    async def is_listed_as_primary() -> bool:
        return (await _sentinel_master(client, name))["role-reported"] == "master"

    if not await wait_for(tr("all nodes to learn the new roles"), is_listed_as_primary, stalled_after=30):
        what = tr("a Sentinel still lists the old server as a replica, so its failover stays disabled")
        raise EngineError(what, where=str(address), next=tr("repeat the command"))


async def _announce_old_primary(sides: OldSide, name: str) -> None:
    """Points the old Sentinels back to the old server, and makes them forget the new Sentinels.

    Redkeep cannot edit their files. So it first sends a hello message with a higher epoch, as another Sentinel would
    after a failover. That is not documented, and a Sentinel that ignores it is set up anew.
    """

    async def read_from_all(field: str) -> list[int]:
        return [
            int((await _sentinel_master(client, name))[field]) async for _, client in _each_sentinel(sides)
        ]

    epoch, old = max(await read_from_all("config-epoch")) + 1, sides.old_address
    hello = f"{NOWHERE.host},{NOWHERE.port},{'0' * 40},{epoch},{name},{old.host},{old.port},{epoch}"
    async for _, client in _each_sentinel(sides):
        await client.pipeline([("PUBLISH", HELLO, hello)])
    await _monitor_anew(sides, name)
    async for _, client in _each_sentinel(sides):
        await client.call("SENTINEL", "RESET", name)

    async def found() -> bool:  # Sentinels announce themselves every two seconds
        peer_counts = await read_from_all("num-other-sentinels")
        return min(peer_counts) >= len(peer_counts) - 1

    if await wait_for(tr("the nodes to find each other"), found, stalled_after=30, poll=1):
        return
    raise WireError(
        tr("the old server's Sentinels do not find each other"), where=str(old), next=tr("repeat the command")
    )


async def _monitor_anew(sides: OldSide, name: str) -> None:
    """Makes the Sentinels that name another server monitor the old one, and leaves their failover disabled."""
    async with contextlib.AsyncExitStack() as stack:
        wrong = {}
        for address, primary in (await _named_primaries(sides, name)).items():
            if primary != sides.old_address:
                client = await stack.enter_async_context(_connected(sides, address))
                wrong[address] = client, await _sentinel_master(client, name)
        user, password = sides.access.user, sides.access.password
        # All at once, because one that still names the other server has the higher epoch.
        await asyncio.gather(
            *(
                client.all(_monitor_commands(name, sides.old_address, entry, user, password))
                for client, entry in wrong.values()
            )
        )
    if wrong:
        sides.warn(
            tr(
                "{sentinels} had to be set up anew for the old server. They now log in to it as this migration does, "
                "and have lost their scripts and renamed commands, if they had any",
                sentinels=listed(map(str, wrong)),
            )
        )
    for address, primary in (await _named_primaries(sides, name)).items():
        if primary != sides.old_address:
            what = tr("a Sentinel of the old server still names {primary} as the primary", primary=primary)
            raise EngineError(what, where=str(address), next=tr("repeat the command"))


def _monitor_commands(
    name: str, primary: Address, entry: Mapping[str, str], user: str, password: str
) -> list[tuple[str | int, ...]]:
    settings = {key: entry[key] for key in ("down-after-milliseconds", "failover-timeout", "parallel-syncs")}
    settings |= {key: value for key, value in (("auth-user", user), ("auth-pass", password)) if value}
    return [
        ("SENTINEL", "REMOVE", name),
        ("SENTINEL", "MONITOR", name, *primary, entry["quorum"]),
        *(("SENTINEL", "SET", name, key, value) for key, value in settings.items()),
    ]


async def _named_primaries(sides: OldSide, name: str) -> dict[Address, Address]:
    """Returns each old Sentinel with the server that it names."""
    entries = {
        address: await _sentinel_master(client, name) async for address, client in _each_sentinel(sides)
    }
    return {address: Address(entry["ip"], int(entry["port"])) for address, entry in entries.items()}


async def check_redirection(sides: Sides) -> None:
    """Warns if old Sentinels with the deployment's name keep sending their clients to the old server."""
    if not sides.migration.primary:
        return
    left: list[Address] = []

    async def redirected() -> bool:
        named = await _named_primaries(sides, sides.deployment.spec.name)
        left[:] = [sentinel for sentinel, primary in named.items() if primary == sides.old_address]
        return not left

    what = tr("the old Sentinels to name the new primary")
    async with sides.only_warn(tr("it is not known which server the old Sentinels name")):
        if not await wait_for(what, redirected, stalled_after=_REDIRECTION_S, poll=0.3):
            sides.warn(
                tr(
                    "{sentinels} still name the old server, which refuses writes. Give applications the addresses "
                    "of the new Sentinels now: {url}",
                    sentinels=listed(map(str, left)),
                    url=Run("url"),
                )
            )


async def remove_monitor(sides: OldSide) -> None:
    """Makes the old Sentinels stop monitoring the old server."""
    if not sides.migration.sentinels:
        return
    async for _, client in _each_sentinel(sides):
        with contextlib.suppress(ReplyError):  # already removed
            await client.call("SENTINEL", "REMOVE", parse_target(sides.migration.url).name)


async def warn_about_old_members(sides: Sides) -> None:
    """Names the Sentinels' other servers that accept writes, or might when they return, such as a failed primary.

    The Sentinels make such a server a replica only while the old server is a primary.
    """
    target = parse_target(sides.migration.url)
    if not target.sentinel:
        return
    members: list[dict[str, str]] = []
    async with sides.only_warn(tr("the old Sentinels' other servers were not checked")):
        async for _, client in _each_sentinel(sides):
            with contextlib.suppress(ReplyError):  # it does not monitor any more
                members += map(replies.flat_map, await client.call("SENTINEL", "SLAVES", target.name))
    own = {str(node.announced) for node in sides.state.desired.servers}
    problems = {}
    for member in members:
        if "disconnected" in member["flags"] or "s_down" in member["flags"]:
            problems[member["name"]] = tr("does not answer, and might accept writes when it returns")
        elif member["role-reported"] == "master":
            problems[member["name"]] = tr("is a primary, and accepts writes")
    for name in sorted(problems.keys() - own - {sides.old.name}):
        text = tr(
            "{name}, another server of the old Sentinels, {problem}. Such writes do not reach the deployment",
            name=name,
            problem=problems[name],
        )
        warning = tr(
            "warning: {text}: stop that server for good, or send it REPLICAOF 127.0.0.1 1", text=text
        )
        sides.emit(Note(warning))


async def _sentinel_master(client: Client, name: str) -> dict[str, str]:
    return replies.flat_map(await client.call("SENTINEL", "MASTER", name))


async def _each_sentinel(sides: OldSide) -> AsyncIterator[tuple[Address, Client]]:
    """Yields a connection to each old Sentinel.

    Normally the first Sentinel is asked for its peers. If its peers might include new Sentinels, the addresses that were
    stored earlier are used instead.
    """
    target = parse_target(sides.migration.url)
    stored = [parse_target(address).address for address in sides.migration.sentinels]
    addresses = stored if sides.migration.primary else [target.address]
    for address in addresses:
        async with _connected(sides, address) as client:
            if address == target.address and not sides.migration.primary:
                peers = map(replies.flat_map, await client.call("SENTINEL", "SENTINELS", target.name))
                addresses += [Address(peer["ip"], int(peer["port"])) for peer in peers]
            yield address, client


@contextlib.asynccontextmanager
async def _connected(sides: OldSide, address: Address) -> AsyncIterator[Client]:
    visitor = sides.visitor(sides.migration.url)
    visitor.named |= {address}  # allows sending the password to this address
    async with visitor.connect(address, from_trusted=True) as contact:
        if contact.client is None or contact.visit.login in ("refused", "withheld"):
            raise WireError(
                tr(
                    "a Sentinel of the old server does not answer: {detail}",
                    detail=contact.visit.detail or contact.visit.login_detail,
                ),
                where=str(address),
                next=tr("start that Sentinel, then try again")
                if sides.migration.primary
                else tr("start that Sentinel, or run SENTINEL RESET on the other Sentinels, then try again"),
            )
        yield contact.client
