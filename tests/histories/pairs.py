"""Short histories, in which each operation meets each fault: a fault, an operation, settle, and then the next pair."""

from __future__ import annotations

import random
import threading
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import cache
from typing import Any

from .catalogue import KINDS, Setup
from .generator import can_be_interrupted, step_of
from .script import FIRST_EFFECT, History, Step
from .world import SIGNALS

#: an operation, and a fault or a signal
Pair = tuple[str, str]

_PER_DEPLOYMENT = 10
#: A step can make no sense with the options that it drew. After this number of draws, its pair counts as left out.
_ATTEMPTS = 4
#: These use up the deployment, its spare hosts or its old server.
_ONCE = {"release", "replace-host", "migrate", "old-server-restarts-empty"}
#: With other options, these operations need a deployment without a fault.
_OPTIONS = {"replace-host": {"old": "running"}}
#: These faults need a deployment that applications use.
_AFTER_CUT_OVER = {"full-memory", "flushall"}

_LOCAL = (
    "mode=standalone replicas=1 engine=redis-binary endpoint=yes",
    "mode=sentinel engine=redis endpoint=yes",
    "mode=cluster engine=valkey",
)
_LAB = (
    "mode=standalone replicas=1 hosts=2 engine=redis-package endpoint=yes",
    "mode=sentinel hosts=3 engine=valkey",
    "mode=cluster hosts=3 engine=redis-package",
)
_PLACES = {"place=local": _LOCAL, "place=lab system=bookworm clouds=1 clients=public tls=false": _LAB}
#: Groups of deployments, the cheapest first. A pair runs on the first group that can have it.
_SETUPS = [
    [Step.parse(f"start {place} {shape} failover=3000 backup=scheduled {more}").options for shape in shapes]
    for more in ("", "watch=yes", "origin=migration")
    for place, shapes in _PLACES.items()
]
_POOR = "place=lab poor=yes system=bookworm clouds=2 clients=public backup=scheduled"
_SETUPS.append([Step.parse(f"start {_POOR} {shape}").options for shape in _LAB if "hosts=3" in shape])


@cache
def setups_of(pair: Pair) -> list[Setup]:
    """Empty if the pair makes no sense."""
    operation, fault = pair
    if fault in SIGNALS and not can_be_interrupted(operation):
        return []
    if pair == ("migrate", "old-server-restarts-empty"):  # that fault finishes the migration
        return []
    kinds = [KINDS[name] for name in pair if name not in SIGNALS]
    fitting = ([setup for setup in group if all(kind.fits(setup) for kind in kinds)] for group in _SETUPS)
    return next(filter(None, fitting), [])


def all_pairs(place: str = "") -> list[Pair]:
    faults = [*(kind.name for kind in KINDS.values() if kind.group == "fault"), *SIGNALS]
    pairs = [(kind.name, fault) for kind in KINDS.values() if kind.group == "operation" for fault in faults]
    return [pair for pair in pairs if any(place in ("", setup["place"]) for setup in setups_of(pair))]


def pairs_in(steps: Sequence[Step]) -> list[Pair]:
    """Reads the pairs back from the steps of a short history."""
    return [
        (step.name, step.meanwhile.name if step.meanwhile else steps[i - 1].name)
        for i, step in enumerate(steps)
        if step.meanwhile or (i and KINDS[steps[i - 1].name].group == "fault")
    ]


class Schedule:
    """Hands out histories for the pairs that no recorded run has covered. Threads can share it."""

    def __init__(self, place: str, records: Iterable[dict[str, Any]]) -> None:
        self._all = all_pairs(place)
        self._met: set[Pair] = set()
        self._failed: set[Pair] = set()
        self._running: set[Pair] = set()
        self._attempts: Counter[Pair] = Counter()
        self._lock = threading.Lock()
        for record in records:
            self.add(record)

    def add(self, record: dict[str, Any]) -> None:
        """Takes the result of a short history. The pairs after a failure are handed out again."""
        steps = History.parse(record["planned"]).steps
        planned = pairs_in(steps)
        settled = pairs_in(steps[: _after_last_settle(steps[: record["finished"]])])
        with self._lock:
            self._running -= set(planned)
            self._attempts.update(settled)
            self._met |= set(settled) & set(map(tuple, record["pairs"]))
            if record["broken"]:
                self._failed.add(planned[min(len(settled), len(planned) - 1)])

    def repeat_failed(self) -> None:
        self._failed.clear()

    def state(self, pair: Pair) -> str:
        if pair in self._met:
            return "passed"
        if pair in self._failed:
            return "failed"
        return "left out" if self._attempts[pair] >= _ATTEMPTS else "to run"

    def next(self, rng: random.Random) -> History | None:
        with self._lock:
            open_pairs = [p for p in self._all if self.state(p) == "to run" and p not in self._running]
            if not open_pairs:
                return None
            rng.shuffle(open_pairs)
            setup = rng.choice(setups_of(open_pairs[0]))
            fitting = [pair for pair in open_pairs if setup in setups_of(pair)]
            chosen = [pair for pair in fitting if _ONCE.isdisjoint(pair)][:_PER_DEPLOYMENT]
            chosen += [pair for pair in fitting if not _ONCE.isdisjoint(pair)][:1]
            self._running |= set(chosen)
        steps = [Step.parse("migrate go=surely way=any" if "origin" in setup else "backup")]
        for pair in chosen:
            operation, fault = step_of(rng, KINDS[pair[0]], setup), pair[1]
            if "origin" in setup and fault in _AFTER_CUT_OVER:
                steps.append(Step.parse("migrate go=surely way=any"))
            if fault in SIGNALS:  # not every command has an effect on a server, and a refusal is quick
                moment = (rng.choice([FIRST_EFFECT, "1.5"]), "0.7", "0.2", "0.1")[self._attempts[pair]]
                steps += [replace(operation, moment=moment, meanwhile=Step(fault)), Step("settle")]
            else:
                operation = replace(operation, options={**operation.options, **_OPTIONS.get(pair[0], {})})
                steps += [step_of(rng, KINDS[fault], setup), operation, Step("settle")]
        return History(setup, tuple(steps))

    def counts(self) -> Counter[str]:
        return Counter(map(self.state, self._all))

    def __str__(self) -> str:
        lines = [
            f"{state}: {' with '.join(pair)}"
            for state in ("left out", "failed")
            for pair in self._all
            if self.state(pair) == state
        ]
        counts = ", ".join(f"{count} {state}" for state, count in self.counts().items())
        return "\n".join([*lines, f"{len(self._all)} pairs make sense: {counts}"])


def _after_last_settle(steps: Sequence[Step]) -> int:
    return max((i + 1 for i, step in enumerate(steps) if step.name == "settle"), default=0)
