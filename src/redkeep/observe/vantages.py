"""Hosts that the user names on the command line: places to look from, and machines to look at.

SSH is set up as for ``apply``: the same aliases, keys and questions about host keys. A host that cannot be reached is no
reason to look at nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import re
import shlex
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from redkeep.errors import HostError, RedkeepError, UsageError
from redkeep.hosts.base import Host
from redkeep.hosts.hostkeys import Accept, HostKeys, ssh_options
from redkeep.hosts.sessions import open_hosts
from redkeep.model.checkup import LeftOut
from redkeep.model.spec import Spec
from redkeep.model.values import Value
from redkeep.observe.visits import TIMEOUT, Visitor, resolved
from redkeep.planning.placing.probes import HERE
from redkeep.wire.client import Opener

#: ``[user@]host[:port]``, or an alias.
_LOGIN = re.compile(r"(?:[^\s@-][^\s@]*@)?(?:\[[0-9A-Fa-f:.]+\]|\w[\w.-]*)(?::\d{1,5})?", re.ASCII)


class Wanted(Value):
    """What the user asks for, as typed: ``[user@]host[:port]``, an alias of ~/.ssh/config, a host of the file.

    ``spec`` is the file of a deployment whose hosts may be meant, ``folder`` where accepted host keys are kept.
    ``described``: hosts that stand in the file with a login, and that were not asked for by name.
    """

    vantages: Sequence[str] = ()
    machines: Sequence[str] = ()
    described: Sequence[str] = ()
    spec: Spec | None = None
    folder: Path | None = None


@dataclass
class VantagePoints:
    """Those that can be used, by name. ``errors``: of the others, what is told the user in three lines.

    ``names``: where reachability is to be judged from, this machine included where that was asked for.
    """

    vantages: dict[str, Host] = field(default_factory=dict)
    machines: dict[str, Host] = field(default_factory=dict)
    names: tuple[str, ...] = ()
    errors: dict[str, RedkeepError] = field(default_factory=dict)
    left_out: tuple[LeftOut, ...] = ()
    ssh_options: tuple[str, ...] = ()

    def visitors(self, visitor: Visitor) -> dict[str, Visitor]:
        """The same visitor, starting there. Whom it met already is known to all of them."""
        return {name: _from(host, visitor) for name, host in self.vantages.items()}


@contextlib.asynccontextmanager
async def vantage_points(
    wanted: Wanted,
    accept: Accept,
    ready: Mapping[str, Host] | None = None,
    failed: Mapping[str, RedkeepError] | None = None,
) -> AsyncIterator[VantagePoints]:
    """Open sessions, closed in the end. ``ready``: sessions of others, by host name, that are used and left open, but for
    those that ``failed``.

    Raises ``UsageError`` for what is no login.
    """
    logins = list(dict.fromkeys([*wanted.vantages, *wanted.machines, *wanted.described]))
    for login in logins:
        if not _LOGIN.fullmatch(login):
            hint = "write user@host, user@host:port, or a name from ~/.ssh/config"
            raise UsageError(f"not an SSH login: {login!r}", where="redkeep check", next=hint)
    names = _names([n for n in logins if n != HERE], wanted.spec)
    there = {h.name: (h.ssh, h.fingerprint) for h in wanted.spec.hosts} if wanted.spec else {}
    missing = {
        name: there.get(login, (login, None)) for login, name in names.items() if name not in (ready or {})
    }
    mine = await open_hosts(missing, HostKeys(_known_hosts(wanted), accept), ours=False)
    try:
        yield _sorted(wanted, names, {**(ready or {}), **mine.hosts}, {**(failed or {}), **mine.failed})
    finally:
        await mine.close()


def _sorted(
    wanted: Wanted,
    names: Mapping[str, str],
    hosts: Mapping[str, Host],
    errors: Mapping[str, RedkeepError],
) -> VantagePoints:
    found = VantagePoints(ssh_options=ssh_options(_known_hosts(wanted)))
    asked = [names[n] for n in (*wanted.vantages, *wanted.machines) if n != HERE]
    found.errors = {n: errors[n] for n in dict.fromkeys(asked) if n in errors}
    places = [names.get(n, HERE) for n in wanted.vantages]
    found.names = tuple(n for n in dict.fromkeys(places) if n not in errors)
    found.vantages = {n: hosts[n] for n in found.names if n != HERE}
    machines = [names[n] for n in dict.fromkeys((*wanted.machines, *wanted.described))]
    found.machines = {n: hosts[n] for n in machines if n not in errors}
    found.left_out = (
        *(LeftOut(n, "vantage", errors[n].what, errors[n].next) for n in places if n in errors),
        *(LeftOut(n, "host", errors[n].what, errors[n].next) for n in machines if n in errors),
    )
    return found


def _names(every: Sequence[str], spec: Spec | None) -> dict[str, str]:
    """login -> the name for people: that of the file, else the host's part, else all of it."""
    hosts = {h.name for h in spec.hosts} if spec else set()
    short = {login: login.rpartition("@")[2] for login in every}
    counts = list(short.values())
    return {n: n if n in hosts or counts.count(short[n]) > 1 else short[n] for n in every}


def _known_hosts(wanted: Wanted) -> Path:
    """Where accepted host keys are kept, also when there is no deployment file (XDG Base Directory Specification 0.8)."""
    own = Path(os.environ.get("XDG_STATE_HOME") or "~/.local/state").expanduser() / "redkeep"
    return (wanted.folder or own) / "known_hosts"


def _from(host: Host, visitor: Visitor) -> Visitor:
    def way(ip: str, port: int) -> Opener:
        return lambda: host.connect(ip, port, timeout=TIMEOUT)

    cache: dict[str, asyncio.Task[list[str]]] = {}

    async def resolve(name: str) -> list[str]:
        if name not in cache:
            cache[name] = asyncio.create_task(_resolved_there(host, name))
        return await cache[name]

    away = not host.is_local
    return replace(visitor, way=way, resolve=resolve if away else resolved, away=away, meant=set())


async def _resolved_there(host: Host, name: str) -> list[str]:
    """As the host's own resolver knows the name (getent of glibc and musl); as ours does where it cannot be asked."""
    try:
        ipaddress.ip_address(name)
        return [name]
    except ValueError:
        pass
    try:
        told = await host.run(f"getent ahosts {shlex.quote(name)}", check=False, root=False, timeout=TIMEOUT)
    except HostError:
        return await resolved(name)
    if told.status not in (0, 2):  # 2: it knows no such name
        return await resolved(name)
    return list(dict.fromkeys(line.split()[0] for line in told.stdout.splitlines() if line.split()))
