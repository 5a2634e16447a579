"""Brings the files of a backup with modules to the hosts of another deployment (``--into``).

Only those hosts can give their primaries a file, and they get no access to the store. Hosts have no SSH access to each
other, so the bytes pass through the operator's computer, which neither stores nor loads them.
"""

from __future__ import annotations

import contextlib
import shlex

from redkeep.backup.backups import Backup, ShardSnapshot
from redkeep.backup.reading import Script
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.run.jobs.records import HostUnfit
from redkeep.run.progress import ProgressMeter


async def relay(
    script: Script, backup: Backup, snapshot: ShardSnapshot, host: Host, folder: str, progress: ProgressMeter
) -> None:
    """Stores in ``folder`` what ``download_snapshot`` is going to ask for. That function also checks the bytes."""
    chain = snapshot.chain and f"{snapshot.name}/{snapshot.chain.id}"
    calls = (
        [["fetch", f"chains/{chain}", "base"], ["appended", chain]]
        if chain
        else [["fetch", backup.id, snapshot.name]]
    )
    for words in calls:
        answer = b""
        async with contextlib.AsyncExitStack() as stack:
            sender = await script.host.start(f"exec {shlex.join([*script.command, *words])}")
            stack.push_async_callback(sender.close)
            receiver = await host.start(invocation("files/receive", f"{folder}/{snapshot.name}.{words[0]}"))
            stack.push_async_callback(receiver.close)
            reader, writer = receiver.streams
            with contextlib.suppress(ConnectionError):
                while data := await sender.streams[0].read(1 << 20):
                    writer.write(b"%d\n%b" % (len(data), data))
                    await writer.drain()
                    progress.add(len(data))
                writer.write(b"0\n")
                answer = await reader.read(64)
        if not answer.startswith(b"stored"):
            raise HostUnfit(tr("{host} cannot store the backup in {folder}", host=host.name, folder=folder))


def relayed_script(host: Host, folder: str, snapshot: ShardSnapshot) -> Script:
    """Returns a stand-in for the backup script, which prints the files of ``relay``."""
    return Script(host, ("sh", "-c", 'exec cat "$0.$1"', f"{folder}/{snapshot.name}"))
