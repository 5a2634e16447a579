"""State shared by all slot moves of one command: latency limits, locks and progress."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

from redkeep.messages import tr
from redkeep.model.events import Emit, Progress
from redkeep.planning.slots.reshard import MoveMethod

#: Default limit, in seconds, on the p99 latency for clients of a source (the node that sends the slots).
MAX_LATENCY = 0.005
#: Maximum number of sources that send to one target. With two, one prepares a batch while the target loads the
#: other's. A third mostly delays clients. Measured on two cores: with three sources, the clients' p99 was 6.4 to
#: 8.1 ms and the move took 9 to 11 s. With two sources, p99 was 4.0 to 5.1 ms and the move took 9.4 to 12.3 s.
MAX_SOURCES = 2


@dataclass
class MoveState:
    #: the p99 latency, in seconds, that moving keys in batches may add for clients
    max_latency: float = MAX_LATENCY
    #: The longest time, in seconds, that a shard may pause. ``None`` allows atomic migration, which pauses about 0.1 s.
    max_pause: float | None = None
    #: Where to save keys that exist on both the source and the target. Without a folder, such keys stop the move.
    folder: Path | None = None
    #: source node -> a lock, so that each source runs only one move at a time
    source_locks: dict[str, asyncio.Lock] = field(default_factory=lambda: defaultdict(asyncio.Lock))
    #: target node -> a semaphore that limits the number of sources that send keys with MIGRATE
    target_semaphores: dict[str, asyncio.Semaphore] = field(
        default_factory=lambda: defaultdict(lambda: asyncio.Semaphore(MAX_SOURCES))
    )
    #: target node -> a lock that is held while functions (FUNCTION LOAD) are copied to the node
    function_locks: dict[str, asyncio.Lock] = field(default_factory=lambda: defaultdict(asyncio.Lock))
    planned_slots: int = 0
    moved_slots: int = 0
    moved_keys: int = 0
    #: number of slots that an interrupted move left half-moved, and that now have one owner again
    repaired_slots: int = 0
    #: the methods that were used: "atomic", "migrate" (key by key), or both
    methods: set[str] = field(default_factory=set)
    #: number of keys that existed on both nodes, and the file with both of their values
    duplicate_keys: int = 0
    duplicates_file: Path | None = None
    #: method -> node name -> the number of running moves
    _reserved: dict[MoveMethod, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    _reservation_ended: asyncio.Condition = field(default_factory=asyncio.Condition)
    _started_at: float = 0.0
    _reported_at: float = 0.0

    @contextlib.asynccontextmanager
    async def reserve(self, method: MoveMethod, *nodes: str) -> AsyncIterator[None]:
        """Reserves the nodes for one migration method while the block runs.

        Moves with the same method can run concurrently, but moves with different methods cannot. Valkey 9 refuses to
        mark a slot as importing during an atomic import ("Slot import in progress"), and vice versa.
        """

        def nodes_are_free() -> bool:
            others = (counts for other, counts in self._reserved.items() if other != method)
            return not any(counts[node] for counts in others for node in nodes)

        async with self._reservation_ended:
            await self._reservation_ended.wait_for(nodes_are_free)
            self._reserved[method].update(nodes)
        try:
            yield
        finally:
            async with self._reservation_ended:
                self._reserved[method].subtract(nodes)
                self._reservation_ended.notify_all()

    def add_planned(self, slots: int) -> None:
        self.planned_slots += slots
        self._started_at = self._started_at or time.monotonic()

    def add_moved(self, slots: int, emit: Emit) -> None:
        """Counts moved slots. Reports the progress, rate and remaining time a few times per second."""
        self.moved_slots += slots
        now = time.monotonic()
        done = self.moved_slots >= self.planned_slots
        if not done and now - self._reported_at < 0.2:
            return
        self._reported_at = now
        seconds = max(now - self._started_at, 1e-3)
        left_s = seconds * (self.planned_slots / self.moved_slots - 1) if self.moved_slots else 0.0
        rate = tr("{rate:,.0f} keys/s", rate=self.moved_keys / seconds) + (
            "" if done else tr(", about {left_s:.0f} s left", left_s=left_s)
        )
        emit(
            Progress(
                tr("moving hash slots ({rate})", rate=rate), self.moved_slots, self.planned_slots, tr("slots")
            )
        )
