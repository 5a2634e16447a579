"""Gets an rclone that is new enough for the backup script onto a host.

That is conda-forge's build where one is pinned (x86_64). Elsewhere it is the host's own rclone, or else the makers'
release, checked against the SHA256SUMS beside it (https://rclone.org/release_signing/).
"""

from __future__ import annotations

import asyncio
import io
import platform
import posixpath
import re
import shlex
import shutil
import sys
import tarfile
import zipfile
from pathlib import Path

from redkeep.errors import EngineError, UsageError
from redkeep.hosts.base import Host
from redkeep.install import condaforge, downloads
from redkeep.install.installation import Notify, install_folder
from redkeep.install.unpacking import is_whole, unpack
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine.versions import Version
from redkeep.model.topology import HostFacts

#: The first version with --no-update-dir-modtime (rclone's changelog), which hostscripts/backup/ uses.
OLDEST = Version(1, 66)
#: ``uname -m`` -> the name of the architecture in rclone's releases
_ARCHITECTURES = {"aarch64": "arm64", "arm64": "arm64"}


async def install(host: Host, facts: HostFacts, note: Notify) -> str:
    """Returns the path of rclone on the host. Raises ``EngineError`` if there is none, and none can be downloaded."""
    if program := _pinned(facts.architecture):
        return f"{await condaforge.copy(program, host, _base(host, facts), note)}/bin/rclone"
    path, version = await _newest_on(host, facts)
    if version and version >= OLDEST:
        return path
    try:
        archive = await downloads.download(*await _release(facts), note)
        packed = await asyncio.to_thread(_repacked, archive)
    except EngineError as error:
        raise _unavailable(host, facts, version, error) from None
    note(tr("copying rclone {version} to {host}", version=_version(), host=host.name))
    await unpack(host, packed, _folder(host, facts))
    path, version = await _newest_on(host, facts)
    if version is None or version < OLDEST:
        raise _unavailable(host, facts, version, EngineError(tr("the downloaded rclone does not run there")))
    return path


async def find(host: Host, facts: HostFacts) -> str:
    """Returns the path that ``install`` would return without installing anything, or else an empty string."""
    if program := _pinned(facts.architecture):
        folder = f"{_base(host, facts)}/{program.folder}"
        return f"{folder}/bin/rclone" if await is_whole(host, folder) else ""
    path, version = await _newest_on(host, facts)
    return path if version and version >= OLDEST else ""


async def require_obtainable(host: Host, facts: HostFacts) -> None:
    """Raises the error that ``install`` would raise before its download. Changes nothing."""
    if _pinned(facts.architecture):
        return
    _, version = await _newest_on(host, facts)
    if version and version >= OLDEST:
        return
    try:
        await downloads.require_available(*await _release(facts))
    except EngineError as error:
        raise _unavailable(host, facts, version, error) from None


async def on_this_computer(note: Notify) -> str:
    """Returns the path of rclone on the operator's computer. Raises ``UsageError`` if it is missing or too old."""
    if sys.platform.startswith("linux") and (program := _pinned(platform.machine())):
        return f"{await condaforge.fetch(program, note)}/bin/rclone"
    hint = tr(
        "install rclone {oldest} or later (https://rclone.org/downloads/), then try again", oldest=OLDEST
    )
    if not (path := shutil.which("rclone")):
        raise UsageError(tr("rclone is not installed"), where=tr("this computer"), next=hint)
    process = await asyncio.create_subprocess_exec(path, "version", stdout=asyncio.subprocess.PIPE)
    match = re.match(rb"rclone v(\d+\.\d+)", (await process.communicate())[0])
    if match and Version.parse(match[1].decode()) < OLDEST:
        raise UsageError(tr("rclone {version} is too old", version=match[1].decode()), where=path, next=hint)
    return path


def _pinned(architecture: str) -> condaforge.Program | None:
    return next((p for p in condaforge.pinned(architecture) if p.name == "rclone"), None)


