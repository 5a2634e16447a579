"""Reads from a server's log why it failed to load its data."""

from __future__ import annotations

import re

#: After a failure the engine checks the file and logs the exact offset. The loader's own offset is only accurate to
#: two megabytes (rdb.c: rdbReportError, redis-check-rdb.c: rdbCheckError).
_ERROR_OFFSET = re.compile(r"--- RDB ERROR DETECTED ---\s*\[offset (\d+)\]")


def error_offset(log: str) -> int | None:
    """Returns the file offset at which loading failed."""
    match = _ERROR_OFFSET.search(log)
    return int(match[1]) if match else None


def failure_reason(log: str) -> str:
    """Returns the first log line that explains the failure. Crash reports are ignored."""
    lines = []
    for line in log.splitlines():
        if "=== " in line or "STACK TRACE" in line:
            break
        match = re.match(r"^\d+:\w \d\d \w{3} \d{4} [\d:.]+ [#*] (.*)", line)
        if match or line.startswith(("***", ">>>", "Fatal", "[offset")):
            lines.append(match[1] if match else line)
    routine = re.compile(
        r"oO0|(Redis|Valkey) version=|Configuration loaded|Server initialized|Ready to accept|WARNING Memory overc|Loading |"
        r"RDB memory usage|Static Module|successfully loaded|Cleaning slot migration"
    )
    errors = [line for line in lines if not routine.search(line) and re.search(_ERROR_WORDS, line)]
    candidates = errors or [line for line in lines if not routine.search(line)] or ["it said nothing"]
    return " ".join(candidates[0].split())[:300]


_ERROR_WORDS = re.compile(
    r"error|can't|cannot|wrong|unknown|fatal|corrupt|fail|bad file|unexpected|short read|module|version|terminat|exiting|"
    r"abort|denied|memory",
    re.IGNORECASE,
)
