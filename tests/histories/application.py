"""The application: it writes all the time, records what was acknowledged, and reads it back."""

from __future__ import annotations

import itertools
import threading
import time
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager, suppress

from .changes import FIRST_CHANGE, KINDS, change, journal_of, reads_of, values_after
from .ledger import Ledger
from .resp import Refused
from .routing import Access, Router
from .writes import TAGS, tag_of, write

_THREADS = 3
_PAUSE_S = 0.25
_WAIT_MS = 1000


class Application:
    def __init__(self, access: Access, ledger: Ledger) -> None:
        self.access, self.ledger = access, ledger
        self.field_expiry = False
        #: the number of replicas of a shard; unless it is 0, one thread sends WAIT after each write
        self.replicas = 0
        self.last_error = ""
        self._numbers = itertools.count()
        self._running = [threading.Lock() for _ in range(_THREADS)]
        self._ended, self._paused = threading.Event(), False
        self._threads = [threading.Thread(target=self._run, args=[lock]) for lock in self._running]

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def close(self) -> None:
        self._ended.set()
        for thread in self._threads:
            if thread.is_alive():
                thread.join()

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """No write is under way in this block."""
        before, self._paused = self._paused, True
        for lock in self._running:
            with lock:
                pass
        try:
            yield
        finally:
            self._paused = before

    def fill(self, count: int, access: Access | None = None) -> set[int]:
        """Makes many writes at once, and returns their numbers. With ``access``, they go there, and are not recorded."""
        by_tag = defaultdict(list)
        for number in itertools.islice(self._numbers, count):
            by_tag[tag_of(number)].append(number)
        with closing(Router(lambda: access or self.access, 30)) as router:
            for tag, numbers in by_tag.items():
                router.send(tag, [["EXISTS", f"{{t{tag}}}"]])
                sent, expiry = time.time(), self.field_expiry and not access
                replies = router.send(tag, [c for n in numbers for c in write(n, expiry).commands])
                assert not _has_error(replies), _has_error(replies)
                for number in [] if access else numbers:
                    self.ledger.acknowledge(number, sent, router.server_of(tag))
        return {number for numbers in by_tag.values() for number in numbers}

    def can_write(self) -> bool:
        """Whether a new client can write to every shard now."""
        with closing(Router(lambda: self.access, 5)) as router:
            return all(self._write(router, number) for number in self._one_for_each_tag())

    def read(self, numbers: Collection[int], access: Access | None = None) -> set[int]:
        """Returns those of the writes that a new client finds. Raises ``OSError`` or ``Refused`` if it cannot read."""
        by_tag, found = defaultdict(dict), set()
        for number in numbers:
            by_tag[tag_of(number)][number] = write(number)
        with closing(Router(lambda: access or self.access, 10)) as router:
            for tag, writes in by_tag.items():
                reads = list({w.read for w in writes.values()})
                router.send(tag, [["EXISTS", f"{{t{tag}}}"]])
                replies = dict(zip(reads, router.send(tag, reads), strict=True))
                for read, reply in replies.items():
                    if isinstance(reply, Refused):  # in a slot that is moving, each key has its own server
                        reply = replies[read] = router.send(tag, [read])[0]
                    if isinstance(reply, Refused) and not str(reply).startswith("NOGROUP"):
                        raise reply
                found |= {number for number, w in writes.items() if w.is_in(replies[w.read])}
        return found

    def wrong_values(self, access: Access | None = None) -> list[str]:
        """Describes each key whose value is not the result of its journal. Raises like ``read``.

        A key that has lost a change may have any value, because ``kept restore`` can bring it back without its journal.
        """
        lost = {change(n, tag_of(n))[1] for n in self.ledger.excused if n % KINDS >= FIRST_CHANGE}
        wrong = []
        with closing(Router(lambda: access or self.access, 10)) as router:
            for tag in range(TAGS):
                reads = [["LRANGE", journal_of(tag), 0, -1], *reads_of(tag)]
                replies = router.send(tag, [["MULTI"], *reads, ["EXEC"]])
                if error := _has_error(replies):
                    raise error
                journal, *values = replies[-1]
                if len(set(journal)) < len(journal):
                    wrong.append(f"{journal_of(tag)} has a change twice")
                right = values_after(map(int, journal), tag)
                for key, value in zip(right, values, strict=True):
                    if value != right[key] and key not in lost:
                        wrong.append(f"{key} is {value} instead of {right[key]}")
        return wrong

    def _one_for_each_tag(self) -> Iterator[int]:
        missing = set(range(TAGS))
        while missing:
            number = next(self._numbers)
            if tag_of(number) in missing:
                missing.remove(tag_of(number))
                yield number

    def _run(self, lock: threading.Lock) -> None:
        with closing(Router(lambda: self.access, 1.5)) as router:
            while not self._ended.wait(_PAUSE_S):
                with lock:
                    if self._paused or not self._write(router, number := next(self._numbers)):
                        continue
                    replicas = self.replicas if lock is self._running[0] else 0
                    if replicas and router.wait(replicas, _WAIT_MS):
                        self.ledger.confirmed.add(number)

    def _write(self, router: Router, number: int) -> bool:
        sent, tag = time.time(), tag_of(number)
        error: object = "no connection"
        with suppress(OSError):
            try:
                error = _has_error(router.send(tag, write(number, self.field_expiry).commands))
            except Refused as refusal:
                error = refusal
        if error:
            self.last_error = str(error)
        else:
            self.ledger.acknowledge(number, sent, router.server_of(tag))
        return not error


def _has_error(reply: object) -> Refused | None:
    if isinstance(reply, list):
        return next(filter(None, map(_has_error, reply)), None)
    return reply if isinstance(reply, Refused) else None
