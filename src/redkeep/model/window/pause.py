"""The end of a pause of the window or of the alerts: how people write it, and which moment it is."""

from __future__ import annotations

import re
import unicodedata
from datetime import date, datetime, time, timedelta

from redkeep.messages import tr
from redkeep.model.typed.timezones import ZONE_PATTERN, rule_of, zone_name, zone_of
from redkeep.model.values import Value

_DAY_S = 86400
_MAX_LENGTH = 100
_DATE = re.compile(r"(\d{4}) ?[-/.年] ?(\d\d?) ?[-/.月] ?(\d\d?)(?!\d) ?[日号]?", re.ASCII)
_CLOCK = re.compile(
    r"(?:t|[ ,]*(?:at )?)(?P<part>凌晨|早上|上午|中午|下午|晚上)? ?(?P<hour>\d\d?)"
    r"(?:[:点时](?P<minute>\d\d)分?(?::(?P<second>\d\d)(?:\.\d+)?)?|[点时](?P<half>半)?|(?= ?[ap]\.?m\b))"
    r"(?: ?(?P<noon>[ap])\.?m\b\.?)?",
    re.IGNORECASE | re.ASCII,
)


class PauseEnd(Value):
    day: date
    #: after midnight, on the clocks of the zone. A whole day includes that day.
    seconds: int
    #: ``+08:00``, a name such as ``Europe/Berlin``, or empty
    zone: str

    @classmethod
    def parse(cls, typed: str) -> PauseEnd:
        """Raises ``ValueError`` with the reason."""
        text = " ".join(re.sub("[\u2010-\u2015\u2212]", "-", unicodedata.normalize("NFKC", typed)).split())
        if len(text) > _MAX_LENGTH or not (found := _DATE.search(text)):
            raise ValueError(tr("the end of a pause needs a date that begins with the year"))
        year, month, number = map(int, found.groups())
        try:
            day = date(year if 1970 < year < 9999 else 0, month, number)
        except ValueError:
            raise ValueError(tr("not a date: {date}", date=found[0].strip())) from None
        clock = _CLOCK.match(text, found.end())
        zone = (text[: found.start()] + text[(clock or found).end() :]).strip(" ,()")
        if zone and not re.fullmatch(rf"{ZONE_PATTERN}|[+-] ?\d\d?(?::?\d\d)?", zone):
            raise ValueError(tr("not a time zone: {name}", name=zone))
        return cls(day, _seconds(clock) if clock else _DAY_S, zone_name(zone) if zone else "")

    def __str__(self) -> str:
        clock = f"{self.seconds // 3600:02}:{self.seconds // 60 % 60:02}:{self.seconds % 60:02}"
        parts = (str(self.day), "" if self.seconds == _DAY_S else clock.removesuffix(":00"), self.zone)
        return " ".join(filter(None, parts))

    @property
    def moment(self) -> datetime | None:
        """``None`` without a zone, or if this computer does not know the zone."""
        if not (self.zone and (rule := rule_of(self.zone))):
            return None
        return datetime.combine(self.day, time(), zone_of(rule)) + timedelta(seconds=self.seconds)


def _seconds(clock: re.Match[str]) -> int:
    hour, minute, second = (int(clock[name] or 0) for name in ("hour", "minute", "second"))
    part, noon = clock["part"], (clock["noon"] or "").lower()
    is_valid = minute < 60 and second < 60 and not (noon and hour > 12)
    if part == "晚上" and (hour == 12 or hour < 6):  # the night of a day ends on the next day
        is_valid, hour = is_valid and hour == 12, 24
    elif hour <= 12 and (part or noon):
        is_late = noon == "p" or part in ("下午", "晚上") or (part == "中午" and hour not in range(6, 12))
        hour = hour % 12 + 12 * is_late
    seconds = (hour * 60 + minute + 30 * bool(clock["half"])) * 60 + second
    if not is_valid or seconds > _DAY_S:
        raise ValueError(tr("not a time of day: {time}", time=clock[0].strip("Tt ,")))
    return seconds
