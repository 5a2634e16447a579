"""Makes the old server refuse writes without a swap of roles, and proves that it does.

``min-replicas-to-write`` stops write commands. Before Redis 7.0, it does not stop the commands inside a script
(``luaRedisGenericCommand`` in scripting.c). So Redis 6 also takes the category @write from every user, and Redis 4 and 5
become a replica of an unused address. The latter is impossible in a Cluster, and would make Sentinels fail over.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Literal

from redkeep.errors import RedkeepError, RefusedError, ReplyError
from redkeep.keys.primaries import Primaries, Primary
from redkeep.messages import tr
from redkeep.migrate.control import REFUSE_WRITES, config_get
from redkeep.migrate.copy.failovers import require_old_replica
from redkeep.migrate.oldserver import optional, refusal_of, watching_sentinel, why_no_rewrite
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.result import Blocked
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.undo import UndoStep, remove_undo, undo_on_old_if_interrupted
from redkeep.model.engine.versions import Capability, Version
from redkeep.model.events import Note
from redkeep.model.topology import Address
from redkeep.model.typed.targets import parse_target
from redkeep.model.values import Value
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.hostfiles.acl import PROBE
from redkeep.planning.migrate.latewrites import TEST_COMMAND
from redkeep.run.replication.blockedreaders import closing_commands
from redkeep.wire import replies
from redkeep.wire.client import Arg, Client

_TEST_CALL = f"redis.call('{TEST_COMMAND}', KEYS[1], '+', '-')"
_TEST_FUNCTION = "redkeep_migrate_test"
_TEST_LIBRARY = (
    f"#!lua name={_TEST_FUNCTION}\n"
    f"redis.register_function('{_TEST_FUNCTION}', function(KEYS) return {_TEST_CALL} end)"
)
#: A replica needs these settings to refuse writes, and to answer reads without a primary.
_AS_REPLICA = {"slave-read-only": "yes", "slave-serve-stale-data": "yes"}
_PROMOTE = ("SLAVEOF", "NO", "ONE")


class Fence(Value):
    """How writes to the old server can be stopped."""

    #: setting -> the value that blocks writes; empty if the server does not allow these settings
    settings: Mapping[str, str]
    #: what stops scripts: the settings alone, the users' permissions, the role of a replica, or nothing
    scripts: Literal["settings", "users", "role", ""] = ""

    @property
    def blocks(self) -> Blocked:
        return "none" if not self.settings else "all" if self.scripts else "commands"


async def choose_fence(sides: Sides) -> Fence:
    """Finds out what the old server allows. Leaves it as it was."""
    old, settings = sides.old, REFUSE_WRITES
    if not old.engine.supports(Capability.REPLICA_NAMES):
        settings = {name.replace("replicas", "slaves"): value for name, value in settings.items()}
    current: dict[str, str] = {}
    with contextlib.suppress(ReplyError, ValueError):
        current = await config_get(old.client, settings)
    if current.keys() != settings.keys():
        return Fence({})
    # Some proxies answer CONFIG SET with OK, and ignore it. So change the lag for a moment, and read it back.
    name, lag = next(iter(current.items()))
    other = str(int(lag) + 1)
    test = [("CONFIG", "SET", name, other), ("CONFIG", "GET", name), ("CONFIG", "SET", name, lag)]
    if (await old.client.pipeline(test))[1] != [name.encode(), other.encode()]:
        return Fence({})
    if old.engine.version >= Version(7):
        return Fence(settings, "settings")
    if old.engine.version >= Version(6) and await optional(old.client, "ACL", "LIST"):
        return Fence(settings, "users")
    if sides.old_primaries.cluster or await watching_sentinel(old):
        return Fence(settings)
    if await refusal_of(old.client, [_PROMOTE]):
        return Fence(settings)
    return Fence(settings | _AS_REPLICA, "role")


async def stop_writes(sides: Sides, fence: Fence, *, undo: bool) -> Blocked:
    """Sets the fence on all old servers, and returns what it is proven to block. A restart lifts it until ``save_fence``.

    ``undo`` is for a cutover: a host lifts the fence if Redkeep ends before ``cancel_undo``, and a promoted replica
    raises ``RefusedError``.
    """
    if not fence.settings:
        return await blocked_writes(sides)
    primaries = {parse_target(node.name).address for node in sides.old_primaries.nodes}
    commands: dict[Address, list[Sequence[str]]] = {}
    reverts: dict[str, list[Sequence[str]]] = {}
    async for address, client in _each_old_server(sides, warn=True):
        commands[address] = [("CONFIG", "SET", *pair) for pair in fence.settings.items()]
        if fence.scripts == "users":
            # user NAME on #HASH ~* +@all -keys: the rules begin with +@all or -@all, so they replace all others.
            users = [replies.text(line).split() for line in await client.call("ACL", "LIST")]
            commands[address] += [("ACL", "SETUSER", words[1], "-@write") for words in users]
            reverts[str(address)] = [
                ("ACL", "SETUSER", name, *(rule for rule in rules if rule[0] in "+-"))
                for _, name, *rules in users
            ]
        elif fence.scripts == "role" and address in primaries:
            commands[address].append(("SLAVEOF", NOWHERE.host, str(NOWHERE.port)))
            reverts[str(address)] = [_PROMOTE]
    # After an interruption, the servers might still be fenced. So the stored values count, not the current ones.
    original = {**await config_get(sides.old.client, fence.settings), **sides.migration.settings}
    await sides.store(settings=original, reverts={**reverts, **sides.migration.reverts})
    if undo:
        steps: list[UndoStep] = [(a, command) for a in commands for command in _reverts(sides, a)]
        await undo_on_old_if_interrupted(sides, steps)
    functions_blocked = all([await _blocks_functions(sides, fence, n) for n in sides.old_primaries.nodes])
    async for address, client in _each_old_server(sides):
        closing = await closing_commands(client) if fence.scripts == "role" else []
        await client.all([*closing, *commands.get(address, [])])
        if undo and address not in primaries:
            await require_old_replica(sides, str(address), client)
    blocked = await blocked_writes(sides)
    return "commands" if blocked == "all" and not functions_blocked else blocked


async def blocked_writes(sides: OldSide) -> Blocked:
    """Tries to write to each old primary, with a command and with a script. The writes change no key."""
    # A missing permission of Redkeep's user says nothing about other users, unless the fence took it from all.
    by_users = any(command[0] == "ACL" for each in sides.migration.reverts.values() for command in each)
    refusals = ("NOREPLICAS", "READONLY", *(("NOPERM", "can't run this command") if by_users else ()))
    blocked: Blocked = "all"
    for node in sides.old_primaries.nodes:
        key = _test_key(sides.old_primaries, node)
        tests: list[Sequence[Arg]] = [(TEST_COMMAND, key, "+", "-"), ("EVAL", f"return {_TEST_CALL}", 1, key)]
        command, script = [
            a.what if isinstance(a, ReplyError) else "" for a in await node.client.pipeline(tests)
        ]
        # Another error, such as MISCONF, hides whether the write would be refused.
        if command and not any(word in command for word in refusals):
            fenced = await _blocked_by_settings(node, by_users=by_users)
            if fenced == "none":
                return fenced
            blocked = fenced if blocked == "all" else blocked
            continue
        if not command:
            return "none"
        # Where Redkeep may not run scripts, the version and the role show whether they are refused.
        implied = script and ("READONLY" in command or node.engine.version >= Version(7))
        if not implied and not any(word in script for word in refusals):
            blocked = "commands"
    return blocked


async def _blocked_by_settings(node: Primary, *, by_users: bool) -> Blocked:
    """What the server's role and settings block, for a server on which that cannot be tried."""
    config = replies.flat_map(await optional(node.client, "CONFIG", "GET", "*slave*") or [])
    is_replica = replies.info(await node.client.call("INFO", "replication")).get("role") == "slave"
    if is_replica:
        return "all" if config.get("slave-read-only") == "yes" else "none"
    if config.get("min-slaves-to-write") != REFUSE_WRITES["min-replicas-to-write"]:
        return "none"
    return "all" if by_users or node.engine.version >= Version(7) else "commands"


