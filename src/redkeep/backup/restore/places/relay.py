"""Brings the files of a backup with modules to the hosts of another deployment (``--into``).

Only those hosts can give their primaries a file, and they get no access to the store. Hosts have no SSH access to each
other, so the bytes pass through the operator's computer, which neither stores nor loads them.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
from collections.abc import Mapping, Sequence

from redkeep.backup.backups import Backup, ShardSnapshot
from redkeep.backup.create import host_for
from redkeep.backup.hosts import script_on
from redkeep.backup.reading import Script
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.events import Emit, Note
from redkeep.planning.derive import State
from redkeep.run.jobs.records import HostUnfit
from redkeep.run.progress import ProgressMeter
from redkeep.run.session import Session


class Relay:
    """``shares`` has the snapshots that each host of the deployment ``into`` gets."""

    def __init__(self, into: Session, shares: Mapping[str, Sequence[ShardSnapshot]]) -> None:
        self._into, self._shares = into, shares
        self.folders: dict[str, str] = {}
        for host in shares:
            data_dir = into.spec.data_dir_of(host)
            root = f"{data_dir}/{into.layout.name}" if data_dir else into.layout.base
            self.folders[host] = f"{root}/relayed"

    async def send(self, origin: Session, state: State, backup: Backup, emit: Emit) -> None:
        if not self._shares:
            return
        text = tr(
            "the files of a backup with modules pass through this computer on their way to the other hosts"
        )
        emit(Note(text))
        size = sum(snapshot.bytes for share in self._shares.values() for snapshot in share)
        progress = ProgressMeter(tr("copying"), size, emit)
        async with self._into.locked("restore"):
            await self.remove()  # left over from a killed restore
            for host, folder in self.folders.items():
                for snapshot in self._shares[host]:
                    script = script_on(origin, host_for(state, snapshot))
                    await _send(script, backup, snapshot, self._into.fleet.hosts[host], folder, progress)
        progress.end()

    async def remove(self) -> None:
        hosts = self._into.fleet.hosts
        removals = (hosts[name].run(shlex.join(["rm", "-rf", each])) for name, each in self.folders.items())
        await asyncio.gather(*removals, return_exceptions=True)


async def _send(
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
    """Returns a stand-in for the backup script, which prints the files of a ``Relay``."""
    return Script(host, ("sh", "-c", 'exec cat "$0.$1"', f"{folder}/{snapshot.name}"))
