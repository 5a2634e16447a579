"""Makes the keys of the deployment equal to those of the old server, and keeps track of those that change afterwards.

A key counts as equal if it was compared after the last change that either side has reported for it (``changes.py``).
One *pass* compares all keys. From then on, a *round* handles only the reported keys, so its duration depends on the rate
of writes. Without reports, only another pass can make the sides equal.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple

from redkeep.errors import RefusedError, ReplyError
from redkeep.keys.comparing import CompareResult, Difference, common_features, compare, unconfirmed_keys
from redkeep.keys.copying import copy, copy_described, copy_functions
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.scanning import BATCH_KEYS, for_each_batch
from redkeep.keys.values import KeyInfo, key_infos
from redkeep.messages import tr
from redkeep.migrate.control import kept_alive
from redkeep.migrate.copy.changes import ChangeFeed, MissedChanges, watch_changes
from redkeep.migrate.copy.verify import compare_all, copy_again, diff_keys
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Note, Waiting
from redkeep.planning.migrate.facts import TIMES_IN_COPY

#: Opens new connections to the primaries of one side.
Connect = Callable[[], AbstractAsyncContextManager[Primaries]]

#: The number of passes that try to follow changes. A database that is flushed every minute would never let one end.
_MAX_PASSES = 2
#: The number of rounds in which the sides must become equal once writes have stopped.
_MAX_LAST_ROUNDS = 5
#: Rounds that catch up end when one is this short, or has more than this share of the duration of the one before.
_SHORT_ROUND_SECONDS, _SHRINKING = 0.05, 0.7
#: A round that takes this long shows its progress. It falls behind if it has this many times the keys of the one before.
_LONG_ROUND_SECONDS, _GROWING = 1.0, 1.1
#: Between two rounds in the background. A key that is written many times meanwhile is copied once.
_REST_SECONDS = 0.2
#: Without PEXPIRETIME, an expiry is known only this exactly.
_EXPIRY_ERROR_MS = 50
#: A key that has expired only in the deployment is no difference, if it expires on the old server within this time.
_CLOCK_TOLERANCE_MS = 2000


class Update(NamedTuple):
    result: CompareResult
    #: how long it would take to make the sides equal if writes stopped now
    seconds: float
    #: whether the last round was long, and had to copy more keys than the one before
    falls_behind: bool = False


@contextlib.asynccontextmanager
async def open_mirror(old: Connect, new: Connect, emit: Emit, *, accept_loss: bool) -> AsyncIterator[Mirror]:
    async with old() as source, new() as target, kept_alive(lambda: (source, target)):
        mirror = Mirror((source, target), (old, new), emit, accept_loss=accept_loss)
        try:
            yield mirror
        finally:
            await mirror.stop_watching()


class Mirror:
    """Created by ``open_mirror``. Only one of its methods may run at a time."""

    def __init__(
        self,
        sides: tuple[Primaries, Primaries],
        connect: tuple[Connect, Connect],
        emit: Emit,
        *,
        accept_loss: bool,
    ) -> None:
        self.source, self.target = sides
        self._connect, self._emit, self._accept_loss = connect, emit, accept_loss
        self._listeners = contextlib.AsyncExitStack()
        #: the changes of the source and of the target; empty unless a pass has begun and nothing was missed since
        self._feeds: list[ChangeFeed] = []
        self._passes_left = _MAX_PASSES
        self._shown_rounds = 0
        #: the names that the next round compares
        self._suspects: set[bytes] = set()
        #: the names of changed large keys, which rounds in the background leave alone
        self._large: set[bytes] = set()
        #: the names of streams with consumer groups, whose changes are not reported key by key
        self._grouped: set[bytes] = set()
        self._groups_used = self._groups_created = False

    @property
    def follows(self) -> bool:
        """Whether all keys were compared, and all later changes are known."""
        return bool(self._feeds)

    async def fill(self) -> None:
        """Copies and compares each batch in one go, if the target is nearly empty. ``update`` then only catches up.

        This is faster than a copy and a pass. But a write of another client to the target can go unnoticed meanwhile,
        so ``copy_changes`` must not rely on it.
        """
        await asyncio.gather(self.source.refresh(), self.target.refresh())
        if _count(self.target) > BATCH_KEYS:
            return
        compared = 0

        async def suspect(_: Primary, keys: list[bytes]) -> None:
            self._suspects.update(keys)

        async def compare_batch(node: Primary, keys: list[bytes], infos: list[KeyInfo | None]) -> None:
            nonlocal compared
            compared += len(keys)
            features = common_features(self.source, self.target)
            self._suspects.update(await unconfirmed_keys(node, self.target, keys, features, infos))
            await self._note_groups(node, [info.key for info in infos if info and info.kind == "stream"])

        try:
            in_source = await self._watch(self.source)
            for database in self.target.databases:
                await self.target.select(database)
                await for_each_batch(self.target, suspect)
            await copy(self.source, self.target, then=compare_batch, emit=self._emit)
            await self._copy_functions()
            self._feeds = [in_source, await self._watch(self.target)]
            await self._round(small_only=True)
            await self._require_one_server(compared)
        except MissedChanges as missed:
            # Unless the following has begun, ``update`` meets the same cause, and names it.
            await (self.give_up(missed) if self.follows else self.stop_watching())

    async def update(self) -> Update:
        """Copies all keys that are missing or differ, while applications write."""
        await asyncio.gather(self.source.refresh(), self.target.refresh())
        # Otherwise an earlier run has copied most keys.
        if not self.follows and _count(self.target) < _count(self.source) / 2:
            await copy(self.source, self.target, emit=self._emit)
        while self.follows or self._passes_left:
            try:
                if not self.follows:
                    await self._watch_and_compare()
                return await self._catch_up()
            except MissedChanges as missed:
                await self.give_up(missed)
        started = time.monotonic()
        return Update(await self.copy_differences(), time.monotonic() - started)

    async def give_up(self, missed: MissedChanges) -> None:
        """Ends the following. Raises ``RefusedError`` if another pass would delete most of the copy."""
        if not self.follows:
            self._passes_left = 0
            note = tr(
                "Redkeep cannot follow changes, so the cut-over compares all keys: {reason}.", reason=missed
            )
            self._emit(Note(note))
            return
        await self.stop_watching()
        await asyncio.gather(self.source.refresh(), self.target.refresh())
        left, copied = _count(self.source), _count(self.target)
        if left * TIMES_IN_COPY < copied and not self._accept_loss:
            raise RefusedError(
                tr(
                    "the old server has only {left:,} keys left, and the copy has {copied:,}",
                    left=left,
                    copied=copied,
                ),
                where=self.source.title,
                next=tr(
                    "to keep the copy and make it the primary: {finish}. To go on with what the old server has "
                    "now, add --accept-loss",
                    finish=Run("migrate", "--finish").conditional,
                ),
            )
        self._emit(Note(tr("All keys are compared again, because {reason}.", reason=missed)))

    async def stop_watching(self) -> None:
        self._feeds = []
        await self._listeners.aclose()

    async def copy_differences(self) -> CompareResult:
        """Compares all keys, and copies those that differ. Needs no reports. Returns the remaining differences."""
        await self._copy_functions()
        return await compare_all(self.source, self.target, self._emit, copy_again)

    async def copy_changes(
        self, in_vain: Callable[[], Awaitable[bool]] | None = None
    ) -> CompareResult | None:
        """Like ``copy_differences`` once writes have stopped, for the reported keys only. Raises ``MissedChanges``.

        Returns ``None`` as soon as ``in_vain`` says that writes go on, because each round could then be longer.
        """
        await self._copy_functions()
        await self._round()
        for _ in range(_MAX_LAST_ROUNDS):
            if in_vain and await in_vain():
                return None
            if not (differences := await self._round(compare_first=True)):
                break
        return self._result(differences)

    async def check_counts(self) -> None:
        """A test of ``copy_changes`` that does not rely on reports. Raises ``MissedChanges``.

        The source's INFO must be from a moment without writes.
        """
        await self.target.refresh()
        if self.source.fields_expire:  # then a hash without an expiry of its own can vanish at any moment
            return
        if _lasting(self.source) != _lasting(self.target):
            raise MissedChanges(tr("the two sides have different numbers of keys"))

    @contextlib.asynccontextmanager
    async def following(self) -> AsyncIterator[asyncio.Task[None]]:
        """Runs rounds while the block runs. The task ends early with an error, which is raised after the block."""
        ended = asyncio.Event()

        async def follow() -> None:
            while self.follows and not ended.is_set():
                await self._round(small_only=True)
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(ended.wait(), _REST_SECONDS)

        task = asyncio.create_task(follow())
        try:
            yield task
        finally:
            ended.set()
            await asyncio.gather(
                task, return_exceptions=True
            )  # cancelling a command would close its connection
        task.result()

    async def _watch(self, side: Primaries) -> ChangeFeed:
        is_target = side is self.target
        # No document says that the reports of changes arrive before the reply to a later PING.
        if node := next((each for each in side.nodes if not each.engine.is_tested), None):
            raise MissedChanges(tr("that was not tested with {engine}", engine=node.engine.name))
        listeners = await self._listeners.enter_async_context(self._connect[is_target]())
        # ``copy_stream`` builds a stream under a temporary name, and then renames it.
        own = ("xsetid", "xcfgset") if is_target else ()
        return await self._listeners.enter_async_context(watch_changes(side, listeners, own_commands=own))

    async def _watch_and_compare(self) -> None:
        self._passes_left -= 1
        try:
            feeds = [await self._watch(self.source), await self._watch(self.target)]
        except MissedChanges:
            await self.stop_watching()
            raise
        self._feeds, self._suspects, self._large, self._grouped = feeds, set(), set(), set()
        self._groups_used = self._groups_created = False
        await self._copy_functions()
        # The pass only reads, and has connections of its own, because a round selects other databases meanwhile.
        async with self._connect[0]() as source, self._connect[1]() as target, self.following() as rounds:
            comparing = asyncio.create_task(self._compare(source, target))
            try:
                await asyncio.wait([comparing, rounds], return_when=asyncio.FIRST_COMPLETED)
            finally:
                comparing.cancel()
                await asyncio.gather(comparing, return_exceptions=True)
        await self._round(small_only=True)
        await self._require_one_server(comparing.result().equal)

    async def _require_one_server(self, compared: int) -> None:
        """A proxy for several servers might pass CLIENT and INFO to only one. That one has not seen most of the pass."""
        if self._feeds[0].calls_since_start("type") < compared:
            await self.stop_watching()
            raise MissedChanges(
                tr(
                    "{source} has more keys than the server that reports its changes",
                    source=self.source.title,
                )
            )

    async def _compare(self, source: Primaries, target: Primaries) -> CompareResult:
        await asyncio.gather(source.refresh(), target.refresh())
        result = await compare(
            source,
            target,
            databases={number: number for number in sorted(source.databases | target.databases)},
            retries=0,
            each=lambda difference: self._suspects.add(difference.key),
            emit=self._emit,
        )
        await self._find_groups(source)
        return result

    async def _catch_up(self) -> Update:
        """Runs rounds until they stop getting shorter. Each one also compares what the one before has copied."""
        await self._round()
        before = float("inf")
        while True:
            started, copied_before = time.monotonic(), len(self._suspects)
            differences = await self._round()
            seconds = time.monotonic() - started
            if seconds < _SHORT_ROUND_SECONDS or seconds > before * _SHRINKING:
                grew = seconds >= _LONG_ROUND_SECONDS and len(self._suspects) > copied_before * _GROWING
                # The last copy needs one round to copy, and one to compare.
                return Update(self._result(differences), 2 * seconds, grew)
            before = seconds

    def _result(self, differences: list[Difference]) -> CompareResult:
        return CompareResult(max(0, _count(self.source) - len(differences)), len(differences), 0, differences)

    async def _round(self, *, small_only: bool = False, compare_first: bool = False) -> list[Difference]:
        """Copies the keys that the source has reported, and the suspects that differ. Returns those suspects.

        ``small_only`` postpones large keys and consumer groups. ``compare_first`` treats reported keys as suspects.
        """
        changes = await self._feeds[0].take()
        in_target, written = await self._feeds[1].take(), changes.keys
        self._suspects |= in_target.keys
        self._groups_used |= changes.groups_used or in_target.groups_used
        self._groups_created |= changes.groups_created
        if not small_only:
            if self._groups_created:
                await self._find_groups(self.source)
            self._suspects |= self._large | (self._grouped if self._groups_used else set())
            self._large, self._groups_used, self._groups_created = set(), False, False
        suspects, self._suspects = self._suspects, set()
        suspects = suspects | written if compare_first else suspects - written
        differences: list[Difference] = []
        for database in sorted(self.source.databases | self.target.databases) if written or suspects else ():
            await asyncio.gather(self.source.select(database), self.target.select(database))
            for node, keys in self._batches(written):
                infos = await key_infos(node, keys)
                await self._note_groups(node, [info.key for info in infos if info and info.kind == "stream"])
                if not compare_first:
                    await self._overwrite(node, keys, infos, small_only=small_only)
            for node, keys in self._batches(suspects - self._large if small_only else suspects):
                differences += await self._repair(node, keys, small_only=small_only)
        return differences

    def _batches(self, names: Collection[bytes]) -> Iterator[tuple[Primary, list[bytes]]]:
        keys, done, started, seconds = list(names), 0, time.monotonic(), 0.0
        for node, indexes in self.source.by_node(keys):
            for first in range(0, len(indexes), BATCH_KEYS):
                if (seconds := time.monotonic() - started) >= _LONG_ROUND_SECONDS:
                    text = tr(
                        "changed keys, round {number}: {done:,} of {total:,}",
                        number=self._shown_rounds + 1,
                        done=done,
                        total=len(keys),
                    )
                    self._emit(Waiting(id(self), text, seconds))
                batch = [keys[i] for i in indexes[first : first + BATCH_KEYS]]
                yield node, batch
                done += len(batch)
        if seconds >= _LONG_ROUND_SECONDS:
            self._shown_rounds += 1
            self._emit(Waiting(id(self)))

    async def _repair(self, node: Primary, keys: list[bytes], *, small_only: bool) -> list[Difference]:
        """Copies those keys that differ. Returns them, except those that have just expired or were deleted."""
        features = common_features(self.source, self.target)
        reasons = await diff_keys(
            self.source, self.target, await unconfirmed_keys(node, self.target, keys, features)
        )
        if not reasons:
            return []
        infos = await key_infos(node, list(reasons))
        await self._overwrite(node, list(reasons), infos, small_only=small_only)
        expired_until = -1
        if any(info and info.expires >= 0 for info in infos):
            old_now, *new_now = await asyncio.gather(*map(_now_ms, [node, *self.target.nodes]))
            expired_until = min(max(new_now) + _EXPIRY_ERROR_MS, old_now + _CLOCK_TOLERANCE_MS)
        return [
            Difference(node.database, key, what)
            for (key, what), info in zip(reasons.items(), infos, strict=True)
            if info and not (what == "missing" and 0 <= info.expires <= expired_until)
        ]

    async def _overwrite(
        self, node: Primary, keys: list[bytes], infos: list[KeyInfo | None], *, small_only: bool
    ) -> None:
        """Deletes the keys from the target, copies those that exist, and makes the next round compare them."""
        if small_only and (large := {info.key for info in infos if info and info.large}):
            self._large |= large
            keys = [key for key in keys if key not in large]
            infos = [info for info in infos if info and not info.large]

        async def delete(owner: Primary, indexes: list[int]) -> list[int]:
            return await owner.client.all([("UNLINK", keys[i]) for i in indexes])

        await self.target.ask_owners(keys, delete)
        await copy_described(self.source, self.target, node, infos)
        self._suspects.update(info.key for info in infos if info)

    async def _find_groups(self, source: Primaries) -> None:
        for database in source.databases:
            await source.select(database)
            await for_each_batch(source, self._note_groups, kind="stream")

    async def _note_groups(self, node: Primary, streams: list[bytes]) -> None:
        answers = (await node.client.for_keys(streams, [("XINFO", "GROUPS", None)]))[0] if streams else []
        for key, groups in zip(streams, answers, strict=True):
            if groups or isinstance(groups, ReplyError):
                self._grouped.add(key)

    async def _copy_functions(self) -> None:
        for name, refused in (await copy_functions(self.source, self.target, replace=True)).items():
            if refused:
                note = tr(
                    "the new servers refuse the function library {name}: {reason}", name=name, reason=refused
                )
                self._emit(Note(note))


def _count(side: Primaries) -> int:
    return sum(side.databases.values())


def _lasting(side: Primaries) -> dict[int, int]:
    """Returns database -> the number of its keys without an expiry."""
    totals: dict[int, int] = {}
    for node in side.nodes:
        for database, counts in node.keyspace.items():
            totals[database] = totals.get(database, 0) + counts["keys"] - counts.get("expires", 0)
    return {database: count for database, count in totals.items() if count}


async def _now_ms(node: Primary) -> int:
    seconds, micros = await node.client.call("TIME")
    return int(seconds) * 1000 + int(micros) // 1000
