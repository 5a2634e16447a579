"""The source and the target of a slot move: their connections, and the CLUSTER SETSLOT commands.

The order of the commands follows the Cluster specification ("Live reconfiguration"): IMPORTING on the target, MIGRATING
on the source, and finally NODE on the target, then on the source.

If the target takes a slot while the source still has keys in it, the source deletes those keys ("dirty slots" in
``clusterUpdateSlotsConfigWith``, cluster.c of Redis 6 and 7). So Redkeep first checks that the slot is empty on the
source. It stays empty, because no new keys can be created in a migrating slot.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Any

from redkeep.errors import EngineError, ReplyError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.slots import in_ranges
from redkeep.model.topology import ClusterView
from redkeep.model.values import Value
from redkeep.planning.desired import DesiredNode
from redkeep.run.fleet import Fleet
from redkeep.run.replication.blockedreaders import closing_commands
from redkeep.run.waiting import wait_for
from redkeep.wire.client import Client, Login
from redkeep.wire.replies import cluster_view, info, text

#: Timeout in seconds. It is long, because a slow MIGRATE blocks the server and delays other commands.
COMMAND_TIMEOUT = 60.0
#: Number of slots assigned per batch, and seconds between batches. The target broadcasts each assignment
#: (``clusterBroadcastPong`` in SETSLOT NODE), and every node then scans all slots: assigning 64 slots at once blocked
#: every node for 5 ms.
ASSIGN_BATCH = 8
ASSIGN_PAUSE = 0.002
#: Time to wait for ``cluster_state:ok`` on a target that has just joined or received its first slot.
CLUSTER_OK_TIMEOUT_S = 30.0


@dataclass
class MoveNode:
    """A source or target node, its ID, and a connection that only this move uses."""

    node: DesiredNode
    id: str
    client: Client

    @property
    def name(self) -> str:
        return self.node.name

    async def all(self, commands: Sequence[Sequence[Any]]) -> list[Any]:
        """Runs the commands in one pipeline. If one fails, raises ``ReplyError`` with the node's name."""
        try:
            return await self.client.all(commands, timeout=COMMAND_TIMEOUT)
        except ReplyError as error:
            error.where = self.name
            raise

    async def counts(self, slots: Sequence[int]) -> dict[int, int]:
        """Returns the number of keys that this node has in each slot, even if it does not own the slot."""
        answers = await self.all([("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots])
        return {slot: int(count) for slot, count in zip(slots, answers, strict=True)}

    async def slots_with_keys(self, slots: Sequence[int]) -> dict[int, int]:
        """Like ``counts``, without the empty slots."""
        return {slot: count for slot, count in (await self.counts(slots)).items() if count}

    async def view(self) -> ClusterView:
        return cluster_view(*await self.all([("CLUSTER", "NODES"), ("CLUSTER", "INFO")]))

    async def set_owner(self, owner: str, slots: Sequence[int]) -> None:
        """Tells this node that the node with the ID ``owner`` owns the slots.

        Skips the slots for which this node already has that owner, and the slots that it owns itself.

        A node ignores updates for slots that it imports (``clusterUpdateSlotsConfigWith``). So it must learn the
        owner before the import. Otherwise it can be left without an owner for these slots, and answer CLUSTERDOWN.
        """
        view = await self.view()
        skipped = {s for n in view.nodes if n.id == owner for s in in_ranges(n.slots)}
        skipped.update(in_ranges(view.me.slots))
        await self.all([("CLUSTER", "SETSLOT", s, "NODE", owner) for s in slots if s not in skipped])


class Transfer(Value):
    """The two nodes of a slot move."""

    source: MoveNode
    target: MoveNode
    #: how the source authenticates to the target
    login: Login | None

    def migrate(self, keys: Sequence[bytes], *, timeout_ms: int, replace: bool = False) -> tuple[Any, ...]:
        """Returns a MIGRATE command. That command blocks the source while it waits for the target, up to ``timeout_ms``."""
        host, port = self.target.node.announced
        auth = ("AUTH2", self.login.user, self.login.password) if self.login and self.login.password else ()
        options = ("REPLACE",) if replace else ()
        return ("MIGRATE", host, port, "", 0, timeout_ms, *options, *auth, "KEYS", *keys)

    async def mark(self, slots: Sequence[int]) -> None:
        """Marks the slots as importing and migrating. The source then redirects requests for missing keys to the target."""
        await self.target.set_owner(self.source.id, slots)
        await self.target.all([("CLUSTER", "SETSLOT", s, "IMPORTING", self.source.id) for s in slots])
        await self.source.all([("CLUSTER", "SETSLOT", s, "MIGRATING", self.target.id) for s in slots])

    async def assign(self, slots: Sequence[int]) -> None:
        """Assigns the slots to the target. Raises ``EngineError`` if the source still has keys, which would be lost."""
        if left := await self.source.slots_with_keys(slots):
            raise EngineError(
                tr(
                    "{count} keys in {slots} hash slots are still on the source",
                    count=sum(left.values()),
                    slots=len(left),
                ),
                where=self.source.name,
                next=tr("run the command again to continue"),
            )
        owned = (await self.source.view()).me.slots
        if owned and all(
            slot in slots for slot in in_ranges(owned)
        ):  # without a slot, it can become a replica
            await self.source.all(await closing_commands(self.source.client))
        commands = [("CLUSTER", "SETSLOT", slot, "NODE", self.target.id) for slot in slots]
        for start in range(0, len(commands), ASSIGN_BATCH):
            await self.target.all(commands[start : start + ASSIGN_BATCH])
            await asyncio.sleep(ASSIGN_PAUSE)
        for answer in await self.source.client.pipeline(commands, timeout=COMMAND_TIMEOUT):
            if isinstance(answer, ReplyError) and await self._source_is_primary():
                answer.where = self.source.name
                raise answer

    async def _source_is_primary(self) -> bool:
        """Whether the source is still a primary.

        A source that loses its last slot becomes a replica of the target, and might already be loading the target's data.
        """
        try:
            return (await self.source.view()).me.is_primary
        except ReplyError as error:
            if error.what.startswith("LOADING"):
                return False
            raise


@contextlib.asynccontextmanager
async def open_node(fleet: Fleet, node: DesiredNode) -> AsyncIterator[MoveNode]:
    async with await fleet.new_client(node) as client:
        move_node = MoveNode(node, text(await client.call("CLUSTER", "MYID")), client)
        try:
            yield move_node
        finally:
            move_node.client.close()  # ``answers_within`` might have replaced the first connection


async def wait_for_cluster_ok(target: MoveNode) -> None:
    """Waits for ``cluster_state:ok``. Until then, the target answers CLUSTERDOWN."""

    async def is_up() -> bool:
        return info(await target.client.call("CLUSTER", "INFO")).get("cluster_state") == "ok"

    what = tr("{node} to report the Cluster as up", node=target.name)
    if not await wait_for(what, is_up, stalled_after=CLUSTER_OK_TIMEOUT_S, must_answer=True):
        raise EngineError(
            tr(
                "{target} reports that the Cluster is down, and would refuse every key",
                target=target.name,
            ),
            where=target.node.host,
            next=tr(
                "run {status}, then {check}, to find the cause", status=Run("status"), check=Run("check")
            ),
        )


async def answers_within(fleet: Fleet, target: MoveNode, *, seconds: float) -> bool:
    """Returns whether the node answers within ``seconds``. Reconnects if necessary."""

    async def answers() -> bool:
        if target.client.closed:
            target.client = await fleet.new_client(target.node)
        await target.client.call("PING")
        return True

    return bool(
        await wait_for(
            tr("an answer from {node}", node=target.name), answers, stalled_after=seconds, poll=0.1
        )
    )
