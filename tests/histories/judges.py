"""What must always hold, apart from the rules for every output in computer.py and world.py. README.md lists the rules."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection
from datetime import datetime
from typing import Any

from tests.lab import Lab
from tests.lab.workloads.stopwatch import Stopwatch

from .catalogue import is_poor
from .ledger import Acknowledgement
from .resp import Refused
from .routing import Access
from .verdicts import Violation
from .world import Trouble, World

#: A replica that is in sync lacks at most the writes of this period, also on a busy machine.
LAG_S = 5
#: The time that a server needs after a partition to learn that it was replaced.
_LEARNING_S = 20
#: docs/lost-writes.md: the notice comes "up to a minute later".
_NOTICE_S = 80
#: docs/watch-details.md: an alert comes after 3 seconds, or after 20 if writes fail again before recovery.
_ALERT_S = 35
#: watch-details.md: "writes work again" comes after a minute at the latest. It can wait for the hosts' logs for another.
_ALL_CLEAR_S = 140


def within(
    seconds: float, condition: Callable[[], object], pause: float = 0.5, lab: Lab | None = None
) -> bool:
    """With a poor ``lab``, the time in which a link is busy does not count."""
    stopwatch = Stopwatch(lab)
    while not condition():
        if stopwatch.seconds() > seconds:
            return False
        time.sleep(pause)
    return True


def clock(moment: float) -> str:
    return datetime.fromtimestamp(moment).strftime("%H:%M:%S.%f")[:-5]


def one_primary(world: World) -> None:
    for moment, servers in world.probes.take_overlaps():
        if not any(t.loses == "split" and t.began <= moment <= t.ended + _LEARNING_S for t in world.troubles):
            raise Violation("two-primaries", f"{sorted(servers)} at {clock(moment)}")


def read(world: World, numbers: Collection[int]) -> set[int]:
    return _patiently(lambda: world.app.read(numbers, _past_stopped_proxy(world)))


def right_values(world: World) -> None:
    if wrong := _patiently(lambda: world.app.wrong_values(_past_stopped_proxy(world))):
        raise Violation("wrong-value", f"{len(wrong)} keys, such as: {'; '.join(wrong[:3])}")


def _past_stopped_proxy(world: World) -> Access | None:
    """The data is judged on the servers then. ``ok_is_true`` still writes through the proxy."""
    stopped = any(trouble.name == "stop-proxy" for trouble in world.open_troubles)
    return world.access if stopped and not world.on_old_server else None


def _patiently(reading: Callable[[], Any]) -> Any:
    """Reads while writes work, so a failure lasts only for a moment."""
    for _ in range(20):
        try:
            return reading()
        except (OSError, Refused) as error:
            reason = error
            time.sleep(0.5)
    raise Violation("false-ok", f"the application cannot read: {reason!r}")


def nothing_lost(world: World) -> None:
    """Call it when writes work, and no partition lasts."""
    ledger = world.ledger
    if ledger.arriving is not None:
        return _whole_after_restore(world)
    expected = ledger.expected()
    missing = expected - read(world, expected)
    if not missing:
        return None
    troubles = [t for t in world.troubles if t.loses and t.settled > time.time() - _LEARNING_S]
    failures = [t for t in world.troubles if (t in troubles or t in world.open_troubles) and _is_failure(t)]
    if len(failures) == 1 and failures[0].loses != "disk" and (confirmed := missing & ledger.confirmed):
        raise Violation("lost-confirmed", f"{describe(world, confirmed)}; fault: {failures[0].name}")
    # A replica that is behind excuses more after a crash, but nothing after an orderly stop.
    alone = len(troubles) == 1 and (
        failures == troubles
        if troubles[0].loses == "orderly"
        else sum(t.name != "burst" for t in world.open_troubles) <= 1
    )
    causes = {n: [t for t in troubles if _can_lose(world, t, ledger[n], alone)] for n in missing}
    if unexplained := [n for n in missing if not causes[n]]:
        raise Violation("lost-write", f"{describe(world, unexplained)}; faults: {[t.name for t in troubles]}")
    untold = [n for n in missing if not any(trouble.told for trouble in causes[n])]
    if any("upgraded since the last apply" in text for text in world.status()["suggestions"]):
        untold = []  # docs/compatibility.md: the old scripts record nothing

    def unreported() -> list[int]:
        return [
            n
            for n in untold
            if not any(_covers(world, notice, ledger[n]) for notice in world.notices.values())
        ]

    def is_reported() -> bool:
        for host in sorted({node.host for node in world.servers} - world.down):
            world.place.shell(host, f"{world.place.base}/bin/keep")  # as its timer does
        return bool(world.status()) and not unreported()

    if unreported() and not within(_NOTICE_S, is_reported, pause=2, lab=world.place.lab):
        periods = [(n["node"], n["reason"], n["from"], n["until"]) for n in world.notices.values()]
        raise Violation("silent-loss", f"{describe(world, unreported())}; notices: {periods}")
    world.log(f"as the manual says: {describe(world, missing)}")
    return ledger.excuse(missing)


def _is_failure(trouble: Trouble) -> bool:
    """False for load, for the time after a command that ended well, and for the operator's answer to a failure."""
    return trouble.name not in ("burst", "promote", "apply") and not trouble.name.startswith("after ")


