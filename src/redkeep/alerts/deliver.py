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
from dataclasses import dataclass, field, replace
from pathlib import Path

from redkeep.alerts.ledger import (
    RETURNING,
    Ledger,
    Trouble,
    others_have_looked,
    parse_look,
    silent_hosts,
)
from redkeep.alerts.marks import TICK_S, Marks
from redkeep.alerts.presence import left_to_watch
from redkeep.alerts.recipients import Recipients
from redkeep.alerts.relay import Relay
from redkeep.alerts.settings import Settings
from redkeep.alerts.wording import wording
from redkeep.errors import RedkeepError
from redkeep.model.troubles.table import CANNOT_SEND, NODE_DOWN
from redkeep.sending import notify
from redkeep.sending.outbox import Message, Outbox, Wording
from redkeep.sending.phrases import Phrases
from redkeep.sending.replies import Failure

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
#: Seconds for which a host offers its news to the others. That includes their next look.
_OFFER_S = 75
#: Seconds within which a host sends a record of missing writes that it has taken over.
_TAKEN_S = 300
#: Seconds by which the hosts' backups can recover at different times.
_RECOVER_S = 420


@dataclass
class _Delivery:
    settings: Settings
    texts: Phrases
    look: Sequence[Trouble]
    ledger: Ledger
    marks: Marks
    relay: Relay
    #: the file by which ``status`` sees that this host cannot send
    failing: Path
    #: recipient -> whether this host's attempt has failed
    failed: dict[str, bool] = field(default_factory=dict)

    async def serve(self, recipient: str, url: str) -> None:
        if unmarked := [
            each for each in self.ledger.troubles if recipient in each.unmarked and not each.ended
        ]:
            await self._settle(recipient, unmarked)
        await self._repeat_contradicted(recipient)
        await self._take_over(recipient)
        if watched := left_to_watch(self.settings.work, recipient, self.ledger):
            for each in watched:
                each.watched.append(recipient)
            await self._settle(recipient, watched)
        if await self._waits_for_recovery(recipient) or not await self._wait_for_turn(recipient):
            return
        await self._take_over(recipient)
        if not (news := await self._unsent(recipient)):
            return
        words = wording(self.texts, self.settings, news, self.look)
        sending = asyncio.create_task(self._send(recipient, url, words))
        while not (await asyncio.wait([sending], timeout=TICK_S - 1))[0]:
            if self.ledger.attempts < _ATTEMPTS_WITH_TURNS:
                await self.marks.renew_turn(recipient)
        failure = sending.result()
        if not failure or not all(each.host for each in news):
            self.failed[recipient] = bool(failure)
        if not failure:
            await self._settle(recipient, news)
            return
        for each in self.ledger.relayed:  # their hosts try again
            each.owed = [name for name in each.owed if name != recipient]
        if left := self.ledger.owed_to(recipient):
            with suppress(OSError):  # a full disk
                if not self.ledger.isolated:
                    self.failing.touch()
            await self.relay.offer(
                recipient, [self.cannot_send, *(each for each in left if each.alert.is_local)]
            )
            await self._wait_for_others(recipient)

    async def try_again(self, recipient: str, url: str) -> None:
        """Only a message proves that this host can send, and the next news may be months away."""
        title = self.texts.tr("the host {host} can send alerts again", host=self.settings.host)
        words = Wording(self.texts.titled(self.settings.name, title), self.texts.sentence(title), "success")
        self.failed[recipient] = bool(await self._send(recipient, url, words))

    async def _send(self, recipient: str, url: str, words: Wording) -> Failure | None:
        outbox = Outbox(recipient, url, self.texts, lambda *_: None)
        outbox.add(Message("incident", time.time(), lambda: words, lambda *_: None))
        failure = await outbox.deliver_waiting()
        result = f"not sent to {recipient} ({failure.reason})" if failure else f"sent to {recipient}"
        sys.stderr.write(f"{result}: {words.title}\n")
        return failure

    @property
    def cannot_send(self) -> Trouble:
        return Trouble(CANNOT_SEND.name, self.settings.host, since=time.time())

    @property
    def _others(self) -> set[str]:
        """The hosts that could send in place of this one."""
        absent = {self.settings.host, *silent_hosts(self.settings, self.look)}
        return {*self.settings.hosts} - absent if self.marks.usable else set()

    async def _take_over(self, recipient: str) -> None:
        """A host that has just failed too blames no other one: the fault is probably the service's."""
        offered = await self.relay.offered(recipient)
        news = [each for each in offered if each.alert is not CANNOT_SEND or not self.ledger.attempts]
        self.ledger.take_over(recipient, news)

    async def _wait_for_others(self, recipient: str, *, or_mark: str = "") -> bool:
        """Returns whether another host has sent all news, or has left that mark."""
        deadline = time.monotonic() + _OFFER_S * bool(self._others)
        while await self._unsent(recipient) and not (
            or_mark and await self.marks.has_mark(or_mark, _TAKEN_S)
        ):
            if time.monotonic() > deadline:
                return False
            await asyncio.sleep(TICK_S / 2)
        return True

    async def _waits_for_recovery(self, recipient: str) -> bool:
        """Missing writes belong in the message that their host is back. Only the other hosts know that one is due."""
        news = await self._unsent(recipient)
        own = [each for each in news if each.is_new_loss and not each.host]
        await self.relay.offer(recipient, own)
        if not all(each.is_new_loss for each in news) or self.ledger.attempts:
            return False
        is_near = self.ledger.awaits_return(recipient)
        for each in news if is_near else ():
            if each.host:
                await self.marks.put_mark(f"taken {recipient} {each.subject}")
        if own and await self._wait_for_others(recipient, or_mark=f"taken {recipient} {own[-1].subject}"):
            return True
        return is_near

    async def _repeat_contradicted(self, recipient: str) -> None:
        """Another host has said that backups work again, but they still fail on this one."""
        for each in filter(_is_said_for_all, self.ledger.troubles):
            if (
                recipient not in each.owed
                and await self.marks.was_sent(recipient, replace(each, ended=time.time()))
                and not await self.marks.has_ended_within(recipient, each, _RECOVER_S)
            ):
                each.owed.append(recipient)

    async def _wait_for_turn(self, recipient: str) -> bool:
        """Returns whether this host must send now."""
        if not (news := await self._unsent(recipient)):
            return False
        silent = silent_hosts(self.settings, self.look)
        hosts = [host for host in self.settings.hosts if host not in silent]
        place = hosts.index(self.settings.host)
        has_own = any(each.alert.is_local for each in news)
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


