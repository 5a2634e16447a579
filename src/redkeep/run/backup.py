"""What changes of a deployment do for its backups. ``backup/hosts.py`` installs the script and files that they use."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import shlex
from collections.abc import AsyncIterator, Iterable

from redkeep.errors import RedkeepError
from redkeep.hosts.base import Host
from redkeep.model.backup.flushes import Flush, parse_flushes
from redkeep.model.hostfiles import RemoteFile
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.layout import Layout
from redkeep.run.context import Context
from redkeep.run.fleet import Fleet

#: A store that is slow or down delays a change by at most this number of seconds.
_TIMEOUT_S = 30.0


@contextlib.asynccontextmanager
async def around_move(context: Context) -> AsyncIterator[None]:
    """Seconds in which hash slots move cannot be restored. Without this, the gap would reach to the timer's runs."""
    backup = context.spec.backup
    hosts = {node.host for node in context.desired.all_servers}
    if not (backup and backup.every):
        yield
        return
    await _try_script(context.fleet, hosts, "before_move")
    yield
    await _try_script(context.fleet, hosts, "after_move")


async def store_missed_writes(context: Context, restarted: Iterable[DesiredNode]) -> None:
    """Lets the primaries of restarted replicas store the seconds of that restart, which only their files have.

    The timer could come too late: a primary that restarts next writes a new file.
    """
    views = (context.observed.views.get(node.name) for node in restarted if not node.sentinel)
    primaries = filter(None, (context.desired.at(view.primary) for view in views if view))
    if (backup := context.spec.backup) and backup.every:
        await _try_script(context.fleet, {node.host for node in primaries}, "writes")


async def announce_destruction(fleet: Fleet, hosts: Iterable[str]) -> None:
    """Records in the store that these hosts ran until now. Hosts that were set up before now do not replace them."""
    await _try_script(fleet, hosts, "announce true")


async def stored_flushes(fleet: Fleet) -> list[Flush]:
    """Returns the flushes in the writes that the hosts back up. This needs no request to the store."""
    command = f"{shlex.quote(fleet.layout.backup_script)} flushes"
    runs = (host.run(command, timeout=_TIMEOUT_S, check=False) for host in fleet.reachable_hosts.values())
    results = await asyncio.gather(*runs, return_exceptions=True)
    return parse_flushes(result.stdout for result in results if not isinstance(result, BaseException))


async def _try_script(fleet: Fleet, hosts: Iterable[str], arguments: str) -> None:
    async def run(host: Host) -> None:
        with contextlib.suppress(RedkeepError):
            await host.run(f"{shlex.quote(fleet.layout.backup_script)} {arguments}", timeout=_TIMEOUT_S)

    await asyncio.gather(*(run(host) for name in hosts if (host := fleet.reachable_hosts.get(name))))


async def owner_record(host: Host, layout: Layout) -> bytes | None:
    """Returns the host's record of the backups' owner (``backup/owners.py``), or ``None`` if it has none."""
    if record := await host.read(layout.backup_owner):
        return record
    # The release 993a3e85 has only the ID, in the script's settings.
    match = re.search(rb"^INSTALLATION=(\w+)$", await host.read(layout.backup_settings) or b"", re.MULTILINE)
    return match and json.dumps({"installation": match[1].decode(), "unrecorded": True}).encode() + b"\n"


async def pass_on_owner(context: Context, leaving: str) -> None:
    """Copies the record from a host that is being removed. It might be the only host that has one."""
    layout = context.fleet.layout
    if record := await owner_record(context.host(leaving), layout):
        for name in {node.host for node in context.desired.servers}:
            if not await owner_record(context.host(name), layout):
                await context.host(name).write([RemoteFile(layout.backup_owner, record, 0o600)])