def _replicated_until(world: World, trouble: Trouble) -> float:
    """The time up to which the replicas had all writes when the trouble began."""
    bursts = [t.began for t in world.troubles if t.name == "burst" and t.settled > trouble.began]
    # On thin links, status says ok with a lag of 5 s, and then a disk can stall.
    return min([trouble.began, *bursts]) - LAG_S * (2 if is_poor(world.setup) else 1)


def _can_lose(world: World, trouble: Trouble, write: Acknowledgement, alone: bool) -> bool:
    """docs/failures.md. A fault cannot lose a later write, unless it is a partition."""
    if trouble.loses == "split":
        return write.sent < trouble.ended + _LEARNING_S and (
            not alone or trouble.told or write.at > _replicated_until(world, trouble)
        )
    if write.sent > trouble.began + LAG_S * (6 if trouble.loses == "orderly" else 0.4):
        return False
    if not alone or trouble.loses == "disk":
        return True
    if trouble.loses == "orderly":
        return False
    has_copy = len(world.servers) > len(world.with_role("primary")) or "aof" in world.file.get(
        "persistence", "aof"
    )
    return not has_copy or write.at > _replicated_until(world, trouble)


def _covers(world: World, notice: dict[str, Any], write: Acknowledgement) -> bool:
    if any(trouble.name == "wrong-clock" for trouble in world.troubles):
        return True
    first, last = (
        datetime.fromisoformat(notice[k]).timestamp() if notice[k] else None for k in ("from", "until")
    )
    return (first or 0) - 2 <= write.at and write.sent <= (last or math.inf) + 2


def describe(world: World, numbers: Collection[int]) -> str:
    writes = [world.ledger[number] for number in numbers]
    first, last = min(w.at for w in writes), max(w.at for w in writes)
    servers = sorted({w.server for w in writes if w.server})
    return f"{len(writes)} writes such as {sorted(numbers)[:5]}, from {clock(first)} to {clock(last)} on {servers}"


def _whole_after_restore(world: World) -> None:
    """After an interrupted restore, the data is either all old or all new."""
    with world.app.stopped():
        ledger = world.ledger
        found, old = read(world, ledger.all()), ledger.expected()
        began = min((t.began for t in world.open_troubles), default=time.time())
        lossless = not any(trouble.loses for trouble in world.open_troubles)
        if lossless and not (ledger.arriving <= found or old <= found):
            counts = f"{len(old & found)} of {len(old)} old, {len(ledger.arriving & found)} of {len(ledger.arriving)} new"
            raise Violation("false-ok", f"a restore is half done; writes that can be read: {counts}")
        ledger.replace_data(found, began)


def ok_is_true(world: World) -> bool:
    """Asks ``status``. If that says ok, writes work and the data is whole. Returns whether it said so."""
    if world.status()["state"] not in ("ok", "migrating"):
        return False
    if world.lasting:  # the application's own network may be the one that is cut
        return False
    if not within(LAG_S, world.app.can_write):
        world.read_access()
        if not within(LAG_S, world.app.can_write):
            if world.status()["state"] != "ok":
                return False
            raise Violation("false-ok", f"the application gets: {world.app.last_error}")
    nothing_lost(world)
    right_values(world)
    return True


def alert_says_down(world: World) -> None:
    watch = world.watch
    if not watch or not watch.running:
        return
    if watch.death:
        raise Violation("false-alert", f"the watch has ended: {watch.death}")
    # An unfinished restore refuses only the application's user, so it is reported as a problem and not as an outage.
    unseen = ("close-port", "change-address", "unfinished restore")
    hidden = world.old or any(t.name in unseen for t in world.open_troubles)
    outage = min(world.probes.outage_seconds(), time.time() - watch.started - _ALERT_S)
    if (
        outage > _ALERT_S
        and not hidden
        and not within(LAG_S, lambda: watch.says_down or world.probes.outage_seconds() < 1)
    ):
        raise Violation("false-alert", f"no writes for {outage:.0f} s, and the last message does not say so")


def alert_says_up(world: World) -> None:
    if world.watch and world.watch.running and not within(_ALL_CLEAR_S, lambda: not world.watch.says_down):
        raise Violation(
            "false-alert", f"writes work for {_ALL_CLEAR_S} s, and the last message says that they fail"
        )
