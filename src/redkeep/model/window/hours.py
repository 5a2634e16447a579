"""The weekly hours in which the hosts install fixes: how people write them, and when they come next."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator
from datetime import datetime, time, timedelta, tzinfo
from typing import NamedTuple

from redkeep.messages import joined, tr
from redkeep.model.typed.timezones import ZONE_PATTERN, zone_name
from redkeep.model.values import Value

_DAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_SHOWN_DAYS = (tr("Mon"), tr("Tue"), tr("Wed"), tr("Thu"), tr("Fri"), tr("Sat"), tr("Sun"))
_ALL_DAYS = tuple(range(7))
_CHINESE_DAYS = dict(zip("一二三四五六日天1234567", (*_ALL_DAYS, 6, *_ALL_DAYS), strict=True))
#: Words for several days, and words that say nothing.
_DAY_WORDS = {
    r"每[天日晚]|\bdaily\b|\bnightly\b|\b(?:every|each) ?(?:day|night)\b|\*": " mon-sun ",
    r"工作日|\bweekdays?\b": " mon-fri ",
    r"每?周末|\bweekends?\b": " sat-sun ",
    r"[到至~]|\b(?:to|through|thru|until)\b": "-",
    r"[每和的从、,;/&+.:()@]|\b(?:every|each|weekly|on|and|at|from|between|in|time)\b": " ",
}
_DAY_MINUTES = 24 * 60
_MAX_LENGTH = 200

_TIME = (
    r"(?P<part{n}>凌晨|早上|上午|中午|下午|晚上)?\s*(?P<hour{n}>\d{{1,2}})(?:[:.h点时]?(?P<minute{n}>\d\d)(?::00|分)?|[h点时](?P<half{n}>半)?)?"
    r"\s*(?:(?P<noon{n}>[ap])\.?m\b\.?)?"
)
_PERIOD = re.compile(
    rf"(?<![\d+]){_TIME.format(n=0)}\s*(?:[-~到至]+|\.\.|\b(?:to|until|and)\b)\s*"
    rf"(?P<day>(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*|次日)?[\s:]*{_TIME.format(n=1)}(?!\d)",
    re.IGNORECASE | re.ASCII,
)


class Period(NamedTuple):
    """One opening of a window, in Unix time."""

    start: int
    end: int


class Window(Value):
    #: the days on which it opens; 0 is Monday
    days: tuple[int, ...]
    #: minutes after midnight, on the clocks of the zone. An end that is not after the start is on the next day.
    start: int
    end: int
    #: ``+08:00``, or a name such as ``Europe/Berlin``
    zone: str

    @classmethod
    def parse(cls, typed: str) -> Window:
        """Raises ``ValueError`` with the reason."""
        if len(typed) > _MAX_LENGTH:
            raise ValueError(tr("the window is longer than {count} characters", count=_MAX_LENGTH))
        text = re.sub("[\u2010-\u2015\u2212]", "-", unicodedata.normalize("NFKC", typed))
        text = re.sub(r"(?:周|星期|礼拜)([一二三四五六日天]|[1-7](?![\d:点]))", _english_day, text)
        text = re.sub(r"(?<=[到至-])([一二三四五六日])", _english_day, text)
        named = re.search(ZONE_PATTERN, text)
        text = text.replace(named[0], " ", 1) if named else text
        if not (period := _PERIOD.search(text)):
            raise ValueError(tr("the window needs a start and an end, such as 03:00-05:00"))
        start, end = _minutes(period)
        before, after = text[: period.start()], text[period.end() :]
        offset = None if named else re.search(r"[+-]\s?\d{1,2}(?::?\d\d)?", after)
        if not (zone := named or offset):
            raise ValueError(tr("the window needs a time zone, because the hosts' zone might not be yours"))
        days = _days(f"{before} {after.replace(offset[0], ' ') if offset else after}")
        if period["part0"] == "晚上" and start < 6 * 60 and days != _ALL_DAYS:
            raise ValueError(
                tr("the night of a day ends on the next day, so name that day, with 24-hour times")
            )
        is_next_day = end <= start
        if period["hour0"] == "24":  # the end of that day
            days, is_next_day = tuple(sorted((day + 1) % 7 for day in days)), True
        last_day = (period["day"] or "").replace("次日", "")
        if (last_day and _days(last_day) != ((days[-1] + (end <= start)) % 7,)) or (
            period["day"] == "次日" and not is_next_day
        ):
            raise ValueError(tr("a window can last 24 hours at most"))
        return cls(days, start, end, zone_name(zone[0]))

    def __str__(self) -> str:
        days = "daily" if self.days == _ALL_DAYS else ",".join(_DAYS[day][:3].title() for day in self.days)
        return f"{days} {self._hours}"

    @property
    def shown(self) -> str:
        """The same text, with days that are translated."""
        days = tr("daily") if self.days == _ALL_DAYS else joined(",", (_SHOWN_DAYS[day] for day in self.days))
        return joined(" ", [days, self._hours])

    @property
    def _hours(self) -> str:
        start, end = (f"{minutes // 60:02}:{minutes % 60:02}" for minutes in (self.start, self.end))
        return f"{start}-{end} {self.zone}"

    def next(self, now: float, zone: tzinfo, paused_until: int = 0) -> Period:
        """Returns the period that is open now, or else the next one. None opens before ``paused_until``."""
        now = max(now, paused_until)
        start, end = next(
            period for period in self._periods(now, zone) if period.end > max(now, period.start)
        )
        return Period(max(start, paused_until), end)

    def _periods(self, now: float, zone: tzinfo) -> Iterator[Period]:
        """Clocks that go forward can leave nothing of a period, so this covers two weeks."""
        today = datetime.combine(datetime.fromtimestamp(now, zone).date(), time(), zone)
        end = self.end + _DAY_MINUTES * (self.end <= self.start)
        for day in (today + timedelta(days=count) for count in range(-1, 16)):
            if day.weekday() in self.days:
                yield Period(*(int((day + timedelta(minutes=m)).timestamp()) for m in (self.start, end)))


def _english_day(match: re.Match[str]) -> str:
    return f" {_DAYS[_CHINESE_DAYS[match[1]]]} "


def _minutes(period: re.Match[str]) -> tuple[int, int]:
    def read(side: int, noon: str) -> int:
        hour, minute = int(period[f"hour{side}"]), int(period[f"minute{side}"] or 0)
        minute += 30 * bool(period[f"half{side}"])
        if minute > 59 or hour * 60 + minute > _DAY_MINUTES or (period[f"noon{side}"] and hour > 12):
            raise ValueError(tr("not a time of day: {time}", time=f"{hour}:{minute:02}"))
        return (hour % 12 + 12 * (noon == "p") if noon and hour <= 12 else hour) * 60 + minute

    def said(side: int) -> str:
        part, hour = period[f"part{side}"], int(period[f"hour{side}"])
        if part in ("中午", "晚上"):  # 晚上 12 点 is midnight, and 中午 11 点 is before noon
            return "p" if (hour == 12 or hour < 6) == (part == "中午") else "a"
        return "p" if part == "下午" else "a" if part else (period[f"noon{side}"] or "").lower()

    noons = [said(0), said(1)]
    # If only one side has am or pm, as in "11-1am", the other side gets what makes the window shorter.
    choices = [[noon] if noon or not any(noons) else ["a", "p"] for noon in noons]
    pairs = [
        (read(0, first) % _DAY_MINUTES, read(1, second)) for first in choices[0] for second in choices[1]
    ]
    start, end = min(pairs, key=lambda pair: (pair[1] - pair[0]) % _DAY_MINUTES)
    if start == end:
        raise ValueError(tr("the window ends when it begins"))
    return start, end


def _days(text: str) -> tuple[int, ...]:
    """Without a day, the window opens daily."""
    text = text.lower()
    for pattern, meaning in _DAY_WORDS.items():
        text = re.sub(pattern, meaning, text, flags=re.ASCII)
    days: set[int] = set()
    for word in re.sub(r"\s*-\s*", "-", text).split():
        first, *_, last = [*map(_day, word.split("-", 1))] * 2
        days |= {(first + step) % 7 for step in range((last - first) % 7 + 1)}
    return tuple(sorted(days)) or _ALL_DAYS


def _day(word: str) -> int:
    for number, name in enumerate(_DAYS):
        if len(word) >= 2 and f"{name}s".startswith(word.replace("weds", "wed")):
            return number
    raise ValueError(tr("not a day of the week: {word}", word=word or "-"))
