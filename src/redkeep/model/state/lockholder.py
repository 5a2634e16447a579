"""The line in a deployment's lock file. Released versions write and read it, so its form must not change."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from redkeep.messages import tr
from redkeep.model.values import Value

_LINE = re.compile(
    r"(?:a job on (?P<host>\S+)|(?P<user>.+)) since (?P<since>[-0-9]+ [:0-9]+) UTC \((?P<kind>.*)\)"
)

#: The start of the kind of a turn in the update window.
_WINDOW = "update window"


class LockHolder(Value):
    #: the command or the job, such as "restore"; empty if the line cannot be read
    kind: str = ""
    #: USER@COMPUTER; empty for a job
    user: str = ""
    #: in the form of ISO 8601
    since: str = ""
    #: the host of a job
    host: str = ""

    @classmethod
    def read(cls, line: str) -> LockHolder:
        match = _LINE.fullmatch(line)
        if match is None:
            return cls()
        return cls(match["kind"], match["user"] or "", f"{match['since']}+00:00", match["host"] or "")

    @property
    def window_minutes(self) -> int:
        """For a turn in the update window, the usual time for the rest of the round. Otherwise 0."""
        match = re.fullmatch(rf"{_WINDOW}, (\d{{1,6}}) min", self.kind)
        return int(match[1]) if match else 0


def operator_line(user: str, computer: str, purpose: str) -> str:
    return tr(
        "{user}@{computer} since {since:%Y-%m-%d %H:%M:%S} UTC ({purpose})",
        user=user,
        computer=computer,
        since=datetime.now(UTC),
        purpose=purpose,
    )


def job_line(host: str, job: str) -> str:
    return tr(
        "a job on {host} since {now:%Y-%m-%d %H:%M:%S} UTC ({job})", host=host, now=datetime.now(UTC), job=job
    )


def window_line(host: str, minutes: int) -> str:
    return job_line(host, f"{_WINDOW}, {minutes} min")
