"""Puts a packed program folder onto a host in one rename."""

from __future__ import annotations

import posixpath
import secrets
import shlex
import tempfile
from importlib.util import find_spec
from pathlib import Path
from typing import Literal

from redkeep.errors import CommandFailed
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation

Compression = Literal["gz", "xz"]

_UNPACK_TIMEOUT_S = 600.0


def whole_test(*folders: str) -> str:
    """Returns a script that exits with 1 unless all folders are whole."""
    return invocation("install/whole", *folders, GLOB="", DAMAGED=1)


async def is_whole(host: Host, *folders: str) -> bool:
    return (await host.run(whole_test(*folders), check=False, brief=True)).ok


async def reads_xz(host: Host) -> bool:
    """The same two ways are in hostscripts/install/unpack.sh. False if this computer's Python cannot write xz."""
    if host.is_local or not find_spec("_lzma"):
        return False
    return (await host.run("command -v xz || python3 -ISc 'import lzma'", check=False, brief=True)).ok


async def unpack(host: Host, packed: Path | bytes, target: str, compression: Compression = "gz") -> None:
    """Extracts a tar archive as the folder ``target``, unless that is whole."""
    if isinstance(packed, bytes):
        with tempfile.NamedTemporaryFile(prefix="redkeep-program-") as file:
            file.write(packed)
            file.flush()
            return await unpack(host, Path(file.name), target, compression)
    base, name = posixpath.split(target)
    staging_folder = f"{base}/.{name}.{secrets.token_hex(4)}"
    to_delete = shlex.quote(staging_folder)
    await host.run(f"umask 022; mkdir -p {to_delete}")
    try:
        await host.upload(str(packed), f"{staging_folder}/packed", mode=0o600)
        script = invocation("install/unpack", STAGING=staging_folder, TARGET=target, FORMAT=compression)
        await host.run(script, timeout=_UNPACK_TIMEOUT_S)
        # Killed commands leave such folders. One that still runs finds the target whole.
        to_delete = shlex.quote(f"{base}/.{name}.") + "?" * 8
    except CommandFailed:
        if not await is_whole(host, target):
            raise
    finally:
        await host.run(f"rm -rf {to_delete}", check=False)
