"""Time zones as people write them, and as a rule that a host can follow without a database of zones."""

from __future__ import annotations

import io
import os
import re
import struct
import time
import zoneinfo
from contextlib import suppress
from datetime import tzinfo
from functools import cache
from pathlib import Path

from redkeep.messages import tr

#: The short names that mean one zone. People write the name of winter time all year, so these follow the clocks.
_SHORT_NAMES = {
    name: zone
    for names, zone in {
        "utc gmt z": "+00:00",
        "beijing china shanghai hkt sgt 北京时间 中国时间 中国标准时间 东八区": "+08:00",
        "jst kst": "+09:00",
        "msk": "+03:00",
        "cet cest": "Europe/Berlin",
        "eet eest": "Europe/Athens",
        "et est edt": "America/New_York",
        "ct cdt": "America/Chicago",
        "mt mdt": "America/Denver",
        "pt pst pdt": "America/Los_Angeles",
    }.items()
    for name in names.split()
}
_AMBIGUOUS = ("cst", "ist", "bst", "mst", "ast", "gst")
_AREAS = "africa|america|antarctica|arctic|asia|atlantic|australia|canada|etc|europe|indian|pacific|us"
_OFFSET = r"([+-])\s?(\d{1,2})(?::?(\d\d))?"

#: Finds a zone in a longer text, except a bare offset, which looks like the second half of a period.
ZONE_PATTERN = (
    rf"(?i)(?<![a-z])(?:(?:{_AREAS})(?:/[a-z][a-z0-9_+-]*)+|(?:utc|gmt)\s?{_OFFSET}"
    rf"|(?:{'|'.join([*_SHORT_NAMES, *_AMBIGUOUS])})(?![a-z]))"
)


def zone_name(typed: str) -> str:
    """Returns ``+08:00`` or ``Area/City``. Does not look the city up. Raises ``ValueError``."""
    lower = typed.lower()
    if lower in _AMBIGUOUS:
        raise ValueError(tr("{name} is the name of several time zones", name=typed))
    if offset := re.fullmatch(rf"(?:utc|gmt)?\s?{_OFFSET}", lower):
        sign, hours, minutes = offset[1], int(offset[2]), int(offset[3] or 0)
        if hours > 14 or minutes > 59:
            raise ValueError(tr("not a time zone: {name}", name=typed))
        return f"{sign if hours or minutes else '+'}{hours:02}:{minutes:02}"
    return _SHORT_NAMES.get(lower, typed)


def local_zone() -> str:
    """Returns this computer's zone as ``Area/City``, or else its present offset."""
    name = (os.environ.get("TZ") or os.path.realpath("/etc/localtime")).rpartition("zoneinfo/")[2].lstrip(":")
    if re.fullmatch(rf"(?i)(?!etc/)(?:{_AREAS})/\S+", name) and rule_of(name):
        return name
    return zone_name(time.strftime("%z"))


@cache
def rule_of(name: str) -> str:
    """Returns the zone's present rule, in the form of the variable TZ. Empty if this computer does not know the zone."""
    if name[0] in "+-":
        return f"<{name.replace(':', '')}>{'-' if name[0] == '+' else ''}{name[1:]}"
    for folder in (*zoneinfo.TZPATH, "/usr/share/zoneinfo"):
        with suppress(OSError, StopIteration, IndexError, ValueError):
            path = Path(folder)
            for part in name.lower().split("/"):
                path = next(each for each in path.iterdir() if each.name.lower() == part)
            return path.read_bytes().rsplit(b"\n", 2)[1].decode("ascii")  # the footer of RFC 8536
    return ""


def zone_of(rule: str) -> tzinfo:
    """In a file of RFC 8536 without transitions, the footer holds for all times."""
    part = b"TZif2" + bytes(15) + struct.pack(">6l", 0, 0, 0, 0, 1, 4) + bytes(6) + b"UTC\0"
    return zoneinfo.ZoneInfo.from_file(io.BytesIO(2 * part + f"\n{rule}\n".encode()))
