"""Learns from running servers which keys change, with CLIENT TRACKING in its broadcasting mode (tracking.c).

That mode needs no setting and no replication, so many managed services allow it. It reports the name of each key that
is written, expires or is evicted, but not its database. It does not report everything, so the servers' command
statistics are watched too. Whenever a change might have gone unnoticed, ``MissedChanges`` is raised.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Collection
from dataclasses import dataclass, field

from redkeep.errors import ReplyError, WireError
from redkeep.keys.primaries import Primaries, Primary
from redkeep.messages import tr
from redkeep.migrate.oldserver import optional
from redkeep.model.engine.commands import command_categories
from redkeep.model.engine.versions import Capability
from redkeep.tasks import in_background
from redkeep.wire import replies
from redkeep.wire.client import Client

_CHANNEL = b"__redis__:invalidate"
#: Commands that can change keys without a report. ``tests/live/everykind/test_following.py`` tries every write command.
_UNREPORTED = frozenset(
    {
        *("swapdb", "xsetid", "xcfgset", "xidmprecord", "arseek", "pfdebug", "debug", "replicaof", "slaveof"),
        *("cluster|flushslot", "cluster|reset", "trimslots"),
    }
)
#: Commands that change a stream's consumer groups without a report. Before 7.0, XGROUP is counted without subcommand.
_CREATE_GROUPS = frozenset({"xgroup", "xgroup|create"})
_USE_GROUPS = _CREATE_GROUPS | {
    *("xreadgroup", "xack", "xackdel", "xnack", "xdelex", "xclaim", "xautoclaim"),
    *("xgroup|setid", "xgroup|destroy", "xgroup|createconsumer", "xgroup|delconsumer"),
}
#: The maximum number of names that wait to be taken. A million short names need about 100 MB.
_MAX_NAMES = 1_000_000
#: How long a server may send nothing on the listening connection after a PING.
_SILENCE_SECONDS = 3.0


class MissedChanges(Exception):
    """Keys might have changed without a report. The message is a clause that says why."""


@dataclass
class Changes:
    #: the names of the changed keys, in any database
    keys: set[bytes] = field(default_factory=set)
    #: whether the consumer groups of any stream might have changed
    groups_used: bool = False
    #: whether a stream might have got its first consumer group
    groups_created: bool = False


@contextlib.asynccontextmanager
async def watch_changes(
    side: Primaries, listeners: Primaries, *, own_commands: Collection[str] = ()
) -> AsyncIterator[ChangeFeed]:
    """Starts to collect changes. ``listeners`` are other connections to the same servers, which are then of no other use.

    ``own_commands`` are used by the caller, and only on keys whose changes are reported in another way.

    Raises ``MissedChanges`` if the servers cannot report changes.
    """
    await side.refresh()
    by_process = {node.info.get("run_id"): node.client for node in listeners.nodes}
    feed = ChangeFeed(side)
    for node in side.nodes:
        # From the same version on, CLIENT LIST shows where reports go, and the statistics count failed calls.
        if not node.engine.supports(Capability.PAUSE_WRITES):
            raise MissedChanges(tr("{engine} does not report which keys change", engine=node.engine.name))
        if not node.info.get("run_id") or node.info["run_id"] not in by_process:
            raise MissedChanges(tr("INFO of {node} does not identify one server process", node=node.name))
        server = _Server(node, by_process[node.info["run_id"]], feed.changes, own_commands)
        await server.subscribe()
        feed.servers.append(server)
    async with in_background(*(server.listen() for server in feed.servers)):
        yield feed


class ChangeFeed:
    """The changes of all primaries of one side."""

    def __init__(self, side: Primaries) -> None:
        self._side = side
        self.servers: list[_Server] = []
        self.changes = Changes()

    async def take(self) -> Changes:
        """Returns all changes since the last call, or since the start, and refreshes the side's INFO.

        Each write that was acknowledged before this call is included. Raises ``MissedChanges``.
        """
        if [id(node) for node in self._side.nodes] != [id(server.node) for server in self.servers]:
            raise MissedChanges(tr("the primaries of {side} have changed", side=self._side.title))
        for outcome in await asyncio.gather(*(s.catch_up() for s in self.servers), return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
        taken = Changes(self.changes.keys, self.changes.groups_used, self.changes.groups_created)
        self.changes.keys, self.changes.groups_used, self.changes.groups_created = set(), False, False
        await self._side.refresh()  # after the reports, so that it lists the database of each reported key
        for server in self.servers:
            server.check_identity()
        return taken

    def calls_since_start(self, command: str) -> int:
        """The number of calls on the watched servers, as of the last ``take``."""
        return sum(s.calls.get(command, 0) - s.first_calls.get(command, 0) for s in self.servers)


class _Server:
    """One primary: the connection on which it reports changes, and its state at the last look."""

    def __init__(
        self, node: Primary, listener: Client, changes: Changes, own_commands: Collection[str]
    ) -> None:
        self._unreported = _UNREPORTED - set(own_commands)
        self.node, self._listener, self._changes = node, listener, changes
        self._identity = (node.info["run_id"], node.info.get("role"))
        #: command -> the number of its calls
        self.first_calls: dict[str, int] = {}
        self.calls: dict[str, int] = {}
        self._created_groups = 0
        self._slots: object = None
        self._pings = itertools.count()
        self._last_pong = b""
        self._received = asyncio.Event()
        self._failure = ""

    async def subscribe(self) -> None:
        name = self.node.name
        try:
            number = await self._listener.call("CLIENT", "ID")
            if not isinstance(number, int):
                raise MissedChanges(tr("{node} has no CLIENT ID", node=name))
            # RESP2 carries reports only as Pub/Sub messages. The tracking connection itself subscribes to them.
            await self._listener.call("CLIENT", "TRACKING", "ON", "REDIRECT", number, "BCAST")
            await self._listener.call("SUBSCRIBE", _CHANNEL)
            # A proxy might answer OK and do nothing. The flags mean: subscriber, tracking, broadcasting.
            entry = replies.client_fields(
                replies.text(await self.node.client.call("CLIENT", "LIST", "ID", number)).strip()
            )
        except WireError as error:
            raise MissedChanges(
                tr("{node} does not allow CLIENT TRACKING ({reason})", node=name, reason=error.what[:80])
            ) from None
        if not set("PtB") <= set(entry.get("flags", "")) or entry.get("redir") != str(number):
            raise MissedChanges(
                tr("{node} accepts CLIENT TRACKING, but does not list the tracking connection", node=name)
            )
        self.calls, self._created_groups = await self._statistics()
        self.first_calls, self._slots = self.calls, await self._own_slots()

    async def listen(self) -> None:
        try:
            while not self._failure:
                match await self._listener.message(timeout=3600):
                    case [b"message", _, list(keys)]:
                        self._changes.keys.update(keys)
                        if len(self._changes.keys) > _MAX_NAMES:
                            self._failure = tr(
                                "more than {count:,} changed keys were waiting", count=_MAX_NAMES
                            )
                    case [b"message", _, None]:
                        self._failure = tr("a database of {node} was flushed", node=self.node.name)
                    case [b"pong", bytes(token)]:
                        self._last_pong = token
                    case None:
                        continue
                    case _:
                        self._failure = tr(
                            "{node} sent something other than a report of changes", node=self.node.name
                        )
                self._received.set()
        except WireError:
            self._failure = tr("the connection on which {node} reports changes was lost", node=self.node.name)
        self._listener.close()
        self._received.set()

    async def catch_up(self) -> None:
        """Waits until all earlier changes are recorded."""
        await self._check_statistics()
        if await self._own_slots() != self._slots:
            raise MissedChanges(tr("hash slots of {node} have moved", node=self.node.name))
        # A server sends its reports at the end of a cycle of its event loop, after the replies of that cycle (beforeSleep
        # in server.c). So only the second PONG is sure to follow them.
        await self._ping()
        await self._ping()

    async def _ping(self) -> None:
        token = b"%d" % next(self._pings)
        try:
            if not self._failure:
                await self._listener.send("PING", token)
            while self._last_pong != token and not self._failure:
                self._received.clear()
                try:
                    await asyncio.wait_for(self._received.wait(), _SILENCE_SECONDS)
                except TimeoutError:  # the whole server might be busy, so wait again once it answers
                    await self.node.client.call("PING")
                    await asyncio.wait_for(self._received.wait(), _SILENCE_SECONDS)
        except WireError, TimeoutError:
            self._failure = self._failure or tr("{node} has stopped reporting changes", node=self.node.name)
        if self._failure:
            raise MissedChanges(self._failure)

    def check_identity(self) -> None:
        info = self.node.info
        if (info.get("run_id"), info.get("role")) != self._identity:
            raise MissedChanges(tr("{node} is another process, or has another role", node=self.node.name))

    async def _statistics(self) -> tuple[dict[str, int], int]:
        """Returns command -> calls, and the number of groups created. Many clients try that at each start, and fail."""
        lines = replies.info(await optional(self.node.client, "INFO", "commandstats") or b"")
        calls, created = {}, 0
        for line, text in lines.items():
            name, fields = line.removeprefix("cmdstat_").lower(), replies.info_fields(text)
            if line.startswith("cmdstat_") and fields.get("calls", "").isdecimal():
                calls[name] = int(fields["calls"])
                if name in _CREATE_GROUPS:
                    created += calls[name] - int(fields.get("failed_calls", 0))
        if not calls.get("subscribe"):  # Redkeep has called it
            raise MissedChanges(
                tr("{node} has no command statistics, or they were reset", node=self.node.name)
            )
        return calls, created

    async def _check_statistics(self) -> None:
        calls, created = await self._statistics()
        if any(calls.get(name, 0) < count for name, count in self.calls.items()):
            raise MissedChanges(tr("the command statistics of {node} were reset", node=self.node.name))
        used = {name for name, count in calls.items() if count > self.calls.get(name, 0)}
        for name in sorted(used):
            if name in self._unreported or await self._is_unknown_write(name):
                command = name.replace("|", " ").upper()
                raise MissedChanges(
                    tr(
                        "{node} ran {command}, which does not report the keys that it changes",
                        node=self.node.name,
                        command=command,
                    )
                )
        # A blocked XREADGROUP has created its consumer, but is counted only when it returns.
        blocked = self.node.info.get("blocked_clients") != "0"
        self._changes.groups_used |= blocked or bool(used & _USE_GROUPS)
        self._changes.groups_created |= created != self._created_groups
        self.calls, self._created_groups = calls, created

    async def _is_unknown_write(self, name: str) -> bool:
        """A module decides itself whether its commands report changes, and a later engine might have new commands."""
        known = command_categories()
        if name in known or name.partition("|")[0] in known or any(k.startswith(f"{name}|") for k in known):
            return False
        match await optional(self.node.client, "COMMAND", "INFO", name):
            case [[_, _, list(flags), *_]]:
                return b"write" in flags
        return True

    async def _own_slots(self) -> object:
        """An atomic move of hash slots reports no keys, but raises the epoch."""
        if self.node.info.get("cluster_enabled") != "1":
            return None
        try:
            lines = replies.cluster_nodes(await self.node.client.call("CLUSTER", "NODES"))
        except ReplyError as error:
            raise MissedChanges(
                tr("{node} does not list its hash slots ({reason})", node=self.node.name, reason=error.what)
            ) from None
        return [(n.slots, n.config_epoch, n.migrating, n.importing) for n in lines if "myself" in n.flags]
