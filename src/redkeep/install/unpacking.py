"""Puts a packed program folder onto a host in one rename."""

from __future__ import annotations

import posixpath
import secrets
import shlex
import tempfile
from pathlib import Path

from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation

_UNPACK_TIMEOUT_S = 600.0


def whole_test(*folders: str) -> str:
    """Returns a script that exits with 1 unless all folders are whole."""
    return invocation("install/whole", *folders, GLOB="", DAMAGED=1)


async def is_whole(host: Host, *folders: str) -> bool:
    return (await host.run(whole_test(*folders), check=False)).ok


async def unpack(host: Host, packed: Path | bytes, target: str) -> None:
    """Extracts a tar.gz as the folder ``target``, unless that is whole."""
    if isinstance(packed, bytes):
        with tempfile.NamedTemporaryFile(prefix="redkeep-program-") as file:
            file.write(packed)
            file.flush()
            return await unpack(host, Path(file.name), target)
    base, name = posixpath.split(target)
    staging_folder = f"{base}/.{name}.{secrets.token_hex(4)}"
    quoted = shlex.quote(staging_folder)
    await host.run(f"umask 022; mkdir -p {quoted}")
    try:
        await host.upload(str(packed), f"{staging_folder}/packed", mode=0o600)
        script = invocation("install/unpack", STAGING=staging_folder, TARGET=target)
        await host.run(script, timeout=_UNPACK_TIMEOUT_S)
    finally:
        await host.run(f"rm -rf {quoted}", check=False)
    return None
