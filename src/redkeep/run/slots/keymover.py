"""Moves the keys of migrating slots to the target, in batches of MIGRATE commands.

A connection sends one batch at a time, together with the query for the next keys: a longer pipeline would block
clients. The TIME commands before and after a batch measure how long the batch blocked the server. A batch covers a few
slots, with one MIGRATE per slot, as Cluster requires. If the round trip is slow, several connections send batches.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from redkeep.errors import EngineError, ReplyError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.run.fleet import Fleet
from redkeep.run.replication.blockedreaders import closing_commands
from redkeep.run.slots import duplicates
from redkeep.run.slots.largekeys import SCAN_LIMIT, LargeKey, filter_large_keys
from redkeep.run.slots.movestate import MoveState
from redkeep.run.slots.slotsizes import memory_text, more_memory
from redkeep.run.slots.throttle import Throttle
from redkeep.run.slots.transfer import COMMAND_TIMEOUT, Transfer, answers_within, wait_for_cluster_ok
from redkeep.wire import replies
from redkeep.wire.client import Client
from redkeep.wire.replies import seconds, text

#: Maximum number of slots, and so of MIGRATE commands, in a batch.
_SLOTS_PER_BATCH = 4
#: Timeout of one MIGRATE command. If the target hangs, a batch blocks the source for the sum of its timeouts.
_TIMEOUT_MS = 500
_TARGET_WAIT_SECONDS = 20.0
#: Maximum number of consecutive network errors, and of consecutive rounds in which no key moves.
_MAX_FAILURES = 5
#: Maximum number of connections. One connection is added for each ``_RTT_PER_CONNECTION`` seconds of round-trip time.
_MAX_CONNECTIONS, _RTT_PER_CONNECTION = 8, 0.005


class _SlotShare(NamedTuple):
    """The part of one slot that goes into a batch."""

    slot: int
    keys_to_move: int
    keys_left: int  # including ``keys_to_move``


@dataclass
class KeyMover:
    """Moves keys from one source to one target."""

    fleet: Fleet
    transfer: Transfer
    throttle: Throttle
    move_state: MoveState
    #: whether the source still owns the slots; if both nodes have a key, the owner's value is kept
    owner_is_source: bool = True
    _large_keys: dict[int, dict[bytes, LargeKey]] = field(default_factory=dict)
    _failures: int = 0
    #: whether the source has consumer groups that get UNBLOCKED when their stream moves; ``None`` until it was asked
    _unblocks: bool | None = None

    def move_separately(self, large_keys: Iterable[LargeKey]) -> None:
        """Keeps these keys out of the batches. They move one at a time."""
        for large in large_keys:
            self._large_keys.setdefault(large.slot, {})[large.key] = large

    async def move(self, counts: Mapping[int, int]) -> None:
        """Moves all keys of these slots. ``counts`` has the approximate number of keys in each slot."""
        left = {slot: count for slot, count in counts.items() if count}
        # Slots that were empty can have got a key before they were marked.
        left = left or await self.transfer.source.slots_with_keys(list(counts))
        keys_before, stalled_rounds = -1, 0
        if left and self._unblocks is None:
            info = replies.info(await self.transfer.source.client.call("INFO", "all"))
            waits = "cmdstat_xreadgroup" in info or info.get("blocked_clients") != "0"
            self._unblocks = waits and info.get("redis_version", "").startswith(
                "7.0."
            )  # others redirect them
        while left:
            await self._move_batches(left)
            for slot in left:
                for large in self._large_keys.get(slot, {}).values():
                    # The target does not answer while it loads the key, so allow ten times the estimated pause.
                    timeout_ms = int(max(2 * _TIMEOUT_MS, large.pause * 10_000))
                    command = self.transfer.migrate([large.key], timeout_ms=timeout_ms)
                    await self._migrate_alone(slot, [large.key], command, COMMAND_TIMEOUT + timeout_ms / 1000)
            left = await self.transfer.source.slots_with_keys(list(counts))
            stalled_rounds = stalled_rounds + 1 if sum(left.values()) == keys_before else 0
            keys_before = sum(left.values())
            if stalled_rounds > _MAX_FAILURES:
                raise EngineError(
                    tr("{count} keys could not be moved", count=keys_before),
                    where=self.transfer.source.name,
                    next=tr("run {check} for details", check=Run("check")),
                )

    async def _move_batches(self, left: Mapping[int, int]) -> None:
        queue = deque(sorted(left.items()))
        workers = 1 + min(_MAX_CONNECTIONS - 1, int(self.throttle.round_trip / _RTT_PER_CONNECTION))
        async with contextlib.AsyncExitStack() as stack:
            clients = [
                await stack.enter_async_context(await self.fleet.new_client(self.transfer.source.node))
                for _ in range(min(workers, len(queue)))
            ]
            try:
                async with asyncio.TaskGroup() as group:
                    for client in clients:
                        group.create_task(self._worker(client, queue))
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from None

    async def _worker(self, client: Client, queue: deque[tuple[int, int]]) -> None:
        """Moves batches until the queue is empty. Each entry of the queue is a slot and its number of keys."""
        batch: list[tuple[int, list[bytes]]] = []  # slots, each with the keys to move
        while queue or batch:
            next_shares = self._take_batch(queue)
            commands = [self.transfer.migrate(keys, timeout_ms=_TIMEOUT_MS) for _, keys in batch]
            queries = [
                ("CLUSTER", "GETKEYSINSLOT", slot, keys_to_move + len(self._large_keys.get(slot, ())))
                for slot, keys_to_move, _ in next_shares
            ]
            closing = await self._closing(client, [key for _, keys in batch for key in keys])
            results = await client.pipeline(
                [*closing, ("TIME",), *commands, ("TIME",), *queries], timeout=COMMAND_TIMEOUT
            )
            began, *answers = results[len(closing) :]
            moved, ended, listed = answers[: len(batch)], answers[len(batch)], answers[len(batch) + 1 :]
            if batch:
                blocked_seconds = seconds(ended) - seconds(began)
                self.throttle.record_batch(sum(len(keys) for _, keys in batch), blocked_seconds)
            for (slot, keys), answer in zip(batch, moved, strict=True):
                await self._handle_reply(slot, keys, answer)
            batch = await self._next_batch(next_shares, listed)
            if self.throttle.pause:
                await asyncio.sleep(self.throttle.pause)

    async def _closing(self, client: Client, keys: Sequence[bytes]) -> list[tuple[str, ...]]:
        """Returns the commands that close the readers of consumer groups, if one of the keys is a stream."""
        if self._unblocks and keys and b"stream" in await client.pipeline([("TYPE", key) for key in keys]):
            return await closing_commands(client, "xreadgroup")
        return []

    def _take_batch(self, queue: deque[tuple[int, int]]) -> list[_SlotShare]:
        """Takes the slots of one batch from the queue. The rest of a slot that does not fit stays in the queue."""
        taken: list[_SlotShare] = []
        room = self.throttle.batch_size
        while queue and room > 0 and len(taken) < _SLOTS_PER_BATCH:
            slot, count = queue.popleft()
            part = min(count, room)
            if taken and part < count // 2:  # prefer whole slots
                queue.appendleft((slot, count))
                break
            taken.append(_SlotShare(slot, part, count))
            room -= part
            if part < count:  # the batch is full
                queue.appendleft((slot, count - part))
        return taken

    async def _next_batch(
        self, next_shares: Sequence[_SlotShare], answers: Sequence[Any]
    ) -> list[tuple[int, list[bytes]]]:
        """Returns the keys in the ``answers`` to GETKEYSINSLOT, by slot. Large keys are set aside to move separately."""
        batch = []
        for (slot, _, keys_left), answer in zip(next_shares, answers, strict=True):
            if isinstance(answer, ReplyError):
                raise answer
            keys = [key for key in answer if key not in self._large_keys.get(slot, ())]
            if (
                keys_left > SCAN_LIMIT and keys
            ):  # the first search for large keys covered only SCAN_LIMIT keys
                self.move_separately(await filter_large_keys(self.transfer.source, slot, keys))
                keys = [key for key in keys if key not in self._large_keys.get(slot, ())]
            if keys:
                batch.append((slot, keys))
        return batch

    async def _migrate_alone(
        self, slot: int, keys: Sequence[bytes], command: Sequence[Any], timeout: float
    ) -> None:
        """Sends one MIGRATE command on a new connection, and waits ``timeout`` seconds for its reply."""
        async with await self.fleet.new_client(self.transfer.source.node, timeout=timeout) as client:
            *_, answer = await client.pipeline([*await self._closing(client, keys), command])
        await self._handle_reply(slot, keys, answer)

    async def _handle_reply(self, slot: int, keys: Sequence[bytes], answer: Any) -> None:
        """Handles MIGRATE's reply. If keys did not move, ``move`` finds them when it counts the keys again."""
        if not isinstance(answer, ReplyError):
            if text(answer) == "OK":
                self.move_state.moved_keys += len(keys)
                self._failures = 0
            return
        message = answer.what.partition("Target instance replied with error: ")[2] or answer.what
        if message.startswith("BUSYKEY"):
            await self._resolve_duplicates(slot, keys)
        elif message.startswith("OOM"):
            # The target checks its memory first, so it does not say that it has these keys already.
            if not await self._resolve_duplicates(slot, keys, target_full=True):
                raise EngineError(
                    tr("the keys do not fit (OOM): {memory}", memory=await memory_text(self.transfer.target)),
                    where=tr("hash slot {slot}, from {source}", slot=slot, source=self.transfer.source.name),
                    next=more_memory(),
                )
        elif message.startswith("CLUSTERDOWN"):
            await wait_for_cluster_ok(self.transfer.target)
        elif message.startswith("IOERR"):
            # The target might have stored the keys anyway. The next attempt then gets BUSYKEY.
            self._failures += 1
            if self._failures > _MAX_FAILURES or not await answers_within(
                self.fleet, self.transfer.target, seconds=_TARGET_WAIT_SECONDS
            ):
                raise EngineError(
                    tr(
                        "{target} no longer accepts keys ({message})",
                        target=self.transfer.target.name,
                        message=message,
                    ),
                    where=tr("from {source}", source=self.transfer.source.name),
                    next=tr("repair that server, then run the command again to continue"),
                )
        else:
            hints = (hint for prefix, hint in _hints().items() if message.startswith(prefix))
            raise EngineError(
                tr(
                    "{target} refuses keys: {message}",
                    target=self.transfer.target.name,
                    message=message[:200],
                ),
                where=tr("hash slot {slot}, from {source}", slot=slot, source=self.transfer.source.name),
                next=next(hints, tr("run the command again")),
            )

    async def _resolve_duplicates(
        self, slot: int, keys: Sequence[bytes], *, target_full: bool = False
    ) -> bool:
        """For keys that exist on both nodes, keeps the value on the slot's owner. Returns whether there were any.

        Fails if the owner has changed.
        """
        source, target = self.transfer.source, self.transfer.target
        on_both = await duplicates.existing_keys(source, await duplicates.existing_keys(target, keys))
        if not on_both:
            return False
        view = await source.view()
        source_owns_slot = any(slot in slot_range for slot_range in view.me.slots)
        if source_owns_slot != self.owner_is_source:
            raise EngineError(
                tr("the owner of hash slot {slot} changed during the move", slot=slot),
                where=source.name,
                next=tr("run the command again to continue with the new owners"),
            )
        if not self.owner_is_source:
            await duplicates.save(self.move_state, on_both, winner=target, loser=source)
            await duplicates.drop(source, on_both)
            return True
        await duplicates.save(self.move_state, on_both, winner=source, loser=target)
        if target_full:
            # REPLACE needs room for both values. A key that has left the source meanwhile is current on the target.
            await duplicates.drop(target, await duplicates.existing_keys(source, on_both), wait=True)
            return True
        command = self.transfer.migrate(on_both, timeout_ms=_TIMEOUT_MS * 10, replace=True)
        await self._migrate_alone(slot, on_both, command, COMMAND_TIMEOUT)
        return True


def _hints() -> dict[str, str]:
    """Beginning of the target's error message -> advice for the user."""
    return {
        "NOAUTH": tr("{apply} repairs the passwords", apply=Run("apply")),
        "WRONGPASS": tr("{apply} repairs the passwords", apply=Run("apply")),
        "NOPERM": tr("{apply} repairs the users", apply=Run("apply")),
        "MOVED": tr("the target does not expect these slots any more; run the command again"),
        "ERR DUMP payload version": tr(
            "the target is an older version than the source and cannot read its values"
        ),
    }
