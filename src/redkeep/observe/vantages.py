"""Opens SSH sessions to the hosts given on the command line.

A vantage point (``--from``) is a host from which Redkeep tests whether the nodes are reachable. On a host that is given
with ``--ssh``, Redkeep examines the operating system and the server processes.

SSH aliases, keys and host key prompts work as in ``apply``. An unreachable host is reported and skipped.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import ipaddress
import re
import shlex
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from redkeep.errors import HostError, RedkeepError, UsageError
from redkeep.hosts.base import Host
from redkeep.hosts.ssh.hostkeys import Accept, HostKeys
from redkeep.hosts.ssh.sessions import open_hosts
from redkeep.messages import tr
from redkeep.model.advice import SUBJECT
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import SkippedHost
from redkeep.model.values import Value
from redkeep.observe.visits import TIMEOUT, Resolve, Visitor, resolve_host
from redkeep.planning.network.probes import HERE
from redkeep.wire.client import Opener

#: ``[user@]host[:port]``, or an alias.
_LOGIN = re.compile(r"(?:[^\s@-][^\s@]*@)?(?:\[[0-9A-Fa-f:.]+\]|\w[\w.-]*)(?::\d{1,5})?", re.ASCII)


class HostSelection(Value):
    """The hosts as the user typed them: ``[user@]host[:port]``, an SSH alias, or a name in the deployment file."""

    vantages: Sequence[str] = ()
    to_examine: Sequence[str] = ()
    #: hosts that are also examined, because the deployment file has a login for them; their errors are not fatal
    from_file: Sequence[str] = ()
    spec: Spec | None = None
    #: the folder of the local state (``.redkeep/``)
    folder: Path | None = None


@dataclass
class VantagePoints:
    """The open sessions by host name, and the errors of the hosts that could not be reached."""

    vantages: dict[str, Host] = field(default_factory=dict)
    to_examine: dict[str, Host] = field(default_factory=dict)
    #: the names of the reachable vantage points, including this computer if the user named it as one
    names: tuple[str, ...] = ()
    errors: dict[str, RedkeepError] = field(default_factory=dict)
    skipped_hosts: tuple[SkippedHost, ...] = ()
    ssh_options: tuple[str, ...] = ()
    #: host name -> its SSH login
    logins: dict[str, str] = field(default_factory=dict)
    #: what the user has typed -> the host's name
    typed: dict[str, str] = field(default_factory=dict)
    #: whether a server outside a container may get the password of its own files
    reads_passwords: bool = False

    def host_of(self, login: str) -> Host:
        """Raises the error of a host that could not be reached."""
        if error := self.errors.get(self.typed[login]):
            raise error
        return self.to_examine[self.typed[login]]

    def visitors(self, visitor: Visitor) -> dict[str, Visitor]:
        """Copies ``visitor``, which connects to nodes, for each vantage point. The copies share the known run IDs."""
        return {name: visitor_on(host, visitor) for name, host in self.vantages.items()}


@contextlib.asynccontextmanager
async def vantage_points(
    selection: HostSelection,
    accept: Accept,
    reused: Mapping[str, Host] | None = None,
    failed: Mapping[str, RedkeepError] | None = None,
) -> AsyncIterator[VantagePoints]:
    """Opens the sessions, and closes them on exit. Raises ``UsageError`` for an invalid login.

    ``accept`` asks the user about unknown host keys. ``reused`` are sessions of the caller, which stay open. ``failed``
    has the errors of those ``reused`` hosts that could not be reached.
    """
    logins = list(dict.fromkeys([*selection.vantages, *selection.to_examine, *selection.from_file]))
    for login in logins:
        if not _LOGIN.fullmatch(login):
            hint = tr("write user@host, user@host:port, or a name from ~/.ssh/config")
            raise UsageError(
                tr("not an SSH login: {login!r}", login=login),
                where=f"redkeep {SUBJECT.get().command or 'check'}",
                next=hint,
            )
    configured = {h.name: (h.ssh, h.fingerprint) for h in selection.spec.hosts} if selection.spec else {}
    if selection.spec and selection.spec.endpoint:
        proxies = {h.name: (h.ssh, h.fingerprint) for h in selection.spec.endpoint.hosts if h.ssh}
        configured = proxies | configured
    # A host's name is its login without the user, unless two logins would then have the same name.
    bare_hosts = {login: login.rpartition("@")[2] for login in logins if login != HERE}
    names = {
        login: login if [*bare_hosts.values()].count(name) > 1 else name for login, name in bare_hosts.items()
    }
    to_open = {
        name: configured.get(login, (login, None))
        for login, name in names.items()
        if name not in (reused or {})
    }
    host_keys = HostKeys.of(selection.folder, accept)
    sessions = await open_hosts(to_open, host_keys, ours=False)
    try:
        hosts, errors = {**(reused or {}), **sessions.hosts}, {**(failed or {}), **sessions.failed}
        requested = [names[n] for n in (*selection.vantages, *selection.to_examine) if n != HERE]
        vantages = [names.get(n, HERE) for n in selection.vantages]
        to_examine = [names[n] for n in dict.fromkeys((*selection.to_examine, *selection.from_file))]
        yield VantagePoints(
            vantages={n: hosts[n] for n in vantages if n != HERE and n not in errors},
            to_examine={n: hosts[n] for n in to_examine if n not in errors},
            names=tuple(n for n in dict.fromkeys(vantages) if n not in errors),
            errors={n: errors[n] for n in requested if n in errors},
            skipped_hosts=(
                *(SkippedHost(n, "vantage", errors[n].what, errors[n].next) for n in vantages if n in errors),
                *(SkippedHost(n, "host", errors[n].what, errors[n].next) for n in to_examine if n in errors),
            ),
            ssh_options=host_keys.ssh_options,
            logins={name: login for name, (login, _) in to_open.items()},
            typed=names,
        )
    finally:
        await sessions.close()


def visitor_on(host: Host, visitor: Visitor) -> Visitor:
    def route(ip: str, port: int) -> Opener:
        return lambda: host.connect(ip, port, timeout=TIMEOUT)

    @functools.cache
    def resolve_there(name: str) -> asyncio.Task[list[str]]:
        return asyncio.create_task(resolve_on(host, name))

    resolve: Resolve = resolve_host if host.is_local else resolve_there
    return replace(
        visitor,
        route=route,
        resolve=resolve,
        remote=not host.is_local,
        trusted_loopback=set(),
        socket_host=host,
    )


async def resolve_on(host: Host, name: str) -> list[str]:
    """Resolves a name on the host with ``getent``. If that cannot be run, resolves the name on this computer."""
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(name)
        return [name]
    with contextlib.suppress(HostError):
        command = f"getent ahosts {shlex.quote(name)}"
        result = await host.run(command, check=False, root=False, timeout=TIMEOUT)
        if result.status in (0, 2):  # 2: name not found
            return list(dict.fromkeys(line.split()[0] for line in result.stdout.splitlines() if line.split()))
    return await resolve_host(name)
