"""The messages of the window. Each host writes them for itself, and the marks of the alerts let only one send."""

from __future__ import annotations

import asyncio
import hashlib
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from redkeep.alerts.marks import TICK_S, Marks
from redkeep.alerts.recipients import Recipients
from redkeep.messages import tr, trn
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.engine.endoflife import VULNERABILITIES
from redkeep.model.grouping import by_key
from redkeep.model.typed.sizes import duration
from redkeep.model.window.lastround import LastRound, Result
from redkeep.planning.window.turns import Outcome
from redkeep.sending import notify
from redkeep.sending.phrases import Phrases
from redkeep.window.memory import Memory, Opening, Report, log, note_last_round
from redkeep.window.settings import WindowSettings

#: Seconds for which a host looks back for another host's mark, and for which it tries to send.
_SAME_NEWS_S, _GIVE_UP_S = 3600, 2 * 86400
#: Seconds after which a message says that it is late.
_LATE_S = 300
#: The number of turns that a host waits for, while another one is sending.
_ATTEMPTS = 15
#: Maximum number of lines about hosts, so that a service's limit never cuts off the advice.
_MAX_LINES = 10
_WITH_TURNS = ("updated", "stopped")


def add(memory: Memory, key: object, title: str, lines: Sequence[str], kind: str) -> None:
    digest = hashlib.sha256(repr(key).encode()).hexdigest()[:16]
    # As plain strings, so that ``send`` also recognizes the parts that came from other hosts.
    title, *lines = ("".join(text) for text in (title, *lines))
    memory.reports.append(Report(digest, title, lines, kind, time.time()))


def _record(
    settings: WindowSettings, memory: Memory, result: Result, title: str, lines: Sequence[str] = ()
) -> None:
    """Within one window, a later look that finds nothing to do does not hide the work."""

    def changed(last: LastRound) -> LastRound:
        if last.opened == memory.opening.start and last.result in _WITH_TURNS and result not in _WITH_TURNS:
            return last
        last = replace(last, rejected=tuple(memory.rejected))
        return replace(last, opened=memory.opening.start, result=result, title=title, lines=tuple(lines))

    note_last_round(settings.layout, changed)


def _by_host(texts: Mapping[str, Sequence[str]]) -> list[str]:
    """Names the hosts with the same text together, and keeps each host's order."""
    hosts = by_key((text, host) for host in sorted(texts) for text in texts[host])
    order = sorted(hosts, key=lambda text: max(texts[host].index(text) for host in hosts[text]))
    return [tr("{host}: {what}", host=listed(hosts[text]), what=text) for text in order]


def end_round(settings: WindowSettings, memory: Memory) -> None:
    """Reports the turns since the last report, and what is newly left to the owner. Does nothing if there is neither."""
    opening = memory.opening
    outcomes, opening.outcomes = opening.outcomes, []
    left = [f"{host} {text}" for host, texts in sorted(opening.left.items()) for text in texts]
    is_news = bool({*left} - {*memory.told})
    memory.told = left if {*settings.hosts} <= opening.left.keys() else [*{*memory.told, *left}]
    changes = {
        host: [change for each in same for change in each.changes]
        for host, same in by_key((each.host, each) for each in outcomes if each.changes).items()
    }
    lines, left_lines = _by_host(changes)[:_MAX_LINES], _left_lines(opening)
    lines += _pause_lines(outcomes)
    primaries = next((each.primaries for each in reversed(outcomes) if each.primaries), [])
    if primaries:
        lines.append(
            trn(
                "The primary is now {nodes}.",
                "The primaries are now {nodes}.",
                len(primaries),
                nodes=listed(primaries),
            )
        )
    if primaries and settings.mode == "cluster":  # one host might have most of them
        lines.append(
            tr("To spread them over the hosts again: {command}", command=Run("switchover", "--restore"))
        )
    if failure := next((each for each in outcomes if each.failure), None):
        title = tr("the update in the window was stopped: {reason}", reason=failure.failure)
        lines += _after_failure(opening, failure)
        _tell(settings, memory, failure.ticket, "stopped", title, lines + left_lines)
    elif changes:
        title = tr("the window has updated {hosts}", hosts=listed(sorted(changes)))
        lines += _after_success(opening, outcomes)
        _record_pauses(settings, outcomes)
        _tell(
            settings, memory, sorted(each.ticket for each in outcomes), "updated", title, lines + left_lines
        )
    elif left:
        title = tr("the window leaves an update to you")
        _record(settings, memory, "left", title, left_lines)
        if is_news:
            log(settings.layout, title + ": " + listed(left_lines, 3, between="; "), shared=True)
            add(memory, left, title, left_lines, "warning")
    elif opening.has_met and not opening.obstacle:
        _record(settings, memory, "nothing-due", tr("nothing was due"))