async def _blocks_functions(sides: Sides, fence: Fence, node: Primary) -> bool:
    """Whether a function cannot write behind the fence.

    A fenced server loads and deletes no function. So one transaction loads it, calls it behind the fence, and undoes both.
    """
    if fence.scripts != "settings" or await optional(node.client, "MULTI") is None:
        return True
    call = ("FCALL", _TEST_FUNCTION, 1, _test_key(sides.old_primaries, node))
    before = [("FUNCTION", "LOAD", _TEST_LIBRARY), *(("CONFIG", "SET", *p) for p in fence.settings.items())]
    after = [("CONFIG", "SET", *pair) for pair in sides.migration.settings.items()]
    commands = [*before, call, *after, ("FUNCTION", "DELETE", _TEST_FUNCTION), ("EXEC",)]
    answers = (await node.client.pipeline(commands))[-1]
    # The transaction is refused if the server has no functions for this user, or if it already refuses writes.
    return not isinstance(answers, list) or isinstance(answers[len(before)], ReplyError)


def _test_key(primaries: Primaries, node: Primary) -> bytes:
    keys = (f"{PROBE}:{number}".encode() for number in itertools.count())
    return next(key for key in keys if primaries.node_of(key) is node)


async def save_fence(sides: Sides) -> None:
    """Writes the fence to the old servers' files. A failure is only a warning."""
    if not sides.migration.settings:
        return
    try:
        unsaved = [str(address) async for address, c in _each_old_server(sides) if not await _save(sides, c)]
    except RedkeepError as error:
        unsaved = [error.where]
    if unsaved:
        text = tr(
            "{nodes} cannot save its configuration: after a restart, it accepts writes again",
            nodes=sides.migration.source if sides.migration.relay else ", ".join(unsaved),
        )
        sides.emit(Note(tr("warning: {text}", text=text)))


