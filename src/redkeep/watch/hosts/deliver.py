"""The program that ``hostscripts/alerts`` starts on a host when its look has changed.

The arguments are the deployment's folder, and the seconds for which the host has not looked, if it was off. The look is
on standard input. The exit status is 3 if news is left for the next minute.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

from redkeep.errors import RedkeepError
from redkeep.watch import notify
from redkeep.watch.hosts.ledger import LOCAL_KINDS, Ledger, Trouble, parse_look, silent_hosts
from redkeep.watch.hosts.marks import TICK_S, Marks
from redkeep.watch.hosts.presence import left_to_watch
from redkeep.watch.hosts.recipients import Recipients
from redkeep.watch.hosts.settings import Settings
from redkeep.watch.hosts.wording import wording
from redkeep.watch.outbox import Message, Outbox
from redkeep.watch.texts import Texts

_NEWS_LEFT = 3
#: Seconds that a host without news of its own waits, so that one with such news can put all into one message.
_YIELD_S = 5
#: Seconds that a host waits for its turn. Then it sends anyway.
_MAX_WAIT_S = 60
#: Each turn leaves marks in the servers' memory. After this number of runs, only one host tries in each minute.
_ATTEMPTS_WITH_TURNS = 3
#: The second of each minute at which the looks begin.
_TIMER_SECOND = 30
#: While no server answers, no mark tells whether the first host has sent. The next one speaks after these seconds.
_WITHOUT_MARKS_S = 600


@dataclass
class _Delivery:
    settings: Settings
    texts: Texts
    look: Sequence[Trouble]
    ledger: Ledger
    marks: Marks
    #: recipient -> whether this host's attempt has failed
    failed: dict[str, bool] = field(default_factory=dict)

    async def serve(self, recipient: str, url: str) -> None:
        if unmarked := [
            each for each in self.ledger.troubles if recipient in each.unmarked and not each.ended
        ]:
            await self._settle(recipient, unmarked)
        if watched := left_to_watch(self.settings.work, recipient, self.ledger):
            for each in watched:
                each.watched.append(recipient)
            await self._settle(recipient, watched)
        if not await self._wait_for_turn(recipient):
            return
        news = self.ledger.owed_to(recipient)
        words = wording(self.texts, self.settings, news, self.look)
        outbox = Outbox(recipient, url, self.texts, lambda *_: None)
        outbox.add(Message("incident", time.time(), lambda: words, lambda *_: None))
        sending = asyncio.create_task(outbox.deliver_waiting())
        while not (await asyncio.wait([sending], timeout=TICK_S - 1))[0]:
            if self.ledger.attempts < _ATTEMPTS_WITH_TURNS:
                await self.marks.renew_turn(recipient)
        failure = sending.result()
        self.failed[recipient] = bool(failure)
        if not failure:
            await self._settle(recipient, news)
        result = f"not sent to {recipient} ({failure.reason})" if failure else f"sent to {recipient}"
        sys.stderr.write(f"{result}: {words.title}\n")

    async def _wait_for_turn(self, recipient: str) -> bool:
        """Returns whether this host must send now."""
        if not (news := await self._unsent(recipient)):
            return False
        silent = silent_hosts(self.settings, self.look)
        hosts = [host for host in self.settings.hosts if host not in silent]
        place = hosts.index(self.settings.host)
        has_own = any(each.kind in LOCAL_KINDS for each in news)
        if not self.marks.usable:
            waited = time.time() - min(each.ended or each.since for each in news)
            return has_own or abs(waited) >= place * _WITHOUT_MARKS_S
        if self.ledger.attempts >= _ATTEMPTS_WITH_TURNS:
            return has_own or (time.time() - _TIMER_SECOND) // 60 % len(hosts) == place
        await asyncio.sleep(0 if has_own else _YIELD_S)
        deadline = time.monotonic() + _MAX_WAIT_S
        while await self._unsent(recipient):
            if await self.marks.take_turn(recipient) or time.monotonic() > deadline:
                return bool(await self._unsent(recipient))
            await asyncio.sleep(TICK_S / 2)
        return False

    async def _unsent(self, recipient: str) -> list[Trouble]:
        """Strikes off what another host has sent, and returns the rest."""
        for each in self.ledger.owed_to(recipient):
            if await self.marks.was_sent(recipient, each):
                each.owed.remove(recipient)
        for each in self.ledger.owed_to(recipient):
            if any(recipient not in outage.owed for outage in self.ledger.goes_with(each)):
                await self._settle(recipient, [each])
        return self.ledger.owed_to(recipient)

    async def _settle(self, recipient: str, news: Sequence[Trouble]) -> None:
        await self.marks.note_sent(recipient, news)
        for each in news:
            each.owed = [name for name in each.owed if name != recipient]
            each.unmarked = [name for name in each.unmarked if name != recipient]
            if not self.marks.usable:
                each.unmarked.append(recipient)


async def deliver(folder: Path, pause_s: int, lines: str) -> bool:
    """Returns whether nothing is left to send."""
    settings, look = Settings.read(folder), parse_look(lines)
    stored = Recipients.read((folder / "recipients").read_bytes(), str(folder / "recipients"))
    urls, ledger = notify.split(stored.to), _load([settings.work, folder])
    had_failed = bool(ledger.attempts)
    with closing(await Marks.open(settings, [e.subject for e in look if e.kind == "node-down"])) as marks:
        ledger.update(
            look,
            urls,
            time.time(),
            isolated=2 * len(silent_hosts(settings, look)) >= len(settings.hosts),
            was_away=0 < pause_s < marks.longest_uptime(without=settings.host),
        )
        delivery = _Delivery(settings, Texts(stored.language), look, ledger, marks)
        await asyncio.gather(*map(delivery.serve, urls, urls.values()))
    ledger.prune(urls, time.time())
    is_done = not any(each.owed for each in ledger.troubles)
    has_failed = any(delivery.failed.values())
    has_got_through = is_done and (delivery.failed or (had_failed and not stored.unproved))
    ledger.attempts = 0 if is_done else ledger.attempts + has_failed
    _save(ledger, settings.work)
    with suppress(OSError):  # a full disk
        _save(ledger, folder)
        if has_failed and not ledger.isolated:
            (folder / "failing").touch()
        elif has_got_through:
            (folder / "failing").unlink(missing_ok=True)
    return is_done


def _load(folders: Sequence[Path]) -> Ledger:
    """Without a readable record, what lasts is sent again."""
    for folder in folders:
        with suppress(OSError, RedkeepError):
            return Ledger.read((folder / "ledger").read_bytes(), str(folder))
    return Ledger()


def _save(ledger: Ledger, folder: Path) -> None:
    if ledger == Ledger():
        (folder / "ledger").unlink(missing_ok=True)
    else:
        (folder / "ledger.new").write_bytes(ledger.to_json())
        (folder / "ledger.new").replace(folder / "ledger")


if __name__ == "__main__":
    done = asyncio.run(deliver(Path(sys.argv[1], "alerts"), int(sys.argv[2]), sys.stdin.read()))
    sys.exit(0 if done else _NEWS_LEFT)