def _pause_lines(outcomes: Sequence[Outcome]) -> Iterator[str]:
    if seconds := max((each.pause_s for each in outcomes), default=0):
        yield tr("Writes paused for {time}.", time=duration(seconds))
    if seconds := max((each.reboot_pause_s for each in outcomes), default=0):
        yield tr("In the reboot, writes paused for at most {time}.", time=duration(seconds))


def _record_pauses(settings: WindowSettings, outcomes: Sequence[Outcome]) -> None:
    """``planning/window/pause.py`` expects the next pauses from them."""
    longest, reboot_s = max(outcomes, key=lambda each: each.pause_s), max(o.reboot_pause_s for o in outcomes)

    def changed(last: LastRound) -> LastRound:
        if longest.pause_s:
            last = replace(last, pause_s=longest.pause_s, pause_bytes=longest.pause_bytes)
        return replace(last, reboot_pause_s=reboot_s or last.reboot_pause_s)

    note_last_round(settings.layout, changed)


def _left_lines(opening: Opening) -> list[str]:
    """A cure that several of them share stands once, after the last."""
    lines = [line for fact in _by_host(opening.left) for line in fact.splitlines()]
    return [line for number, line in enumerate(lines) if line not in lines[number + 1 :]]


def _tell(
    settings: WindowSettings, memory: Memory, key: object, result: Result, title: str, lines: list[str]
) -> None:
    log(settings.layout, title, shared=True)
    _record(settings, memory, result, title, lines)
    add(memory, key, title, lines, "success" if result == "updated" else "failure")


def _after_failure(opening: Opening, failure: Outcome) -> Iterator[str]:
    yield tr("No host begins another turn in this window.")
    others = [
        h
        for h, version in sorted(opening.installed.items())
        if version and version == failure.rejected and h != failure.host
    ]
    if others:
        yield tr(
            "{hosts} also have {version} installed. If it does not start there either, this goes back: {update}",
            hosts=listed(others),
            version=failure.rejected,
            update=Run("update").conditional,
        )
    yield tr("What to do: {command}", command=failure.cure or Run("status"))


def _after_success(opening: Opening, outcomes: Sequence[Outcome]) -> Iterator[str]:
    yield tr("Afterwards, all nodes were healthy and in sync.")
    if waiting := sorted(host for host, due in opening.due.items() if due):
        yield tr("These hosts wait for the next window: {hosts}", hosts=listed(waiting))
    replaced = {each.previous for each in outcomes if each.previous}
    behind = {host for host, version in opening.installed.items() if version in replaced}
    behind -= {each.host for each in outcomes if each.previous}
    if behind := {host for host in behind if not (opening.due[host] or opening.left[host])}:
        yield tr("The package lists of {hosts} lack that fix.", hosts=listed(sorted(behind)))
    worst_first = sorted(VULNERABILITIES, key=lambda flaw: not flaw.pre_auth)
    if flaws := [flaw.id for flaw in worst_first if any(flaw.id in ids for ids in opening.flaws.values())]:
        yield tr(
            "Known flaws remain: {flaws}. For details: {check}",
            flaws=listed(flaws, 3),
            check=Run("check").conditional,
        )