async def allow_writes(sides: Sides) -> None:
    """Undoes a cutover by copy that is not complete."""
    await lift_fence(sides)
    await remove_undo(sides)
    await sides.settle("following", settings={}, reverts={}, old_replicas=[])


async def lift_fence(sides: OldSide) -> None:
    if sides.migration.settings:
        async for address, client in _each_old_server(sides):
            await client.all(_reverts(sides, address))
            if not await _save(sides, client):
                sides.warn(
                    tr(
                        "{node} cannot save its configuration: if its file has the block, a restart stops writes again",
                        node=address,
                    )
                )


def _reverts(sides: OldSide, address: Address) -> list[Sequence[str]]:
    settings = [("CONFIG", "SET", *pair) for pair in sides.migration.settings.items()]
    return [*sides.migration.reverts.get(str(address), ()), *settings]


async def _save(sides: OldSide, client: Client) -> bool:
    if sides.migration.reverts:
        await optional(client, "ACL", "SAVE")  # without an ACL file, CONFIG REWRITE saves the users
    if await why_no_rewrite(client, fenced_users=bool(sides.migration.reverts)):
        return False
    return await optional(client, "CONFIG", "REWRITE") is not None


async def _each_old_server(sides: OldSide, *, warn: bool = False) -> AsyncIterator[tuple[Address, Client]]:
    """Yields connections to the old primaries, and then to their replicas, which a failover can promote."""
    replicas = []
    for node in sides.old_primaries.nodes:
        info = replies.info(await optional(node.client, "INFO", "replication") or b"")
        replicas += [line.address for line in replies.replica_lines(info)]
        yield parse_target(node.name).address, node.client
    # A primary that becomes a replica disconnects its own replicas, so remember them.
    names = list(dict.fromkeys([*map(str, replicas), *sides.migration.old_replicas]))
    if warn:
        await sides.store(old_replicas=names)
    visitor = sides.visitor(sides.migration.url)
    primaries = {node.name for node in sides.old_primaries.nodes}
    for address in (parse_target(name).address for name in names if name not in primaries):
        visitor.named |= {address}  # allows sending the password to this address
        with contextlib.suppress(RefusedError):  # raised for a loopback address of another host
            async with visitor.connect(address, from_trusted=True) as contact:
                if contact.client and contact.visit.login not in ("refused", "withheld"):
                    yield address, contact.client
                    continue
        if warn:
            warning = tr(
                "warning: cannot log in to the old replica {address}; if promoted, it accepts writes",
                address=address,
            )
            sides.emit(Note(warning))