def _is_said_for_all(trouble: Trouble) -> bool:
    return trouble.alert.is_local and trouble.alert.subject == "none" and not trouble.ended


async def deliver(folder: Path, pause_s: int, lines: str) -> bool:
    """Returns whether nothing is left to send."""
    settings, look = Settings.read(folder), parse_look(lines)
    stored = Recipients.read((folder / "recipients").read_bytes(), str(folder / "recipients"))
    urls, ledger = notify.split(stored.to), _load([settings.work, folder])
    isolated = 2 * len(silent_hosts(settings, look)) >= len(settings.hosts)
    if time.time() < settings.paused_until:
        ledger.update(look, urls, time.time(), isolated=isolated, is_paused=True)
        _save_both(ledger, settings.work, folder)
        return not (ledger.has_held_news or ledger.unreached)
    had_failed = bool(ledger.attempts)
    with closing(
        await Marks.open(
            settings, [e.subject for e in look if e.alert is NODE_DOWN and e.values[0] != RETURNING]
        )
    ) as marks:
        ledger.update(
            look,
            urls,
            time.time(),
            isolated=isolated,
            was_away=others_have_looked(pause_s, marks.longest_uptime(without=settings.host)),
        )
        with closing(Relay(settings, marks)) as relay:
            delivery = _Delivery(
                settings, Phrases(stored.language), look, ledger, marks, relay, folder / "failing"
            )
            await asyncio.gather(*map(delivery.serve, urls, urls.values(), strict=False))
        is_blamed = any([await marks.was_sent(recipient, delivery.cannot_send) for recipient in urls])
    ledger.prune(urls, time.time())
    is_done = not any(map(ledger.owed_to, urls))
    has_failed = any(delivery.failed.values())
    # If another host has sent the news and has blamed no host, the service was down for all.
    was_no_fault = (had_failed or has_failed) and not (stored.unproved or is_blamed)
    ledger.attempts = 0 if is_done else ledger.attempts + has_failed
    was_clear = not ledger.unreached
    # A host whose first test has failed is tested again by apply.
    may_try = not (was_no_fault or stored.unproved) and delivery.failing.exists()
    if is_done and may_try:
        untried = [name for name in ledger.unreached if name in urls and name not in delivery.failed]
        await asyncio.gather(*(delivery.try_again(name, urls[name]) for name in untried))
    ledger.unreached = [name for name in urls if delivery.failed.get(name, name in ledger.unreached)]
    is_proved = not ledger.unreached and (bool(delivery.failed) or not was_clear)
    if (is_done and (is_proved or was_no_fault)) or not delivery.failing.exists():
        ledger.unreached = []
        with suppress(OSError):  # a read-only disk
            delivery.failing.unlink(missing_ok=True)
    _save_both(ledger, settings.work, folder)
    return is_done and not (ledger.unreached and may_try) and not any(map(_is_said_for_all, ledger.troubles))


def _load(folders: Sequence[Path]) -> Ledger:
    """Without a readable record, what lasts is sent again."""
    for folder in folders:
        with suppress(OSError, RedkeepError):
            return Ledger.read((folder / "ledger").read_bytes(), str(folder))
    return Ledger()


def _save_both(ledger: Ledger, in_memory: Path, on_disk: Path) -> None:
    _save(ledger, in_memory)
    with suppress(OSError):  # a full disk
        _save(ledger, on_disk)


def _save(ledger: Ledger, folder: Path) -> None:
    if ledger == Ledger():
        (folder / "ledger").unlink(missing_ok=True)
    else:
        (folder / "ledger.new").write_bytes(ledger.to_json())
        (folder / "ledger.new").replace(folder / "ledger")


if __name__ == "__main__":
    done = asyncio.run(deliver(Path(sys.argv[1], "alerts"), int(sys.argv[2]), sys.stdin.read()))
    sys.exit(0 if done else _NEWS_LEFT)
