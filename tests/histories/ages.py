"""No age that Redkeep shows is younger than the truth: that of a replica's data, and that of the backed-up writes.

An age says that a copy has every write up to some moment. The judges look for these writes in the copy itself.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress

from .computer import Result
from .judges import LAG_S, clock, describe
from .resp import Refused, ask
from .verdicts import Violation
from .world import Node, World
from .writes import tag_of, write

_UNITS = {"s": 1, "minute": 60, "hour": 3600, "day": 86_400}
_AGE = rf"(?P<count>\d[\d,.]*) (?P<unit>{'|'.join(_UNITS)})s? ago"
_OF_REPLICA = re.compile(rf"(?P<node>[\w-]+:\d+) [^.;:]*\bkeys?\b(?:(?!store|backup)[^.;:])*?up to {_AGE}")
_OF_STORE = re.compile(rf"writes backed up {_AGE}")
#: Servers count whole seconds, and a write needs time to reach a replica.
_REPLICA_MARGIN_S = 2


def judge(world: World, read_store: Callable[[], set[int] | None], result: Result) -> None:
    """``read_store`` returns the writes in the backup store, or ``None`` if it cannot be read."""
    if world.ledger.arriving is not None or world.migrating or any(t.shift for t in world.troubles):
        return
    for match, moment in _claims(_OF_REPLICA, result):
        for node in world.servers:
            if node.name == match["node"]:
                missing = _missing_on(world, node, moment - _REPLICA_MARGIN_S, result.began)
                _require_none(world, missing, result, match[0])
    claims = [(match[0], moment) for match, moment in _claims(_OF_STORE, result)]
    if result.words[0] == "status" and (second := (result.json.get("backup") or {}).get("writes")):
        claims.append((f"writes backed up until {clock(second)}", second))
    for text, moment in claims:
        _require_none(world, _missing_in_store(world, read_store, moment - LAG_S), result, text)


def _claims(pattern: re.Pattern[str], result: Result) -> Iterator[tuple[re.Match[str], float]]:
    """Yields each age, and the earliest moment that it can mean: it is rounded, and the command took time."""
    text = " ".join(f"{result.err} {result.out}".split())
    for match in {match[0]: match for match in pattern.finditer(text)}.values():
        yield match, result.began - (float(match["count"].replace(",", "")) + 0.5) * _UNITS[match["unit"]]


def _require_none(world: World, missing: set[int], result: Result, claim: str) -> None:
    if missing:
        said = f'at {clock(result.began)}, {result.words[0]} says "{claim}"'
        raise Violation("false-age", f"{said}, but that copy lacks {describe(world, missing)}")


def _owed(world: World, moment: float) -> set[int]:
    ledger = world.ledger
    return {n for n in ledger.certain_between(moment, moment) & ledger.expected() if write(n).has_own_key}


def _writes_on(world: World, node: Node) -> set[int]:
    """KEYS also works on a replica, and while a Cluster is down."""
    with suppress(OSError, Refused):
        keys = ask(node.address, world.admin, "KEYS", "one:*")
        return {int(re.match(r"one:\{t\d+\}:(\d+)", key)[1]) for key in keys}
    return set()


def _missing_on(world: World, node: Node, moment: float, asked: float) -> set[int]:
    """The writes that the node's primary took after the node's newest one. Older gaps are those of earlier faults."""
    acknowledged = world.ledger.all()
    held = {n for n in _writes_on(world, node) if n in acknowledged and acknowledged[n].at < asked}
    if not held:
        return set()
    newest, tags = max((acknowledged[n] for n in held), key=lambda a: a.at), set(map(tag_of, held))
    return {
        n
        for n in _owed(world, moment) - held
        if tag_of(n) in tags and acknowledged[n].server == newest.server and acknowledged[n].sent > newest.at
    }


def _missing_in_store(world: World, read_store: Callable[[], set[int] | None], moment: float) -> set[int]:
    """Only writes that a primary still has count, because the store need not have those that a failover lost."""
    if moment < max(world.store_since, world.data_since) or (stored := read_store()) is None:
        return set()
    if not (missing := _owed(world, moment) - stored):
        return set()
    return missing & {n for node in world.with_role("primary") for n in _writes_on(world, node)}
