"""The reboots that a host's own updater makes (``hostscripts/facts/updater.sh``)."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.values import Value

_UNIT_MINUTES = {"h": 60.0, "m": 1.0, "s": 1 / 60, "": 1 / 60}


class OwnReboot(Value):
    #: unattended-upgrades or dnf-automatic
    program: str
    #: the file that asks for reboots
    file: str
    #: the earliest minute of the day, in UTC; and by how many minutes it can be later
    minute: int | None
    spread: int = 0


class RebootsTogether(Value):
    hosts: Mapping[str, OwnReboot]

    @property
    def text(self) -> str:
        return tr(
            "{program} can reboot {hosts} at the same time, which stops all writes",
            program=listed(each.program for each in self.hosts.values()),
            hosts=listed(self.hosts),
        )

    @property
    def advice(self) -> str:
        return tr(
            "switch its reboots off in {file}. With `reboot: true` under `updates`, the hosts reboot one at a time",
            file=listed(each.file for each in self.hosts.values()),
        )


def parse_own_reboot(lines: Sequence[str]) -> OwnReboot | None:
    """The first line is PROGRAM FILE UTC_OFFSET TIME. The others are settings of the updater's timer."""
    if not (first := re.fullmatch(r"(\S+) (\S+) ([+-])(\d\d)(\d\d) ?(.*)", "".join(lines[:1]))):
        return None
    program, file, sign, hours, minutes, time = first.groups()
    timer, spread = dict(line.strip().partition("=")[::2] for line in lines[1:]), 0.0
    if ":" not in time:  # "now" or "+5": right after the installation
        time = timer.get("OnCalendar", "")
        delay = re.findall(r"(\d{1,9}) *([hms]?)", timer.get("RandomizedDelaySec", ""))
        spread = sum(int(count) * _UNIT_MINUTES[unit] for count, unit in delay)
    clock = re.search(r"(?<![\d,:./])(\d{1,2}):(\d\d)", time)
    offset = int(f"{sign}1") * (60 * int(hours) + int(minutes))
    minute = (60 * int(clock[1]) + int(clock[2]) - offset) % (24 * 60) if clock else None
    return OwnReboot(program, file, minute, int(spread))
