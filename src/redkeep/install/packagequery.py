"""Asks a host's package manager. A query that has failed is never an empty answer."""

from __future__ import annotations

import asyncio
import re
from contextlib import nullcontext
from weakref import WeakKeyDictionary

from redkeep import hostscripts
from redkeep.errors import CommandFailed
from redkeep.hosts.base import Host
from redkeep.install.urls import without_logins
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.topology import HostFacts

_TIMEOUT_S = 300.0
#: On a saturated host, work with a low priority takes fifty times as long.
_BACKGROUND_TIMEOUT_S = 1800.0
#: Lines in which apt, dnf or yum say that they could not read a repository, the most specific kind first.
_REPOSITORY_ERRORS = (
    r"Status code: .*|Curl error .*|Failed to fetch .*|\S+: \[Errno .*|Could not retrieve mirrorlist .*",
    r"Failed to download metadata.*|Cannot find a valid baseurl.*|There are no enabled repo.*|^E: .*",
    r"Some index files failed.*|Errors during downloading metadata.*|Ignoring repositories.*",
)
#: Causes of a failed installation that apt and dpkg print before their last error, which says less.
_CAUSES = (
    r".*No space left on device.*",
    r"The following held packages will be changed:\n.*",
    r"\S+ : (Pre-?)?Depends: .*",
    r"dpkg: error processing package .*\n.*",
)
#: dnf and yum exit with 1 for these answers.
_NONE_OFFERED = re.compile(r"No matching (Packages|Modules)|Unable to resolve argument")

_TURNS: WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Lock] = WeakKeyDictionary()


async def query_packages(
    host: Host, facts: HostFacts, script: str, *, is_background: bool = False
) -> tuple[str, str]:
    """Returns the output, and why it might be incomplete or old.

    Hosts with nodes are asked one at a time, so that no query takes the memory of a primary and its replica at once.
    """
    turn = _TURNS.setdefault(asyncio.get_running_loop(), asyncio.Lock())
    if is_background:
        script = f"{hostscripts.script('lib/priority')}lower_priority\n{script}"
    try:
        async with turn if facts.started_folders else nullcontext():
            result = await host.run(
                script, check=False, timeout=_BACKGROUND_TIMEOUT_S if is_background else _TIMEOUT_S
            )
    except CommandFailed as failure:
        return "", failure.what
    printed = f"{result.stderr}\n{result.stdout}"
    if error := repository_error(printed):
        return result.stdout, error
    if result.ok or _NONE_OFFERED.search(printed):
        return result.stdout, ""
    reason = _shown(result.stderr.strip().rpartition("\n")[2]) or tr("it printed no error")
    return "", tr(
        "the package manager ended with status {status}: {reason}", status=result.status, reason=reason
    )


def repository_error(printed: str) -> str:
    errors = (re.search(pattern, printed, re.MULTILINE) for pattern in _REPOSITORY_ERRORS)
    return next((_shown(error[0]).rstrip(".:") for error in errors if error), "")


def installation_error(printed: str) -> str:
    if cause := next(filter(None, (re.search(pattern, printed) for pattern in _CAUSES)), None):
        return _shown(cause[0])
    lines = [line.strip() for line in printed.splitlines() if line.strip()]
    errors = [line for line in lines if line.startswith(("E:", "Error", "dpkg: error"))]
    return recognized(without_logins((errors or lines)[-1])) if lines else tr("no reason given")


def _shown(line: str) -> str:
    """A repository's URL can contain a password."""
    return without_logins(" ".join(line.split()))[:300]
