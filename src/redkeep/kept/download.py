"""Downloads the files of a kept copy. Only reads them: they can be hard links to files that a server still uses."""

from __future__ import annotations

import asyncio
import shlex
from pathlib import Path

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.shell import as_user
from redkeep.keys.datafiles.content import CHUNK
from redkeep.messages import tr
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.events import Emit
from redkeep.model.values import Value
from redkeep.run.progress import ProgressMeter

#: Maximum time without any data from the host.
_STALL_SECONDS = 120.0
_SEND = 'stat -Lc %Y -- "$1" && exec head -c "$2" -- "$1"'


class DownloadedFile(Value):
    #: the path inside the kept copy, such as ``appendonlydir/appendonly.aof.1.incr.aof``
    name: str
    path: Path
    #: the Unix time of the last change on the host
    modified: int


async def download(
    host: Host, user: str, copy: KeptCopy, folder: Path, emit: Emit
) -> dict[str, DownloadedFile]:
    """Returns the files by name. Local files get numbers, because the names come from the host."""
    progress = ProgressMeter(tr("downloading"), copy.size, emit)
    files = {}
    for number, (name, size) in enumerate(copy.files.items()):
        source, path = f"{copy.path}/{name}", folder / f"{number}.download"
        words = ["sh", "-c", _SEND, "sh", source, str(size)]
        session = await host.start(f"exec {as_user(user)}{shlex.join(words)}")
        try:
            modified, missing = await session.line(timeout=_STALL_SECONDS), size
            with path.open("wb") as file:
                while missing > 0 and (data := await _read(session.streams[0])):
                    missing -= await asyncio.to_thread(file.write, data)
                    progress.add(len(data))
        finally:
            await session.close()
        if missing or not modified.isdecimal():
            raise HostError(
                tr("an old file could not be read completely; nothing was changed"),
                where=f"{copy.host}:{source}",
                next=tr(
                    "run the command again. If it fails again, look for disk errors on that host with dmesg"
                ),
            )
        files[name] = DownloadedFile(name, path, int(modified[:12]))
    progress.end()
    return files


async def _read(stream: asyncio.StreamReader) -> bytes:
    try:
        return await asyncio.wait_for(stream.read(CHUNK), _STALL_SECONDS)
    except TimeoutError, ConnectionError:
        return b""
