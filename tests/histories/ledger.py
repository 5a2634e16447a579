"""The record: which writes were acknowledged, which must be readable now, and which had to be at an earlier time."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Iterable
from dataclasses import dataclass

from .resp import Address


@dataclass(frozen=True)
class Acknowledgement:
    sent: float
    at: float
    server: Address | None


@dataclass
class _Era:
    """The time between two replacements of all data, such as restores. ``inherited`` is the data at its start."""

    began: float
    inherited: frozenset[int]
    ended: float = math.inf
    is_known: bool = True


class Ledger:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._acknowledged: dict[int, Acknowledgement] = {}
        self._eras = [_Era(0, frozenset())]
        self.excused: set[int] = set()
        #: the writes that WAIT has confirmed for all replicas, since the data was last replaced
        self.confirmed: set[int] = set()
        #: what an interrupted restore was bringing; either that or the present data must be whole in the end
        self.arriving: set[int] | None = None

    def __getitem__(self, number: int) -> Acknowledgement:
        return self._acknowledged[number]

    def acknowledge(self, number: int, sent: float, server: Address | None) -> None:
        with self._lock:
            self._acknowledged[number] = Acknowledgement(sent, time.time(), server)

    def all(self) -> dict[int, Acknowledgement]:
        with self._lock:
            return dict(self._acknowledged)

    def expected(self) -> set[int]:
        now = time.time()
        return self.certain_between(now, now)

    def certain_between(self, first: float, last: float) -> set[int]:
        """The writes that the data held during all of this period."""
        acknowledged = self.all()
        states = [
            era.inherited | {n for n, a in acknowledged.items() if a.sent >= era.began and a.at <= first}
            if era.is_known
            else frozenset()
            for era in self._eras
            if era.began <= last and first <= era.ended
        ]
        return set(frozenset.intersection(*states)) - self.excused

    def sent_after(self, moment: float) -> set[int]:
        return {number for number, acknowledged in self.all().items() if acknowledged.sent > moment}

    def excuse(self, numbers: Iterable[int]) -> None:
        """These writes were lost in a way that the manual names."""
        self.excused.update(numbers)

    def replace_data(self, numbers: Iterable[int], began: float) -> None:
        """All data was replaced on purpose, between ``began`` and now. Nothing is certain about that period."""
        now = time.time()
        self._eras[-1].ended = began
        self._eras += [_Era(began, frozenset(), now, is_known=False), _Era(now, frozenset(numbers))]
        self.arriving = None
        self.confirmed = set()