def _version() -> str:
    """All architectures get the version that the tests run."""
    program = _pinned("x86_64")
    assert program is not None
    return program.version


def _base(host: Host, facts: HostFacts) -> str:
    return posixpath.dirname(install_folder(host, facts))


def _folder(host: Host, facts: HostFacts) -> str:
    return f"{_base(host, facts)}/rclone-{_version()}-official"


async def _newest_on(host: Host, facts: HostFacts) -> tuple[str, Version | None]:
    """Returns the path and version of the newest rclone that runs on the host."""
    paths = f'{shlex.quote(_folder(host, facts))}/bin/rclone /usr/local/bin/rclone "$(command -v rclone)"'
    result = await host.run(
        f'for p in {paths}; do echo "$(RCLONE_CONFIG=/dev/null "$p" version 2>/dev/null | head -n 1) $p"; done'
    )
    found = re.findall(r"^rclone v(\d+\.\d+\S*) (/.*)$", result.stdout, re.MULTILINE)
    version, path = max(((Version.parse(text), path) for text, path in found), default=(None, ""))
    return path, version


def _archive_name(facts: HostFacts) -> str:
    return f"rclone-v{_version()}-linux-{_ARCHITECTURES[facts.architecture]}.zip"


async def _release(facts: HostFacts) -> tuple[str, list[str]]:
    """Returns the URL of the makers' archive for this host, and its published hash."""
    if facts.architecture not in _ARCHITECTURES:
        raise EngineError(tr("Redkeep has no build for {architecture}", architecture=facts.architecture))
    name, site = _archive_name(facts), f"https://downloads.rclone.org/v{_version()}"
    sums = await downloads.read_text(downloads.mirrored("SHA256SUMS") or f"{site}/SHA256SUMS")
    digests = re.findall(rf"^([0-9a-f]{{64}}) [ *]{re.escape(name)}\s*$", sums, re.MULTILINE)
    if not digests:
        raise EngineError(tr("SHA256SUMS has no line for {name}", name=name))
    return downloads.mirrored(name) or f"{site}/{name}", digests


def _repacked(archive: Path) -> bytes:
    """Turns the makers' zip file into a tar.gz with bin/rclone, because hosts often lack unzip."""
    try:
        with zipfile.ZipFile(archive) as zipped:
            program = zipped.read(next(n for n in zipped.namelist() if posixpath.basename(n) == "rclone"))
    except zipfile.BadZipFile, StopIteration:
        raise EngineError(tr("the downloaded archive has no program rclone")) from None
    packed, folder, file = io.BytesIO(), tarfile.TarInfo("bin"), tarfile.TarInfo("bin/rclone")
    folder.type, folder.mode, file.mode, file.size = tarfile.DIRTYPE, 0o755, 0o755, len(program)
    with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=4) as tar:
        tar.addfile(folder)
        tar.addfile(file, io.BytesIO(program))
    return packed.getvalue()


def _unavailable(host: Host, facts: HostFacts, version: Version | None, error: EngineError) -> EngineError:
    has = (
        tr("{host} has rclone {version}", host=host.name, version=version)
        if version
        else tr("{host} has no rclone", host=host.name)
    )
    hint = tr(
        "install the build from https://rclone.org/downloads/ there as /usr/local/bin/rclone "
        "(most distributions' packages are too old)"
    )
    if facts.architecture in _ARCHITECTURES:
        hint += tr(
            ", or put {archive} and its SHA256SUMS into a folder on this computer, "
            "and set {variable} to that folder",
            archive=_archive_name(facts),
            variable=downloads.MIRROR_VARIABLE,
        )
    return EngineError(
        has + tr(", backups need {version} or later, and {reason}", version=OLDEST, reason=error.what),
        where=tr("host {host}", host=host.name),
        next=tr("{hint}. Then run {apply}", hint=hint, apply=Run("apply")),
    )
