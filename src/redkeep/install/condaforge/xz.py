"""Packs a cached program with xz, once. For rclone and Python, that is much less to send than with gzip."""

from __future__ import annotations

import fcntl
import hashlib
import io
import lzma
import os
import tarfile
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO

from redkeep.install.condaforge.debugsections import blanked

#: The default method saves a few percent more, and takes several times as long.
_LZMA2 = {"id": lzma.FILTER_LZMA2, "preset": 4, "pb": 0, "mf": lzma.MF_HC4, "depth": 4, "nice_len": 16}
_FILTERS = ({"id": lzma.FILTER_X86}, _LZMA2)
#: Each piece becomes a stream of its own, so that all cores work. Readers join such streams.
_PIECE_BYTES = 16 << 20


def packed(folder: Path) -> Path:
    """Returns the archive in this folder of the cache. Several threads and processes may ask at once."""
    archive = folder / "packed.tar.xz"
    with (folder / "packed.tar.gz").open("rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if archive.exists():
            return archive
        unfinished = folder / "packed.new"
        with tempfile.TemporaryFile(dir=folder) as tar, unfinished.open("wb") as file:
            _write_tar(folder, tar)

            def compress(start: int) -> bytes:
                return lzma.compress(os.pread(tar.fileno(), _PIECE_BYTES, start), filters=_FILTERS)

            with ThreadPoolExecutor(os.cpu_count()) as threads:
                file.writelines(threads.map(compress, range(0, tar.tell(), _PIECE_BYTES)))
            file.flush()
            os.fsync(file.fileno())
        return unfinished.replace(archive)


def _write_tar(folder: Path, file: IO[bytes]) -> None:
    """Also adds the hashes that ``place`` in hostscripts/lib/placing.sh would have to compute on each host."""
    hashes = []
    with tarfile.open(fileobj=file, mode="w") as tar:

        def add(member: tarfile.TarInfo, content: bytes) -> None:
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))

        for path in sorted(folder.rglob("*")):
            name = path.relative_to(folder).as_posix()
            if name.startswith("packed.") or "__pycache__" in path.parts:
                continue
            member = tar.gettarinfo(path, name)
            content = blanked(path.read_bytes()) if member.isfile() else b""
            add(member, content)
            if member.isfile():
                hashes.append(f"{hashlib.sha256(content).hexdigest()}  ./{name}\n")
        add(tarfile.TarInfo(".sha256.packed"), "".join(hashes).encode())
    file.flush()
