"""Bytes on their way, as a sync or a backup shows them: amount, rate and remaining time."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

from redkeep.messages import tr
from redkeep.model.typed.sizes import duration, human
from redkeep.model.values import Value

#: The rate is that of the last seconds. At first, buffers make a link look faster than it is.
RATE_SECONDS = 20.0
#: About what a primary has written into pipes and sockets, and its replica has not read yet.
_BUFFERED_BYTES = 1 << 20
#: Redkeep cannot see the bandwidth that the owner has bought, so a plan gives the time for a usual one.
_USUAL_MBIT = 2


class Transfer(Value):
    done: int
    #: ``None`` if unknown. Often an estimate: a streamed snapshot has no size before its end.
    total: int | None = None
    #: bytes per second
    rate: float | None = None

    @property
    def seconds_left(self) -> float | None:
        if not self.rate or self.total is None or self.total <= self.done:
            return None
        return (self.total - self.done) / self.rate

    @property
    def text(self) -> str:
        text = human(self.done)
        if self.total is not None and self.total > self.done:
            text = tr("{done} of about {total}", done=text, total=human(self.total))
        if self.rate is not None:
            text = tr("{amount}, {rate}/s", amount=text, rate=human(int(self.rate)))
        if self.seconds_left is not None:
            text = tr(
                "{amount}, about {time} left", amount=text, time=duration(max(round(self.seconds_left), 1))
            )
        return text


class RateMeter:
    """Gives successive readings of one transfer their rate."""

    def __init__(self) -> None:
        self._readings: deque[tuple[float, int]] = deque()

    def read(self, transfer: Transfer, now: float) -> Transfer:
        readings = self._readings
        if readings and transfer.done < readings[-1][1]:  # it has started over
            readings.clear()
        readings.append((now, transfer.done))
        while len(readings) > 2 and now - readings[1][0] >= RATE_SECONDS:
            readings.popleft()
        then, done = readings[0]
        if now - then < 1:
            return transfer
        return Transfer(transfer.done, transfer.total, (transfer.done - done) / (now - then))


def sync_transfer(replica: Mapping[str, str], primary: Mapping[str, str]) -> Transfer:
    """Returns how far a full sync is, from the INFO of both sides. Either can be empty.

    A streamed snapshot has no size. The share of the keys that the primary has sent gives one, and else their memory.
    """
    done = int(replica.get("master_sync_read_bytes", 0)) or int(replica.get("loading_loaded_bytes", 0))
    if (total := int(replica.get("master_sync_total_bytes", 0))) > 0:
        return Transfer(done, total)
    total = int(primary.get("used_memory_dataset", 0))
    sent, keys = (int(primary.get(f"current_save_keys_{what}", 0)) for what in ("processed", "total"))
    if done and keys >= sent > keys / 10:
        total = min(total, (done + _BUFFERED_BYTES) * keys // sent)
    return Transfer(done, total or None)


def link_seconds(size: int) -> float:
    return size * 8 / (_USUAL_MBIT * 1e6)


def copied_line(size: int) -> str:
    if not size:
        return tr("Copied between networks: only the writes that a server misses while it restarts")
    return tr(
        "Copied between networks: up to {size}, which takes {time} at {mbit} Mbit/s",
        size=human(size),
        time=duration(max(1, round(link_seconds(size)))),
        mbit=_USUAL_MBIT,
    )
