"""Reads the time that a user has typed after ``--at``.

dateparser knows the words of English and Chinese. But it also guesses: it drops a clock time that does not exist,
swaps day and month, and takes CST for Chicago. A wrong guess would restore the wrong data, so such texts are refused.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, timezone

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.typed.sizes import iso_time
from redkeep.model.typed.text import plain

_MAX_LENGTH = 100
#: Seconds that the hosts' clocks may be ahead of this computer's.
_MAX_AHEAD_S = 60
_EXAMPLES = tr('write --at 14:03, --at "10 minutes ago", --at "yesterday 14:03" or --at 2026-12-24T14:03:05')
_CLOCK = re.compile(r"(?<![\d:+-])(\d\d?)(?::(\d\d)(?::(\d\d))?| ?(?=[ap]m\b))", re.IGNORECASE)
_AGO = re.compile(
    r"(?:.*\bago|.*[^\d]前|now|-?(?:[\d.]+ ?(?:[smhd]|(?:sec|second|min|minute|hour|day)s?) ?)+)",
    re.IGNORECASE,
)
_ZONE_NAME = re.compile(r"\b(?!GMT|SAT|OCT|SEPT|LAST)[A-Z]{2,4}T\b", re.IGNORECASE)
_OFFSET = re.compile(
    r" ?(?:(?:UTC|GMT)? ?([+-])(\d\d?)(?::?(\d\d))?|UTC|GMT|(?<=[\d ])Z)(?=$| \d{4}$)", re.IGNORECASE
)
#: Pattern -> replacement, for what the library does not read.
_REWRITES: tuple[tuple[str, str | Callable[[re.Match[str]], str]], ...] = (
    (r"^(\d{4})[-/.年](\d\d?)[-/.月](\d\d?)(?:[日号] ?)?", lambda m: f"{m[1]}-{m[2]:0>2}-{m[3]:0>2} "),
    (r"(?<=\d) +T(?=\d)", " "),
    (r"^(\d\d?/[A-Za-z]{3}/\d{4}):", r"\1 "),  # nginx's log
    (r"^北京时间 ?(.*)|(.*?) ?北京时间$", r"\1\2 +08:00"),
    (r"([今昨])(晚|早)上?", r"\1天\2上"),
    (r"(\d\d?) ?(?:点钟|点|时)半", r"\1:30"),
    (
        r"(\d\d?) ?(?:点钟|点|时)(?: ?(\d\d?)分?)?(?: ?(\d\d?)秒)?",
        lambda m: f"{m[1]}:{m[2] or 0:0>2}:{m[3] or 0:0>2}",
    ),
    (r"(?:凌晨|早上|上午) ?(\d\d?)(?=:)", lambda m: f" {int(m[1]) % 12}"),
    (r"(?:下午|晚上) ?(\d\d?)(?=:)", lambda m: f" {int(m[1]) + 12 * (int(m[1]) < 12)}"),
    (r"中午 ?(\d\d?)(?=:)", lambda m: f" {int(m[1]) + 12 * (int(m[1]) < 3)}"),
    (r"(?i)half an hour", "30 minutes"),
    (r"(?<![^ T])(?=\d:\d\d)", "0"),
)


def parse_time(text: str, now: datetime) -> int:
    """Returns the Unix time of ``text``. ``now`` has a time zone. Raises ``UsageError``.

    A text without a zone is in this computer's zone, with the offset of the day that it names.
    """
    written = " ".join(plain(text).split())
    moment = None
    with suppress(ValueError, OverflowError):
        moment = _read(written, now) if len(written) <= _MAX_LENGTH else None
    if moment is None or not 1970 < moment.year < 9999:
        raise UsageError(tr("not a time: {text}", text=written[:_MAX_LENGTH]), where="--at", next=_EXAMPLES)
    second = int(moment.timestamp())
    # A full time with an offset may have been copied from a host whose clock is ahead.
    if second > now.timestamp() + _MAX_AHEAD_S and not (
        moment.tzinfo and written.startswith(str(moment.year))
    ):
        day_before = int((moment - timedelta(1)).timestamp())
        raise UsageError(
            tr("{time} is in the future", time=iso_time(second)),
            where=f"--at {written}",
            next=tr("for the day before: --at {time}", time=iso_time(day_before))
            if day_before < now.timestamp()
            else _EXAMPLES,
        )
    return second


def _read(text: str, now: datetime) -> datetime | None:
    if re.fullmatch(r"\d{8}-\d{6}", text):  # the ID of a backup
        return datetime.strptime(text, "%Y%m%d-%H%M%S").replace(tzinfo=UTC)
    if unix := re.fullmatch(r"@?(1\d{9})(\d{3}|\.\d+)?", text):
        return datetime.fromtimestamp(int(unix[1]), UTC)
    if "晚" in text and re.search(r"(?<![\d:])12[:点时]", text):
        return None  # the start or the end of that day
    text = re.sub(r"^(?=\d\d?月)", f"{now.astimezone().year}年", text)
    for pattern, replacement in _REWRITES:
        text = " ".join(re.sub(pattern, replacement, text).split())
    with suppress(ValueError):
        return datetime.fromisoformat(text)
    if clock := _CLOCK.search(text):
        return _with_clock(text[: clock.end()] + _without_own_zone(text[clock.end() :]), clock, now)
    if _AGO.fullmatch(text):
        moment = _by_library(text, now.astimezone(UTC))  # in UTC, an hour ago is 3600 s ago on every day
        return moment.replace(tzinfo=UTC) if moment else None
    return None


def _without_own_zone(text: str) -> str:
    """Removes the abbreviation of this computer's zone. Refuses the others: CST is used in China, Cuba and Chicago."""
    if not (name := _ZONE_NAME.search(text)):
        return text
    if name[0].upper() not in time.tzname:
        raise UsageError(
            tr("the time zone {zone} can mean different offsets", zone=name[0]),
            where="--at",
            next=tr("write the offset instead of {zone}, such as +08:00, or UTC", zone=name[0]),
        )
    return text.replace(name[0], "")


