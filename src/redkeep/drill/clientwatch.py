"""The program of a client library while it runs on this machine and writes to the shards, and what it saw of a fault."""

from __future__ import annotations

import asyncio
import os
import subprocess
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from typing import IO, TYPE_CHECKING

from redkeep.clients import PASSWORD_VARIABLE
from redkeep.drill.clientprograms import Command
from redkeep.errors import RedkeepError
from redkeep.meter.load import PREFIX
from redkeep.model.drill import ClientFelt
from redkeep.model.values import Value
from redkeep.run.measure import shard_name

if TYPE_CHECKING:
    from redkeep.meter.load import Access, Lane
    from redkeep.model.drill import Target
    from redkeep.wire.client import Client

#: Milliseconds that one counter of a program stands for.
BUCKET = 10
#: A pause of this many milliseconds counts as an outage: writers of a tag come every 10 ms.
PAUSE = 250
#: Seconds that a program may take until it writes, and until it writes again after all nodes were well.
START, BACK = 120.0, 30.0
#: Writers of a program for each shard.
WORKERS = 2


class Outage(Value):
    """What one program saw. Milliseconds from the fault; ``back`` is ``None`` where writes never came back.

    ``back`` is the end of the longest pause of writes on a tag of the lost primary, ``pause`` its length. ``failed``
    counts operations, with those of the other tags.
    """

    back: int | None
    pause: int
    failed: int
    errors: tuple[str, ...]


@dataclass
class Watched:
    """The counters of a program: tag -> milliseconds since the epoch -> operations."""

    name: str
    process: subprocess.Popen[str]
    ok: dict[str, Counter[int]] = field(default_factory=dict)
    failed: dict[str, Counter[int]] = field(default_factory=dict)
    errors: list[str] = field(default_factory=list)
    tail: list[str] = field(default_factory=list)
    seen_until: int = 0

    def read(self, lines: IO[str]) -> None:
        for line in lines:
            word, _, rest = line.strip().partition(" ")
            if word == "B":
                self._count(rest)
            elif word == "E":
                self.errors.append(rest[:300])
            else:
                self.tail = [*self.tail[-30:], line.rstrip()]

    def _count(self, rest: str) -> None:
        first, tag, *lists = rest.split(" ")
        for counters, listed in zip((self.ok, self.failed), lists, strict=True):
            its = counters.setdefault(tag, Counter())
            for i, number in enumerate(listed.split(",")):
                if number not in ("", "0"):
                    its[int(first) + i * BUCKET] += int(number)
        self.seen_until = int(first) + len(lists[0].split(",")) * BUCKET

    def writes_since(self, tag: str, at: int) -> bool:
        return any(t >= at for t in list(self.ok.get(tag, ())))

    def well(self, tags: tuple[str, ...], at: int) -> bool:
        """Every tag was written in each of the last two seconds, all of them after ``at``, and nothing failed there."""
        now = self.seen_until
        if now - 2000 < at:
            return False
        for tag in tags:
            times = [t for t in list(self.ok.get(tag, ())) if t >= now - 2000]
            if not any(t < now - 1000 for t in times) or not any(t >= now - 1000 for t in times):
                return False
            if any(t >= now - 2000 for t in list(self.failed.get(tag, ()))):
                return False
        return True

    def outage(self, lost: tuple[str, ...], at: int) -> Outage:
        """Of a fault at ``at`` that took the primary of the tags ``lost``."""
        longest = 0
        back: int | None = 0
        for tag in lost:
            times = [at, *sorted(t for t in self.ok.get(tag, ()) if t > at), self.seen_until]
            gap, end = max((b - a, b) for a, b in pairwise(times))
            longest = max(longest, gap)
            if end == self.seen_until and gap > 2 * PAUSE:
                back = None
            elif gap >= PAUSE and back is not None:
                back = max(back, end - at)
        failed = sum(n for its in self.failed.values() for t, n in its.items() if t >= at)
        return Outage(back, longest, failed, tuple(self.errors))

    async def flowing(self, lanes: Sequence[Lane]) -> None:
        """Waits until it writes to every shard. Raises ``RedkeepError`` after ``START`` seconds; no fault was caused yet."""
        deadline = time.monotonic() + START
        while not all(self.writes_since(lane.tag, 0) for lane in lanes):
            ended = self.process.poll()
            if ended is not None or time.monotonic() > deadline:
                said = " | ".join((self.errors or self.tail)[-3:])[:400]
                raise RedkeepError(
                    f"{self.name} cannot write to every shard from here"
                    + (f": it ended with status {ended}" if ended is not None else f" within {START:.0f} s"),
                    where=said or "it says nothing",
                    next="run the drill from a machine that can reach the announced addresses; no fault was caused",
                )
            await asyncio.sleep(0.1)

    async def felt(self, lanes: Sequence[Lane], at: float, target: Target) -> ClientFelt:
        """What it noticed of a fault at ``at`` (seconds, monotonic). Waits at most ``BACK`` seconds for its next writes."""
        since, deadline = now(), time.monotonic() + BACK
        epoch = since - int((time.monotonic() - at) * 1000)
        every = tuple(lane.tag for lane in lanes)
        while not self.well(every, since) and time.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        shards = {shard_name(number) for number in target.shards}
        outage = self.outage(tuple(lane.tag for lane in lanes if lane.shard in shards) or every, epoch)
        errors = tuple(error.partition(" ")[2] for error in outage.errors)  # without the tag
        return ClientFelt(self.name, outage.back, outage.failed, (time.monotonic() - at) * 1000, errors)


@asynccontextmanager
async def writing(
    command: Command | None, access: Access, lanes: Sequence[Lane]
) -> AsyncIterator[Watched | None]:
    """The program, when it writes. It also ends if this process is killed, because its standard input closes."""
    if command is None:
        yield None
        return
    nodes = access.sentinels if access.mode == "sentinel" else access.servers
    environment = {
        **os.environ,
        PASSWORD_VARIABLE: access.password or "",
        "LOAD_MODE": access.mode,
        "LOAD_TAGS": ",".join(lane.tag for lane in lanes),
        "LOAD_WORKERS": str(WORKERS),
        "LOAD_NODES": ",".join(f"{host}:{port}" for host, port in nodes),
        "LOAD_NAME": access.primary_name,
    }
    with watching(command.library, command, "settings", environment) as program:
        await program.flowing(lanes)
        yield program


async def remove_keys(clients: dict[str, Client], lanes: Sequence[Lane]) -> None:
    """Removes the keys of the program."""
    for lane in lanes:
        for client in [c for s, c in clients.items() if s == lane.shard] or list(clients.values()):
            await client.call("UNLINK", *(f"{PREFIX}:{{{lane.tag}}}:client-{i}" for i in range(WORKERS)))


@contextmanager
def watching(name: str, command: Command, kind: str, environment: Mapping[str, str]) -> Iterator[Watched]:
    """A running program. It ends with the block, in any case."""
    process = subprocess.Popen(
        [*command.argv, kind],
        cwd=command.folder,
        env=dict(environment),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert process.stdout is not None
    found = Watched(name, process)
    reader = threading.Thread(target=found.read, args=(process.stdout,), daemon=True)
    reader.start()
    try:
        yield found
    finally:
        process.kill()
        process.wait()
        reader.join()
        for pipe in (process.stdin, process.stdout):
            if pipe is not None:
                pipe.close()


def now() -> int:
    """Milliseconds since the epoch, as the programs count."""
    return int(time.time() * 1000)
