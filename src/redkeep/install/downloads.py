"""Downloads the makers' own archives to this computer, from the makers or from a mirror, and checks their SHA-256.

A mirror is one folder, on a web server or on this computer, that holds files under their published names.
"""

from __future__ import annotations

import asyncio
import base64
import http.client
import os
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Collection
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import IO

from redkeep import __version__
from redkeep.errors import EngineError
from redkeep.hosts.shell import sha256
from redkeep.install.condaforge import cache_folder
from redkeep.install.installation import Notify
from redkeep.install.urls import shown
from redkeep.messages import tr

MIRROR_VARIABLE = "REDKEEP_SOURCE_MIRROR"
#: Seconds without an answer. A blocked site often drops packets, and ``plan`` waits this long for it.
_TIMEOUT_S = 15.0
#: Ten times the size of the largest archive, and of the longest list of hashes.
_MAX_ARCHIVE_BYTES, _MAX_LIST_BYTES = 300 * 1024**2, 1024**2
_CHUNK_BYTES = 64 * 1024
_NETWORK_ERRORS = (OSError, ValueError, http.client.HTTPException)


class MissingFile(EngineError):
    """The site answers, but does not have the file."""


def mirrored(name: str) -> str:
    """Returns the URL of a file at the mirror, or "" if no mirror is set."""
    mirror = os.environ.get(MIRROR_VARIABLE, "").strip()
    if mirror and "://" not in mirror:
        mirror = Path(os.path.expanduser(mirror)).absolute().as_uri()  # noqa: PTH111 - Path raises for an unknown user
    return f"{mirror.rstrip('/')}/{name}" if mirror else ""


async def read_text(url: str) -> str:
    """Raises ``EngineError``."""
    return (await asyncio.to_thread(_read, url, _MAX_LIST_BYTES)).decode("utf-8-sig", errors="replace")


async def changed_at(url: str) -> float:
    """Returns the Unix time of the file's last change, or 0 if that is unknown."""

    def ask() -> float:
        with _open(url) as response:
            return parsedate_to_datetime(
                getattr(response, "headers", {}).get("Last-Modified", "")
            ).timestamp()

    try:
        return min(time.time(), await asyncio.to_thread(ask))
    except _NETWORK_ERRORS:
        return 0.0


async def require_available(url: str, digests: Collection[str]) -> None:
    """Raises ``EngineError`` unless the file is in the cache, or its download starts. Stores nothing."""
    if not await asyncio.to_thread(_cached, digests):
        await asyncio.to_thread(_read, url, 1)


async def download(url: str, digests: Collection[str], note: Notify) -> Path:
    """Returns the path of the file in the cache. Raises ``EngineError`` unless its SHA-256 is one of ``digests``."""
    if path := await asyncio.to_thread(_cached, digests):
        return path
    note(tr("downloading {url}", url=shown(url)))
    folder = cache_folder() / "downloads"
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder, prefix=".") as work:
            partial = Path(work, "file")
            with partial.open("wb") as file, await asyncio.to_thread(_open, url) as response:  # noqa: ASYNC230
                # Small reads, so that Ctrl-C does not wait for the whole file.
                while chunk := await asyncio.to_thread(response.read, _CHUNK_BYTES):
                    file.write(chunk)
                    if file.tell() > _MAX_ARCHIVE_BYTES:
                        raise ValueError(tr("the file is far too large"))
            digest = await asyncio.to_thread(sha256, partial)
            if digest in digests:
                return await asyncio.to_thread(partial.replace, folder / digest)
    except _NETWORK_ERRORS as error:
        raise _failure(url, error) from None
    raise EngineError(
        tr(
            "{file} is not the published file: its SHA-256 is {digest}, not {expected}",
            file=_name(url),
            digest=digest,
            expected=" or ".join(sorted(digests)),
        ),
        where=shown(url),
        next=tr(
            "run the command again. If the hash is wrong again, use another mirror ({variable}). "
            "The file was not used",
            variable=MIRROR_VARIABLE,
        ),
    )


def _cached(digests: Collection[str]) -> Path | None:
    paths = (cache_folder() / "downloads" / digest for digest in digests)
    return next((p for p in paths if os.access(p, os.R_OK) and sha256(p) == p.name), None)


def _open(url: str) -> IO[bytes]:
    parts = urllib.parse.urlsplit(url)
    if parts.scheme not in ("https", "http", "file"):
        raise ValueError(tr("a mirror is a folder, or a URL that begins with https:// or http://"))
    request = urllib.request.Request(shown(url), headers={"User-Agent": f"redkeep/{__version__}"})  # noqa: S310
    if parts.username:
        login = urllib.parse.unquote(f"{parts.username}:{parts.password or ''}")
        request.add_unredirected_header("Authorization", f"Basic {base64.b64encode(login.encode()).decode()}")
    response: IO[bytes] = urllib.request.urlopen(request, timeout=_TIMEOUT_S)  # noqa: S310 - the scheme was checked
    return response


def _read(url: str, size: int) -> bytes:
    try:
        with _open(url) as response:
            return response.read(size)
    except _NETWORK_ERRORS as error:
        raise _failure(url, error) from None


def _failure(url: str, error: Exception) -> EngineError:
    cause = getattr(error, "reason", error)
    reason = getattr(cause, "strerror", None) or str(cause)
    missing = False
    if isinstance(error, urllib.error.HTTPError):
        error.close()
        reason, missing = (
            tr("HTTP status {code}", code=error.code),
            error.code in (403, 404, 410),
        )  # object stores answer 403
    elif url.startswith("file:"):
        missing = Path(urllib.request.url2pathname(urllib.parse.urlsplit(url).path)).parent.is_dir()
    hint = (
        tr("put {file} on the mirror, or correct {variable}", file=_name(url), variable=MIRROR_VARIABLE)
        if mirrored("")
        else tr("set https_proxy, or use a mirror: export {variable}=URL_OR_FOLDER", variable=MIRROR_VARIABLE)
    )
    kind = MissingFile if missing else EngineError
    return kind(
        tr("{file} cannot be downloaded: {reason}", file=_name(url), reason=reason),
        where=shown(url),
        next=hint,
    )


def _name(url: str) -> str:
    return url.rpartition("/")[2]