def end_window(settings: WindowSettings, memory: Memory) -> None:
    """A stopped round is no missed window, because the owner has heard of it. Nor is one that the owner has paused."""
    opening = memory.opening
    has_worked = any(each.changes for each in opening.outcomes)
    end_round(settings, memory)
    if not opening.obstacle or opening.is_stopped or has_worked or settings.paused_until > time.time():
        memory.missed = 0
        return
    memory.missed += 1
    missed = tr("a window was missed: {reason}", reason=opening.obstacle)
    log(settings.layout, missed, shared=True)
    _record(settings, memory, "missed", missed, _by_host(opening.due)[:_MAX_LINES])
    if memory.missed % 2 == 0:
        title = tr(
            "{count} windows in a row were missed: {reason}", count=memory.missed, reason=opening.obstacle
        )
        log(settings.layout, title, shared=True)
        lines = [*_by_host(opening.due)[:_MAX_LINES], tr("What to do: {command}", command=Run("status"))]
        add(memory, ("missed", opening.start), title, lines, "warning")


async def send(settings: WindowSettings, memory: Memory) -> None:
    """Leaves in ``memory`` what it could not send."""
    if time.time() < settings.members.paused_until:
        return
    path = settings.layout.alerts_recipients
    stored = Recipients.read(await asyncio.to_thread(Path(path).read_bytes), path)
    urls, texts = notify.split(stored.to), Phrases(stored.language)
    with closing(await Marks.open(settings.members, ())) as marks:

        async def serve(recipient: str, url: str) -> None:
            for report in memory.reports:
                title = texts.titled(settings.members.name, texts.quoted(report.title))
                lines, age = report.lines, time.time() - report.made
                if age > _LATE_S:
                    lines = [*lines, tr("This message is {time} late.", time=duration(age))]
                text = "\n".join(map(texts.quoted, lines)) or title
                if recipient not in report.sent and await _send_once(
                    marks, recipient, url, report, title, text
                ):
                    report.sent.append(recipient)
                    memory.save(settings.layout)

        await asyncio.gather(*map(serve, urls, urls.values(), strict=False))
    unsent = [report for report in memory.reports if urls.keys() - {*report.sent}]
    sent = [report.key for report in memory.reports if report not in unsent]

    def changed(last: LastRound) -> LastRound:
        """A message that was given up stays in the record until a later one is delivered."""
        undelivered = {**({} if sent else last.undelivered), **{each.key: each.title for each in unsent}}
        return replace(last, undelivered=undelivered, delivered=(*last.delivered, *sent)[-_MAX_LINES:])

    note_last_round(settings.layout, changed)
    memory.reports = [
        report
        for report in unsent
        if abs(time.time() - max(report.made, settings.members.paused_until)) < _GIVE_UP_S
    ]


async def _send_once(marks: Marks, recipient: str, url: str, report: Report, title: str, text: str) -> bool:
    """Returns whether this host or another one has sent it."""
    mark = f"{recipient} window {report.key}"
    for _ in range(_ATTEMPTS):
        if await marks.has_mark(mark, _SAME_NEWS_S):
            return True
        if await marks.take_turn(recipient):
            break
        await asyncio.sleep(TICK_S)
    else:
        return False
    if await marks.has_mark(mark, _SAME_NEWS_S):
        return True
    sending = asyncio.create_task(notify.send(url, title, text, report.kind))
    while not (await asyncio.wait([sending], timeout=TICK_S - 1))[0]:
        await marks.renew_turn(recipient)
    if failure := sending.result():
        sys.stderr.write(f"not sent to {recipient} ({failure.reason}): {title}\n")
        return False
    await marks.put_mark(mark)
    return True
