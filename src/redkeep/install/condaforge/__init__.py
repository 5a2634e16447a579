"""Downloads conda-forge's builds of Redis, Valkey, rclone and Python, with the libraries that they need.

``ARCHITECTURE.json`` lists the exact packages and their SHA-256; ``pin.py`` writes that file. A program is downloaded once
(``download.py``), kept on this computer, and copied from here to the hosts, so the hosts need no internet access:

    program = next(p for p in pinned("x86_64") if p.name == "valkey-server")    # the newest
    folder = await fetch(program, note)                                         # with bin/ and lib/
    path = await copy(program, host, "/opt/redkeep/engines", note)
"""

from __future__ import annotations

import asyncio
import functools
import hashlib
import json
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib.resources import files
from pathlib import Path
from typing import Any

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.install.unpacking import is_whole, reads_xz, unpack
from redkeep.install.urls import shown, without_logins
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.values import Value

#: conda-forge serves a small index for each package. A mirror can have only the whole index.
_CHANNEL_TIMEOUT_S, _MIRROR_TIMEOUT_S = 30.0, 600.0
_MIRROR_EXAMPLE = "export REDKEEP_MIRROR=https://mirrors.tuna.tsinghua.edu.cn/anaconda/cloud/conda-forge"
#: For the smaller servers, xz would save less time than it takes.
_PACKED_WITH_XZ = ("rclone", "python")
#: The SHA-256 of the OpenSSL packages that released versions of Redkeep have bundled.
_FORMER_OPENSSL = ("9c1533f1cf784f0e250919c0c9762d0b0e6bc727a79290ffb7cea1ceca1d038c",)


class Program(Value):
    name: str
    version: str
    #: for each package: its path in the conda channel, its SHA-256, its size, and the files that are needed from it
    packages: list[dict[str, Any]]

    @property
    def folder(self) -> str:
        """The name of the program's folder, such as ``valkey-9.1.0-`` followed by a digest of the packages."""
        return self._folder_with("")

    @property
    def former_folders(self) -> list[str]:
        """The folders of the same program with an earlier OpenSSL."""
        return [self._folder_with(openssl) for openssl in _FORMER_OPENSSL]

    def _folder_with(self, openssl: str) -> str:
        hashes = (openssl if openssl and "/openssl-" in p["path"] else p["sha256"] for p in self.packages)
        digest = hashlib.sha256("".join(hashes).encode()).hexdigest()
        return f"{self.name.removesuffix('-server')}-{self.version}-{digest[:12]}"

    def __str__(self) -> str:
        return f"{self.name.removesuffix('-server')} {self.version}"


@functools.cache
def pinned(architecture: str) -> tuple[Program, ...]:
    """Returns the programs that ``ARCHITECTURE.json`` lists for Linux, newest version first."""
    file = files(__name__).joinpath(f"{architecture}.json")
    return tuple(Program(**p) for p in json.loads(file.read_text("utf-8"))) if file.is_file() else ()


def cache_folder() -> Path:
    """Returns the folder for downloads. Root uses /var/cache, because the servers then run as other users."""
    user_cache = os.environ.get("XDG_CACHE_HOME") or "~/.cache"
    return Path("/var/cache" if os.geteuid() == 0 else user_cache).expanduser() / "redkeep"


def cache_path(program: Program) -> Path:
    return cache_folder() / "programs" / program.folder


async def fetch(program: Program, note: Callable[[str], None]) -> Path:
    """Downloads the program unless it is cached. Returns its cache folder. ``note`` receives progress messages."""
    folder = cache_path(program)
    if folder.exists():
        return folder
    args = (str(folder), json.dumps(program.packages), str(program))
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "redkeep.install.condaforge.download", *args),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    assert child.stdout
    assert child.stderr
    try:
        async for line in child.stdout:
            note(recognized(line.decode().strip()))
        errors = (await child.stderr.read()).decode(errors="replace").strip().splitlines()
        if await child.wait() == 0:
            return folder
    finally:
        if child.returncode is None:
            with suppress(ProcessLookupError):
                child.kill()
            await child.wait()
    raise EngineError(
        tr(
            "{program} could not be downloaded: {reason}",
            program=program,
            reason=recognized(without_logins(errors[-1])) if errors else tr("no reason given"),
        ),
        where=shown(os.environ.get("REDKEEP_MIRROR", "").strip()) or "conda-forge",
        next=tr(
            "run the command again. If conda-forge is slow, use a mirror: {example}", example=_MIRROR_EXAMPLE
        ),
    )


async def published_versions(name: str) -> list[str]:
    """Returns the versions of a program in the channel. Raises ``EngineError``."""
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "redkeep.install.condaforge.channel", name),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
    )
    try:
        with suppress(TimeoutError):
            limit = _MIRROR_TIMEOUT_S if os.environ.get("REDKEEP_MIRROR", "").strip() else _CHANNEL_TIMEOUT_S
            output, _ = await asyncio.wait_for(child.communicate(), limit)
            if child.returncode == 0:
                return output.decode().split()
    finally:
        if child.returncode is None:
            child.kill()
            await child.wait()
    raise EngineError(tr("the channel of the bundled builds cannot be read"))


async def copy(program: Program, host: Host, base: str, note: Callable[[str], None]) -> str:
    """Downloads the program and copies it into ``base`` on the host, unless it is there. Returns its folder there."""
    path = f"{base}/{program.folder}"
    if await is_whole(host, path):
        return path
    folder = await fetch(program, note)
    note(tr("copying {program} to {host}", program=program, host=host.name))
    if program.name in _PACKED_WITH_XZ and await reads_xz(host):
        from redkeep.install.condaforge import xz

        await unpack(host, await asyncio.to_thread(xz.packed, folder), path, "xz")
    else:
        await unpack(host, folder / "packed.tar.gz", path)
    return path
