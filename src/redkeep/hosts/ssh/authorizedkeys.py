"""Changes the login user's authorized_keys, and its folders, by SFTP alone: a storage box has no shell."""

from __future__ import annotations

import posixpath
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import PurePosixPath

from redkeep.errors import HostError
from redkeep.hosts.ssh.host import SshHost
from redkeep.hosts.ssh.library import asyncssh
from redkeep.messages import tr

_KEYS = ".ssh/authorized_keys"


@asynccontextmanager
async def _sftp(host: SshHost, path: str) -> AsyncIterator[asyncssh.SFTPClient]:
    """Raises ``HostError`` about this path."""
    connection = await host.open()
    try:
        async with connection.start_sftp_client() as client:
            yield client
    except (asyncssh.Error, OSError) as error:
        if isinstance(error, asyncssh.SFTPBadMessage):
            hint = tr("the login probably prints text, which breaks SFTP: remove that from ~/.bashrc there")
        elif isinstance(error, asyncssh.SFTPError) and not isinstance(error, asyncssh.SFTPConnectionLost):
            hint = tr(
                "write a path that this login can write to, as sftp shows it: on a NAS or in a chroot, it can "
                "differ from the path in a shell"
            )
        else:
            hint = tr("check that SFTP is switched on there, and that this login may write to that path")
        raise HostError(
            tr("SFTP fails for {path}: {reason}", path=path, reason=str(error) or type(error).__name__),
            where=tr("host {host}", host=host.name),
            next=hint,
        ) from error


async def free_space(host: SshHost, folder: str) -> int | None:
    """Returns the free bytes for a folder that might not exist yet, or ``None`` if the server does not say."""
    async with _sftp(host, folder) as client:
        while folder != "/":
            with suppress(asyncssh.SFTPPermissionDenied):
                if await client.isdir(folder):
                    break
            folder = posixpath.dirname(folder)
        with suppress(asyncssh.SFTPError):
            disk = await client.statvfs(folder)
            return disk.bavail * disk.frsize
    return None


async def make_folder(host: SshHost, folder: str) -> None:
    """The library's ``makedirs`` hides the server's reason."""
    async with _sftp(host, folder) as client:
        for path in map(str, (*reversed(PurePosixPath(folder).parents), folder)):
            if not await client.isdir(path):
                await client.mkdir(path)


async def replace_line(host: SshHost, comment: str, line: str = "") -> list[str]:
    """Removes the lines that end with this comment, and adds ``line``. Returns all lines.

    The file has the owner's own key. So it is replaced in one step, and stays as it is if the disk is full.
    """
    async with _sftp(host, f"~/{_KEYS}") as client:
        old, path = b"", _KEYS
        if await client.exists(_KEYS):
            path = str(await client.realpath(_KEYS))  # it can be a link
            async with client.open(path, "rb") as file:
                old = await file.read()
        kept = [each for each in old.splitlines() if each.split()[-1:] != [comment.encode()]]
        private = asyncssh.SFTPAttrs(permissions=0o600)
        added = f"{line}\n".encode() if line else b""
        if kept != old.splitlines():
            async with client.open(f"{path}.redkeep", "wb", private) as file:
                await file.write(b"".join(each + b"\n" for each in kept) + added)
                with suppress(asyncssh.SFTPOpUnsupported):
                    await file.fsync()
            await client.posix_rename(f"{path}.redkeep", path)
        elif line:
            if not await client.isdir(".ssh"):
                await client.mkdir(".ssh", asyncssh.SFTPAttrs(permissions=0o700))
            async with client.open(path, "ab", private) as file:
                await file.write(added if old[-1:] in (b"", b"\n") else b"\n" + added)
    return [each.decode(errors="replace") for each in kept] + [line] * bool(line)