def _with_clock(text: str, clock: re.Match[str], now: datetime) -> datetime | None:
    if day := re.search(r"\b\d{4}-\d\d-\d\d", text):
        date.fromisoformat(day[0])  # raises an error if there is no such day
    elif re.search(r"(?<![\d:])\d\d?[-/.]\d\d?(?![\d:])", text):
        return None  # 3/4 is in March or in April
    zone = None
    if offset := _OFFSET.search(text, clock.end()):
        distance = timedelta(hours=int(offset[2] or 0), minutes=int(offset[3] or 0))
        zone = timezone(-distance if offset[1] == "-" else distance)
        text = text[: offset.start()] + text[offset.end() :]
    # "Today" is the day in the named zone. If that time has not come yet, it is the day on this computer.
    moment = _by_library(text, now.astimezone(zone))
    if zone and moment and moment.replace(tzinfo=zone) > now + timedelta(seconds=_MAX_AHEAD_S):
        moment = _by_library(text, now.astimezone())
    hour, minute, second = (int(number or 0) for number in clock.groups())
    if moment is None or hour > 23 or (moment.hour % 12, moment.minute) != (hour % 12, minute):
        return None
    return moment.replace(second=second, tzinfo=zone)


def _by_library(text: str, now: datetime) -> datetime | None:
    """Reads a text that names no zone. The result has no zone either."""
    import dateparser

    # Without TIMEZONE, the library asks the system, which fails if TZ is a POSIX rule.
    settings = {"RELATIVE_BASE": now.replace(tzinfo=None), "TIMEZONE": "UTC"}
    moment: datetime | None = dateparser.parse(text, languages=["en", "zh"], settings=settings)
    return None if moment is None or moment.tzinfo else moment
